//! `granary snapshot`.

use std::time::Duration;

use blocks::snapshot::{Folder, Report};
use config::TimeBound;

use super::CliError;
use super::admin::Question;
use super::arguments::AdminFlags;
use super::grid::{Grid, printable};
use super::restore::section;

/// The node writes and may upload its whole head.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

pub(super) const ABOUT: &str = "\
Back up a running node. A single node without a bucket hard-links all its data into
a new directory in <tsdb.path>/snapshots. A node with a bucket uploads its newest
samples instead; in a cluster, run the command for each node.";
pub(super) const EXAMPLES: &str =
    "  granary snapshot\n  granary snapshot -o json | jq -r .snapshot.path";

pub(super) fn text_of(admin: &AdminFlags) -> Result<String, CliError> {
    Question::post(admin, &["snapshot"])?.waiting(WAIT_MAX).ask(admin.output, text)
}

fn text(report: &Report) -> String {
    let time = TimeBound::At(report.time_ms);
    let cluster = printable(&report.cluster);
    let gaps = section("It may lack samples because of damage", &report.damage)
        + &section(
            "This does not cover the newest samples of other nodes. Run the command for each",
            &report.other_nodes,
        );
    let Some(folder) = &report.snapshot else {
        return format!(
            "The bucket has the samples that this node stored before {time},\n\
             and the cluster's rules, routes and deletions.\n{gaps}\n\
             To restore it, start nodes with empty disks on the bucket or a copy, and run:\n  \
             granary cluster restore {cluster}\n"
        );
    };
    format!(
        "Created {}\nIt has the samples that were acknowledged before {time}.\n{gaps}\n\
         Copy it to another disk, and then delete it here. To restore a copy, run:\n  \
         granary node --tsdb.path=EMPTY_DIRECTORY \\\n    \
         --objstore.config='{{type: FILESYSTEM, config: {{directory: COPY}}}}'\n  \
         granary cluster restore {cluster}\n",
        printable(&folder.path)
    )
}

pub(super) fn table(folders: &[Folder]) -> String {
    if folders.is_empty() {
        return String::new();
    }
    let mut grid = Grid::new(&["SNAPSHOT", "BYTES"]);
    for Folder { path, bytes, .. } in folders {
        grid.row(vec![path.clone(), bytes.map_or("?".to_owned(), |bytes| bytes.to_string())]);
    }
    let note = "Snapshots keep expired and deleted samples on the disk until you delete them.";
    format!("\n{}{note}\n", grid.render())
}

//! `granary bucket ...`.

use api::responses::bucket::{Adopted, BucketOverview};
use clap::{ArgGroup, Args, Subcommand};
use query::functions::rfc3339;
use storage::block::BlockMeta;
use storage::bucket::{Inspected, StoredBlock, inspect_block, list_blocks, verify_bucket};

use super::CliError;
use super::admin::Question;
use super::arguments::{AdminFlags, example};
use super::grid::{Grid, printable};
use super::progress::Bar;
use super::restore::{TO_BE_DELETED, section};

mod check;
mod claim;
mod compact;
mod location;
mod own;
mod trash;

pub(super) use location::{BucketFlag, warn};

/// Inspect and manage the object storage bucket
#[derive(Subcommand)]
#[command(after_long_help = example("  granary bucket show"))]
pub(super) enum BucketCommand {
    Check(check::BucketCheckFlags),
    /// Show the number of blocks in the bucket, and any that are unreadable
    #[command(after_long_help = example("  granary bucket show"))]
    Show(AdminFlags),
    /// List all blocks of a bucket, with times, sizes and labels; needs no node
    #[command(after_long_help = example("  granary bucket ls --objstore.config-file=bucket.yml"))]
    Ls(BucketFlag),
    /// Show a block's files and the number of values of each label
    #[command(after_long_help = example(
        "  granary bucket inspect --objstore.config-file=bucket.yml 01ARZ3NDEKTSV4RRFFQ69G5FAV"
    ))]
    Inspect {
        #[command(flatten)]
        bucket: BucketFlag,
        /// ULID of the block
        block: String,
    },
    Compact(compact::CompactFlags),
    Adopt(AdoptFlags),
    Own(own::OwnFlags),
    Trash(trash::TrashFlags),
    /// Undo `adopt`, so that blocks without a tenant are ignored again
    #[command(after_long_help = example("  granary bucket release"))]
    Release(AdminFlags),
    Claim(claim::ClaimFlags),
    /// Allow nodes to start without a bucket again; its data is no longer queried
    #[command(after_long_help = example("  granary bucket forget"))]
    Forget(AdminFlags),
    /// Read all blocks of a bucket and check every checksum; needs no node
    #[command(after_long_help = example(
        "  granary bucket verify --objstore.config-file=bucket.yml"
    ))]
    Verify(BucketFlag),
}

/// Assign a tenant to Prometheus and Thanos blocks that have none
#[derive(Args)]
#[command(long_about = "\
    Assign a tenant to Prometheus and Thanos blocks that have none. The blocks are\n\
    not modified. Queries add their external labels to all of their series.")]
#[command(group = ArgGroup::new("whose").args(["tenant", "tenant_label"]).required(true))]
#[command(after_long_help = example(
    "  granary bucket adopt --tenant=team-a\n  granary bucket adopt --tenant-label=prometheus"
))]
pub(super) struct AdoptFlags {
    #[command(flatten)]
    admin: AdminFlags,
    /// Tenant to assign
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// External label that names the tenant of each block
    #[arg(long, value_name = "LABEL")]
    tenant_label: Option<String>,
    /// External label to hide from the series; repeatable
    #[arg(long, value_name = "LABEL")]
    without_label: Vec<String>,
}

pub(super) fn text_of(command: BucketCommand, now_ms: fn() -> i64) -> Result<String, CliError> {
    match command {
        BucketCommand::Check(flags) => check::text_of(&flags, now_ms),
        BucketCommand::Show(admin) => Question::get(&admin, &["bucket"])?.ask(admin.output, text),
        BucketCommand::Ls(bucket) => {
            let (bucket, runtime) = bucket.open()?;
            let blocks = runtime.block_on(list_blocks(&bucket));
            warn(&bucket);
            Ok(table(&blocks.map_err(|error| CliError::Failed(error.to_string()))?))
        }
        BucketCommand::Inspect { bucket, block } => {
            let (bucket, runtime) = bucket.open()?;
            let block = block.parse().map_err(|_| {
                CliError::Usage(format!("{block:?} is no block; see `granary bucket ls`"))
            })?;
            let inspected = runtime.block_on(inspect_block(&bucket, block));
            warn(&bucket);
            Ok(details(&inspected.map_err(|error| CliError::Failed(error.to_string()))?))
        }
        BucketCommand::Compact(flags) => compact::text_of(&flags),
        BucketCommand::Adopt(flags) => adopt(&flags),
        BucketCommand::Own(flags) => own::text_of(&flags),
        BucketCommand::Trash(flags) => trash::text_of(&flags),
        BucketCommand::Release(admin) => {
            let question = Question::post(&admin, &["bucket", "release"])?;
            question.ask(admin.output, |adopted: &Adopted| {
                "blocks that name no tenant are left out again\n".to_owned()
                    + &section(TO_BE_DELETED, &adopted.to_be_deleted)
            })
        }
        BucketCommand::Claim(flags) => claim::text_of(&flags),
        BucketCommand::Forget(admin) => {
            let question = Question::post(&admin, &["bucket", "forget"])?;
            question.ask(admin.output, |_: &serde_json::Value| {
                "nodes may start without a bucket now, and then delete blocks after \
                 --tsdb.retention. A node that starts with a bucket takes this back\n"
                    .to_owned()
            })
        }
        BucketCommand::Verify(bucket) => verify(&bucket),
    }
}

fn adopt(flags: &AdoptFlags) -> Result<String, CliError> {
    let question = Question::post(&flags.admin, &["bucket", "adopt"])?
        .with_all("tenant", &flags.tenant)
        .with_all("tenant_label", &flags.tenant_label)
        .with("without", &flags.without_label.join(","));
    question.ask(flags.admin.output, |adopted: &Adopted| {
        "queries find the samples of these blocks as soon as the nodes have listed the bucket: \
         see `granary bucket show`\n"
            .to_owned()
            + &section(TO_BE_DELETED, &adopted.to_be_deleted)
    })
}

fn text(shown: &BucketOverview) -> String {
    let Some(bucket) = &shown.bucket else {
        return "this node has no bucket: --objstore.config names one\n".to_owned();
    };
    let mut lines = vec![format!("bucket {}", printable(&bucket.bucket))];
    lines.push(match bucket.listed_seconds_ago {
        Some(seconds) => format!("listed {seconds} s ago"),
        None => "not listed yet".to_owned(),
    });
    lines.extend(bucket.error.as_ref().map(|error| format!("error: {}", printable(error))));
    lines.push(format!("{} blocks can be read", bucket.blocks));
    if bucket.left_out > 0 {
        lines.push(format!(
            "{} blocks name no tenant and are left out: `granary bucket adopt` says whose they are",
            bucket.left_out
        ));
    }
    lines
        .extend(shown.adopted.as_ref().map(|rule| format!("adopted: {}", serde_json::json!(rule))));
    lines.extend(shown.owned.then(|| "jobs may change the blocks of others".to_owned()));
    lines.extend(shown.idle.as_ref().map(|why| format!("no job runs: {}", printable(why))));
    for block in &shown.set_aside {
        lines.push(format!("block {} is set aside: jobs could not read it", printable(block)));
    }
    for (count, what) in [
        (bucket.partial, "uploads have not ended, or were given up"),
        (bucket.marked, "blocks are marked for deletion"),
    ] {
        lines.extend((count > 0).then(|| format!("{count} {what}")));
    }
    for (block, why) in &bucket.damaged {
        lines.push(format!("block {} is damaged: {}", printable(block), printable(why)));
    }
    lines.join("\n") + "\n"
}

/// The blocks of a bucket, one in a line.
fn table(blocks: &[StoredBlock]) -> String {
    let headings = [
        "BLOCK",
        "FROM",
        "UNTIL",
        "RESOLUTION",
        "LEVEL",
        "SERIES",
        "SAMPLES",
        "BYTES",
        "LABELS",
        "STATE",
    ];
    let mut grid = Grid::new(&headings);
    for StoredBlock { ulid, bytes, is_marked, meta } in blocks {
        let (of_meta, state) = match meta {
            Ok(meta) => (cells(meta), if *is_marked { "marked for deletion" } else { "" }),
            Err(why) => (Default::default(), why.as_str()),
        };
        let [from, until, resolution, level, series, samples, labels] = of_meta;
        let block = ulid.to_string();
        let bytes = bytes.to_string();
        let state = state.to_owned();
        let row = [block, from, until, resolution, level, series, samples, bytes, labels, state];
        grid.row(row.into());
    }
    grid.render()
}

/// What is in a block. The label names with most values come first.
fn details(inspected: &Inspected) -> String {
    let Inspected { meta, files, labels } = inspected;
    let [from, until, resolution, level, series, samples, external] = cells(meta);
    let chunks = meta.stats.num_chunks;
    let mut text = format!(
        "block {}, level {level}, made of {} blocks\n{from} to {until}, resolution {resolution}\n\
         {series} series, {chunks} chunks, {samples} samples\nexternal labels {}\n\n",
        meta.ulid,
        meta.compaction.sources.len(),
        printable(&external),
    );
    let mut grid = Grid::new(&["FILE", "BYTES"]);
    files.iter().for_each(|(name, bytes)| grid.row(vec![name.clone(), bytes.to_string()]));
    text += &grid.render();
    let mut sorted: Vec<(&String, &usize)> = labels.iter().collect();
    sorted.sort_by_key(|(_, values)| std::cmp::Reverse(**values));
    let mut grid = Grid::new(&["LABEL", "VALUES"]);
    sorted.iter().for_each(|(name, values)| grid.row(vec![(*name).clone(), values.to_string()]));
    text + "\n" + &grid.render()
}

/// What the meta of a block says.
fn cells(meta: &BlockMeta) -> [String; 7] {
    let resolution = match meta.resolution_ms() {
        0 => "raw".to_owned(),
        resolution_ms => format!("{} s", resolution_ms / 1000),
    };
    let labels = meta.thanos.iter().flat_map(|thanos| &thanos.labels);
    let labels: Vec<String> = labels.map(|label| format!("{}={:?}", label.0, label.1)).collect();
    [
        rfc3339(meta.min_time.div_euclid(1000)),
        rfc3339(meta.max_time.div_euclid(1000)),
        resolution,
        meta.compaction.level.to_string(),
        meta.stats.num_series.to_string(),
        meta.stats.num_samples.to_string(),
        labels.join(","),
    ]
}

/// Verifies the whole bucket from here.
fn verify(bucket: &BucketFlag) -> Result<String, CliError> {
    let (bucket, runtime) = bucket.open()?;
    let bar = Bar::default();
    let mut all_blocks = 0;
    let verified = runtime.block_on(verify_bucket(&bucket, |done, all| {
        all_blocks = all;
        bar.show(done as f64 / all.max(1) as f64, &format!("{done} of {all} blocks"));
    }));
    bar.clear();
    warn(&bucket);
    let faults = verified.map_err(|error| CliError::Failed(error.to_string()))?;
    if faults.is_empty() {
        return Ok(format!("{all_blocks} blocks are whole\n"));
    }
    let lines = faults.iter().map(|fault| format!("{}: {}", fault.block, printable(&fault.what)));
    let lines: Vec<String> = lines.collect();
    let count = faults.len();
    Err(CliError::Failed(format!("{count} faults in {all_blocks} blocks\n{}", lines.join("\n"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_without_a_meta_are_listed_too() {
        let meta = r#"{"ulid":"01ARZ3NDEKTSV4RRFFQ69G5FAV","minTime":0,"maxTime":7200000,
            "stats":{"numSeries":3,"numSamples":5},"version":1,
            "thanos":{"labels":{"tenant_id":"a"},"downsample":{"resolution":300000}}}"#;
        let whole = BlockMeta::parse("meta.json", meta.as_bytes()).expect("valid");
        let ulid = whole.ulid;
        let of = |meta| StoredBlock { ulid, bytes: 7, is_marked: true, meta };
        let text = table(&[of(Ok(whole)), of(Err("half uploaded".to_owned()))]);
        let rows: Vec<Vec<&str>> = text
            .lines()
            .map(|line| line.split("  ").filter(|cell| !cell.is_empty()).collect())
            .collect();
        let expected = [
            "1970-01-01T00:00:00Z",
            "1970-01-01T02:00:00Z",
            "300 s",
            "0",
            "3",
            "5",
            "7",
            r#"tenant_id="a""#,
            "marked for deletion",
        ];
        assert_eq!(rows[1][1..].iter().map(|cell| cell.trim()).collect::<Vec<_>>(), expected);
        assert_eq!(rows[2].last().map(|cell| cell.trim()), Some("half uploaded"));
    }

    #[test]
    fn blocks_that_are_left_out_come_with_a_remedy() {
        let shown: BucketOverview = serde_json::from_str(
            r#"{"bucket":{"bucket":"b","blocks":3,"left_out":2,"damaged":[["01X","bad"]],
            "partial":0,"marked":1,"listed_seconds_ago":5,"error":null},"adopted":null,
            "owned":false,"set_aside":[]}"#,
        )
        .expect("valid");
        let text = text(&shown);
        for part in [
            "3 blocks can be read\n",
            "2 blocks name no tenant",
            "granary bucket adopt",
            "1 blocks are marked",
            "block 01X is damaged: bad",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!text.contains("uploads"), "{text}");
    }
}

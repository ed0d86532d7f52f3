//! What `granary cluster restore` prints.

use blocks::rebuild::Rebuilt;
use query::functions::rfc3339;

use super::grid::{Grid, printable};

pub(super) const TO_BE_DELETED: &str = "To be deleted";

/// Nothing without lines.
pub(super) fn section(heading: &str, lines: &[String]) -> String {
    let items = String::from_iter(lines.iter().map(|line| format!("- {}\n", printable(line))));
    if lines.is_empty() { items } else { format!("\n{heading}:\n{items}") }
}

fn time(time_ms: i64) -> String {
    rfc3339(time_ms.div_euclid(1_000))
}

pub(super) fn report(rebuilt: &Rebuilt) -> String {
    let Rebuilt { from, rule_groups, routes, deletions, .. } = rebuilt;
    let ran = rebuilt.ran_until_ms.map(|at_ms| format!(", last seen at {}", time(at_ms)));
    let mut text = format!(
        "Restored cluster {}{}.\n\nRule groups: {rule_groups}\nRoutes: {routes}\n\
         Deleted tenants: {deletions}\n",
        printable(from),
        ran.unwrap_or_default()
    );
    text += match (rebuilt.adopted, rebuilt.owned) {
        (false, false) => "",
        (true, false) => "Blocks of other systems: adopted\n",
        (false, true) => "Blocks of other systems: owned\n",
        (true, true) => "Blocks of other systems: adopted and owned\n",
    };
    text += "\n";
    match &rebuilt.history_until_ms {
        None => text += "The bucket is still being listed: see `granary bucket show`.\n",
        Some(ends) if ends.is_empty() => text += "The bucket has no blocks.\n",
        Some(ends) => {
            let mut grid = Grid::new(&["TENANT", "NEWEST BLOCK ENDS"]);
            ends.iter().for_each(|(tenant, end_ms)| grid.row(vec![tenant.clone(), time(*end_ms)]));
            text += &grid.render();
        }
    }
    text += "\nMissing:\n- samples that were not uploaded yet, and all exemplars and metadata\n";
    for missing in &rebuilt.missing {
        text += &format!("- {}\n", printable(missing));
    }
    text += &section(TO_BE_DELETED, &rebuilt.to_be_deleted);
    if !rebuilt.losses.is_empty() {
        text += "\nQueries of the missing samples fail, and rule groups that no alert needs \
                 wait, until you run:\n";
    }
    for ring in &rebuilt.losses {
        text += &format!("  granary ring accept-loss {}\n", printable(ring));
    }
    text
}

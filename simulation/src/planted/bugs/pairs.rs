//! The planted bugs of HA pairs.

use super::{Bug, bug};

pub const BUGS: [Bug; 1] = [bug(
    "G163",
    "both-servers-count",
    "series limits count all servers of a pair, despite accept_ha_samples",
    &["I2"],
    "a limit that fits one server refuses series of the other",
)];

//! Why a result from downsampled samples may be wrong.

use serde::{Deserialize, Serialize};

/// These show only when samples are decoded, after the sources have given their warnings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Caveat {
    /// Copies of a window could not be joined.
    Conflict,
    /// A counter of histograms may count a reset that never happened.
    FalseReset,
    /// A chunk of histograms has counts for more windows than it has values.
    LostWindows,
    /// A reader asked for several aggregates, and gets means in place of all of them.
    OnlyMeans,
}

impl Caveat {
    /// Whether a reader that takes no warnings must fail. Of copies that differ it gets the best.
    pub(crate) fn is_fatal(self) -> bool {
        self != Caveat::Conflict
    }

    pub(crate) fn warning(self) -> &'static str {
        match self {
            Caveat::Conflict => {
                "counts, sums and averages may lack samples: a series has overlapping copies that \
                 differ, and downsampled ones cannot be joined. Each window comes from the copy \
                 with the most samples, so a rate can be inexact too. While raw samples are kept, \
                 max_source_resolution=0s is exact"
            }
            Caveat::FalseReset => {
                "the rate of a native histogram may be far too high: Thanos has downsampled it \
                 after a reset or a change of its schema, and its blocks can then count resets \
                 that never happened. While raw samples are kept, max_source_resolution=0s is exact"
            }
            Caveat::LostWindows => {
                "a native histogram lacks samples: Thanos has lost some of them in downsampling, \
                 as it does when the zero threshold changes. While raw samples are kept, \
                 max_source_resolution=0s is exact"
            }
            Caveat::OnlyMeans => {
                "a downsampled series has the mean of each window in place of the requested \
                 aggregates, because its chunks cannot be sent as they are stored. Ask for the \
                 sum, the minimum, the maximum or the counter alone"
            }
        }
    }
}

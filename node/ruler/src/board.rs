//! The newest state of each group that this node evaluates.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::state::GroupKey;
use env::Alertmanager;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::endings::Ending;
use super::handed_over::HandedOver;
use super::outcome::Evaluated;
use super::readers::Incomplete;

#[derive(Clone)]
pub(super) struct Entry {
    pub shown: Arc<Evaluated>,
    /// What the API reports. After a takeover that is the last finished state, which is too old to
    /// send to Alertmanager. `None` until then.
    pub reported: Option<Arc<Evaluated>>,
    /// The first time that is not finished.
    pub next_ms: i64,
    /// Why it cannot go on now.
    pub obstacle: Option<String>,
}

#[derive(Default)]
pub(super) struct Board {
    pub groups: Mutex<BTreeMap<GroupKey, Entry>>,
    pub alertmanagers: Mutex<Vec<Arc<dyn Alertmanager>>>,
    /// Series that get stale markers later.
    pub endings: Mutex<Vec<Ending>>,
    /// Groups whose lag is raised later.
    pub readers: Mutex<Vec<Incomplete>>,
    pub handed_over: Mutex<BTreeMap<GroupKey, HandedOver>>,
    /// Tells of new states of alerts.
    pub news: watch::Sender<()>,
}

impl Board {
    pub(super) fn change(&self, key: &GroupKey, change: impl FnOnce(&mut Entry)) {
        self.groups.lock().get_mut(key).map(change);
    }

    /// Reports the state that a takeover has found, unless a later one is reported.
    pub(super) fn report(&self, evaluated: &Evaluated) {
        self.change(&evaluated.definition.key, |entry| {
            if entry.reported.as_ref().is_none_or(|known| evaluated.time_ms >= known.time_ms) {
                entry.reported = Some(Arc::new(evaluated.clone()));
            }
        });
    }

    /// Shows a state, unless a later one is shown.
    pub(super) fn show(&self, evaluated: &Evaluated) {
        self.change(&evaluated.definition.key, |entry| {
            if evaluated.time_ms >= entry.shown.time_ms {
                entry.shown = Arc::new(evaluated.clone());
                entry.reported = Some(entry.shown.clone());
            }
        });
        if evaluated.outcomes.iter().any(|outcome| !outcome.state.alerts().is_empty()) {
            self.news.send_replace(());
        }
    }
}

//! A pool of gRPC channels, one for each address.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, ConnectError, Status};

use crate::error::Result;
use crate::options::{Channel, Dial};
use crate::state::MEMBERS_MAX;

/// Channels that are kept open; others are opened again when needed.
const CHANNELS_MAX: usize = 2 * MEMBERS_MAX;

/// A call that fails to connect within this time is repeated. Either it reports an earlier attempt,
/// or the node refused it at once, and then another attempt costs little.
const QUICK_FAILURE_MAX: Duration = Duration::from_millis(100);

/// A channel is kept at least this long, so that a wrong address costs few handshakes.
const KEPT_MIN: Duration = Duration::from_secs(1);

/// Opens each channel when it is first used, and keeps it while it leads to the right node.
#[derive(Debug)]
pub(crate) struct Channels {
    dial: Arc<dyn Dial>,
    open: Mutex<BTreeMap<String, (Channel, Instant)>>,
}

impl Channels {
    pub fn new(dial: Arc<dyn Dial>) -> Channels {
        Channels { dial, open: Mutex::default() }
    }

    pub fn get(&self, address: &str) -> Result<Channel> {
        let mut open = self.open.lock();
        if let Some((channel, _)) = open.get(address) {
            return Ok(channel.clone());
        }
        if open.len() >= CHANNELS_MAX {
            open.pop_first();
        }
        let channel = self.dial.channel(address)?;
        open.insert(address.to_owned(), (channel.clone(), Instant::now()));
        Ok(channel)
    }

    /// Makes the next call look the name up again and connect anew. Calls in flight go on.
    pub fn forget(&self, address: &str) {
        if journal::planted!("wrong-peer-is-kept") {
            return;
        }
        let mut open = self.open.lock();
        if open.get(address).is_some_and(|(_, opened)| opened.elapsed() >= KEPT_MIN) {
            open.remove(address);
        }
    }
}

/// Whether a call may have reached another node than the one that it was for: one that belongs to
/// another cluster or to none, or has another ID.
pub(crate) fn may_be_of_wrong_node(status: &Status) -> bool {
    status.source().is_none()
        && matches!(status.code(), Code::FailedPrecondition | Code::Unavailable)
}

/// The error of the system that made a call fail, if it was one.
pub(crate) fn io_error(status: &Status) -> Option<&std::io::Error> {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.find_map(|cause| cause.downcast_ref())
}

/// Why this node and the called one do not trust each other, if that made the call fail.
pub(crate) fn distrust(status: &Status) -> Option<String> {
    if let Some(error) = io_error(status).filter(|e| e.kind() == ErrorKind::PermissionDenied) {
        return Some(error.to_string());
    }
    // In TLS 1.3 a caller hears only after its first call that it is refused.
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    let is_refused = causes.any(|cause| cause.to_string().contains("received fatal alert"));
    is_refused.then(|| "it does not trust this node; compare their secrets".to_owned())
}

/// Whether a call that failed after `took` may report an earlier attempt to connect. A channel
/// works on an attempt only while a caller waits. If the caller gives up, the next call gets the
/// outcome, however old it is, and is not sent.
pub(crate) fn may_report_earlier_attempt(status: &Status, took: Duration) -> bool {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    took < QUICK_FAILURE_MAX && causes.any(|cause| cause.is::<ConnectError>())
}

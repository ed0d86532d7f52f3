//! The addresses of other nodes' host names.
//!
//! DNS may take seconds, or be down while all nodes are up. So a lookup runs on its own, outside
//! the time limit of a connection, and the last answer serves until there is a new one.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::dns::DEADLINE;

/// Wait for a new answer if there is an earlier one.
const PATIENCE: Duration = Duration::from_millis(100);
/// A lookup that takes longer is logged.
const SLOW: Duration = Duration::from_secs(1);
/// Least time between two warnings about one name.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Most names that are remembered.
const HOSTS_MAX: usize = 4_096;

type LookUp = fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

#[derive(Debug)]
pub(super) struct Hosts {
    look_up: LookUp,
    known: Mutex<BTreeMap<String, watch::Sender<Host>>>,
}

#[derive(Debug, Default)]
struct Host {
    /// The last answer that had any, without ports.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup failed.
    error: Option<String>,
    is_asked: bool,
    warned: Option<Instant>,
}

impl Hosts {
    pub(super) fn of_system() -> Arc<Hosts> {
        Hosts::new(|name| {
            async move { Ok(tokio::net::lookup_host((name, 0)).await?.collect()) }.boxed()
        })
    }

    fn new(look_up: LookUp) -> Arc<Hosts> {
        Arc::new(Hosts { look_up, known: Mutex::default() })
    }

    /// The addresses of a name, with the port 0.
    pub(super) async fn addresses(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = format!("{name}:0").parse() {
            return Ok(vec![address]);
        }
        let mut host = self.ask(name);
        let limit = if host.borrow().addresses.is_empty() { DEADLINE } else { PATIENCE };
        let is_late = timeout(limit, host.wait_for(|host| !host.is_asked)).await.is_err();
        let host = host.borrow();
        if !host.addresses.is_empty() {
            return Ok(host.addresses.clone());
        }
        Err(io::Error::other(match host.error.as_ref().filter(|_| !is_late) {
            Some(error) => format!("DNS has no address for {name}: {error}"),
            None => format!("DNS gave no address for {name} within {} s", DEADLINE.as_secs()),
        }))
    }

    /// Starts a lookup, unless one is under way.
    fn ask(&self, name: &str) -> watch::Receiver<Host> {
        let mut known = self.known.lock();
        if known.len() >= HOSTS_MAX && !known.contains_key(name) {
            known.pop_first();
        }
        let host = known.entry(name.to_owned()).or_default();
        if host.send_if_modified(|host| !std::mem::replace(&mut host.is_asked, true)) {
            tokio::spawn(refresh(self.look_up, name.to_owned(), host.clone()));
        }
        host.subscribe()
    }
}

async fn refresh(look_up: LookUp, name: String, host: watch::Sender<Host>) {
    let began = Instant::now();
    let found = look_up(name.clone()).await;
    let took_ms = began.elapsed().as_millis() as u64;
    let is_slow = began.elapsed() > SLOW;
    host.send_modify(|host| {
        host.is_asked = false;
        host.error = found.as_ref().err().map(io::Error::to_string);
        if let Ok(addresses) = found {
            host.addresses = addresses;
        }
        let is_due = host.warned.is_none_or(|at| at.elapsed() > WARNING_INTERVAL);
        if !is_due || (!is_slow && host.error.is_none()) {
            return;
        }
        host.warned = Some(Instant::now());
        match &host.error {
            Some(error) => {
                let uses_last = !host.addresses.is_empty();
                tracing::warn!(name, error, took_ms, uses_last, "DNS has no address for a node");
            }
            None => tracing::warn!(name, took_ms, "DNS is slow; check the name servers"),
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU8, Ordering};

    use tokio::time::sleep;

    use super::*;

    fn address(last: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, last], 0))]
    }

    #[tokio::test(start_paused = true)]
    async fn slow_or_dead_dns_leaves_the_last_address_in_use() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        let hosts = Hosts::new(|_| {
            let number = LOOKUPS.fetch_add(1, Ordering::Relaxed) + 1;
            let found =
                if number <= 2 { Ok(address(number)) } else { Err(io::Error::other("down")) };
            sleep(Duration::from_secs(5)).map(|()| found).boxed()
        });
        // Callers give up long before the answer, as Raft does.
        for _ in 0..3 {
            assert!(timeout(Duration::from_secs(1), hosts.addresses("a")).await.is_err());
        }
        assert_eq!(hosts.addresses("a").await.unwrap(), address(1));
        assert_eq!(LOOKUPS.load(Ordering::Relaxed), 1);
        for expected in [1, 2, 2] {
            assert_eq!(hosts.addresses("a").await.unwrap(), address(expected));
            sleep(Duration::from_secs(6)).await;
        }
        let error = hosts.addresses("b").await.unwrap_err();
        assert_eq!(error.to_string(), "DNS has no address for b: down");
    }

    #[tokio::test(start_paused = true)]
    async fn silent_dns_is_named_and_addresses_need_none() {
        let hosts = Hosts::new(|_| std::future::pending().boxed());
        let error = hosts.addresses("a").await.unwrap_err();
        assert_eq!(error.to_string(), "DNS gave no address for a within 12 s");
        assert_eq!(hosts.addresses("127.0.0.7").await.unwrap(), address(7));
        assert!(hosts.addresses("[::1]").await.unwrap()[0].is_ipv6());
        assert_eq!(hosts.addresses("[fe80::1%2]").await.unwrap()[0].to_string(), "[fe80::1%2]:0");
    }
}

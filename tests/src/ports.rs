//! Free ports on 127.0.0.1.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::machine;

/// First port handed out: above the ports of the system's services.
const FIRST: u32 = 12_000;
/// Ports handed out before starting over. They end below those that the kernel gives to clients,
/// so that no outgoing connection takes one between now and the start of its server.
const COUNT: u32 = 20_000;
/// Ports that only a test of the defaults may use.
const DEFAULT_REMOTE_WRITE: u16 = 19_291;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// An address with a free port. A process gets each port once.
pub fn free() -> SocketAddr {
    machine::share();
    for _ in 0..COUNT {
        let step = NEXT.fetch_add(1, Ordering::Relaxed);
        let offset = (std::process::id().wrapping_mul(131).wrapping_add(step)) % COUNT;
        let port = u16::try_from(FIRST + offset).expect("the range ends below 65536");
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        if port != DEFAULT_REMOTE_WRITE && is_free(address) {
            return address;
        }
    }
    panic!("no port from {FIRST} on is free on 127.0.0.1");
}

fn is_free(address: SocketAddr) -> bool {
    let Ok(listener) = TcpListener::bind(address) else { return false };
    // Closing is not enough: a child that another test spawns now has a copy until its exec.
    // SAFETY: the descriptor is open.
    unsafe { libc::shutdown(listener.as_raw_fd(), libc::SHUT_RDWR) };
    true
}

//! Opens listening sockets, for IPv4 and IPv6.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use socket2::{Domain, Socket, Type};

/// Most connections that wait to be accepted.
const BACKLOG_MAX: i32 = 1_024;

/// Opens a non-blocking listener. As in Go, `[::]` accepts both IPv4 and IPv6, and only IPv4 on a
/// machine without IPv6.
pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    with_fallback(address, open)
}

fn with_fallback<T>(address: SocketAddr, open: fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
    match open(address) {
        // Kernels and sandboxes without IPv6 fail in different ways. A port that is in use must
        // stay an error, or IPv6 clients would reach another program.
        Err(error)
            if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != ErrorKind::AddrInUse =>
        {
            let opened = open((Ipv4Addr::UNSPECIFIED, address.port()).into())?;
            tracing::info!(%address, %error, "IPv6 is not available; listening on IPv4 only");
            Ok(opened)
        }
        opened => opened,
    }
}

fn open(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        // The default depends on the system (net.ipv6.bindv6only).
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG_MAX)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn without_ipv6(address: SocketAddr) -> io::Result<SocketAddr> {
        match address {
            SocketAddr::V4(_) => Ok(address),
            SocketAddr::V6(_) => Err(io::Error::from_raw_os_error(libc::EAFNOSUPPORT)),
        }
    }

    fn with_ipv6_in_use(address: SocketAddr) -> io::Result<SocketAddr> {
        without_ipv6(address).map_err(|_| ErrorKind::AddrInUse.into())
    }

    #[test]
    fn only_the_wildcard_falls_back_to_ipv4() {
        let opened = with_fallback("[::]:7".parse().unwrap(), without_ipv6);
        assert_eq!(opened.unwrap().to_string(), "0.0.0.0:7");
        assert!(with_fallback("[::1]:7".parse().unwrap(), without_ipv6).is_err());
    }

    #[test]
    fn a_port_in_use_stays_an_error() {
        let opened = with_fallback("[::]:7".parse().unwrap(), with_ipv6_in_use);
        assert_eq!(opened.unwrap_err().kind(), ErrorKind::AddrInUse);
    }
}

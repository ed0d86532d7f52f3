//! An HTTP server on loopback that records requests and answers as a test says.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    /// Requests before this one.
    pub(super) number: usize,
    /// Method and target.
    pub(super) line: String,
    headers: BTreeMap<String, String>,
}

impl Seen {
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// Key id and region of the signature.
    pub(super) fn signer(&self) -> (&str, &str) {
        let scope = self.header("authorization").split("Credential=").nth(1).unwrap_or("//");
        let parts: Vec<&str> = scope.split('/').collect();
        (parts[0], parts[2])
    }
}

#[derive(Clone, Default)]
pub(super) struct Reply {
    pub(super) status: u16,
    /// Whole lines.
    pub(super) headers: String,
    pub(super) body: String,
    /// Pause before each MiB of the request's body, and before each byte of this one.
    pub(super) pace: Duration,
    /// The server falls silent after this many bytes of the body; before the head at 0.
    pub(super) stalls_at: Option<usize>,
}

impl Reply {
    pub(super) fn of(status: u16, body: &str) -> Reply {
        Reply { status, body: body.to_owned(), ..Reply::default() }
    }
}

pub(super) struct Store {
    pub(super) address: SocketAddr,
    seen: Arc<Mutex<Vec<Seen>>>,
}

impl Store {
    pub(super) async fn start(reply: fn(&Seen) -> Reply) -> Store {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let store = Store { address: listener.local_addr().unwrap(), seen: Arc::default() };
        let seen = store.seen.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve(BufReader::new(socket), seen.clone(), reply));
            }
        });
        store
    }

    pub(super) fn seen(&self) -> Vec<Seen> {
        self.seen.lock().clone()
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.seen().into_iter().map(|seen| seen.line).collect()
    }
}

async fn serve(
    mut socket: BufReader<TcpStream>,
    all: Arc<Mutex<Vec<Seen>>>,
    reply: fn(&Seen) -> Reply,
) -> std::io::Result<()> {
    let mut seen = Seen::default();
    socket.read_line(&mut seen.line).await?;
    seen.line = seen.line.replace(" HTTP/1.1\r\n", "");
    loop {
        let mut line = String::new();
        socket.read_line(&mut line).await?;
        let Some((name, value)) = line.split_once(':') else { break };
        seen.headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }
    seen.number = all.lock().len();
    all.lock().push(seen.clone());
    let Reply { status, headers, body, pace, stalls_at } = reply(&seen);
    let mut left: usize = seen.header("content-length").parse().unwrap_or(0);
    while left > 0 {
        sleep(pace).await;
        left -= socket.read_exact(&mut vec![0; left.min(1 << 20)]).await?;
    }
    if stalls_at == Some(0) {
        std::future::pending::<()>().await;
    }
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status} x\r\ncontent-length: {length}\r\netag: \"1\"\r\nconnection: close\r\n\
         {headers}\r\n"
    );
    socket.write_all(head.as_bytes()).await?;
    for (at, byte) in body.bytes().enumerate() {
        if stalls_at == Some(at) {
            std::future::pending::<()>().await;
        }
        if !pace.is_zero() {
            sleep(pace).await;
        }
        socket.write_u8(byte).await?;
    }
    Ok(())
}

//! An Azure container whose deletions leave nothing behind.
//!
//! object_store deletes through batches, which fail for a blob with snapshots, and it never removes
//! the folders of a hierarchical namespace.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use object_store::azure::MicrosoftAzure;
use object_store::client::{HttpError, HttpResponse};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use reqwest::{StatusCode, Url};
use ulid::Ulid;

use super::service::{Service, has_code};
use crate::objstore::http::{reason, text_of};

/// Pause before the first retry of a deletion. It doubles, up to [`PAUSE_MAX`].
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct Container {
    pub(super) store: MicrosoftAzure,
    pub(super) service: Arc<Service>,
    pub(super) url: Url,
    pub(super) retries: usize,
}

impl Container {
    async fn delete_blob(&self, blob: &Path) -> Result<()> {
        let mut response = self.send_delete(blob, false).await.map_err(generic)?;
        if has_code(&response, "SnapshotsPresent") {
            response = self.send_delete(blob, true).await.map_err(generic)?;
        }
        let status = response.status();
        if status.is_success() || status == StatusCode::NOT_FOUND {
            self.delete_empty_folders(blob).await;
        }
        if status.is_success() {
            return Ok(());
        }
        let text = text_of(response.into_body()).await.map_err(generic)?;
        let source = format!("{status}: {}", reason(&text)).into();
        let path = blob.to_string();
        Err(match status {
            StatusCode::NOT_FOUND => Error::NotFound { path, source },
            StatusCode::FORBIDDEN => Error::PermissionDenied { path, source },
            StatusCode::UNAUTHORIZED => Error::Unauthenticated { path, source },
            _ => generic(source),
        })
    }

    /// Azure refuses to delete a folder that is not empty. The last blob of a block tries again.
    async fn delete_empty_folders(&self, blob: &Path) {
        if !self.service.has_folders.load(Ordering::Relaxed) {
            return;
        }
        for folder in folders_of_block(blob) {
            let deleted = self.send_delete(&folder, false).await;
            if !deleted.is_ok_and(|response| response.status().is_success()) {
                return;
            }
        }
    }

    async fn send_delete(
        &self,
        path: &Path,
        with_snapshots: bool,
    ) -> Result<HttpResponse, HttpError> {
        let mut url = self.url.clone();
        url.path_segments_mut().expect("http addresses have paths").extend(path.parts());
        let mut pause = PAUSE_FIRST;
        let mut retries = self.retries;
        loop {
            let mut head = hyper::Request::delete(url.as_str());
            if with_snapshots {
                head = head.header("x-ms-delete-snapshots", "include");
            }
            let sent = self.service.send_signed(head).await;
            let status = sent.as_ref().map_or(StatusCode::BAD_GATEWAY, HttpResponse::status);
            if retries == 0 || !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS
            {
                return sent;
            }
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
            retries -= 1;
        }
    }
}

/// The folders from that of a blob up to that of its block; none if it belongs to no block.
fn folders_of_block(blob: &Path) -> Vec<Path> {
    let parts: Vec<_> = blob.parts().collect();
    let folders = &parts[..parts.len().saturating_sub(1)];
    // A block has only one level of folders.
    let block = folders.iter().rposition(|part| Ulid::from_string(part.as_ref()).is_ok());
    let Some(block) = block.filter(|block| block + 2 >= folders.len()) else { return Vec::new() };
    (block..folders.len()).rev().map(|last| folders[..=last].iter().cloned().collect()).collect()
}

fn generic(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "MicrosoftAzure", source: source.into() }
}

impl fmt::Display for Container {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.store, f)
    }
}

/// The store has credentials.
impl fmt::Debug for Container {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[async_trait]
impl ObjectStore for Container {
    async fn put_opts(&self, path: &Path, bytes: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.store.put_opts(path, bytes, how).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        how: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.store.put_multipart_opts(path, how).await
    }

    async fn get_opts(&self, path: &Path, how: GetOptions) -> Result<GetResult> {
        self.store.get_opts(path, how).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let container = self.clone();
        let deletions = paths.and_then(move |path| {
            let container = container.clone();
            async move { container.delete_blob(&path).await.map(|()| path) }
        });
        deletions.boxed()
    }

    fn list(&self, below: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list(below)
    }

    fn list_with_offset(
        &self,
        below: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let objects = self.store.list_with_offset(below, offset);
        // Azurite ignores the offset.
        let offset = offset.clone();
        objects.try_filter(move |object| std::future::ready(object.location > offset)).boxed()
    }

    async fn list_with_delimiter(&self, below: Option<&Path>) -> Result<ListResult> {
        self.store.list_with_delimiter(below).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, how: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, how).await
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use parking_lot::Mutex;

    use super::*;
    use crate::bucket::delete_block;
    use crate::objstore::ObjstoreConfig;

    const BLOCK: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";

    /// An account with a hierarchical namespace. Names without a dot are folders, the index of a
    /// block has a snapshot, and the first deletion meets a busy server.
    struct Account {
        names: BTreeSet<String>,
        is_busy: bool,
    }

    impl Account {
        /// The status, the error code and the body.
        fn respond(&mut self, head: &[String]) -> (u16, &'static str, String) {
            let deleted = head[0].strip_prefix("DELETE /a/metrics/");
            let Some(name) = deleted.and_then(|rest| rest.split(' ').next()) else {
                return (200, "", self.list());
            };
            let takes_snapshots = head.iter().any(|line| line == "x-ms-delete-snapshots: include");
            let (status, code) = if std::mem::take(&mut self.is_busy) {
                (503, "ServerBusy")
            } else if name.contains("index") && !takes_snapshots {
                (409, "SnapshotsPresent")
            } else if self.names.iter().any(|other| other.starts_with(&format!("{name}/"))) {
                (409, "DirectoryIsNotEmpty")
            } else if self.names.remove(name) {
                (202, "")
            } else {
                (404, "BlobNotFound")
            };
            (status, code, String::new())
        }

        fn list(&self) -> String {
            let mut text = "<EnumerationResults><Blobs>".to_owned();
            for name in self.names.iter().filter(|name| name.contains(&format!("{BLOCK}/"))) {
                let kind = if name.contains('.') { "file" } else { "directory" };
                text += &format!(
                    "<Blob><Name>{name}</Name><Properties><Last-Modified>Mon, 05 Jan 2026 00:00:00 \
                     GMT</Last-Modified><Content-Length>1</Content-Length><Content-Type>a/b\
                     </Content-Type><ResourceType>{kind}</ResourceType></Properties></Blob>"
                );
            }
            text + "</Blobs></EnumerationResults>"
        }
    }

    #[tokio::test]
    async fn a_deleted_block_leaves_no_snapshot_and_no_folder() {
        let files = ["", "/chunks", "/chunks/1.bin", "/index.bin", "/meta.json"];
        let mut names = BTreeSet::from(files.map(|file| format!("p/{BLOCK}{file}")));
        names.insert("p".to_owned());
        let account = Arc::new(Mutex::new(Account { names, is_busy: true }));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let served = account.clone();
        #[expect(clippy::disallowed_methods, reason = "a mock server in a test")]
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let (status, code, body) = served.lock().respond(&head);
                let length = body.len();
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status} -\r\nConnection: close\r\nx-ms-error-code: {code}\r\n\
                     Content-Length: {length}\r\n\r\n{body}"
                );
            }
        });
        let connection =
            format!("AccountName=a;AccountKey=aHVzaA==;BlobEndpoint=http://{address}/a");
        let keys = format!("container: metrics, storage_connection_string: '{connection}'");
        let config =
            ObjstoreConfig::parse(&format!("{{type: AZURE, prefix: p, config: {{{keys}}}}}"));
        let bucket = config.unwrap().open().unwrap();
        delete_block(bucket.store().as_ref(), BLOCK.parse().unwrap()).await.unwrap();
        assert_eq!(account.lock().names, ["p".to_owned()].into());
    }
}

//! The body of the answer to a query. The thread that evaluated the query writes a small body at
//! once. A large one is sent piece by piece, as fast as the client reads it.

use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::body::SizedStream;
use actix_web::web::Bytes;
use env::server::request_metrics::LastPiece;
use futures::stream::{self, Stream, StreamExt};
use journal::Blocking;
use query::QueryResult;
use query::json::{PIECE_BYTES, Pieces};
use read::{QuerySlot, ReadError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::reply::{ApiError, Body, Head, SUCCESS, end_success, json_body, success};

/// A larger answer is sent in pieces.
const WHOLE_BYTES_MAX: usize = 1 << 20;
/// Pieces that are written at the same time. Two more are finished: one waits for the channel, one
/// in it for the client.
const PIECES_AHEAD: usize = 2;
/// Time limit for a client to read one piece.
const STALL_MAX: Duration = Duration::from_secs(60);
/// A client that reads slower than this, on average over the answer, is disconnected.
const BYTES_PER_SECOND_MIN: u64 = 256 << 10;

/// The answer of an evaluated query. Writing it cannot fail.
pub enum Answer {
    Whole(Body),
    /// A body that is sent in pieces.
    Large(Arc<LargeAnswer>),
}

/// An answer that is sent in pieces. Its memory counts until the end.
pub struct LargeAnswer {
    content: Content,
    head: Head,
    slot: Arc<QuerySlot>,
}

enum Content {
    /// Each piece is written when it is needed.
    Result {
        pieces: Box<Pieces<QueryResult>>,
        end: Vec<u8>,
    },
    Written(Bytes),
}

/// The client read too slowly, or writing a piece panicked.
#[derive(Debug, thiserror::Error)]
#[error("the answer was cut off before its end")]
struct CutOff;

impl Answer {
    /// Writes a small answer now. Writes any answer now for an HTTP/1.0 client, which does not know
    /// chunked bodies.
    pub fn of(
        mut result: QueryResult,
        slot: Arc<QuerySlot>,
        knows_chunks: bool,
    ) -> Result<Answer, ApiError> {
        let warnings = std::mem::take(&mut result.warnings);
        let infos = std::mem::take(&mut result.infos);
        let Body { bytes: mut end, head } =
            end_success(&warnings, &infos, Vec::new()).of_query(&slot);
        let label_bytes = result.label_bytes();
        let pieces = Pieces::of(result);
        let bytes = pieces.bytes_expected();
        if bytes > WHOLE_BYTES_MAX && pieces.count() > 1 && knows_chunks {
            let pieces = Box::new(pieces);
            let content = Content::Result { pieces, end };
            return Ok(Answer::large(content, head, bytes + label_bytes, slot));
        }
        slot.budget.take(bytes as u64).map_err(ReadError::from)?;
        let mut body = SUCCESS.to_vec();
        pieces.append(&mut body);
        body.append(&mut end);
        Ok(Answer::written(Body { bytes: body, head }, slot))
    }

    /// An answer with this body.
    pub(crate) fn written(body: impl Into<Body>, slot: Arc<QuerySlot>) -> Answer {
        let body = body.into().of_query(&slot);
        let bytes = body.bytes.len();
        match bytes > WHOLE_BYTES_MAX {
            true => Answer::large(Content::Written(body.bytes.into()), body.head, bytes, slot),
            false => Answer::Whole(body),
        }
    }

    fn large(content: Content, head: Head, bytes: usize, slot: Arc<QuerySlot>) -> Answer {
        slot.leave(bytes);
        Answer::Large(Arc::new(LargeAnswer { content, head, slot }))
    }

    /// The response. `blocking` writes the pieces.
    pub fn response(self, blocking: Blocking) -> HttpResponse {
        match self {
            Answer::Whole(body) => json_body(body),
            Answer::Large(answer) => {
                let (sender, pieces) = mpsc::channel(1);
                let mut head = success(answer.head);
                let mut response = match &answer.content {
                    Content::Result { .. } => head.streaming(body(pieces)),
                    Content::Written(bytes) => {
                        head.body(SizedStream::new(bytes.len() as u64, body(pieces)))
                    }
                };
                let (sent, last_piece) = oneshot::channel();
                response.extensions_mut().insert(LastPiece(last_piece));
                tokio::spawn(async move {
                    if answer.clone().send(blocking.clone(), sender).await {
                        // Nobody may be counting.
                        let _ = sent.send(());
                    }
                    // Freeing a large result takes a while, too.
                    blocking.start(move || drop(answer));
                });
                response
            }
        }
    }
}

impl LargeAnswer {
    /// Sends the pieces and a final `None`. If the client is gone or too slow, the `None` is
    /// missing, and this returns `false`.
    async fn send(
        self: Arc<Self>,
        blocking: Blocking,
        sender: mpsc::Sender<Option<Bytes>>,
    ) -> bool {
        let seconds = self.bytes_expected() as u64 / BYTES_PER_SECOND_MIN;
        // Only the time that the client takes counts.
        let mut left = STALL_MAX + Duration::from_secs(seconds);
        // A piece that waited for the client would keep the tenant's turn on the pool.
        let ahead = if self.slot.cpu.is_some() { 1 } else { PIECES_AHEAD };
        let mut made = stream::iter(0..self.count())
            .map(|index| {
                let answer = self.clone();
                let blocking = blocking.clone();
                let slot = self.slot.clone();
                async move { slot.run(&blocking, move || answer.piece(index)).await }
            })
            .buffered(ahead);
        while let Some(piece) = made.next().await {
            let Some(bytes) = piece else { return false };
            let began = Instant::now();
            if !matches!(timeout(left.min(STALL_MAX), sender.send(Some(bytes))).await, Ok(Ok(()))) {
                return false;
            }
            left = left.saturating_sub(began.elapsed());
        }
        // A client that left now has the whole answer.
        let _ = timeout(STALL_MAX, sender.send(None)).await;
        true
    }

    fn bytes_expected(&self) -> usize {
        match &self.content {
            Content::Result { pieces, .. } => pieces.bytes_expected(),
            Content::Written(bytes) => bytes.len(),
        }
    }

    fn count(&self) -> usize {
        match &self.content {
            Content::Result { pieces, .. } => pieces.count(),
            Content::Written(bytes) => bytes.len().div_ceil(PIECE_BYTES),
        }
    }

    fn piece(&self, index: usize) -> Bytes {
        match &self.content {
            Content::Result { pieces, end } => {
                let mut piece = pieces.piece(index);
                if index == 0 {
                    piece.splice(..0, SUCCESS.iter().copied());
                }
                if index + 1 == pieces.count() {
                    piece.extend_from_slice(end);
                }
                Bytes::from(piece)
            }
            Content::Written(bytes) => {
                let start = index * PIECE_BYTES;
                bytes.slice(start..bytes.len().min(start + PIECE_BYTES))
            }
        }
    }
}

/// The pieces up to the final `None`. If that is missing, an error makes actix close the
/// connection, so that the answer does not look complete.
fn body(pieces: mpsc::Receiver<Option<Bytes>>) -> impl Stream<Item = Result<Bytes, CutOff>> {
    stream::unfold(pieces, |mut pieces| async move {
        match pieces.recv().await {
            Some(piece) => piece.map(|bytes| (Ok(bytes), pieces)),
            None => Some((Err(CutOff), pieces)),
        }
    })
}

#[cfg(test)]
mod tests;

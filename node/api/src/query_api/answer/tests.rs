//! Large answers are written as the client reads them.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};

use query::memory::MemoryStore;
use query::{Engine, EngineOptions, QueryTimes};
use read::Admission;

use super::*;

/// Too little memory for the answers here: they keep their slot.
const LITTLE: u64 = 1 << 20;

/// Series of 1,000 samples each.
fn result(series: usize) -> QueryResult {
    let mut store = MemoryStore::default();
    for number in 0..series {
        let samples: Vec<(i64, f64)> = (0..1000).map(|i| (i * 1000, i as f64 / 7.0)).collect();
        store.add(&[("__name__", "m"), ("number", &number.to_string())], &samples);
    }
    let times = QueryTimes::Range { start_ms: 0, end_ms: 999_000, step_ms: 1_000 };
    let plan = Engine::new(EngineOptions::default()).prepare("m", times).unwrap();
    let mut result =
        futures::executor::block_on(query::run(&plan, &store, &Default::default())).unwrap();
    result.warnings.push("it may be short".to_owned());
    result
}

fn whole(series: usize) -> Vec<u8> {
    let mut body = SUCCESS.to_vec();
    body.append(&mut query::json::data(&result(series)));
    body.extend_from_slice(b",\"warnings\":[\"it may be short\"]}");
    body
}

/// A large answer that is being sent.
struct Sending {
    pieces: usize,
    /// Pieces written so far.
    made: Arc<AtomicUsize>,
    body: Pin<Box<dyn Stream<Item = Result<Bytes, CutOff>>>>,
    admission: Admission,
}

impl Sending {
    /// An answer to a client that may know chunked bodies.
    async fn of(series: usize, knows_chunks: bool, bytes_max: u64) -> Sending {
        let admission = Admission::of_queries(1, bytes_max, 1);
        let made = Arc::<AtomicUsize>::default();
        let slot = Arc::new(admission.enter(&None, None, bytes_max, Vec::new()).await);
        let Ok(Answer::Large(answer)) = Answer::of(result(series), slot, knows_chunks) else {
            panic!("it should be large");
        };
        let pieces = answer.count();
        let count = made.clone();
        let blocking = Blocking::new(move |work| {
            count.fetch_add(1, Ordering::Relaxed);
            work();
        });
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(answer.send(blocking, sender));
        Sending { pieces, made, body: Box::pin(body(receiver)), admission }
    }

    /// Pieces written once no task makes progress any more.
    async fn made(&self) -> usize {
        for _ in 0..1000 {
            tokio::task::yield_now().await;
        }
        self.made.load(Ordering::Relaxed)
    }
}

#[test]
fn a_small_answer_is_whole() {
    for knows_chunks in [true, false] {
        let answer = Answer::of(result(3), Arc::default(), knows_chunks);
        let Ok(Answer::Whole(Body { bytes: body, .. })) = answer else {
            panic!("it should be whole")
        };
        assert!(body == whole(3));
    }
}

#[tokio::test]
async fn an_old_client_gets_the_same_with_its_length() {
    let sending = Sending::of(300, false, 1 << 30).await;
    let pieces: Vec<Bytes> = sending.body.map(Result::unwrap).collect().await;
    assert!(pieces.len() > 20 && pieces.concat() == whole(300));
    let answer = Answer::of(result(300), Arc::default(), false).ok().unwrap();
    let response = answer.response(Blocking::inline());
    let length = actix_web::body::BodySize::Sized(whole(300).len() as u64);
    assert_eq!(actix_web::body::MessageBody::size(response.body()), length);
}

#[tokio::test]
async fn an_answer_needs_memory_and_then_no_slot() {
    for (bytes_max, slots) in [(1 << 30, 0), (4 << 20, 1)] {
        let mut sending = Sending::of(300, true, bytes_max).await;
        assert!(sending.body.next().await.unwrap().is_ok());
        assert_eq!(sending.admission.slots_used(), slots, "{bytes_max}");
        assert_eq!(sending.admission.shared_bytes_used() > 1 << 20, slots == 0);
    }
}

#[tokio::test]
async fn pieces_are_written_as_the_client_reads_them() {
    let mut sending = Sending::of(300, true, LITTLE).await;
    assert!(sending.pieces > 20, "{}", sending.pieces);
    let mut body = Vec::new();
    let mut taken = 0;
    loop {
        let made = sending.made().await;
        // One waits in the channel and one for it, besides those that are written ahead.
        assert!(made <= taken + 2 + PIECES_AHEAD, "{made} were made when {taken} were taken");
        let Some(piece) = sending.body.next().await else { break };
        body.extend_from_slice(&piece.unwrap());
        taken += 1;
    }
    assert!(body == whole(300), "the pieces make the same answer");
    assert_eq!((taken, sending.made().await), (sending.pieces, sending.pieces));
    assert_eq!(sending.admission.slots_used(), 0);
}

#[tokio::test]
async fn a_client_that_leaves_ends_the_work() {
    let mut sending = Sending::of(300, true, LITTLE).await;
    assert!(sending.body.next().await.unwrap().is_ok());
    assert!(sending.made().await < sending.pieces);
    assert_eq!(sending.admission.slots_used(), 1, "the rest holds the slot");
    let before = sending.made().await;
    sending.body = Box::pin(stream::empty());
    assert!(sending.made().await <= before + PIECES_AHEAD);
    assert_eq!(sending.admission.slots_used(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_is_cut_off() {
    let mut sending = Sending::of(300, true, LITTLE).await;
    let mut taken = 0;
    while let Some(Ok(_)) = sending.body.next().await {
        taken += 1;
        tokio::time::sleep(STALL_MAX * 9 / 10).await;
    }
    assert!((1..sending.pieces).contains(&taken), "{taken} of {}", sending.pieces);
    assert_eq!(sending.admission.slots_used(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reads_nothing_is_cut_off() {
    let mut sending = Sending::of(300, true, LITTLE).await;
    sending.made().await;
    tokio::time::sleep(2 * STALL_MAX).await;
    assert_eq!(sending.admission.slots_used(), 0);
    let mut pieces = Vec::new();
    while let Some(Ok(piece)) = sending.body.next().await {
        pieces.push(piece);
    }
    assert!(pieces.len() < sending.pieces);
    assert!(sending.body.next().await.unwrap().is_err(), "it must not look whole");
}

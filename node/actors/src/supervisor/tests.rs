//! Workers that fail, panic and hang, on a paused clock.

use std::sync::atomic::{AtomicUsize, Ordering};

use ractor::ActorStatus;
use tokio::time::sleep;

use super::*;

const MILLISECOND: Duration = Duration::from_millis(1);

enum Fault {
    Error,
    Panic,
    Hang,
}

struct FaultyWorker;

impl Actor for FaultyWorker {
    type Msg = Fault;
    type State = ();
    type Arguments = bool;

    async fn pre_start(&self, _: ActorRef<Fault>, starts: bool) -> Result<(), ActorProcessingErr> {
        if starts { Ok(()) } else { Err("no start".into()) }
    }

    async fn handle(
        &self,
        _: ActorRef<Fault>,
        fault: Fault,
        _: &mut (),
    ) -> Result<(), ActorProcessingErr> {
        match fault {
            Fault::Error => Err("broken".into()),
            Fault::Panic => panic!("broken"),
            Fault::Hang => std::future::pending().await,
        }
    }
}

struct Rig {
    supervisor: Supervisor,
    worker: WorkerRef<Fault>,
    metrics: Arc<Metrics>,
    fatal: mpsc::UnboundedReceiver<String>,
}

async fn rig(restarts_max: Option<usize>) -> Rig {
    let metrics = Arc::default();
    let (sender, fatal) = mpsc::unbounded_channel();
    let policy = Policy { actor: "test", restarts_max };
    let supervisor = Supervisor::start(policy, &metrics, &sender).await.unwrap();
    let worker = supervisor.add("faulty", || (FaultyWorker, true)).await.unwrap();
    Rig { supervisor, worker, metrics, fatal }
}

fn current(worker: &WorkerRef<Fault>) -> ActorRef<Fault> {
    worker.lock().clone().unwrap()
}

/// Tenths of a second until the worker runs again after a fault; `None` if it does not.
async fn downtime(worker: &WorkerRef<Fault>, fault: Fault) -> Option<u32> {
    let old = current(worker);
    assert!(old.cast(fault).is_ok());
    sleep(50 * MILLISECOND).await;
    for tenths in 0..200 {
        if current(worker).get_id() != old.get_id() {
            return Some(tenths);
        }
        sleep(100 * MILLISECOND).await;
    }
    None
}

#[tokio::test(start_paused = true)]
async fn the_pause_doubles_up_to_its_limit_and_the_node_goes_on() {
    let mut rig = rig(None).await;
    assert_eq!(downtime(&rig.worker, Fault::Panic).await, Some(1));
    for tenths in [2, 4, 8, 16, 32, 64].into_iter().chain([100; 30]) {
        assert_eq!(downtime(&rig.worker, Fault::Error).await, Some(tenths));
    }
    assert!(rig.fatal.try_recv().is_err());
    let page = rig.metrics.page().unwrap();
    assert!(page.contains("granary_actor_failures_total{actor=\"test\"} 37"), "{page}");
    assert_eq!(rig.metrics.actor_restarts.get(), 37);
}

#[tokio::test(start_paused = true)]
async fn failures_count_for_one_actor_and_one_period() {
    let other = rig(Some(1)).await;
    let mut rig = rig(Some(1)).await;
    for _ in 0..3 {
        sleep(PERIOD).await;
        assert_eq!(downtime(&other.worker, Fault::Error).await, Some(1));
        assert_eq!(downtime(&rig.worker, Fault::Error).await, Some(1));
    }
    assert!(rig.fatal.try_recv().is_err());
    assert_eq!(downtime(&rig.worker, Fault::Error).await, None);
    assert_eq!(rig.fatal.try_recv().unwrap(), "the test actor failed: faulty: broken");
}

#[tokio::test(start_paused = true)]
async fn a_failed_start_is_an_error_and_a_failed_restart_is_tried_again() {
    let rig = rig(None).await;
    let refused = rig.supervisor.add("never", || (FaultyWorker, false)).await;
    assert!(refused.unwrap_err().to_string().contains("no start"));
    let starts = AtomicUsize::new(0);
    let worker = rig
        .supervisor
        .add("flaky", move || (FaultyWorker, starts.fetch_add(1, Ordering::SeqCst) != 1));
    assert_eq!(downtime(&worker.await.unwrap(), Fault::Error).await, Some(1 + 2));
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_hangs_holds_up_neither_restarts_nor_the_stop() {
    let rig = rig(None).await;
    let hanging = rig.supervisor.add("hanging", || (FaultyWorker, true)).await.unwrap();
    assert_eq!(downtime(&hanging, Fault::Hang).await, None);
    assert_eq!(downtime(&rig.worker, Fault::Error).await, Some(1));
    rig.supervisor.stop().await;
    sleep(MILLISECOND).await;
    for worker in [hanging, rig.worker] {
        assert_eq!(current(&worker).get_status(), ActorStatus::Stopped);
    }
}

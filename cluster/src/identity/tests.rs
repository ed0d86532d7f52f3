//! The identity over restarts and against strangers.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use hyper_util::rt::TokioIo;
use journal::files::memory::MemoryFiles;
use proto::rpc::RaftMessage;
use proto::rpc::raft_client::RaftClient;
use tokio::io::DuplexStream;
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};

use super::*;

#[test]
fn no_stranger_ends_a_node_for_good() {
    let own = open(&disk());
    own.adopt(ClusterId(5)).unwrap();
    for cluster in [None, Some(6)] {
        for target in [0, 42] {
            let found = check(&own, &call_to(target, u64::MAX, cluster));
            assert_eq!(found, Err(tonic::Code::FailedPrecondition), "{cluster:?} {target}");
        }
    }
    assert_eq!(check(&own, &call_to(0, u64::MAX, Some(5))), Ok(NodeId(9)), "it names no target");
    let astray = check(&own, &call_to(41, u64::MAX, Some(5)));
    assert_eq!(astray, Err(tonic::Code::FailedPrecondition));
    assert!(own.question().is_none(), "no member said so");
}

#[test]
fn a_call_raises_a_question_and_ends_no_node() {
    let files = disk();
    let own = open(&files);
    own.adopt(ClusterId(5)).unwrap();
    assert!(own.check_may_vote().is_ok());
    let refused = check(&own, &call_to(42, u64::MAX, Some(5)));
    assert_eq!(refused, Err(tonic::Code::PermissionDenied));
    assert!(own.questioned().now_or_never().is_some());
    assert!(own.outdated().now_or_never().is_none(), "nobody confirmed it");
    assert!(own.check_may_vote().is_err());

    let again = open(&files);
    let question = again.question().unwrap();
    assert_eq!(question, Question { by: NodeId(9), incarnation: Incarnation(u64::MAX) });
    assert_eq!(again.node_id(), NodeId(42), "it is still itself");
    assert!(again.check_may_vote().is_err(), "a restart answers no question");
    again.dismiss(question).unwrap();
    assert!(again.check_may_vote().is_ok());
}

/// Header of a call of node 9.
fn call_of(cluster: Option<u128>, incarnation: u64) -> Header {
    Header {
        cluster_id: cluster_bytes(cluster.map(ClusterId)),
        node_id: 9,
        incarnation,
        target: 0,
        target_incarnation: 0,
    }
}

/// Header of a call of node 9 to a node.
fn call_to(target: u64, target_incarnation: u64, cluster: Option<u128>) -> Header {
    Header { target, target_incarnation, ..call_of(cluster, 8) }
}

fn check(identity: &Identity, header: &Header) -> std::result::Result<NodeId, tonic::Code> {
    identity.check_header(Some(header)).map_err(|status| status.code())
}

#[test]
fn a_refusal_counts_only_from_the_node_that_was_called() {
    let other = Identity::open(disk(), Path::new("/data"), || 9).unwrap();
    other.adopt(ClusterId(5)).unwrap();
    other.observe(NodeId(42), Incarnation(7_000));
    let own = open(&disk());
    own.adopt(ClusterId(5)).unwrap();
    let refusal = other.check_header(Some(&own.header())).unwrap_err();
    for called in [crate::wire::ANYONE, NodeId(8)] {
        own.refused_by(called, &refusal);
        assert!(own.outdated().now_or_never().is_none(), "{called}");
    }
    own.refused_by(NodeId(9), &refusal);
    assert!(own.outdated().now_or_never().is_some());
}

#[test]
fn a_call_is_repeated_if_the_incarnation_advanced_meanwhile() {
    let other = Identity::open(disk(), Path::new("/data"), || 9).unwrap();
    let own = open(&disk());
    for node in [&other, &own] {
        node.adopt(ClusterId(5)).unwrap();
    }
    let tries = std::cell::Cell::new(0);
    let call = own.call(NodeId(9), |header| {
        tries.set(tries.get() + 1);
        if tries.get() == 1 {
            own.advance().unwrap();
            other.check_answer(&own.header()).unwrap();
        }
        std::future::ready(other.check_header(Some(&header)))
    });
    assert_eq!(call.now_or_never().unwrap().unwrap(), NodeId(42));
    assert_eq!(tries.get(), 2);

    let always_late = own.call(NodeId(9), |header| {
        own.advance().unwrap();
        other.check_answer(&own.header()).unwrap();
        std::future::ready(other.check_header(Some(&header)))
    });
    let refusal = always_late.now_or_never().unwrap().unwrap_err();
    assert_eq!(refusal.message(), "the call took so long to arrive that it expired");

    other.observe(NodeId(42), Incarnation(u64::MAX));
    let call = own.call(NodeId(9), |header| {
        tries.set(tries.get() + 1);
        std::future::ready(other.check_header(Some(&header)))
    });
    assert!(call.now_or_never().unwrap().is_err(), "an old copy of a disk is refused");
    assert_eq!(tries.get(), 3, "and does not call again");
}

#[tokio::test(start_paused = true)]
async fn a_call_does_not_fail_with_an_earlier_attempt_to_connect() {
    let own = open(&disk());
    let channel = unreachable();
    let call = || {
        own.call(NodeId(9), |header| {
            let mut client = RaftClient::new(channel.clone());
            let request = RaftMessage { header: Some(header), payload: Bytes::new() };
            async move { client.vote(request).await }
        })
    };
    assert!(timeout(Duration::from_millis(200), call()).await.is_err(), "the caller gives up");
    sleep(Duration::from_secs(60)).await;
    assert_eq!(call().await.unwrap_err().message(), "attempt 2");
}

/// A channel that fails to connect after a second. The error has the number of the attempt.
fn unreachable() -> Channel {
    let attempts = AtomicUsize::new(0);
    let connector = tower::service_fn(move |_| {
        let attempt = attempts.fetch_add(1, Ordering::Relaxed) + 1;
        async move {
            sleep(Duration::from_secs(1)).await;
            let error = std::io::Error::other(format!("attempt {attempt}"));
            Err::<TokioIo<DuplexStream>, _>(error)
        }
    });
    Endpoint::from_static("http://node").connect_with_connector_lazy(connector)
}

#[test]
fn only_answers_tell_incarnations() {
    let own = open(&disk());
    own.check_answer(&call_of(None, 3)).unwrap();
    assert!(own.check_caller(&call_of(None, 2)).is_err(), "founders recognise old disks");
    own.adopt(ClusterId(5)).unwrap();
    assert!(check(&own, &call_of(Some(5), u64::MAX)).is_ok());
    assert!(own.is_news(NodeId(9), Incarnation(u64::MAX)), "a call shuts out no member");
    assert!(check(&own, &call_of(Some(5), 4)).is_ok(), "the member comes back");
    assert!(own.check_answer(&call_of(None, 9_000)).is_ok());
    assert!(own.check_answer(&call_of(Some(5), 5)).is_ok(), "nor does a stranger's answer");
    assert!(check(&own, &call_of(Some(5), 4)).is_err(), "the member's answer counts");
    assert!(own.check_answer(&call_of(Some(5), 4)).is_err(), "an old disk may answer, too");
    assert!(!own.is_news(NodeId(9), Incarnation(5)));
    assert!(!own.is_news(NodeId(42), Incarnation(u64::MAX)), "nobody has news of the node itself");
}

fn open(files: &Arc<dyn Files>) -> Identity {
    Identity::open(files.clone(), Path::new("/data"), || 42).unwrap()
}

fn disk() -> Arc<dyn Files> {
    Arc::new(MemoryFiles::default())
}

fn promise(cluster: u128) -> Promise {
    Promise { cluster: ClusterId(cluster), candidate: NodeId(1), founders: vec![NodeId(1)] }
}

#[test]
fn a_node_comes_back_as_itself_with_a_new_incarnation() {
    let files = disk();
    let first = open(&files);
    first.adopt(ClusterId(5)).unwrap();
    let second = Identity::open(files, Path::new("/data"), || 43).unwrap();
    assert_eq!(second.node_id(), NodeId(42));
    assert_eq!((first.incarnation(), second.incarnation()), (Incarnation(1), Incarnation(2)));
    assert_eq!(second.cluster_id(), Some(ClusterId(5)));
}

#[test]
fn a_damaged_file_is_not_a_new_node() {
    let files = disk();
    open(&files);
    open(&files);
    let path = Path::new("/data/node");
    let mut bytes = files.read(path).unwrap();
    for slot in bytes.chunks_mut(KIND.slot_bytes) {
        slot[100] ^= 1;
    }
    files.write_atomic(path, &bytes).unwrap();
    let opened = Identity::open(files.clone(), Path::new("/data"), || 43);
    assert!(matches!(opened, Err(ClusterError::Damaged(_))));
    files.write_atomic(path, &bytes[..10]).unwrap();
    let opened = Identity::open(files, Path::new("/data"), || 43);
    assert!(matches!(opened, Err(ClusterError::Damaged(_))));
}

#[test]
fn a_full_disk_does_not_keep_a_node_from_a_new_incarnation() {
    let files = MemoryFiles::default();
    let identity = open(&(Arc::new(files.clone()) as Arc<dyn Files>));
    files.set_capacity_bytes(Some(0));
    identity.advance().unwrap();
    let again = Identity::open(Arc::new(files), Path::new("/data"), || 43).unwrap();
    assert!(again.incarnation() > identity.incarnation());
}

#[test]
fn a_node_promises_once_and_never_when_it_belongs_to_a_cluster() {
    let identity = open(&disk());
    assert!(identity.promise_to(promise(1)).unwrap());
    assert!(identity.promise_to(promise(1)).unwrap(), "the same again");
    assert!(!identity.promise_to(promise(2)).unwrap());
    assert!(identity.adopt(ClusterId(2)).is_err(), "it is promised");
    identity.release_promise(&promise(9)).unwrap();
    assert!(identity.promise().is_some(), "that was another one");
    identity.release_promise(&promise(1)).unwrap();
    identity.adopt(ClusterId(2)).unwrap();
    assert!(!identity.promise_to(promise(1)).unwrap());
    assert!(identity.adopt(ClusterId(1)).is_err());
}

#[test]
fn other_clusters_and_old_disks_are_refused() {
    let identity = open(&disk());
    assert_eq!(check(&identity, &call_of(Some(5), 1)), Err(tonic::Code::Unavailable));
    identity.adopt(ClusterId(5)).unwrap();
    identity.observe(NodeId(9), Incarnation(3));
    assert_eq!(check(&identity, &call_of(Some(5), 3)), Ok(NodeId(9)));
    assert_eq!(check(&identity, &call_of(Some(5), 2)), Err(tonic::Code::PermissionDenied));
    assert_eq!(check(&identity, &call_of(Some(6), 3)), Err(tonic::Code::FailedPrecondition));
    assert_eq!(check(&identity, &call_to(42, 0, Some(5))), Ok(NodeId(9)));
    assert_eq!(check(&identity, &call_to(43, 0, Some(5))), Err(tonic::Code::FailedPrecondition));
    let short = Header { cluster_id: vec![1].into(), ..call_of(Some(5), 3) };
    assert_eq!(check(&identity, &short), Err(tonic::Code::InvalidArgument));
    assert!(identity.check_header(None).is_err());
}

#[test]
fn others_recognise_an_old_copy_of_the_disk() {
    let files = MemoryFiles::default();
    let identity = open(&(Arc::new(files.clone()) as Arc<dyn Files>));
    identity.adopt(ClusterId(5)).unwrap();
    let copy = files.durable();
    identity.observe(NodeId(9), Incarnation(7));
    identity.advance().unwrap();
    identity.advance().unwrap();
    let seen = identity.header().incarnation;
    let copy_kept = copy.clone();
    let old = Identity::open(Arc::new(copy), Path::new("/data"), || 43).unwrap();
    let call = call_to(42, seen, Some(5));
    assert!(check(&identity, &call).is_ok());
    assert_eq!(check(&old, &call), Err(tonic::Code::PermissionDenied));
    let other = open(&disk());
    other.adopt(ClusterId(5)).unwrap();
    other.observe(NodeId(42), Incarnation(seen));
    let refusal = other.check_header(Some(&old.header())).unwrap_err();
    identity.refused_by(NodeId(42), &refusal);
    assert!(identity.outdated().now_or_never().is_none(), "it has reached that incarnation");
    old.refused_by(NodeId(42), &refusal);
    let reason = futures::executor::block_on(old.outdated());
    assert!(reason.contains("an old copy of its disk"), "{reason}");
    let kept: Arc<dyn Files> = Arc::new(copy_kept);
    assert!(Identity::is_outdated(&*kept, Path::new("/data")).unwrap());
    let again = Identity::open(kept, Path::new("/data"), || 43).unwrap();
    let is = (again.node_id(), again.cluster_id());
    assert_eq!(is, (NodeId(43), Some(ClusterId(5))), "it never catches up by restarts");
    let again = Identity::open(Arc::new(files), Path::new("/data"), || 43).unwrap();
    assert_eq!(
        again.header_to(NodeId(9)).target_incarnation,
        7,
        "what was seen outlives a restart"
    );
}

#[test]
fn incarnations_of_others_are_persisted_when_they_increase() {
    let files = disk();
    let identity = open(&files);
    assert!(identity.increased().now_or_never().is_none());
    identity.observe(NodeId(9), Incarnation(7));
    assert!(identity.increased().now_or_never().is_some());
    assert!(identity.increased().now_or_never().is_none(), "an increase is reported once");
    identity.observe(NodeId(9), Incarnation(7));
    identity.observe(NodeId(9), Incarnation(6));
    assert!(identity.increased().now_or_never().is_none(), "nothing new");
    identity.keep_incarnations().unwrap();
    let again = open(&files);
    assert_eq!(again.header_to(NodeId(9)).target_incarnation, 7);
    assert_eq!(
        again.incarnation(),
        Incarnation(2),
        "persisting those of others does not advance its own"
    );
}

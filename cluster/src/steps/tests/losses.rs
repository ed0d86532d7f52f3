//! Disks that are lost while the cluster repairs an earlier loss.

use super::*;

#[tokio::test(start_paused = true)]
async fn losing_the_last_node_that_has_not_uploaded_records_a_loss() {
    let mut play = Play::new(2);
    play.register(4, "node-1", 2);
    play.live(&[2, 3, 4]);
    assert_eq!(play.steps(), ["1 lost", "flush for 1", "4 active"]);
    play.report(&[2, 4]);
    let unshipped = play.keeping.unshipped(play.now_ms);
    let (from, to) = (MemberState::Active, MemberState::Lost);
    play.apply(Command::Step { node: NodeId(3), from, to, time_ms: play.now_ms, unshipped });
    let lost = play.ring().loss.as_ref().map(|loss| Vec::from_iter(loss.nodes.iter().cloned()));
    assert_eq!(lost, Some(vec!["node-1".to_owned(), "node-3".to_owned()]));
}

//! The version of the agreed state follows the oldest member.

use super::*;

const FOUNDING_WAIT: Duration = Duration::from_secs(30);

/// The version that is due when the first nodes have reported these.
fn due(play: &Play, reported: &[u32]) -> Option<u32> {
    let versions = (1..).map(NodeId).zip(reported.iter().copied()).collect();
    let command = play.with_known(|known| {
        let progress = Progress { versions, ..known.progress.clone() };
        Known { progress: &progress, ..*known }.next_version(FOUNDING_WAIT)
    });
    match command? {
        Command::RaiseVersion { version, .. } => Some(version),
        other => panic!("{other}"),
    }
}

#[tokio::test(start_paused = true)]
async fn the_state_gets_the_version_of_the_oldest_member() {
    const OLD: u32 = VERSION - 1;
    let mut play = Play::new(2);
    for (agreed, reported, expected) in [
        (0, &[VERSION, OLD, VERSION][..], Some(OLD)),
        (0, &[VERSION, VERSION], None),
        (OLD, &[VERSION, OLD, VERSION], None),
        (OLD, &[VERSION, VERSION, VERSION], Some(VERSION)),
        (OLD, &[VERSION + 1, VERSION + 1, VERSION + 1], Some(VERSION)),
        (VERSION, &[VERSION, OLD, VERSION], None),
    ] {
        play.state.version = agreed;
        assert_eq!(due(&play, reported), expected, "{agreed} with {reported:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_gives_up_on_a_silent_member_sooner_than_an_old_one() {
    let mut play = Play::new(2);
    let reported = [VERSION, VERSION];
    play.live(&[1, 2]);
    play.state.version = 0;
    assert_eq!(due(&play, &reported), None);
    tokio::time::advance(FOUNDING_WAIT).await;
    assert_eq!(due(&play, &reported), Some(VERSION));

    play.state.version = crate::state::VERSION_MIN - 1;
    assert_eq!(due(&play, &reported), Some(VERSION), "old data after a full stop");

    play.state.version = VERSION - 1;
    assert_eq!(due(&play, &reported), None);
    tokio::time::advance(Duration::from_secs(600)).await;
    assert_eq!(due(&play, &reported), Some(VERSION));
}

#[tokio::test(start_paused = true)]
async fn a_node_of_an_earlier_release_gets_no_shards() {
    let mut play = Play::new(2);
    play.register(4, "node-4", 2);
    play.live(&[1, 2, 3, 4]);
    for (version, joins) in [(VERSION - 1, false), (VERSION, true)] {
        let step = play.with_known(|known| {
            let mut progress = known.progress.clone();
            progress.versions.insert(NodeId(4), version);
            Known { progress: &progress, ..*known }.next()
        });
        assert_eq!(matches!(step, Some(Command::Step { to: MemberState::Active, .. })), joins);
    }
}

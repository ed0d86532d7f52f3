//! Tenants move between rings.

use super::*;

const HARD: &str = "h";

fn route(play: &mut Play, tenant: &str) {
    play.apply(Command::RouteTenant { tenant: tenant.to_owned(), hashring: HARD.to_owned() });
}

#[tokio::test(start_paused = true)]
async fn a_former_ring_counts_for_the_times_until_all_nodes_knew_the_route() {
    let mut play = Play::new(2);
    play.register_in(HARD, 4, "node-4", 1);
    play.stuck_at = Some(play.index);
    route(&mut play, "a");
    assert!(play.steps().is_empty() && play.state.is_moving("a"));
    assert!(play.state.may_have(DEFAULT_HASHRING, "a", i64::MAX));
    play.stuck_at = None;
    assert_eq!(play.steps(), ["SettleMoves"]);
    assert!(!play.state.is_moving("a"));
    let last_ms = play.now_ms + AHEAD_MS;
    for (ring, tenant, time_ms, may_have) in [
        (DEFAULT_HASHRING, "a", last_ms, true),
        (DEFAULT_HASHRING, "a", last_ms + 1, false),
        (DEFAULT_HASHRING, "b", i64::MAX, true),
        (HARD, "a", i64::MAX, true),
        (HARD, "b", i64::MIN, false),
    ] {
        assert_eq!(play.state.may_have(ring, tenant, time_ms), may_have, "{ring} {tenant}");
    }

    play.apply(Command::Unroute { tenant: "a".to_owned() });
    assert!(!play.state.may_have(HARD, "a", i64::MIN), "nobody has written to it");
}

#[tokio::test(start_paused = true)]
async fn rings_of_earlier_versions_may_have_any_tenant_until_the_update() {
    let mut play = Play::new(2);
    play.state.version = 4;
    play.register_in(HARD, 4, "node-4", 1);
    route(&mut play, "a");
    play.apply(Command::MarkRingUsed { hashring: HARD.to_owned() });
    assert_eq!(play.steps(), ["OpenRing"]);
    assert!(play.state.may_have(HARD, "b", i64::MAX));
    let unshipped = play.keeping.unshipped(play.now_ms);
    play.apply(Command::RaiseVersion { version: VERSION, unshipped });
    assert_eq!(play.steps(), ["SettleMoves"]);
    assert!(play.state.may_have(HARD, "b", unshipped.to_ms));
    assert!(!play.state.may_have(HARD, "b", unshipped.to_ms + 1));
}

//! Tenants move between rings.

use super::*;
use crate::state::{FileRoutes, GlobRoute, NodeSettings, RouteSource};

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

/// A file that routes tenants and patterns to one ring.
fn file(checksum: u64, ring: &str, tenants: &[&str]) -> FileRoutes {
    let mut routes = FileRoutes { checksum, ..FileRoutes::default() };
    for tenant in tenants.iter().map(|tenant| (*tenant).to_owned()) {
        if tenant.contains('*') {
            routes.globs.push(GlobRoute { glob: tenant, hashring: ring.to_owned() });
        } else {
            routes.names.entry(ring.to_owned()).or_default().insert(tenant);
        }
    }
    routes
}

fn report(play: &mut Play, node: u64, hashrings_file: Option<u64>) {
    let settings = NodeSettings {
        tenant_label: "tenant_id".to_owned(),
        retention_ms: RETENTION_MS,
        late_ms: 0,
        ahead_ms: AHEAD_MS,
        compacts: false,
        bucket_retention: 0,
        hashrings_file,
    };
    play.apply(Command::ReportSettings { node: NodeId(node), settings });
}

/// The reason if the routes are refused.
fn propose(play: &mut Play, routes: &FileRoutes) -> String {
    play.index += 1;
    play.state.apply(play.index, &Command::SetFileRoutes { routes: routes.clone() }).to_string()
}

#[tokio::test(start_paused = true)]
async fn a_file_waits_for_all_nodes_that_have_one_and_for_its_rings() {
    let mut play = Play::new(2);
    let routes = file(2, HARD, &["a", "b"]);
    for (node, checksum) in [(1, Some(2)), (2, Some(1)), (3, None)] {
        report(&mut play, node, checksum);
    }
    assert!(propose(&mut play, &routes).ends_with("another one: node-2"));
    report(&mut play, 2, Some(2));
    assert!(propose(&mut play, &routes).contains("no node has --hashring=h"));
    play.register_in(HARD, 4, "node-4", 2);
    assert!(propose(&mut play, &routes).contains("too few nodes"));
    assert_eq!(play.state.route_of("a"), (DEFAULT_HASHRING, RouteSource::Default));

    play.register_in(HARD, 5, "node-5", 2);
    let hashring = DEFAULT_HASHRING.to_owned();
    play.apply(Command::RouteTenant { tenant: "b".to_owned(), hashring });
    assert_eq!(propose(&mut play, &routes), "done");
    assert_eq!(play.state.route_of("a"), (HARD, RouteSource::File));
    assert_eq!(play.state.route_of("b"), (DEFAULT_HASHRING, RouteSource::Command));
    assert!(play.state.is_moving("a") && !play.state.is_moving("b"));
    play.apply(Command::Unroute { tenant: "b".to_owned() });
    assert_eq!(play.state.hard_tenants(HARD), ["a", "b"]);
    assert!(play.state.is_moving("b") && play.state.may_have(DEFAULT_HASHRING, "b", i64::MAX));
}

#[tokio::test(start_paused = true)]
async fn a_glob_moves_only_the_tenants_that_match_it() {
    let mut play = Play::new(2);
    play.register_in(HARD, 4, "node-4", 1);
    route(&mut play, "a");
    play.steps();
    play.now_ms += 1_000;
    assert_eq!(propose(&mut play, &file(1, HARD, &["team-*"])), "done");
    assert!(play.state.is_moving("team-x") && !play.state.is_moving("other"));
    assert!(propose(&mut play, &file(2, HARD, &["*"])).contains("the last change"));
    assert_eq!(play.steps(), ["SettleMoves"]);
    assert!(!play.state.is_moving("team-x"));
    let last_ms = play.now_ms + AHEAD_MS;
    for (tenant, time_ms, may_have) in
        [("team-x", last_ms, true), ("team-x", last_ms + 1, false), ("a", last_ms, false)]
    {
        assert_eq!(play.state.may_have(DEFAULT_HASHRING, tenant, time_ms), may_have, "{tenant}");
    }

    assert_eq!(propose(&mut play, &file(2, HARD, &["*"])), "done");
    assert!(!play.state.has_tenants(&play.state.hashrings[DEFAULT_HASHRING]));
}

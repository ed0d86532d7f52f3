//! What each reader gets under each condition, through the real handlers of HTTP and gRPC.
//!
//! A new [`ReaderKind`] needs a route and a cell in each row. A new [`Notice`] needs a condition
//! and its row. Neither compiles until it has them.

/// Declares an enum, and `ALL` with its variants in their order.
macro_rules! listed {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum $name { $($(#[$about])* $variant,)* }

        impl $name {
            pub(super) const ALL: &[$name] = &[$($name::$variant,)*];
        }
    };
}

mod conditions;
mod routes;

use std::sync::Arc;

use read::context::Notice;
use read::context::notices::ReaderKind;
use read::evaluation::ResultCache;
use telemetry::metrics::Metrics;

use conditions::{Condition, Memory, TableNode};
use routes::{Received, Route};

/// What a condition does to the response of a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cell {
    /// The response is as without the condition.
    O,
    /// It has an info.
    I,
    /// It has a warning.
    W,
    /// The request fails.
    F,
    /// The affected series is hidden.
    H,
    /// It is hidden, and the response has a warning.
    B,
    /// A sent tenant label is renamed to `exported_tenant_id`.
    R,
    /// The metric counts as read.
    C,
}

/// The columns are in the order of [`Route`].
#[rustfmt::skip]
fn row(condition: Condition) -> [Cell; Route::ALL.len()] {
    use Cell::*;
    use Condition::*;
    match condition {
        //                     PromQL       rules   samples          lookups
        Healthy =>            [O, O, O, O,  O, O,   O, O, O, O, O,   O, O, O, O, O, O, O, O],
        NodeDown =>           [F, F, W, F,  F, F,   F, F, F, W, F,   F, F, F, F, W, W, W, W],
        EndpointLeftOut =>    [W, W, W, W,  W, W,   W, O, O, W, W,   W, W, W, W, W, W, W, W],
        Downsampled =>        [I, I, I, I,  O, W,   O, O, O, O, O,   O, O, O, O, O, O, O, O],
        Coarser =>            [I, I, I, I,  O, W,   W, O, O, W, O,   O, O, O, O, W, W, W, O],
        CoarserForCluster =>  [O, O, O, O,  O, O,   O, O, O, W, F,   O, O, O, O, W, W, W, O],
        CoarserAtEndpoint =>  [I, I, I, I,  O, W,   W, O, O, O, O,   O, O, O, O, O, O, O, O],
        NeedsRaw =>           [F, F, W, F,  W, W,   O, O, O, O, O,   F, F, F, F, O, O, O, O],
        ShortRange =>         [F, F, W, F,  W, W,   O, O, O, O, O,   F, F, F, F, O, O, O, O],
        Conflict =>           [F, F, W, F,  W, W,   W, F, F, W, F,   F, F, F, F, W, W, W, O],
        FalseReset =>         [F, F, W, F,  W, W,   F, F, F, W, F,   F, F, F, F, W, W, W, O],
        LostWindows =>        [F, F, W, F,  W, W,   F, F, F, W, F,   F, F, F, F, W, W, W, O],
        OnlyMeans =>          [F, F, W, F,  W, W,   F, F, F, W, F,   F, F, F, F, W, W, W, O],
        NotDeduplicated =>    [W, W, W, W,  O, O,   O, O, O, O, O,   W, W, W, W, O, O, O, O],
        InterleavedSenders => [W, W, W, W,  W, W,   O, O, O, O, O,   W, W, W, W, O, O, O, O],
        // Only samples show these three.
        ShardsAgree =>        [W, W, W, F,  W, W,   W, F, F, W, F,   O, O, O, O, O, O, O, O],
        ShardsMerged =>       [F, F, W, F,  W, W,   W, F, F, W, F,   O, O, O, O, O, O, O, O],
        ServersDisagree =>    [O, O, O, O,  O, O,   W, O, O, O, O,   O, O, O, O, O, O, O, O],
        SplitByLabel =>       [W, W, W, W,  W, W,   O, O, O, W, O,   W, W, W, W, W, W, W, O],
        SplitByTenant =>      [W, W, W, W,  O, O,   O, O, O, W, O,   W, W, W, W, W, W, W, O],
        NotRestored =>        [F, F, W, F,  W, W,   W, F, F, W, F,   F, F, F, F, W, W, W, O],
        Deletion =>           [H, H, H, H,  H, H,   H, H, H, H, H,   H, H, H, H, H, H, H, H],
        Correction =>         [H, H, H, H,  H, H,   H, H, H, H, H,   H, H, H, H, H, H, H, H],
        // Like those of Prometheus, lookups list a series until its samples are erased.
        FinalCutoff =>        [H, H, H, H,  H, H,   H, H, H, H, H,   O, O, O, H, O, O, H, O],
        DailyCutoff =>        [H, H, H, H,  H, H,   H, H, H, H, H,   O, O, O, H, O, O, H, O],
        PendingCutoff =>      [B, B, B, O,  O, O,   O, O, O, B, O,   O, O, O, B, O, O, B, O],
        BlocksCutOff =>       [W, W, W, F,  F, W,   W, F, O, W, F,   W, W, W, W, W, W, W, O],
        AccessPolicy =>       [H, H, H, H,  H, H,   H, H, H, H, H,   H, H, H, H, H, H, H, H],
        SentTenantLabel =>    [O, O, O, O,  O, O,   O, O, R, R, R,   O, O, O, O, R, R, R, R],
        NamesMetric =>        [C, C, C, C,  C, C,   O, C, C, C, C,   C, C, C, C, C, C, C, O],
        // A list of label names returns no metric.
        ReturnsMetric =>      [C, C, C, C,  C, C,   O, C, C, C, C,   C, O, C, C, O, C, C, O],
        SelectsEverything =>  [O, O, O, O,  O, O,   O, O, O, O, O,   O, O, O, O, O, O, O, O],
        IgnoresUsage =>       [O, O, O, O,  O, O,   O, O, O, O, O,   O, O, O, O, O, O, O, O],
    }
}

/// A route on which the reader is tested.
fn route_of(reader: ReaderKind) -> Route {
    match reader {
        ReaderKind::Query => Route::Instant,
        ReaderKind::Unattended => Route::GrafanaRule,
        ReaderKind::Export => Route::Export,
        ReaderKind::Federation => Route::Federation,
        ReaderKind::Maintenance => Route::Preview,
        ReaderKind::Rule => Route::Rule,
        ReaderKind::Backfill => Route::Backfill,
        ReaderKind::RemoteRead => Route::RemoteRead,
        ReaderKind::StoreApi => Route::StoreSeries,
        ReaderKind::StrictStoreApi => Route::StrictStoreSeries,
    }
}

fn condition_of(notice: &Notice) -> Condition {
    match notice {
        // Both take effect through `accept_missing`.
        Notice::Incomplete(_) | Notice::AlternatingEndpoint { .. } => Condition::NodeDown,
        Notice::EndpointLeftOut { .. } => Condition::EndpointLeftOut,
        Notice::Downsampled => Condition::Downsampled,
        Notice::Coarser { .. } => Condition::Coarser,
        Notice::CoarserForCluster => Condition::CoarserForCluster,
        Notice::CoarserAtEndpoint { .. } => Condition::CoarserAtEndpoint,
        Notice::NeedsRaw => Condition::NeedsRaw,
        Notice::ShortRange { .. } => Condition::ShortRange,
        Notice::Conflict => Condition::Conflict,
        Notice::FalseReset => Condition::FalseReset,
        Notice::LostWindows => Condition::LostWindows,
        Notice::OnlyMeans => Condition::OnlyMeans,
        Notice::NotDeduplicated { .. } => Condition::NotDeduplicated,
        Notice::InterleavedSenders => Condition::InterleavedSenders,
        Notice::ShardsAgree { .. } => Condition::ShardsAgree,
        Notice::ShardsMerged { .. } => Condition::ShardsMerged,
        Notice::OwnNameMerged { agrees: true, .. } => Condition::ShardsAgree,
        Notice::OwnNameMerged { agrees: false, .. } => Condition::ShardsMerged,
        Notice::ServersDisagree { .. } => Condition::ServersDisagree,
        Notice::SplitByLabel { .. } => Condition::SplitByLabel,
        Notice::SplitByTenant { .. } => Condition::SplitByTenant,
        Notice::NotRestored { .. } => Condition::NotRestored,
        Notice::PendingCutoff { .. } => Condition::PendingCutoff,
        Notice::BlocksCutOff { .. } => Condition::BlocksCutOff,
    }
}

async fn observe(condition: Condition, route: Route, is_split: bool) -> Cell {
    observe_on(&condition.node(is_split), condition, route).await
}

async fn observe_on(node: &TableNode, condition: Condition, route: Route) -> Cell {
    let Ok(Received { data, has_warning, has_info }) = route.read(node).await else {
        return Cell::F;
    };
    assert!(data.contains("late"), "{condition:?} on {route:?} lacks the other series: {data}");
    assert!(!data.contains("foreign"), "{condition:?} on {route:?} shows another tenant: {data}");
    assert!(!data.contains("revision"), "{condition:?} on {route:?} shows a revision: {data}");
    match (data.contains("early"), has_warning, has_info) {
        _ if condition.is_about_usage() && node.counts_as_read("m_early") => Cell::C,
        _ if data.contains("exported_tenant_id") => Cell::R,
        (false, true, _) => Cell::B,
        (false, false, _) => Cell::H,
        (true, true, _) => Cell::W,
        (true, false, true) => Cell::I,
        (true, false, false) => Cell::O,
    }
}

#[actix_web::test]
async fn each_reader_gets_what_its_cell_says() {
    tokio::time::pause();
    let mut wrong = Vec::new();
    for (&condition, is_split) in Condition::ALL.iter().flat_map(|it| [(it, false), (it, true)]) {
        for (&route, expected) in Route::ALL.iter().zip(row(condition)) {
            let found = observe(condition, route, is_split).await;
            if found != expected {
                wrong.push(format!(
                    "{condition:?} on {route:?}, split {is_split}: {found:?}, not {expected:?}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[actix_web::test]
async fn a_cached_graph_gets_the_cell_of_each_condition_while_it_lasts() {
    tokio::time::pause();
    for &condition in Condition::ALL {
        let metrics = Arc::<Metrics>::default();
        let cache = ResultCache::new(1 << 20, metrics.clone());
        let memory = Memory { cache, ..Memory::default() };
        let healthy = Condition::Healthy;
        for now in [healthy, healthy, condition, condition, healthy] {
            let found = observe_on(&now.node_with(false, &memory), now, Route::Range).await;
            assert_eq!(found, row(now)[Route::Range as usize], "{now:?} around {condition:?}");
            if now == Condition::SentTenantLabel {
                // Its samples are gone again.
                now.node_with(false, &memory);
            }
        }
        assert!(metrics.result_cache_reused.get() > 0);
    }
}

#[actix_web::test]
async fn an_alert_that_accepts_partial_responses_gets_warnings_but_no_pending_cutoff() {
    tokio::time::pause();
    for (condition, has_warning) in [
        (Condition::NodeDown, true),
        (Condition::Conflict, true),
        (Condition::PendingCutoff, false),
    ] {
        let received = routes::partial_grafana_rule(&condition.node(false)).await.unwrap();
        assert_eq!(received.has_warning, has_warning, "{condition:?}");
        assert!(has_warning || received.data.contains("early"), "{}", received.data);
    }
}

#[actix_web::test]
async fn an_error_names_the_parameter_where_that_has_an_effect() {
    tokio::time::pause();
    for (&condition, is_split) in Condition::ALL.iter().flat_map(|it| [(it, false), (it, true)]) {
        for &route in Route::ALL {
            if let Err(error) = route.read(&condition.node(is_split)).await {
                let is_named = error.contains("partial_response=true");
                assert_eq!(is_named, route.reader().has_choice(), "{route:?}: {error}");
            }
        }
    }
}

#[test]
fn routes_and_conditions_stand_for_their_readers_and_notices() {
    for &route in Route::ALL {
        assert_eq!(route_of(route.reader()).reader(), route.reader());
    }
    for &condition in Condition::ALL {
        assert!(condition.injected().is_none_or(|notice| condition_of(&notice) == condition));
    }
}

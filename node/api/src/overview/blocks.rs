//! `blocks`: a timeline of the blocks of tenants, and the work that waits.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use actix_web::{HttpRequest, HttpResponse, web};
use blocks::listings::Listings;
use cluster::ClusterState;
use proto::rpc::BlocksResponse;
use proto::{NodeId, TenantName};
use read::TenantScope;
use serde::Serialize;
use storage::timeline::{BlockState, BlockSummary, Span, joined};

use super::jobs::JobCounts;
use super::{Asked, Coverage, Failure, OverviewEdge, bad_request, seen};
use crate::peer::reports::{Gathered, block_in};

/// Tenants on a page.
const LIMIT: usize = 50;
const LIMIT_MAX: usize = 200;
/// Most single blocks of an answer.
const BLOCKS_MAX: usize = 1_000;

type Rank = fn(&Sums, u64) -> [u64; 3];

/// The parameters that choose tenants and blocks.
struct Page {
    from_ms: i64,
    to_ms: i64,
    /// Gets the sums of a tenant, and its uploads and jobs that wait. The greatest comes first.
    rank: Rank,
    offset: usize,
    limit: usize,
}

#[derive(Default)]
struct Tenant {
    /// With the node that has the block, unless it is in the bucket.
    blocks: Vec<(BlockSummary, Option<NodeId>)>,
    uploads: u64,
}

#[derive(Serialize)]
struct Answer {
    #[serde(flatten)]
    coverage: Coverage,
    source: &'static str,
    list: Option<List>,
    totals: Totals,
    backlog: Backlog,
    tenants_matched: usize,
    tenants: Vec<Row>,
    blocks_matched: Option<usize>,
    blocks: Option<Vec<BlockRow>>,
}

#[derive(Serialize)]
struct List {
    age_seconds: Option<u64>,
    stale: bool,
    error: Option<String>,
}

#[derive(Serialize)]
struct Totals {
    tenants: usize,
    #[serde(flatten)]
    sums: Sums,
}

#[derive(Default, Serialize)]
struct Sums {
    blocks: u64,
    bytes: u64,
    from_ms: Option<i64>,
    to_ms: Option<i64>,
    marked: u64,
    damaged: u64,
}

#[derive(Serialize)]
struct Backlog {
    uploads: u64,
    jobs: Option<u64>,
    idle: Option<String>,
}

#[derive(Serialize)]
struct Row {
    tenant: String,
    #[serde(flatten)]
    sums: Sums,
    uploads: u64,
    jobs: Option<u64>,
    spans: Vec<Span>,
}

#[derive(Serialize)]
struct BlockRow {
    id: String,
    from_ms: i64,
    to_ms: i64,
    resolution_ms: i64,
    level: u32,
    bytes: u64,
    state: BlockState,
    node: Option<String>,
}

pub(super) async fn show(
    request: HttpRequest,
    edge: web::Data<OverviewEdge>,
) -> Result<HttpResponse, Failure> {
    let asked = edge.asked(&request)?;
    let page = Page::of(&asked)?;
    let slot = edge.slot(&asked).await;
    let gathered = edge.reporter.gather_blocks(&asked.scope).await;
    edge.into_inner().respond(slot, move |edge| answer(edge, &asked, &page, gathered)).await
}

fn answer(
    edge: &OverviewEdge,
    asked: &Asked,
    page: &Page,
    gathered: Gathered<BlocksResponse>,
) -> Answer {
    let tenants = tenants_of(edge, &asked.scope, gathered.reports);
    let listings = edge.blocks.shipping().map(|shipping| shipping.listings());
    let compactor = edge.blocks.compactor().zip(listings);
    let planned = compactor.map(|(compactor, list)| edge.jobs.count(compactor, list.listed_ms()));
    let jobs = planned.as_ref().and_then(|planned| planned.as_ref().ok());
    let (tenants_matched, rows) = page.rows(&tenants, asked.get("search").unwrap_or(""), jobs);
    let all = tenants.values().flat_map(|tenant| &tenant.blocks);
    let single = asked.get("tenant").map(|_| page.newest(all.clone()));
    let state = edge.reporter.cluster.state();
    Answer {
        coverage: edge.coverage(asked, gathered.missing),
        source: if listings.is_some() { "bucket" } else { "local" },
        list: listings.map(|listings| list_of(listings, asked.sees_all)),
        totals: Totals { tenants: tenants.len(), sums: Sums::of(all) },
        backlog: Backlog {
            uploads: tenants.values().map(|tenant| tenant.uploads).sum(),
            jobs: jobs.map(|jobs| jobs_of(&asked.scope, jobs)),
            idle: planned.and_then(Result::err).filter(|_| asked.sees_all),
        },
        tenants_matched,
        tenants: rows,
        blocks_matched: single.as_ref().map(Vec::len),
        blocks: single.map(|blocks| {
            let newest = blocks.into_iter().take(BLOCKS_MAX);
            newest.map(|(block, node)| block_row(block, *node, &state)).collect()
        }),
    }
}

fn tenants_of(
    edge: &OverviewEdge,
    scope: &TenantScope,
    reports: Vec<(NodeId, BlocksResponse)>,
) -> BTreeMap<TenantName, Tenant> {
    let mut tenants: BTreeMap<TenantName, Tenant> = BTreeMap::new();
    let shipping = edge.blocks.shipping();
    let stored = shipping.map(|shipping| shipping.index().timeline(|tenant| scope.has(tenant)));
    for (tenant, blocks) in stored.unwrap_or_default() {
        let blocks = blocks.into_iter().map(|block| (block, None)).collect();
        tenants.insert(tenant, Tenant { blocks, uploads: 0 });
    }
    for (node, report) in reports {
        for reported in report.tenants {
            let Some(tenant) = seen(scope, &reported.tenant) else { continue };
            let tenant = tenants.entry(tenant).or_default();
            tenant.uploads += reported.uploads;
            // A node that was started without the bucket reports its local blocks.
            let local = reported.blocks.iter().filter(|_| shipping.is_none());
            tenant.blocks.extend(local.map(|block| (block_in(block), Some(node))));
        }
    }
    tenants
}

fn jobs_of(scope: &TenantScope, jobs: &JobCounts) -> u64 {
    match scope {
        TenantScope::All => jobs.values().sum(),
        TenantScope::Only(own) => own.iter().filter_map(|tenant| jobs.get(tenant.as_str())).sum(),
    }
}

/// The text of an error may name the bucket and the blocks of other tenants.
fn list_of(listings: &Listings, sees_all: bool) -> List {
    let status = listings.status();
    let hidden = "the bucket could not be listed";
    List {
        age_seconds: status.listed_seconds_ago,
        stale: listings.why_stale().is_some(),
        error: status.error.map(|error| if sees_all { error } else { hidden.to_owned() }),
    }
}

fn block_row(block: &BlockSummary, node: Option<NodeId>, cluster: &ClusterState) -> BlockRow {
    let Span { from_ms, to_ms, resolution_ms, level, bytes, .. } = block.span;
    let node = node.and_then(|node| Some(cluster.members.get(&node)?.name.clone()));
    let id = block.ulid.to_string();
    BlockRow { id, from_ms, to_ms, resolution_ms, level, bytes, state: block.state, node }
}

impl Sums {
    fn of<'b>(blocks: impl IntoIterator<Item = &'b (BlockSummary, Option<NodeId>)>) -> Sums {
        let mut sums = Sums::default();
        for (BlockSummary { span, state, .. }, _) in blocks {
            match state {
                BlockState::Marked => sums.marked += 1,
                BlockState::Damaged => sums.damaged += 1,
                BlockState::Ok => {
                    sums.blocks += 1;
                    sums.bytes = sums.bytes.saturating_add(span.bytes);
                    sums.from_ms = Some(sums.from_ms.unwrap_or(i64::MAX).min(span.from_ms));
                    sums.to_ms = sums.to_ms.max(Some(span.to_ms));
                }
            }
        }
        sums
    }
}

impl Page {
    fn of(asked: &Asked) -> Result<Page, Failure> {
        let rank: Rank = match asked.get("sort") {
            None | Some("name") => |_, _| [0; 3],
            Some("bytes") => |sums, _| [sums.bytes, 0, 0],
            Some("blocks") => |sums, _| [sums.blocks, 0, 0],
            Some("backlog") => |sums, waiting| [sums.damaged, waiting, sums.bytes],
            Some(_) => {
                return Err(bad_request(
                    "the parameter sort must be name, bytes, blocks or backlog",
                ));
            }
        };
        let page = Page {
            from_ms: asked.number("from_ms", i64::MIN)?,
            to_ms: asked.number("to_ms", i64::MAX)?,
            rank,
            offset: asked.number("offset", 0)?,
            limit: asked.number("limit", LIMIT)?,
        };
        if page.limit > LIMIT_MAX {
            let text = format!("the parameter limit is at most {LIMIT_MAX}: page with offset");
            return Err(bad_request(text));
        }
        if page.to_ms < page.from_ms {
            return Err(bad_request("the parameter to_ms must not be less than from_ms"));
        }
        Ok(page)
    }

    fn overlaps(&self, span: &Span) -> bool {
        span.from_ms <= self.to_ms && span.to_ms > self.from_ms
    }

    /// The number of tenants that match, and those on this page.
    fn rows(
        &self,
        tenants: &BTreeMap<TenantName, Tenant>,
        search: &str,
        jobs: Option<&JobCounts>,
    ) -> (usize, Vec<Row>) {
        let found = tenants.iter().filter(|(name, _)| name.as_str().contains(search));
        let mut found: Vec<_> = found.map(|(name, of)| (name, of, Sums::of(&of.blocks))).collect();
        found.sort_by_cached_key(|(name, of, sums)| {
            let due = jobs.and_then(|jobs| jobs.get(name.as_str())).unwrap_or(&0);
            Reverse((self.rank)(sums, of.uploads + due))
        });
        let matched = found.len();
        let rows = found.into_iter().skip(self.offset).take(self.limit).map(|(name, of, sums)| {
            let whole = of.blocks.iter().filter(|(block, _)| block.state == BlockState::Ok);
            let spans = whole.map(|(block, _)| block.span).filter(|span| self.overlaps(span));
            Row {
                tenant: name.to_string(),
                sums,
                uploads: of.uploads,
                jobs: jobs.map(|jobs| jobs.get(name.as_str()).copied().unwrap_or(0)),
                spans: joined(spans.collect()),
            }
        });
        (matched, rows.collect())
    }

    /// The blocks of the page's time, the newest first.
    fn newest<'b>(
        &self,
        blocks: impl Iterator<Item = &'b (BlockSummary, Option<NodeId>)>,
    ) -> Vec<&'b (BlockSummary, Option<NodeId>)> {
        let mut blocks: Vec<_> = blocks.filter(|(block, _)| self.overlaps(&block.span)).collect();
        blocks.sort_unstable_by_key(|(block, _)| Reverse((block.span.to_ms, block.ulid)));
        blocks
    }
}

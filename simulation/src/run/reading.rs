//! Queries nodes and checks the answers against the history and the model.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use proto::{MatchOp, Matcher, TenantName};
use storage::block::META_FILE;

use super::completeness::{self, View};
use super::durable::BLOCKS;
use super::exports::{self, READERS};
use super::{SharedCell, SharedState};
use crate::client::{self, percent_encoded};
use crate::history::{Answer, Question, Reply, ShownExemplars};
use crate::host::HTTP_PORT;
use crate::invariants::i09_bucket_whole::{DELETED_TENANT, is_of_deleted_tenant};
use crate::invariants::i16_corruption::{Damage, check_failed, check_noticed};
use crate::model::{Aggregation, Shape};
use crate::random::Random;
use crate::strictness::{self, PARTIAL};
use crate::violation::Violation;
use crate::world::clock::{EPOCH_MS, true_ms};

/// How long a client waits for an answer.
pub const QUERY_LIMIT: Duration = Duration::from_secs(30);
pub const TENANT_LABEL: &str = "tenant_id";
/// Tells the servers of an HA pair apart.
pub(super) const REPLICA_LABEL: &str = "replica";
/// `--query.lookback-delta`.
pub(super) const LOOKBACK_MS: i64 = 5 * 60 * 1000;
/// Longest range of a query that is compared with the model, milliseconds.
const RANGE_MS_MAX: i64 = 10 * 60 * 1000;
/// Clients send no samples further in the future, milliseconds.
const FUTURE_MS: i64 = 30 * 60 * 1000;
/// Clients send no samples further before the start of a run, milliseconds.
const PAST_MS: i64 = 14 * 60 * 60 * 1000;

/// Queries samples or a result of PromQL on a node, sometimes also exemplars. Checks the answers.
///
/// After blocks were damaged, it queries all samples until the damaged host has answered: only then
/// does a damaged value show as such, and not as a wrong sum.
pub async fn query(host: usize, shared: &SharedCell, random: &mut Random) {
    let mut view = View::of(host, shared);
    let is_unread = shared.borrow().health.hosts.iter().any(|health| health.has_unread_damage);
    let is_complete = if is_unread || random.percent(25) {
        query_all(host, shared).await
    } else if random.percent(25) {
        let from_ms = random.pick([i64::MIN, true_ms() - 25_000]);
        let answer = exports::query(random.pick(READERS), host, from_ms, shared).await;
        answer.map(|answer| answer.is_complete)
    } else if random.percent(30) {
        let tenants = shared.borrow().workload.tenants().to_vec();
        let tenant = tenants[random.index(tenants.len())].clone();
        let is_complete = query_tenant(host, &tenant.name, shared, random).await;
        view.tenant = Some(tenant);
        is_complete
    } else {
        query_model(host, shared, random).await
    };
    match is_complete {
        Some(is_complete) => completeness::check_answer(view, is_complete, shared).await,
        None => shared.borrow_mut().queries_lost += 1,
    }
    if is_complete == Some(false) && !is_unread && random.percent(50) {
        // The cause mostly lasts, and then the other readers must report it, too.
        let view = View::of(host, shared);
        let answer = exports::query(random.pick(READERS), host, i64::MIN, shared).await;
        if let Some(answer) = answer {
            completeness::check_answer(view, answer.is_complete, shared).await;
        }
    }
    if random.percent(15) {
        query_exemplars(host, shared).await;
    }
    if random.percent(15) {
        query_duplicates(host, shared).await;
    }
}

/// Checks that no series counts twice (I4). The model's bounds are too wide to show that for an HA
/// pair, and this holds for incomplete responses too.
async fn query_duplicates(host: usize, shared: &SharedCell) {
    let query = "count without () (last_over_time(up[1h])) > 1";
    let dedup = format!("replicaLabels[]={REPLICA_LABEL}");
    let body = get_with(host, shared, query, true_ms(), &dedup).await;
    let Some(Ok(reply)) = body.map(|body| Reply::parse(&body)) else { return };
    let mut shared = shared.borrow_mut();
    shared.checked("I4");
    if let Some((labels, count)) = reply.rows().first() {
        let evidence = format!("{} counts {labels} {count} times", shared.hosts[host].name);
        shared.keep_violation(Err(Violation::new("I4", evidence)));
    }
}

/// Queries all samples. Returns whether the answer is complete; `None` if the query failed.
async fn query_all(host: usize, shared: &SharedCell) -> Option<bool> {
    shared.borrow().hosts[host].running()?;
    let (question, answer) = ask_for_all(host, shared).await;
    let answer = answer?;
    let mut shared = shared.borrow_mut();
    let judged = shared.history.judge(&question, &answer);
    shared.checked("I2");
    shared.checked("I3");
    shared.keep_violation(judged);
    Some(answer.is_complete)
}

/// Queries all exemplars, and checks the answer.
pub async fn query_exemplars(host: usize, shared: &SharedCell) {
    let started_ms = true_ms();
    let form = format!("dedup=false&query={}", percent_encoded("{__name__=~\".+\"}"));
    let body = post(host, shared, "/api/v1/query_exemplars", form).await;
    let mut shared = shared.borrow_mut();
    let Some(Ok(shown)) = body.map(|body| ShownExemplars::parse(&body, TENANT_LABEL)) else {
        shared.queries_lost += 1;
        return;
    };
    let shown = ShownExemplars {
        started_ms,
        damaged_ms: shared.health.hosts.iter().filter_map(|health| health.damaged_ms).max(),
        nodes: shared.members().into_iter().reduce(|a, b| &a & &b).unwrap_or_default(),
        moved: shared.moved.clone(),
        ..shown
    };
    let judged = shared.exemplars.judge(&shared.hosts[host].name, &shown);
    if judged.as_ref().is_ok_and(|needed| *needed > 0) {
        shared.sometimes("exemplars had to be shown");
    }
    shared.keep_violation(judged.map(drop));
}

/// Queries all samples of one tenant, or its newest ones: those of a tenant that has moved need
/// only its new hashring.
async fn query_tenant(
    host: usize,
    tenant: &TenantName,
    shared: &SharedCell,
    random: &mut Random,
) -> Option<bool> {
    shared.borrow().hosts[host].running()?;
    let mut question = question_for_all(shared, host);
    question.tenants = Some([tenant.clone()].into());
    question.from_ms = random.pick([question.from_ms, question.started_ms - 10_000]);
    let answer = answer_of(host, shared, &question).await?;
    let mut shared = shared.borrow_mut();
    let judged = shared.history.judge(&question, &answer);
    shared.checked("I2");
    shared.keep_violation(judged);
    Some(answer.is_complete)
}

/// Asks a node for all samples, and checks that it noticed damage that it read. The answer is
/// `None` if the query failed.
pub async fn ask_for_all(host: usize, shared: &SharedCell) -> (Question, Option<Answer>) {
    let question = question_for_all(shared, host);
    let start = shared.borrow().hosts[host].running().map(|running| running.start);
    let answer = answer_of(host, shared, &question).await;
    if let Some(start) = start.filter(|_| answer.is_some()) {
        let mut shared = shared.borrow_mut();
        let noticed = check_damage_noticed(&question, host, start, &mut shared);
        shared.health.hosts[host].has_unread_damage = false;
        shared.keep_violation(noticed);
    }
    (question, answer)
}

/// Checks that a node knows which of its blocks are damaged after it has read all samples (I16).
fn check_damage_noticed(
    question: &Question,
    host: usize,
    start: u64,
    shared: &mut SharedState,
) -> Result<(), Violation> {
    let health = &shared.health.hosts[host];
    if health.is_disk_failing {
        // The node did not read a block that it could not open.
        return Ok(());
    }
    let Some(running) = shared.hosts[host].running().filter(|r| r.start == start) else {
        return Ok(());
    };
    let known: Vec<String> =
        running.blocks.damaged().iter().map(|(ulid, _)| ulid.to_string()).collect();
    let disk = &shared.hosts[host].disk;
    let mut present = disk.durable_names(Path::new(BLOCKS));
    // Queries skip the blocks of a deleted tenant before the node has removed them.
    present.retain(|block| {
        let meta = Path::new(BLOCKS).join(block).join(META_FILE);
        disk.read_durable(&meta, is_of_deleted_tenant) != Some(true)
    });
    let now_ms = true_ms();
    let mut damages = Vec::new();
    for block in health.damaged_blocks.iter().filter(|block| present.contains(*block)) {
        damages.push(Damage {
            place: question.node.clone(),
            file: block.clone(),
            read_ms: Some(question.started_ms),
            reported_ms: known.contains(block).then_some(now_ms),
        });
    }
    if !damages.is_empty() {
        shared.checked("I16");
    }
    check_noticed(&damages, now_ms, 0)
}

/// Runs a query of PromQL and compares the answer with the model.
async fn query_model(host: usize, shared: &SharedCell, random: &mut Random) -> Option<bool> {
    let shape = Shape::draw(random, LOOKBACK_MS, RANGE_MS_MAX);
    let at_ms = true_ms() + random.pick([0, 0, -20_000, -90_000, 60_000]);
    let (mut question, trace) = {
        let shared = shared.borrow();
        (shape.question(&shared.hosts[host].name, at_ms), shared.trace.clone())
    };
    question.started_ms = true_ms();
    let replica_label =
        (shape.aggregation == Aggregation::Count && at_ms / 1000 % 2 == 0).then_some(REPLICA_LABEL);
    let dedup =
        replica_label.map_or("dedup=false".to_owned(), |it| format!("replicaLabels[]={it}"));
    let body =
        get_with(host, shared, &shape.promql(), at_ms, &format!("{dedup}&stats=true")).await?;
    let reply = Reply::parse(&body).ok()?;
    // Scattered samples can look like those of two senders. The response then says that its rates
    // are inexact, which is no sign of missing data.
    let is_thinned =
        reply.warnings.iter().any(|it| it.contains("two senders with identical labels"));
    let ended_ms = true_ms();
    let is_complete = reply.warnings.len() == usize::from(is_thinned);
    let answer = Answer { ended_ms, is_complete, series: Vec::new() };
    let rows = reply.rows();
    trace.event(format!("{} answers {} with {} rows", question.node, shape.promql(), rows.len()));
    let mut shared = shared.borrow_mut();
    let expected =
        shape.expected_without(replica_label, is_thinned, &shared.history, &question, &answer);
    shared.checked(expected.invariant());
    if expected.is_exact() {
        shared.sometimes("answer of PromQL exact");
    }
    if !String::from_utf8_lossy(&body).contains("notDistributed") {
        shared.sometimes("query evaluated on several nodes");
    }
    shared.keep_violation(expected.check(&rows));
    Some(is_complete)
}

/// The question for all samples of all tenants.
pub fn question_for_all(shared: &SharedCell, host: usize) -> Question {
    let now_ms = true_ms();
    let at_ms = now_ms + FUTURE_MS;
    let matcher = Matcher::new("__name__", MatchOp::Regex, ".+").expect("a valid matcher");
    let shared = shared.borrow();
    let node = &shared.hosts[host].name;
    let mut question = Question::range(node, vec![matcher], at_ms, at_ms - (EPOCH_MS - PAST_MS));
    question.started_ms = now_ms;
    question
}

/// A node's answer to a question for all samples; `None` if the query failed.
async fn answer_of(host: usize, shared: &SharedCell, question: &Question) -> Option<Answer> {
    let range_ms = question.to_ms - question.from_ms + 1;
    let tenants = question.tenants.iter().flatten();
    let of_tenant: String = tenants.map(|name| format!(",{TENANT_LABEL}=\"{name}\"")).collect();
    let query = format!("{{__name__=~\".+\"{of_tenant}}}[{range_ms}ms]");
    // A query for everything also finds damage, so it must not end at the first gap.
    let options = match question.tenants {
        Some(_) => "dedup=false".to_owned(),
        None => format!("dedup=false&{PARTIAL}"),
    };
    let body = get_with(host, shared, &query, question.to_ms, &options).await?;
    let reply = Reply::parse(&body).ok()?;
    let mut answer = reply.answer(TENANT_LABEL, true_ms()).ok()?;
    answer.series.retain(|series| series.key.tenant.as_str() != DELETED_TENANT);
    let samples: usize = answer.series.iter().map(|series| series.samples.len()).sum();
    let node = &question.node;
    let warnings = reply.warnings.len();
    let trace = shared.borrow().trace.clone();
    let first = reply.warnings.first().map_or("", String::as_str);
    trace.event(format!("{node} answers {samples} samples, {warnings} warnings {first}"));
    Some(answer)
}

/// Runs an instant query on a node. Returns the body of the answer; `None` if the query failed.
pub async fn get(host: usize, shared: &SharedCell, query: &str, at_ms: i64) -> Option<Bytes> {
    get_with(host, shared, query, at_ms, "dedup=false").await
}

async fn get_with(
    host: usize,
    shared: &SharedCell,
    query: &str,
    at_ms: i64,
    options: &str,
) -> Option<Bytes> {
    let time = at_ms as f64 / 1000.0;
    let form = format!("{options}&time={time}&query={}", percent_encoded(query));
    post(host, shared, "/api/v1/query", form).await
}

/// Every other query asks for a partial response, unless its form does so already.
pub(super) async fn post(
    host: usize,
    shared: &SharedCell,
    path: &str,
    mut form: String,
) -> Option<Bytes> {
    if !form.contains(PARTIAL) {
        let mut shared = shared.borrow_mut();
        if shared.asks_for_partial {
            form = format!("{form}&{PARTIAL}");
        }
        shared.asks_for_partial ^= true;
    }
    let is_strict = !form.contains(PARTIAL);
    let request = Request::post(path).header("content-type", "application/x-www-form-urlencoded");
    match exchange(host, shared, request.body(Full::new(Bytes::from(form))).ok()?).await? {
        Ok(body) if is_strict => {
            let mut shared = shared.borrow_mut();
            let response = serde_json::from_slice(&body).ok()?;
            let judged = strictness::judge(&shared.hosts[host].name, &response);
            shared.keep_violation(judged);
            Some(body)
        }
        Ok(body) => Some(body),
        Err(body) => {
            strictness::as_empty_result(&body).filter(|_| is_strict).map(|it| it.to_string().into())
        }
    }
}

/// Sends a query to a node. Returns the body of the answer; `None` if the query failed.
pub async fn send(
    host: usize,
    shared: &SharedCell,
    request: Request<Full<Bytes>>,
) -> Option<Bytes> {
    exchange(host, shared, request).await?.ok()
}

/// The body of a success or of an error; `None` if the node does not respond.
async fn exchange(
    host: usize,
    shared: &SharedCell,
    request: Request<Full<Bytes>>,
) -> Option<Result<Bytes, Bytes>> {
    let (node, trace) = {
        let shared = shared.borrow();
        (shared.hosts[host].name.clone(), shared.trace.clone())
    };
    let answer = client::send(&node, HTTP_PORT, request, QUERY_LIMIT, &trace).await;
    match answer {
        Ok(answer) if answer.status == 200 => Some(Ok(answer.body)),
        Ok(answer) => {
            trace.event(format!("{node} answers a query with status {}", answer.status));
            let body = String::from_utf8_lossy(&answer.body);
            shared.borrow_mut().keep_violation(check_failed(&node, answer.status, &body));
            Some(Err(answer.body))
        }
        Err(lost) => {
            trace.event(format!("{node} does not answer a query: {lost}"));
            None
        }
    }
}

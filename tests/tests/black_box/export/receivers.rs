//! An export by remote write either delivers each sample, or names what is missing.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use proto::remote_write::{Part, Value as Sample, walk};
use tests::mock::{Message, Mock};
use tests::process::Process;
use tests::samples::Written;
use tests::{http, ports};

use super::*;

const DAY_MS: i64 = 86_400_000;

/// Series of `m` with a sample each minute, for an hour up to `end_ms`.
fn ordinary(count: usize, end_ms: i64) -> Vec<Written> {
    let samples = Vec::from_iter((0..60).rev().map(|age| (end_ms - age * STEP_MS, 1.0)));
    (0..count).map(|id| (labels("m", "id", &id.to_string()), samples.clone())).collect()
}

/// The same for a series `wide` with so many labels.
fn wide(count: usize, end_ms: i64) -> Written {
    let names = Vec::from_iter((1..count).map(|number| format!("l{number}")));
    let pairs = names.iter().map(|name| (name.as_str(), "v")).chain([("__name__", "wide")]);
    (write::labels(&Vec::from_iter(pairs)), ordinary(1, end_ms).remove(0).1)
}

fn with_series(plan: ClusterPlan, series: &[Written]) -> Cluster {
    let cluster = plan.start();
    let response = write::write(cluster.nodes[0].at.write, Some("a"), series).expect("a response");
    assert!(response.is_success(), "{response:?}");
    cluster
}

fn send(cluster: &Cluster, to: SocketAddr, flags: &[&str]) -> Result<String, String> {
    let state = format!("--state-file={}/{}.json", cluster.folder().display(), to.port());
    let url = format!("http://{to}/api/v1/write");
    export(&cluster.nodes[0], Path::new(&url), &[&[state.as_str()], flags].concat())
}

fn assert_account(said: &str, [stored, refused, uncertain]: [usize; 3]) {
    let account = format!("{stored} stored, {refused} refused, {uncertain} in doubt");
    assert!(said.lines().last().is_some_and(|line| line.contains(&account)), "{account}: {said}");
}

fn count(http: SocketAddr, tenant: &str, end_ms: i64) -> Value {
    result(http, tenant, r#"sum(count_over_time({__name__="m"}[2h]))"#, end_ms)[0]["value"][1]
        .take()
}

/// A receiver that shows no metrics.
fn receiver_of(respond: impl Fn(Message) -> Message + Send + Sync + 'static) -> Mock {
    Mock::start(move |request| match request.line.starts_with("GET") {
        true => Message::of(404, ""),
        false => respond(request),
    })
}

/// The times that a mock has received of each series, in their order.
#[derive(Clone, Default)]
struct Received(Arc<Mutex<BTreeMap<Labels, Vec<i64>>>>);

impl Received {
    fn add(&self, request: &Message) {
        let body = snap::raw::Decoder::new().decompress_vec(&request.body).expect("snappy");
        for part in walk(&body) {
            let Ok(Part::Series(series)) = part else { panic!("no series") };
            let mut all = self.0.lock().expect("no thread has panicked");
            let times = all.entry(series.parse_labels().expect("labels")).or_default();
            for sample in series.values() {
                let Ok(Sample::Sample(time_ms, _)) = sample else { panic!("no float") };
                times.push(time_ms);
            }
        }
    }

    fn assert_is(&self, series: &[Written]) {
        let times = series
            .iter()
            .map(|(labels, all)| (labels.clone(), all.iter().map(|it| it.0).collect()));
        assert!(*self.0.lock().expect("no thread has panicked") == BTreeMap::from_iter(times));
    }
}

#[test]
fn a_granary_with_tight_limits_gets_all_but_the_series_that_it_refuses() {
    let folder = tempfile::tempdir().unwrap();
    let limits = folder.path().join("limits.yml");
    let own = "{request: {samples_limit: 500}, max_label_names_per_series: 30}";
    fs::write(&limits, format!("write: {{tenants: {{copy: {own}}}}}")).unwrap();
    let plan =
        ClusterPlan::of(1).flag(&format!("--receive.limits-config-file={}", limits.display()));
    let end_ms = now_ms() - 1_000;
    let cluster = with_series(plan, &[ordinary(200, end_ms), vec![wide(35, end_ms)]].concat());
    let at = cluster.nodes[0].at;
    let error = send(&cluster, at.write, &["--target-tenant=copy"]).unwrap_err();
    assert!(error.contains("--keep-going") && error.contains("  wide{l1="), "{error}");
    let error = send(&cluster, at.write, &["--target-tenant=copy", "--keep-going"]).unwrap_err();
    assert!(error.contains("  wide{l1=") && !error.contains("  m{"), "{error}");
    assert_account(&error, [12_000, 60, 0]);
    assert_eq!(count(at.http, "copy", end_ms), "12000");
}

#[test]
fn prometheus_refuses_only_the_series_of_which_it_has_newer_samples() {
    let Some(program) = parts::program("prometheus") else { return };
    let now_ms = now_ms();
    // Prometheus refuses all that is an hour older than its newest sample.
    let mut series = ordinary(50, now_ms - 1_000);
    series.iter_mut().for_each(|(_, samples)| drop(samples.drain(..20)));
    let cluster = with_series(ClusterPlan::of(1), &series);
    let receiver = Prometheus::receiver(&program, cluster.folder());
    receiver.write(&[(labels("m", "id", "7"), vec![(now_ms, 2.0)])]);
    let error = send(&cluster, receiver.address, &["--keep-going"]).unwrap_err();
    assert!(error.contains("out of order") && error.contains("  m{id=\"7\"}\n"), "{error}");
    assert_account(&error, [49 * 40, 40, 0]);
    assert_eq!(count(receiver.address, "", now_ms), (49 * 40 + 1).to_string());
}

#[test]
fn what_victoriametrics_drops_silently_does_not_count_as_stored() {
    let Some(program) = parts::program("victoria-metrics") else { return };
    let end_ms = now_ms() - 1_000;
    let nan = (labels("nan", "id", "0"), vec![(end_ms - 1, 1.0), (end_ms, f64::NAN)]);
    let old = (labels("old", "id", "0"), vec![(end_ms - 3 * DAY_MS, 1.0)]);
    let series = [ordinary(200, end_ms), vec![wide(25, end_ms), nan, old]].concat();
    let cluster = with_series(ClusterPlan::of(1).flag("--receive.accept-age=4d"), &series);
    let address = ports::free();
    let mut command = Command::new(program);
    command.args([
        "-maxLabelsPerTimeseries=20",
        "-retentionPeriod=2d",
        "-maxInsertRequestSize=9000",
    ]);
    command.arg(format!("-httpListenAddr={address}"));
    command.arg(format!("-storageDataPath={}/other", cluster.folder().display()));
    let _server =
        Process::start("VictoriaMetrics", &mut command, &cluster.folder().join("other.log"));
    wait_for("VictoriaMetrics", LIMIT, || http::get(address, "/health"));
    let error = send(&cluster, address, &[]).unwrap_err();
    assert!(error.contains("-retentionPeriod=2d, and the export is at"), "{error}");
    assert_account(&error, [0, 0, 0]);
    let metrics = http::get(address, "/metrics").unwrap().body;
    assert!(metrics.contains("vm_rows_inserted_total{type=\"promremotewrite\"} 0\n"));
    let other_format = format!("http://{address}/api/v1/import/prometheus");
    let state = format!("--state-file={}/import.json", cluster.folder().display());
    let error =
        export(&cluster.nodes[0], Path::new(&other_format), &[&state, "--start=-2h"]).unwrap_err();
    assert!(error.contains("at /api/v1/write"), "{error}");
    let error = send(&cluster, address, &["--keep-going"]).unwrap_err();
    for named in ["over 20 labels", "  wide{", "NaN", "  nan{", "-retentionPeriod=2d", "  old{"] {
        assert!(error.contains(named), "{named}: {error}");
    }
    assert_account(&error, [12_001, 0, 62]);
    wait_for("the samples", LIMIT, || {
        http::get(address, "/internal/force_flush")?;
        let lines =
            http::get(address, "/api/v1/export/csv?format=id,__timestamp__:unix_ms&match[]=m")?;
        let found = lines.body.lines().filter(|line| !line.starts_with("id,")).count();
        if found == 12_000 { Ok(()) } else { Err(found.to_string()) }
    });
    fs::remove_file(cluster.folder().join(format!("{}.json", address.port()))).unwrap();
    assert_account(&send(&cluster, address, &["--trust-receiver"]).unwrap(), [12_063, 0, 0]);
}

#[test]
fn what_victoriametrics_accepts_just_before_a_crash_is_uncertain() {
    let cluster = with_series(ClusterPlan::of(1), &ordinary(20, now_ms() - 1_000));
    let of_storage = r#"flag{name="retentionPeriod", value="1y"} 1"#;
    for flags in [of_storage, ""] {
        let looks = AtomicUsize::new(0);
        let receiver = Mock::start(move |request| {
            let is_look = request.line.starts_with("GET");
            let started = looks.fetch_add(is_look.into(), Ordering::SeqCst);
            let metrics = format!("vm_app_start_timestamp {started}\n{flags}\n");
            let response = if is_look { Message::of(200, &metrics) } else { Message::of(204, "") };
            response.with("x-server-hostname", "h")
        });
        match send(&cluster, receiver.address, &[]) {
            Err(error) if flags == of_storage => {
                assert!(error.contains("in doubt: VictoriaMetrics has stopped"), "{error}");
            }
            // These are several vminserts.
            Ok(said) if flags.is_empty() => assert!(said.contains("does not show"), "{said}"),
            other => panic!("{flags}: {other:?}"),
        }
    }
}

#[test]
fn an_export_sends_nothing_beyond_the_retention_of_a_prometheus_with_a_prefix() {
    let cluster = with_series(ClusterPlan::of(1), &ordinary(1, now_ms() - 1_000));
    let receiver = Mock::start(|request| match request.line.split(' ').nth(1) {
        Some("/prometheus/metrics") => {
            Message::of(200, "prometheus_tsdb_retention_limit_seconds 1800\n")
        }
        _ => Message::of(404, ""),
    });
    let url = format!("http://{}/prometheus/api/v1/write", receiver.address);
    let state = format!("--state-file={}/state.json", cluster.folder().display());
    let error = export(&cluster.nodes[0], Path::new(&url), &[&state]).unwrap_err();
    assert!(error.contains("--storage.tsdb.retention.time"), "{error}");
}

#[test]
fn no_refusal_and_no_login_page_passes_for_a_success() {
    let end_ms = now_ms() / (30 * STEP_MS) * (30 * STEP_MS) - 1;
    let cluster = with_series(ClusterPlan::of(1), &[wide(45, end_ms)]);
    for (first, account) in [(429, [0, 30, 0]), (503, [0, 0, 30])] {
        let requests = AtomicUsize::new(0);
        let receiver = receiver_of(move |_| match requests.fetch_add(1, Ordering::SeqCst) % 2 {
            0 => Message::of(first, ""),
            _ => Message::of(400, "the sample is beyond the out-of-order time window"),
        });
        assert_account(&send(&cluster, receiver.address, &[]).unwrap_err(), account);
    }
    let page = Mock::start(|_| Message::of(200, "<html>Sign in</html>"));
    assert!(send(&cluster, page.address, &[]).unwrap_err().contains("login form"));
    let unknown = Mock::start(|_| Message::of(204, ""));
    let said = send(&cluster, unknown.address, &[]).unwrap();
    assert!(said.contains("over 40 labels") && said.contains("  wide{"), "{said}");
    assert_account(&said, [60, 0, 0]);
}

#[test]
fn requests_run_in_parallel_in_each_series_order_and_obey_retry_after() {
    let series = ordinary(400, now_ms() - 1_000);
    let cluster = with_series(ClusterPlan::of(1), &series);
    let received = Received::default();
    let stored = received.clone();
    let [open, most] = [0, 0].map(|count| Arc::new(AtomicUsize::new(count)));
    let seen = most.clone();
    let throttled = Mutex::new(None);
    let receiver = receiver_of(move |request| {
        if !request.header("user-agent").starts_with("granary/") {
            return Message::of(403, "no User-Agent");
        }
        let mut throttled = throttled.lock().unwrap();
        let Some((body, until_ms)) = &*throttled else {
            *throttled = Some((request.body, now_ms() + 6_500));
            return Message::of(429, "").with("retry-after", "7");
        };
        if *body == request.body && now_ms() < *until_ms {
            return Message::of(403, "too early");
        }
        drop(throttled);
        seen.fetch_max(open.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
        std::thread::sleep(Duration::from_millis(200));
        stored.add(&request);
        open.fetch_sub(1, Ordering::SeqCst);
        Message::of(204, "")
    });
    let said = send(&cluster, receiver.address, &["--request-samples=1000"]).unwrap();
    assert_account(&said, [24_000, 0, 0]);
    received.assert_is(&series);
    assert!(most.load(Ordering::SeqCst) > 1);
}

#[test]
fn an_interrupted_export_sends_no_sample_twice() {
    let series = ordinary(100, now_ms() - 1_000);
    let cluster = with_series(ClusterPlan::of(1), &series);
    let received = Received::default();
    let stored = received.clone();
    let receiver = receiver_of(move |request| {
        stored.add(&request);
        std::thread::sleep(Duration::from_millis(300));
        Message::of(204, "")
    });
    let mut command = granary();
    command.args(["export", "--tenant=a", "--request-samples=100"]);
    command.arg(format!("http://{}/api/v1/write", receiver.address));
    command.arg(format!("--node=http://{}", cluster.nodes[0].at.http));
    command.arg(format!(
        "--state-file={}/{}.json",
        cluster.folder().display(),
        receiver.address.port()
    ));
    let first = command.stderr(Stdio::piped()).spawn().unwrap();
    wait_for("a request", LIMIT, || {
        received.0.lock().unwrap().keys().next().cloned().ok_or("none".into())
    });
    // SAFETY: the call takes no pointer, and the child has not been waited for.
    unsafe { libc::kill(first.id() as i32, libc::SIGINT) };
    assert!(text_of(&first.wait_with_output().unwrap()).unwrap_err().contains("interrupted"));
    assert_account(&send(&cluster, receiver.address, &[]).unwrap(), [6_000, 0, 0]);
    received.assert_is(&series);
}

#[test]
fn an_export_skips_empty_years() {
    let mut cluster = ClusterPlan::of(1).flag("--compact=off").make();
    let times = [1_000, 400, 3].map(|days| now_ms() / DAY_MS * DAY_MS - days * DAY_MS + 1_234_000);
    let file = cluster.folder().join("history.om");
    let lines = times.map(|time_ms| format!("m{{id=\"0\"}} 1 {}\n", query::seconds(time_ms)));
    fs::write(&file, lines.concat() + "# EOF\n").unwrap();
    crate::import::import(cluster.folder(), &file, &["--tenant=a"]).unwrap();
    cluster.nodes[0].start();
    cluster.wait_ready();
    let node = &cluster.nodes[0];
    wait_for("the blocks", LIMIT, || {
        let shown = node.ask_json(&["bucket", "show"]);
        if shown["bucket"]["blocks"] == 3 { Ok(()) } else { Err(shown.to_string()) }
    });
    let newest = (labels("m", "id", "1"), vec![(now_ms() - 1_000, 1.0)]);
    let response = write::write(node.at.write, Some("a"), std::slice::from_ref(&newest));
    assert!(response.expect("a response").is_success());
    let http = node.at.http;
    let requests = AtomicUsize::new(0);
    let proxy = Mock::start(move |request| match requests.fetch_add(1, Ordering::SeqCst) {
        ..200 => request.forward(http),
        _ => Message::of(403, "it crawls"),
    });
    let received = Received::default();
    let stored = received.clone();
    let receiver = receiver_of(move |request| {
        stored.add(&request);
        Message::of(204, "")
    });
    let mut command = granary();
    command.args(["export", "--tenant=a", &format!("http://{}/api/v1/write", receiver.address)]);
    command.arg(format!("--node=http://{}", proxy.address)).current_dir(cluster.folder());
    // A node responds to such a lookup from its newest index, whatever the times are.
    command.arg(r#"--match={tenant_id="a"}"#);
    text_of(&command.output().unwrap()).unwrap();
    received.assert_is(&[(labels("m", "id", "0"), times.map(|ms| (ms, 1.0)).into()), newest]);
}

#[test]
fn promtool_dumps_exported_blocks() {
    let Some(promtool) = parts::program("promtool") else { return };
    let cluster = with_series(ClusterPlan::of(1), &ordinary(3, now_ms() - 1_000));
    let target = cluster.folder().join("out");
    export(&cluster.nodes[0], &target, &[]).unwrap();
    let dump = tests::promtool::tsdb(&promtool, &["dump", &target.display().to_string()]);
    assert_eq!(dump.lines().count(), 180);
}

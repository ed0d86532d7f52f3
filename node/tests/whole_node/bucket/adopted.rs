//! Compares the responses from an adopted bucket with those of Thanos.

use storage::Selection;
use storage::block::Block;

use super::*;

/// A request that Thanos answered from the same bucket.
#[derive(serde::Deserialize)]
struct Answered {
    name: String,
    path: String,
    params: BTreeMap<String, String>,
    answer: Value,
}

impl Answered {
    fn all() -> Vec<Answered> {
        let folder = std::env::var_os("THANOSBUCKET_DIR").expect("it is set");
        let text = std::fs::read_to_string(Path::new(&folder).join("answers.json"));
        serde_json::from_str(&text.expect("answers")).expect("a list of answers")
    }

    /// Where a chunk ends, Thanos has extra values, which change the extrapolation.
    fn is_downsampled_rate(&self) -> bool {
        ["rate at", "increase at", "automatic resolution"]
            .iter()
            .any(|it| self.name.starts_with(it))
    }

    /// A chunk of this histogram goes on over a reset, so both systems see a second one after it.
    fn expects_warning(&self) -> bool {
        let has = |name, text| self.params.get(name).is_some_and(|it: &String| it.contains(text));
        has("query", "rate(rpc_duration_seconds") && !has("max_source_resolution", "0s")
    }

    /// How far our values may be off, relatively.
    fn tolerance(&self) -> f64 {
        let is_downsampled = self.params.get("max_source_resolution").is_none_or(|r| r != "0s");
        match self.name.split(' ').next() {
            // Thanos takes the mean of means.
            Some("avg_over_time") if is_downsampled => 0.01,
            // Where one server of a pair was away, Thanos changes to the other one elsewhere.
            Some("deduplicated") if self.name.contains("rate") => 0.2,
            _ if self.is_downsampled_rate() => 0.1,
            _ => 1e-9,
        }
    }
}

fn sorted(mut series: Vec<Value>) -> Vec<Value> {
    series.sort_by_key(|series| {
        let labels: BTreeMap<&String, &Value> =
            series["metric"].as_object().into_iter().flatten().collect();
        format!("{labels:?}")
    });
    series
}

/// Whether two answers are equal, but for small differences of their numbers.
fn is_near(ours: &Value, theirs: &Value, tolerance: f64) -> bool {
    match (ours, theirs) {
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_near(a, b, tolerance))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len()
                && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| is_near(a, b, tolerance)))
        }
        (Value::String(a), Value::String(b)) if a != b => {
            let Ok((a, b)) = a.parse::<f64>().and_then(|a| Ok((a, b.parse::<f64>()?))) else {
                return false;
            };
            (a - b).abs() <= tolerance * a.abs().max(b.abs())
        }
        (a, b) => a == b,
    }
}

/// Where the chunks of a query's metric begin and end, in the blocks of a resolution.
fn chunk_edges(bucket: &Path, query: &str, resolution_ms: i64) -> BTreeSet<i64> {
    let options = ReadOptions { tenant_label: "prometheus".to_owned(), ..ReadOptions::default() };
    let all = Selection { start_ms: i64::MIN, end_ms: i64::MAX, ..Selection::default() };
    let folders = blocks_in(bucket).into_iter().map(|name| bucket.join(name));
    folders
        .filter_map(|folder| Block::open_dir(&OsFiles, &folder, &options).ok())
        .filter(|block| block.meta().resolution_ms() == resolution_ms)
        .flat_map(|block| block.select(&all).expect("a whole block"))
        .filter(|series| query.contains(&format!("({}{{", series.labels.metric_name())))
        .flat_map(|series| series.chunks)
        .flat_map(|chunk| [chunk.min_ms, chunk.max_ms])
        .collect()
}

/// By how much more Thanos' rates differ from those of the raw samples than ours do. They must
/// equal ours unless a chunk begins or ends in the range.
fn lead_over_thanos(bucket: &Path, query: &str, rows: [&[Value]; 3]) -> f64 {
    let [ours, theirs, raw] = rows.map(|rows| {
        let points = rows.iter().flat_map(|row| {
            let points = row["values"].as_array().into_iter().flatten();
            points.filter_map(|it| {
                let value = it[1].as_str()?.parse::<f64>().ok()?;
                Some(((row["metric"].to_string(), it[0].as_i64()? * 1000), value))
            })
        });
        BTreeMap::from_iter(points)
    });
    let differing =
        Vec::from_iter(ours.keys().filter(|at| (ours[*at] / theirs[*at] - 1.0).abs() > 1e-9));
    assert!(3 * differing.len() < ours.len(), "most ranges have no end of a chunk");
    // Each range has six windows.
    let resolution_ms = if query.contains("[30m]") { 300_000 } else { 3_600_000 };
    let edges = chunk_edges(bucket, query, resolution_ms);
    let leads = differing.into_iter().map(|at| {
        let mut within = edges.range(at.1 - 6 * resolution_ms..=at.1);
        assert!(within.next().is_some(), "{query} differs at {at:?}");
        ((theirs[at] - raw[at]).abs() - (ours[at] - raw[at]).abs()) / raw[at]
    });
    leads.sum()
}

/// Tenant of the blocks that name none.
pub(super) const ADOPTED: &str = "monitoring";

impl Answered {
    async fn ask(
        &self,
        node: std::net::SocketAddr,
        params: &BTreeMap<String, String>,
    ) -> Vec<Value> {
        let replicas = ["receive", "prometheus_replica"].map(|label| ("replicaLabels[]", label));
        let params = params.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let base = format!("http://{node}{}", self.path);
        let url = reqwest::Url::parse_with_params(&base, params.chain(replicas)).expect("a URL");
        let text = wait_for(url.as_str(), |text| {
            text.contains("\"success\"") && text.contains("\"warnings\"") == self.expects_warning()
        });
        let ours: Value = serde_json::from_str(&text.await).expect("an answer is JSON");
        Answered::rows(&self.without_tenant(ours["data"].clone()))
    }

    /// Our data of the answer, as Thanos would give it: it does not know our tenant.
    fn without_tenant(&self, mut data: Value) -> Value {
        let asks_for_tenants = self.params.values().any(|value| value.contains("tenant_id"))
            || self.path.contains("tenant_id");
        let is_adopted = |value: &Value| value == ADOPTED;
        let rows = match data.get_mut("result") {
            Some(result) => result.as_array_mut(),
            None => data.as_array_mut(),
        };
        rows.expect("a list").retain_mut(|row| {
            if row.is_string() {
                return !is_adopted(row);
            }
            let labels = if row.get("metric").is_some() { &mut row["metric"] } else { row };
            let labels = labels.as_object_mut().expect("labels");
            let is_ours = labels.get("tenant_id").is_some_and(is_adopted);
            if is_ours {
                labels.remove("tenant_id");
            }
            !is_ours || !asks_for_tenants
        });
        data
    }

    /// What is compared: series sorted by their labels, or names.
    fn rows(data: &Value) -> Vec<Value> {
        match data.get("result") {
            Some(result) => sorted(result.as_array().cloned().expect("series")),
            None => {
                let mut rows = data.as_array().cloned().expect("a list");
                rows.sort_by_key(Value::to_string);
                rows
            }
        }
    }
}

/// All files below a folder with their bytes.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(folder).expect("a folder that can be listed") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            all.append(&mut contents(&path));
        } else {
            let bytes = std::fs::read(&path).expect("a file can be read");
            all.insert(path, bytes);
        }
    }
    all
}

pub(super) async fn adopt(node: &Node) {
    let api = format!("http://{}/api/v1", node.http_address);
    let url = format!("{api}/granary/bucket/adopt?tenant={ADOPTED}");
    let adopted = async {
        // The agreed state of a new cluster takes a moment to get its version.
        while !reqwest::Client::new().post(&url).send().await.is_ok_and(|a| a.status().is_success())
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, adopted).await.expect("the bucket can be adopted");
    // Before the first listing nothing is left out either.
    wait_for(&format!("{api}/granary/bucket"), |text| {
        text.contains("\"left_out\":0") && !text.contains("\"blocks\":0")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_adopted_bucket_answers_what_thanos_answers() {
    let Some(directories) = copied("bucket", "tenant_id") else { return };
    let before = contents(&directories.bucket());
    let node = directories.start().await;
    adopt(&node).await;
    let mut wrong = Vec::new();
    let mut lead = 0.0;
    for answered in Answered::all() {
        // Ours counts raw samples, not windows, and finds data that is left in a coarser
        // resolution.
        if answered.name.starts_with("count_over_time at") || answered.name == "raw is gone there" {
            continue;
        }
        let mut params = answered.params.clone();
        // Thanos ran with automatic resolution. It shows replica labels among the names.
        let (name, value) = match answered.path.contains("query") {
            true => ("max_source_resolution", "auto"),
            false => ("dedup", "false"),
        };
        params.entry(name.to_owned()).or_insert(value.to_owned());
        let ours = answered.ask(node.http_address, &params).await;
        let theirs = Answered::rows(&answered.answer["data"]);
        if !is_near(&ours.clone().into(), &theirs.clone().into(), answered.tolerance()) {
            wrong.push(format!("{}\nours:   {ours:?}\ntheirs: {theirs:?}", answered.name));
        } else if answered.is_downsampled_rate() {
            params.insert("max_source_resolution".to_owned(), "0s".to_owned());
            let raw = answered.ask(node.http_address, &params).await;
            lead +=
                lead_over_thanos(&directories.bucket(), &params["query"], [&ours, &theirs, &raw]);
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
    assert!(lead > 0.0, "Thanos' rates are closer to the raw ones: {lead}");
    let mut after = contents(&directories.bucket());
    // The cluster's own folder has its marker and its backup.
    after.retain(|path, _| !path.starts_with(directories.bucket().join("granary")));
    assert!(after == before, "the bucket has changed");
    node.stop(Duration::from_secs(5)).await;
}

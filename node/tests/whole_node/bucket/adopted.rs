//! Compares the responses from an adopted bucket with those of Thanos.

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

    /// Thanos extrapolates these, and granary interpolates them.
    fn is_downsampled_rate(&self) -> bool {
        ["rate at", "increase at", "native histogram at", "automatic resolution"]
            .iter()
            .any(|it| self.name.contains(it))
    }

    /// A chunk of this histogram goes on over a reset, so both systems see a second one after it.
    fn expects_warning(params: &BTreeMap<String, String>) -> bool {
        let has = |name, text| params.get(name).is_some_and(|it: &String| it.contains(text));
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

/// The summed absolute differences over the summed raw values. A missing point counts as zero.
fn error(found: &[Value], raw: &[Value]) -> f64 {
    let [found, raw] = [found, raw].map(|rows| {
        let points = rows.iter().flat_map(|row| {
            let points = row["values"].as_array().into_iter().flatten();
            points.filter_map(|it| {
                let value = it[1].as_str()?.parse::<f64>().ok()?;
                Some(((row["metric"].to_string(), it[0].as_i64()? * 1000), value))
            })
        });
        BTreeMap::from_iter(points)
    });
    let keys = BTreeSet::from_iter(found.keys().chain(raw.keys())).into_iter();
    let differences = keys.map(|at| found.get(at).unwrap_or(&0.0) - raw.get(at).unwrap_or(&0.0));
    differences.map(f64::abs).sum::<f64>() / raw.values().sum::<f64>()
}

/// Tenant of the blocks that name none.
pub(super) const ADOPTED: &str = "monitoring";

impl Answered {
    async fn ask(
        &self,
        node: std::net::SocketAddr,
        params: &BTreeMap<String, String>,
    ) -> Vec<Value> {
        let warns = Answered::expects_warning(params);
        let replicas = ["receive", "prometheus_replica"].map(|label| ("replicaLabels[]", label));
        let params = params.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let base = format!("http://{node}{}", self.path);
        let params = params.filter(|it| it.0 != "partial_response");
        let params = params.chain(warns.then_some(("partial_response", "true")));
        let url = reqwest::Url::parse_with_params(&base, params.chain(replicas)).expect("a URL");
        let text = wait_for(url.as_str(), |text| {
            text.contains("\"success\"") && text.contains("\"warnings\"") == warns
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
        let is_right = if answered.is_downsampled_rate() {
            params.insert("max_source_resolution".to_owned(), "0s".to_owned());
            let raw = answered.ask(node.http_address, &params).await;
            lead += error(&theirs, &raw) - error(&ours, &raw);
            error(&ours, &raw) < 0.02
        } else {
            is_near(&ours.clone().into(), &theirs.clone().into(), answered.tolerance())
        };
        if !is_right {
            wrong.push(format!("{}\nours:   {ours:?}\ntheirs: {theirs:?}", answered.name));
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

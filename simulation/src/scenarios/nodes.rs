//! The nodes and buckets of a scenario.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use config::{Config, Given, Inputs, Layer, Origin};
use hyper::Request;
use hyper::http::request::Builder;
use journal::files::Files;
use journal::files::memory::MemoryFiles;
use proto::{Labels, TenantName};
use serde_json::Value;
use tests::bucket::Block;
use tests::http::Response;
use tests::query::{self, Answer};
use tests::{settling, write};

use super::{LOG, wait_for, with_site};
use crate::fleet::base_config;
use crate::host::{Fixed, GRPC_PORT, HTTP_PORT, Host, WRITE_PORT};
use crate::operator::client::Call;
use crate::world::disk::CrashKind;
use crate::world::store::Store;

const BLOCKS: &str = "/data/blocks";

/// Nodes in the hashring `default`, with a bucket. They do not run yet.
pub fn cluster<const N: usize>(flags: &[&str]) -> [Node; N] {
    let bucket = Bucket::new("bucket");
    let mut nodes = std::array::from_fn(|number| {
        let flags = flags.iter().map(|flag| flag.to_string()).collect();
        Node::new(&format!("default-{number}"), flags, Some(bucket.clone()))
    });
    if N > 1 {
        let seeds = nodes.each_ref().map(Node::address).join(",");
        for node in &mut nodes {
            node.flags.push(format!("--cluster.seeds={seeds}"));
            node.flags.push(format!("--cluster.bootstrap-expect={N}"));
            node.flags.push("--cluster.secret-file=/secret".to_owned());
        }
    }
    nodes
}

/// Starts nodes, and waits until they have settled.
pub fn started<const N: usize>(mut nodes: [Node; N]) -> [Node; N] {
    nodes.iter_mut().for_each(Node::start);
    wait_ready(&nodes);
    nodes
}

/// Waits until these nodes are ready, see each other, have tried to list the bucket and have run
/// their first retention pass.
#[track_caller]
pub fn wait_ready(nodes: &[Node]) {
    for node in nodes {
        wait_for(&format!("{} to be ready", node.name), || {
            assert!(
                !node.host.has_ended(),
                "{} has ended: {:?}",
                node.name,
                node.host.take_exits()
            );
            node.is_ready()
        });
    }
    wait_for("the nodes to settle", || {
        settling::check(&Vec::from_iter(nodes.iter().map(|node| node.show("status"))))
    });
}

/// A directory that nodes use as their bucket. Clones are the same bucket.
#[derive(Clone)]
pub struct Bucket {
    name: &'static str,
    pub store: Store,
}

impl Bucket {
    pub fn new(name: &'static str) -> Bucket {
        Bucket { name, store: with_site(|site| Store::new(site.random.bits(), site.trace.clone())) }
    }

    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.store.objects(None)
    }

    pub fn copy(&self) -> Bucket {
        let copy = Bucket::new("copy");
        copy.store.become_copy_of(&self.objects());
        copy
    }

    pub fn remove_where(&self, is_removed: impl Fn(&str) -> bool) {
        let mut objects = self.objects();
        objects.retain(|path, _| !is_removed(path));
        self.store.become_copy_of(&objects);
    }

    pub fn blocks(&self) -> Vec<Block> {
        let objects = self.objects();
        let metas = objects.iter().filter_map(|(path, bytes)| {
            Some(block(path.strip_suffix("/meta.json")?.into(), bytes))
        });
        metas.collect()
    }
}

fn block(folder: PathBuf, meta: &[u8]) -> Block {
    let ulid = folder.file_name().unwrap().to_string_lossy().into_owned();
    Block { ulid, folder, meta: serde_json::from_slice(meta).unwrap() }
}

/// A node, running or not. Changes to its fields take effect at its next start.
pub struct Node {
    pub name: String,
    pub flags: Vec<String>,
    pub bucket: Option<Bucket>,
    /// Whether it has `--objstore.shared-directory`.
    pub shares_bucket: bool,
    pub host: Arc<Host>,
    has_started: bool,
}

impl Node {
    fn new(name: &str, flags: Vec<String>, bucket: Option<Bucket>) -> Node {
        let host = with_site(|site| {
            // Nodes of two clusters may have the same name.
            let config = base_config(&format!("host-{:08x}", site.random.bits() >> 32), &[], 1);
            site.new_host(config, site.store.clone())
        });
        Node { name: name.to_owned(), flags, bucket, shares_bucket: true, host, has_started: false }
    }

    /// A further node for its cluster, which does not run yet.
    pub fn joiner(&self, name: &str, flags: &[&str]) -> Node {
        let mut node = Node::new(name, self.flags.clone(), self.bucket.clone());
        node.flags.retain(|flag| !flag.starts_with("--cluster.bootstrap-expect"));
        node.flags.extend(flags.iter().map(|flag| flag.to_string()));
        node
    }

    pub fn bucket(&self) -> Bucket {
        self.bucket.clone().expect("the node has a bucket")
    }

    pub fn address(&self) -> String {
        format!("{}:{GRPC_PORT}", self.host.name)
    }

    /// The last flag of a name counts.
    fn config(&self) -> Config {
        let flags =
            ["--tsdb.path=/data", "--debug.heartbeat-period=2s", "--web.enable-admin-api=true"];
        let mut flags = Vec::from(flags.map(str::to_owned));
        if let Some(Bucket { name, .. }) = &self.bucket {
            let yaml = format!("{{type: FILESYSTEM, config: {{directory: /{name}}}}}");
            flags.push(format!("--objstore.config={yaml}"));
            flags.push(format!("--objstore.shared-directory={}", self.shares_bucket));
        }
        let flags = flags.iter().chain(&self.flags).map(|flag| {
            let (name, value) = flag[2..].split_once('=').expect("a flag with a value");
            let given = Given { origin: Origin::Flag, values: vec![value.to_owned()] };
            (&*name.to_owned().leak(), given)
        });
        let inputs = Inputs {
            flags: Layer::from_iter(flags),
            environment: Vec::new(),
            host_name: self.name.clone(),
            memory_bytes: 8 << 30,
            read: &|_| Err(io::ErrorKind::NotFound.into()),
        };
        let mut config = Config::load(&inputs).unwrap();
        let of_host = &self.host.config;
        config.http_address = of_host.http_address;
        config.cluster.advertise_address = self.address();
        config.grpc_address = of_host.grpc_address;
        config.remote_write_address = of_host.remote_write_address;
        // By default it depends on the cores of the machine.
        config.head.partitions = 2;
        config.tsdb.wal_segment_bytes = 256 << 10;
        config
    }

    pub fn start(&mut self) {
        let bucket = self.bucket.clone().map(|bucket| Arc::new(bucket.store) as _);
        self.host.fix(Fixed { config: self.config(), bucket });
        with_site(|site| match std::mem::replace(&mut self.has_started, true) {
            true => site.start(&self.host),
            false => site.fleet.add(self.host.clone()),
        });
    }

    pub fn kill(&mut self) {
        with_site(|site| site.stop(&self.host, CrashKind::ProcessKill));
    }

    /// Stops it as SIGTERM does.
    pub fn stop(&mut self) {
        self.host.ask_to_stop();
        self.wait_end();
    }

    #[track_caller]
    pub fn wait_end(&mut self) {
        wait_for("the node to end", || self.host.has_ended().then_some(()).ok_or(String::new()));
        self.kill();
    }

    pub fn restart(&mut self) {
        self.kill();
        self.start();
    }

    pub fn snapshot(&self) -> MemoryFiles {
        self.host.disk.durable()
    }

    /// Starts a node that does not run on a copy of this disk.
    pub fn start_on(&mut self, disk: &MemoryFiles) {
        self.host.disk.replace(disk);
        self.host.key_value.wipe();
        self.start();
    }

    pub fn restart_on_new_disk(&mut self) {
        self.kill();
        self.start_on(&MemoryFiles::default());
    }

    pub fn files(&self) -> Arc<dyn Files> {
        self.host.disk.files()
    }

    /// The whole blocks on its disk.
    pub fn blocks(&self) -> Vec<Block> {
        let entries = self.files().list(Path::new(BLOCKS)).unwrap_or_default();
        let whole = entries.iter().filter(|entry| !entry.name.contains('.'));
        let folders = whole.map(|entry| Path::new(BLOCKS).join(&entry.name));
        let blocks = folders.filter_map(|folder| {
            self.host.disk.content(&folder.join("meta.json")).map(|meta| block(folder, &meta))
        });
        blocks.collect()
    }

    /// The status is 0 if there was no response.
    fn send(&self, port: u16, head: Builder, body: impl Into<Bytes>) -> Response {
        let call = Call::new(&self.host, port, head, body.into());
        let reply = with_site(|site| site.send(call)).unwrap();
        let body = String::from_utf8_lossy(&reply.body).into_owned();
        Response { status: reply.status, head: String::new(), body }
    }

    pub fn get(&self, path: &str) -> Response {
        self.send(HTTP_PORT, Request::get(path), "")
    }

    /// The JSON of a route below `/api/v1/granary`.
    #[track_caller]
    pub fn show(&self, route: &str) -> Value {
        let response = self.get(&format!("/api/v1/granary/{route}"));
        serde_json::from_str(&body_of(response).unwrap()).unwrap()
    }

    /// Posts to a route below `/api/v1/granary`.
    pub fn command(&self, route: &str) -> Result<String, String> {
        body_of(self.send(HTTP_PORT, Request::post(format!("/api/v1/granary/{route}")), ""))
    }

    pub fn write(&self, tenant: &str, series: &[(Labels, Vec<(i64, f64)>)]) -> Result<(), String> {
        let head = Request::post(write::RECEIVE).header(write::TENANT_HEADER, tenant);
        body_of(self.send(WRITE_PORT, head, write::body(series))).map(drop)
    }

    pub fn add_group(&self, tenant: &str, yaml: &str) {
        wait_for("the rule group to be accepted", || {
            let head = Request::post("/config/v1/rules/n").header("X-Scope-OrgID", tenant);
            body_of(self.send(HTTP_PORT, head, yaml.to_owned()))
        });
    }

    /// Replaces its only rule file.
    pub fn set_rule_file(&self, tenant: &str, text: &str) {
        self.host.rule_files.replace(&TenantName::new(tenant).unwrap(), "rules.yml", text).unwrap();
    }

    /// Times and values of the one series that a selector finds in the last hour.
    pub fn points(&self, selector: &str) -> Result<Vec<(i64, String)>, String> {
        match &self.query(&format!("{selector}[1h]"), None)?.complete()?.series()[..] {
            [one] => Ok(one.points.clone()),
            other => Err(format!("{selector} has {} series", other.len())),
        }
    }

    pub fn query(&self, text: &str, time_ms: Option<i64>) -> Result<Answer, String> {
        let mut form = vec![("query", text.to_owned())];
        form.extend(time_ms.map(|ms| ("time", query::seconds(ms))));
        query::answer(self.get(&format!("/api/v1/query?{}", query::form_text(&form))))
    }

    /// The value of a series of `/metrics`.
    pub fn metric(&self, series: &str) -> Option<f64> {
        let page = self.get("/metrics").body;
        page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
    }

    pub fn id(&self) -> String {
        self.show("status")["node"]["id"].as_str().unwrap().to_owned()
    }

    pub fn cluster_id(&self) -> String {
        self.show("status")["cluster"]["id"].as_str().unwrap().to_owned()
    }

    pub fn is_ready(&self) -> Result<(), String> {
        body_of(self.get("/-/ready")).map(drop)
    }

    #[track_caller]
    pub fn wait_ready(&self) {
        wait_ready(std::slice::from_ref(self));
    }

    #[track_caller]
    pub fn wait_unready(&self, text: &str) {
        wait_for(&format!("{} to say {text:?}", self.name), || match self.is_ready() {
            Err(why) if why.contains(text) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }

    /// Waits until a worker has finished one more pass.
    #[track_caller]
    pub fn wait_pass(&self, worker: &str) {
        let series = format!("granary_worker_passes_total{{worker=\"{worker}\"}}");
        let before = self.metric(&series);
        wait_for(&series, || {
            // The page takes long to print.
            super::pause(1_000);
            (self.metric(&series) > before).then_some(()).ok_or(format!("{before:?}"))
        });
    }

    /// Waits until it has logged a text so many times, over all of its starts.
    #[track_caller]
    pub fn wait_log(&self, text: &str, times: usize) {
        let own = format!("node{{name=\"{}\"}}", self.host.name);
        wait_for(&format!("{} to log {text:?}", self.name), || {
            let log = LOG.lock();
            let count = log.lines().filter(|it| it.contains(&own) && it.contains(text)).count();
            (count >= times).then_some(()).ok_or(format!("{count} of {times} times"))
        });
    }
}

fn body_of(response: Response) -> Result<String, String> {
    match response.is_success() {
        true => Ok(response.body),
        false => Err(format!("status {}: {}", response.status, response.body.trim())),
    }
}

//! `--tsdb.pack` shrinks the blocks on a node's disk. Values stay exact, and other programs get
//! standard chunks.

use std::fs;
use std::path::Path;

use proto::varint::take_uvarint;
use storage::chunk::ENCODING_DECIMAL;
use tests::bucket::Block;
use tests::clock::wait_for;
use tests::cluster::bucket_yaml;
use tests::node::granary;
use tests::{Node, ports};

use super::{History, LIMIT, RESOLUTIONS_MS, plan, raw_samples, summary};
use crate::readers::client;

const PACK: &str = "--tsdb.pack";

/// `None` if the block is gone.
fn is_packed(block: &Block) -> Option<bool> {
    let segment = fs::read(block.folder.join("chunks/000001")).ok()?;
    let mut rest = &segment[8..];
    while let Some(length) = take_uvarint(&mut rest) {
        if rest[0] == ENCODING_DECIMAL {
            return Some(true);
        }
        rest = &rest[1 + length as usize + 4..];
    }
    Some(false)
}

fn has_all(history: &History, folder: &Path, packed: bool) -> Result<(), String> {
    let found = history.blocks_in(folder);
    let is_done = found.len() == 2
        && raw_samples(&found) == history.count()
        && found.iter().all(|block| is_packed(block) == Some(packed));
    is_done.then_some(()).ok_or(summary(&found))
}

/// Each response on the way is right.
fn wait_rewritten(node: &Node, history: &History, packed: bool) {
    wait_for("a block for every two days", LIMIT, || {
        let done = has_all(history, &node.data.join("blocks"), packed);
        history.assert_raw_answer(node);
        done
    });
}

fn restart(node: &mut Node, flags: &[String], more: &[&str]) {
    node.kill();
    node.flags = flags.iter().cloned().chain(more.iter().map(|it| it.to_string())).collect();
    node.start();
    node.wait_ready();
}

#[test]
fn packed_chunks_stay_on_the_disk_and_go_with_the_flag() {
    let mut cluster = plan(1).flag("--tsdb.retention=0d").make();
    let bucket = cluster.bucket();
    let node = &mut cluster.nodes[0];
    let with_bucket = node.flags.clone();
    node.flags.retain(|flag| !flag.starts_with("--objstore"));
    let without_bucket = node.flags.clone();
    node.start();
    node.wait_ready();
    let history = History::new("green", 2, 4);
    history.send(node);
    wait_rewritten(node, &history, false);

    let store_api = ports::free();
    restart(node, &without_bucket, &[PACK, &format!("--thanos.address={store_api}")]);
    wait_rewritten(node, &history, true);
    let read = async { client::series(&client::plain(store_api), client::request("m")).await };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let found = runtime.block_on(read).unwrap().samples(0, i64::MAX);
    assert!(found.values().any(|samples| *samples == history.samples(1)));

    let report = node.ask_json(&["snapshot"]);
    assert_eq!(report["damage"].to_string(), "[]");
    has_all(&history, Path::new(report["snapshot"]["path"].as_str().unwrap()), false).unwrap();

    let other = bucket.with_file_name("other-bucket");
    let config = other.with_extension("yml");
    fs::write(&config, bucket_yaml(&other)).unwrap();
    let mut import = granary();
    import.args(["import", "--tenant=green", "--objstore.config-file"]).arg(config);
    let output = import.arg(node.data.join("blocks")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    has_all(&history, &other, false).unwrap();

    restart(node, &with_bucket, &[PACK, "--compact=off"]);
    wait_for("the uploads", LIMIT, || has_all(&history, &bucket, false));
    wait_rewritten(node, &history, true);

    restart(node, &with_bucket, &[]);
    wait_rewritten(node, &history, false);
    wait_for("the results in the bucket", LIMIT, || history.has_only(&cluster, &RESOLUTIONS_MS));
    assert_eq!(raw_samples(&history.blocks_in(&bucket)), history.count());
}

#[test]
fn nodes_read_the_packed_chunks_of_their_peers() {
    let plan = plan(3).flag("--tsdb.retention=0d").flag(PACK);
    let cluster = plan.start();
    let history = History::new("green", 2, 4);
    history.send(&cluster.nodes[0]);
    wait_for("packed blocks", LIMIT, || {
        let disks = cluster.nodes.iter().map(|node| node.data.join("blocks"));
        let found = Vec::from_iter(disks.flat_map(|disk| history.blocks_in(&disk)));
        let is_done = raw_samples(&found) >= history.count()
            && found.iter().all(|block| is_packed(block) == Some(true));
        is_done.then_some(()).ok_or(summary(&found))
    });
    cluster.nodes.iter().for_each(|node| history.assert_raw_answer(node));
    assert!(history.blocks_in(&cluster.bucket()).iter().all(|it| is_packed(it) != Some(true)));
}

//! Flags contradict what is stored.

use super::*;

#[test]
fn another_tenant_label_or_role_is_refused() {
    let mut cluster = plan(3).start();
    write_aged(&cluster.nodes[0], OLD_MS);
    wait_blocks(&cluster.bucket(), 3);
    let label = "--receive.tenant-label-name=tenant";
    let remedy = "set --receive.tenant-label-name=tenant_id";
    let mut new = joiner(&cluster, "query");
    new.flags.extend(["--role=query".to_owned(), label.to_owned()]);
    assert_refuses_to_run(&mut new, remedy);
    let node = &mut cluster.nodes[2];
    node.kill();
    for (flag, text) in [(label, remedy), ("--role=query", "granary ring drain default-2")] {
        node.flags.push(flag.to_owned());
        assert_refuses_to_run(node, text);
        node.flags.pop();
    }
    node.start();
    node.wait_ready();
    assert_samples(node, SERIES);
}

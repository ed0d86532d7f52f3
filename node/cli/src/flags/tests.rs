//! Command lines as installations of Thanos have them.

use super::*;

fn prepared(line: &str) -> Result<String, String> {
    let arguments = format!("granary {line}").split_whitespace().map(OsString::from).collect();
    let arguments = prepare(arguments).map_err(|error| error.to_string())?;
    Ok(arguments[1..].join(" ".as_ref()).to_string_lossy().into_owned())
}

/// Command lines, each with a part of every line of its error.
const THANOS: [(&str, &[&str]); 6] = [
    (
        "receive --log.level=info --grpc-address=0.0.0.0:10901 --tsdb.path /var/thanos \
         --label=receive=\"true\" --receive.local-endpoint=r-0.r:10901 --tsdb.retention=1d \
         --receive.hashrings-file=/etc/rings.json --receive.hashrings-algorithm=ketama",
        &["granary node", "--cluster.advertise-address", "not needed"],
    ),
    (
        "query --query.replica-label=replica --endpoint=dnssrv+_grpc._tcp.r --endpoint s:10901 \
         --store=old:10901 --no-query.partial-response --query.promql-engine=thanos",
        &["--role=query", "use --endpoint", "not needed"],
    ),
    (
        "store --data-dir=/var/thanos --objstore.config-file=b.yml --max-time -2w \
         --index-cache-size=1GB --no-cache-index-header --ignore-deletion-marks-delay=24h",
        &["reads the bucket", "--tsdb.path", "--store.cache-bytes", "not needed", "not needed"],
    ),
    (
        "compact --wait --retention.resolution-raw=30d --delete-delay=48h --downsampling.disable \
         --deduplication.replica-label=replica --tsdb.block-duration=2h",
        &["compaction is built in", "not needed", "-5m", "not needed", "--tsdb.min-block-duration"],
    ),
    (
        "config check --tsdb.out-of-order.time-window=1h --remote-write.server-tls-cert=a \
         --alert.relabel-config-file=r.yml --no-tsdb.wal-compression",
        &["--receive.accept-age", "--http.config", "alert_relabel_configs", "not needed"],
    ),
    (
        "node --query.tenant-header=X --tsdb.retnetion=1d --colour=secret --output=json",
        &[
            "--receive.tenant-header",
            "did you mean '--tsdb.retention'?",
            "'--colour'",
            "'--output'",
        ],
    ),
];

#[test]
fn one_error_names_what_replaces_each_flag() {
    for (line, parts) in THANOS {
        let error = prepared(line).unwrap_err();
        assert_eq!(error.lines().count(), parts.len(), "{error}");
        for (line, part) in error.lines().zip(parts) {
            assert!(line.contains(part) && !line.contains("secret"), "{part}: {line}");
        }
    }
}

#[test]
fn no_before_a_switch_turns_it_off() {
    let line = prepared("node --no-query.partial-response");
    assert_eq!(line.as_deref(), Ok("node --query.partial-response=false"));
    for line in ["node --no-tsdb.path", "node --no-query.partial-response=true"] {
        assert!(prepared(line).unwrap_err().contains("unexpected argument '--no-"), "{line}");
    }
}

#[test]
fn a_pattern_that_the_shell_has_expanded_is_named() {
    assert!(prepared("node --rule-file a.yml b.yml").unwrap_err().contains("quote it"));
    assert!(prepared("node --rule-file a.yml --rule-file b.yml").is_ok());
}

#[test]
fn other_command_lines_stay_as_they_are() {
    for line in [
        "",
        "config print --output json --node.name=--x",
        "node --help --endpoint=a",
        "bench query --url=x",
        "config docs --thanos",
    ] {
        assert_eq!(prepared(line).as_deref(), Ok(line));
    }
}

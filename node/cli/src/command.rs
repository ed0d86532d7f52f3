//! The tree of commands. The flags of a node come from the table of settings.

use clap::{Arg, ArgAction, ArgGroup, Command};
use clap_complete::Shell;
use config::sections::{SECTIONS, UNDOCUMENTED};
use config::table::{Kind, Setting};

use super::arguments::{EXIT_STATUS, asks_a_node, example, group, node_arguments, output};

/// Width of explanations in the long help, which is indented by ten.
const HELP_COLUMNS: usize = 80;

const ABOUT: &str = "\
A distributed, multi-tenant store for Prometheus metrics, in one binary. It accepts remote write
and OTLP, replicates every sample, keeps history in object storage and serves PromQL.";

/// The whole command line.
pub fn granary() -> Command {
    Command::new("granary")
        .version(env!("CARGO_PKG_VERSION"))
        .about("A distributed, multi-tenant store for Prometheus metrics")
        .long_about(ABOUT)
        .after_help("Run `granary COMMAND --help` for details.")
        .after_long_help(format!(
            "Examples:\n  \
             granary demo                      run a demo cluster on this machine\n  \
             granary node                      run a single node on loopback\n  \
             granary ring show                 show the hashrings and their nodes\n\n{EXIT_STATUS}"
        ))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
        .subcommands([node(), demo(), bench(), ring(), tenant(), bucket(), status(), cluster()])
        .subcommands([super::series::command(), super::queries::command()])
        .subcommands([super::rules::command(), super::import::command(), super::compare::command()])
        .subcommands([super::export::command(), super::query::command(), super::usage::command()])
        .subcommands([super::retention::command(), super::snapshot::command()])
        .subcommands(super::login::commands())
        .subcommands([pre_stop(), config(), completions(), version()])
}

fn node() -> Command {
    Command::new("node")
        .about("Run a node until SIGTERM or Ctrl-C")
        .long_about(
            "Run a node until SIGTERM or Ctrl-C. By default this is a single node on loopback,\n\
             which keeps one copy of every sample for 15 days in ./data.\n\n\
             Every flag is also an environment variable (--tsdb.path: GRANARY_TSDB_PATH) and a key \
             in\n--config.file (tsdb.path). Flags take precedence over the environment, and \
             both\nover the file.",
        )
        .after_long_help(example(
            "  granary node --tsdb.path=/var/lib/granary \\\n    \
             --grpc-address=10.0.0.1:10901 --remote-write.address=10.0.0.1:19291 \\\n    \
             --http.config=web.yml --cluster.secret-file=secret \\\n    \
             --cluster.seeds=10.0.0.1:10901,10.0.0.2:10901,10.0.0.3:10901 \\\n    \
             --cluster.bootstrap-expect=3",
        ))
        .args(flags())
}

/// The flags of all settings, below their headings.
fn flags() -> impl Iterator<Item = Arg> {
    let documented = SECTIONS.iter().flat_map(|section| {
        section.settings.iter().map(|setting| flag(setting).help_heading(section.heading))
    });
    documented.chain(UNDOCUMENTED.iter().map(flag))
}

fn flag(setting: &'static Setting) -> Arg {
    let default =
        setting.default_words().map(|words| format!(" [default: {words}]")).unwrap_or_default();
    let short = format!("{}{default}", setting.help);
    let example = format!("[example: {}]", setting.example);
    let environment = format!("[environment: {}]", setting.env_name());
    let more = wrapped(setting.more);
    let long = format!("{}\n{more}{example}{default}\n{environment}", setting.help);
    let arg = Arg::new(setting.name)
        .long(setting.name)
        .value_name(setting.kind.placeholder())
        .help(short)
        .long_help(long)
        .hide(setting.hidden)
        .action(if setting.kind.is_list() { ArgAction::Append } else { ArgAction::Set });
    match setting.kind {
        Kind::Bool => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        Kind::Time => arg.allow_hyphen_values(true),
        _ => arg,
    }
}

/// Breaks the text into lines of at most [`HELP_COLUMNS`].
fn wrapped(text: &str) -> String {
    let mut lines = String::new();
    let mut column = 0;
    for word in text.split_whitespace() {
        if column > 0 && column + 1 + word.len() > HELP_COLUMNS {
            lines.push('\n');
            column = 0;
        }
        if column > 0 {
            lines.push(' ');
            column += 1;
        }
        lines.push_str(word);
        column += word.len();
    }
    if column > 0 {
        lines.push('\n');
    }
    lines
}

/// Arguments that the command reads itself.
fn passed_on() -> Arg {
    Arg::new("arguments")
        .value_name("FLAGS")
        .num_args(0..)
        .trailing_var_arg(true)
        .allow_hyphen_values(true)
}

fn demo() -> Command {
    Command::new("demo")
        .about("Run a demo cluster on this machine, with six nodes and three tenants")
        .disable_help_flag(true)
        .arg(passed_on())
}

fn bench() -> Command {
    let write = Command::new("write")
        .about("Generate load on a remote write endpoint and report its cost")
        .disable_help_flag(true)
        .arg(passed_on());
    let query = Command::new("query")
        .about("Run queries against a Prometheus HTTP API and report their cost")
        .disable_help_flag(true)
        .arg(passed_on());
    Command::new("bench")
        .about("Benchmark a running node")
        .after_long_help(example("  granary bench write --series=10000 --duration=30s"))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
        .subcommands([write, query])
}

fn ring() -> Command {
    let show = asks_a_node(Command::new("show"))
        .about("Show the hashrings with their nodes and shard ownership")
        .after_long_help(example("  granary ring show -o json"));
    let drain = asks_a_node(Command::new("drain"))
        .about("Decommission a running node: it uploads its data, and can then be stopped")
        .arg(Arg::new("NODE").required(true).num_args(1..).help("Names or IDs of the nodes"))
        .after_long_help(example("  granary ring drain granary-3"));
    let undrain = asks_a_node(Command::new("undrain"))
        .about("Cancel a drain, so that the node accepts writes again")
        .arg(Arg::new("NODE").required(true).help("Name or ID of the node"))
        .after_long_help(example("  granary ring undrain granary-3"));
    let remove = asks_a_node(Command::new("remove"))
        .about("Remove a node whose disk is lost: the other nodes upload their copies")
        .long_about(
            "Remove a node whose disk is lost: the other nodes upload their copies.\n\n\
             This happens automatically when an empty node starts with its name, or after\n\
             --cluster.replace-after. If a hashring has lost so many disks that samples\n\
             may be gone, you must confirm which disks will not come back: name all of\n\
             their nodes in one command.",
        )
        .arg(Arg::new("NODE").required(true).num_args(1..).help("Names or IDs of the nodes"))
        .after_long_help(example("  granary ring remove 5d1f02aa00c4e1b7"));
    let accept_loss = asks_a_node(Command::new("accept-loss"))
        .about("Clear the warnings about samples that a hashring has lost")
        .arg(Arg::new("HASHRING").required(true).help("Name of the hashring"))
        .after_long_help(example("  granary ring accept-loss default"));
    let set = asks_a_node(Command::new("set"))
        .about("Change a hashring's replication factor for new samples")
        .arg(Arg::new("HASHRING").required(true).help("Name of the hashring"))
        .arg(
            Arg::new("replication-factor")
                .long("replication-factor")
                .value_name("COPIES")
                .required(true)
                .value_parser(clap::value_parser!(u32))
                .help("Copies of each sample. Writes wait for all of 1 or 2, else for a majority"),
        )
        .after_long_help(example("  granary ring set default --replication-factor=3"));
    group("ring", "Inspect and change the hashrings", "  granary ring show").subcommands([
        show,
        drain,
        undrain,
        remove,
        set,
        accept_loss,
    ])
}

fn tenant() -> Command {
    let ls = asks_a_node(Command::new("ls"))
        .about("List the tenants with their hashring and their data on each node")
        .arg(
            Arg::new("by-node")
                .long("by-node")
                .action(ArgAction::SetTrue)
                .help("Print one row for each node that has tenants, with the series it owns"),
        )
        .after_long_help(example("  granary tenant ls\n  granary tenant ls --by-node"));
    let route = asks_a_node(Command::new("route"))
        .about("Route a tenant's new samples to a hashring; older ones remain queryable")
        .arg(Arg::new("TENANT").required(true).help("Name of the tenant"))
        .arg(Arg::new("HASHRING").required(true).help("Name of the hashring"))
        .after_long_help(example("  granary tenant route team-a hashring-0"));
    let unroute = asks_a_node(Command::new("unroute"))
        .about("Undo `route`, so that the hashrings file or the default hashring applies")
        .arg(Arg::new("TENANT").required(true).help("Name of the tenant"))
        .after_long_help(example("  granary tenant unroute team-a"));
    let delete = asks_a_node(Command::new("delete"))
        .about("Permanently delete all data of a tenant from the nodes and the bucket")
        .arg(Arg::new("TENANT").required(true).help("Name of the tenant"))
        .arg(Arg::new("yes").long("yes").action(ArgAction::SetTrue).help("Skip confirmation"))
        .arg(
            Arg::new("allow-empty")
                .long("allow-empty")
                .action(ArgAction::SetTrue)
                .help("Delete even if no samples are found"),
        )
        .after_long_help(example("  granary tenant delete team-a"));
    group("tenant", "List, route and delete tenants", "  granary tenant ls")
        .subcommands([ls, route, unroute, delete])
}

fn bucket() -> Command {
    let show = asks_a_node(Command::new("show"))
        .about("Show the number of blocks in the bucket, and any that are unreadable")
        .after_long_help(example("  granary bucket show"));
    let tenant = Arg::new("tenant").long("tenant").value_name("NAME").help("Tenant to assign");
    let tenant_label = Arg::new("tenant-label")
        .long("tenant-label")
        .value_name("LABEL")
        .conflicts_with("tenant")
        .help("External label that names the tenant of each block");
    let without = Arg::new("without-label")
        .long("without-label")
        .value_name("LABEL")
        .action(ArgAction::Append)
        .help("External label to hide from the series; repeatable");
    let adopt = asks_a_node(Command::new("adopt"))
        .about("Assign a tenant to Prometheus and Thanos blocks that have none")
        .long_about(
            "Assign a tenant to Prometheus and Thanos blocks that have none. The blocks are\n\
             not modified. Queries add their external labels to all of their series.",
        )
        .args([tenant, tenant_label, without])
        .group(ArgGroup::new("whose").args(["tenant", "tenant-label"]).required(true))
        .after_long_help(example(
            "  granary bucket adopt --tenant=team-a\n  granary bucket adopt --tenant-label=prometheus",
        ));
    let release = asks_a_node(Command::new("release"))
        .about("Undo `adopt`, so that blocks without a tenant are ignored again")
        .after_long_help(example("  granary bucket release"));
    let claim = super::bucket::claim::command();
    let forget = asks_a_node(Command::new("forget"))
        .about("Allow nodes to start without a bucket again; its data is no longer queried")
        .after_long_help(example("  granary bucket forget"));
    let now = Arg::new("now")
        .long("now")
        .action(ArgAction::SetTrue)
        .help("List the bucket now, and wait until no compaction job is pending");
    let compact = asks_a_node(Command::new("compact"))
        .about("Show pending compaction jobs, and blocks that compaction could not read")
        .arg(now)
        .after_long_help(example("  granary bucket compact --now"));
    let own = asks_a_node(Command::new("own"))
        .about("Let the nodes compact, downsample and expire blocks from other programs")
        .arg(Arg::new("dry-run").long("dry-run").action(ArgAction::SetTrue).help(
            "Only show which blocks would be handed over, and which of them would be deleted",
        ))
        .arg(Arg::new("yes").long("yes").action(ArgAction::SetTrue).help("Skip confirmation"))
        .after_long_help(example("  granary bucket own --dry-run"));
    let config = super::bucket::config_argument();
    let ls = Command::new("ls")
        .about("List all blocks of a bucket, with times, sizes and labels; needs no node")
        .arg(config.clone())
        .after_long_help(example("  granary bucket ls --objstore.config-file=bucket.yml"));
    let inspect = Command::new("inspect")
        .about("Show a block's files and the number of values of each label")
        .args([config.clone(), Arg::new("BLOCK").required(true).help("ULID of the block")])
        .after_long_help(example(
            "  granary bucket inspect --objstore.config-file=bucket.yml 01ARZ3NDEKTSV4RRFFQ69G5FAV",
        ));
    let verify = Command::new("verify")
        .about("Read all blocks of a bucket and check every checksum; needs no node")
        .arg(config)
        .after_long_help(example("  granary bucket verify --objstore.config-file=bucket.yml"));
    group("bucket", "Inspect and manage the object storage bucket", "  granary bucket show")
        .subcommands([
            super::bucket::check::command(),
            show,
            ls,
            inspect,
            compact,
            adopt,
            own,
            super::bucket::trash::command(),
            release,
            claim,
            forget,
            verify,
        ])
}

fn status() -> Command {
    asks_a_node(Command::new("status"))
        .about("Check the health of a node and its cluster")
        .after_long_help(example("  granary status --node=http://10.0.0.1:10902"))
}

fn pre_stop() -> Command {
    let pod = Arg::new("pod")
        .long("pod")
        .value_name("NAME")
        .help("Name of this pod [default: $POD_NAME, else $HOSTNAME]");
    let delay = Arg::new("delay")
        .long("delay")
        .value_name("DURATION")
        .default_value("5s")
        .help("How long to wait for Services to stop sending requests to the pod");
    asks_a_node(Command::new("pre-stop"))
        .about("Drain this pod's node on scale-down; for the preStop hook of a StatefulSet")
        .mut_arg("node", |node| node.help("HTTP address of this pod's node"))
        .mut_arg("output", |output| output.hide(true))
        .args([pod, delay, Arg::new("service-account").long("service-account").hide(true)])
        .after_long_help(example("  granary pre-stop --http.config.file=/etc/granary/login.yml"))
}

fn cluster() -> Command {
    let recover = Command::new("recover")
        .about("Recover from one surviving node after most voters are permanently lost")
        .long_about(
            "Recover from one surviving node after most voters are permanently lost.\n\n\
             Without a quorum, all writes and queries fail.\n\
             This makes one node the only voter of a new cluster with the old\n\
             members and hashrings. Stop the node first, and run this on its machine.",
        )
        .arg(
            Arg::new("tsdb.path")
                .long("tsdb.path")
                .value_name("PATH")
                .required(true)
                .help("Data directory of the node"),
        )
        .arg(Arg::new("yes").long("yes").action(ArgAction::SetTrue).help("Skip confirmation"))
        .after_long_help(example("  granary cluster recover --tsdb.path=/var/lib/granary"));
    let force = Arg::new("force")
        .long("force")
        .action(ArgAction::SetTrue)
        .help("Continue if the lost cluster ran in the last minutes, or if its backup is damaged");
    let restore = asks_a_node(Command::new("restore"))
        .about("Rebuild a cluster whose disks are all lost from its bucket")
        .long_about(
            "Rebuild a cluster whose disks are all lost from its bucket.\n\n\
             Start new nodes with the same flags and bucket first. They take over the history,\n\
             rules, routes, deletions and bucket settings, and the command lists what is missing.",
        )
        .arg(Arg::new("CLUSTER").help("ID of the lost cluster; omit it to list the candidates"))
        .arg(force)
        .after_long_help(example("  granary cluster restore 0123456789abcdef0123456789abcdef"));
    group(
        "cluster",
        "Recover a cluster that has lost its majority or all of its disks",
        "  granary cluster recover --tsdb.path=/var/lib/granary",
    )
    .subcommands([recover, restore])
}

fn config() -> Command {
    let check = Command::new("check")
        .about("Validate the flags, the environment and the files that they name")
        .long_about(
            "Validate the flags, the environment and the files that they name, as a node does\n\
             at startup. This creates no files, and without --preview opens no connections.",
        )
        .arg(Arg::new("preview").long("preview").action(ArgAction::SetTrue).help(
            "Show which current series the relabel rules would drop or merge, and which rules \
             read them",
        ))
        .args(node_arguments())
        .mut_arg("node", |node| node.requires("preview"))
        .args(flags())
        .after_long_help(example(
            "  granary config check --config.file=granary.yml\n  \
             granary config check --receive.limits-config-file=limits.yml --preview",
        ));
    let print = Command::new("print")
        .about("Print the effective settings as a configuration file, with secrets hidden")
        .args(flags())
        .arg(output(&["yaml", "json"]))
        .after_long_help(example("  granary config print --config.file=granary.yml"));
    let docs = Command::new("docs")
        .about("Print the reference for all settings (docs/flags.md)")
        .arg(
            Arg::new("thanos")
                .long("thanos")
                .action(ArgAction::SetTrue)
                .help("Print the equivalent of each Thanos flag instead"),
        )
        .after_long_help(example("  granary config docs > docs/flags.md"));
    group("config", "Check and show the configuration of a node", "  granary config print")
        .subcommands([check, print, super::translate::command(), docs])
}

fn completions() -> Command {
    let shell = Arg::new("SHELL")
        .required(true)
        .value_parser(clap::value_parser!(Shell))
        .help("Shell to generate the script for");
    Command::new("completions")
        .about("Print a shell completion script")
        .arg(shell)
        .after_long_help(example("  source <(granary completions bash)"))
}

fn version() -> Command {
    Command::new("version").about("Print the version").after_long_help(EXIT_STATUS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_is_sound() {
        granary().debug_assert();
    }

    #[test]
    fn explanations_are_wrapped_between_words() {
        assert_eq!(wrapped(""), "");
        assert_eq!(wrapped("a b"), "a b\n");
        let lines = wrapped(&"word ".repeat(40));
        assert!(
            lines.lines().all(|line| (75..=HELP_COLUMNS).contains(&line.len()) || line.len() < 50)
        );
        assert_eq!(lines.split_whitespace().count(), 40);
    }

    #[test]
    fn flags_after_demo_and_bench_are_left_to_them() {
        let typed = ["granary", "demo", "--once", "--tsdb.min-block-duration=1m", "--help"];
        let matches = granary().try_get_matches_from(typed).expect("passes everything on");
        let (_, demo) = matches.subcommand().expect("demo");
        let passed: Vec<&String> = demo.get_many("arguments").expect("some").collect();
        assert_eq!(passed, ["--once", "--tsdb.min-block-duration=1m", "--help"]);
    }

    #[test]
    fn a_time_may_begin_with_a_dash_and_a_switch_may_stand_alone() {
        let typed =
            ["granary", "node", "--max-time", "-2w", "--query.enforce-tenancy", "--tsdb.path=x"];
        let matches = granary().try_get_matches_from(typed).expect("valid");
        let (_, node) = matches.subcommand().expect("node");
        for (name, value) in
            [("max-time", "-2w"), ("query.enforce-tenancy", "true"), ("tsdb.path", "x")]
        {
            assert_eq!(node.get_one::<String>(name).map(String::as_str), Some(value));
        }
    }
}

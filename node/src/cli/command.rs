//! The tree of commands. The flags of a node come from the table of settings.

use clap::{Arg, ArgAction, ArgGroup, Command};
use clap_complete::Shell;

use crate::config::table::{Kind, SECTIONS, Setting, UNDOCUMENTED};

/// Default address of the node that the admin commands ask.
pub const NODE_DEFAULT: &str = "http://127.0.0.1:10902";

/// Width of explanations in the long help, which is indented by ten.
const HELP_COLUMNS: usize = 80;

const EXIT_STATUS: &str = "\
Exit status:
  0  it worked
  1  it failed: no node answers, the node refuses, the node ended with an error
  2  the arguments or the configuration are wrong";

const ABOUT: &str = "\
A distributed, multi-tenant store for Prometheus metrics, in one binary: Prometheus writes to it,
two nodes keep every sample, blocks go to a bucket, PromQL comes back out.";

/// The whole command line.
pub fn granary() -> Command {
    Command::new("granary")
        .version(env!("CARGO_PKG_VERSION"))
        .about("A distributed, multi-tenant store for Prometheus metrics")
        .long_about(ABOUT)
        .after_help("`granary COMMAND --help` says more.")
        .after_long_help(format!(
            "Examples:\n  \
             granary demo                      see the whole system on this machine\n  \
             granary node                      run one node, everything on loopback\n  \
             granary ring show                 who owns what\n\n{EXIT_STATUS}"
        ))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
        .subcommands([node(), demo(), bench(), ring(), tenant(), bucket(), status(), cluster()])
        .subcommands([super::rules::command(), super::import::command()])
        .subcommands([pre_stop(), config(), completions(), version()])
}

pub(super) fn example(lines: &str) -> String {
    format!("Example:\n{lines}\n\n{EXIT_STATUS}")
}

fn node() -> Command {
    Command::new("node")
        .about("Run a node until SIGTERM or Ctrl-C")
        .long_about(
            "Run a node until SIGTERM or Ctrl-C. Without any flag: one node, one copy of every \
             sample,\n15 days of history below ./data, everything on loopback.\n\n\
             Every flag is also an environment variable (--tsdb.path: GRANARY_TSDB_PATH) and a key \
             of the\nfile that --config.file names (tsdb.path). A flag beats the \
             environment, which \
             beats the file.",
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
        .about("Show the whole system on this machine: six nodes, three tenants")
        .disable_help_flag(true)
        .arg(passed_on())
}

fn bench() -> Command {
    let write = Command::new("write")
        .about("Load a remote write endpoint and report what it took")
        .disable_help_flag(true)
        .arg(passed_on());
    let query = Command::new("query")
        .about("Query a server with Prometheus' HTTP API and report what it took")
        .disable_help_flag(true)
        .arg(passed_on());
    Command::new("bench")
        .about("Measure a running node")
        .after_long_help(example("  granary bench write --series=10000 --duration=30s"))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
        .subcommands([write, query])
}

fn ring() -> Command {
    let show = asks_a_node(Command::new("show"))
        .about("Show the hashrings, their nodes and who owns how many shards")
        .after_long_help(example("  granary ring show -o json"));
    let drain = asks_a_node(Command::new("drain"))
        .about("Remove a node whose disk is there: it uploads what it has, then it can be stopped")
        .arg(Arg::new("NODE").required(true).num_args(1..).help("Names or ids of the nodes"))
        .after_long_help(example("  granary ring drain granary-3"));
    let undrain = asks_a_node(Command::new("undrain"))
        .about("Cancel a drain: the node takes writes again")
        .arg(Arg::new("NODE").required(true).help("Name or id of the node"))
        .after_long_help(example("  granary ring undrain granary-3"));
    let remove = asks_a_node(Command::new("remove"))
        .about("Remove a node whose disk is gone: the other nodes upload what they have")
        .long_about(
            "Remove a node whose disk is gone: the other nodes upload what they have.\n\n\
             That happens by itself when an empty node starts under its name, or after\n\
             --cluster.replace-after. But if so many disks of a hashring are gone that\n\
             samples may be lost, an operator has to say whose disks will not come back:\n\
             name all of them at once.",
        )
        .arg(Arg::new("NODE").required(true).num_args(1..).help("Names or ids of the nodes"))
        .after_long_help(example("  granary ring remove 5d1f02aa00c4e1b7"));
    let accept_loss = asks_a_node(Command::new("accept-loss"))
        .about("End the warnings about samples that a hashring lost with its disks")
        .arg(Arg::new("HASHRING").required(true).help("Name of the hashring"))
        .after_long_help(example("  granary ring accept-loss default"));
    let set = asks_a_node(Command::new("set"))
        .about("Change how many copies a hashring keeps of each new sample")
        .arg(Arg::new("HASHRING").required(true).help("Name of the hashring"))
        .arg(
            Arg::new("replication-factor")
                .long("replication-factor")
                .value_name("COPIES")
                .required(true)
                .value_parser(clap::value_parser!(u32))
                .help("Copies of each sample. With 1 or 2 an ack waits for all, else for most"),
        )
        .after_long_help(example("  granary ring set default --replication-factor=3"));
    group("ring", "Look at the hashrings, and change them", "  granary ring show").subcommands([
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
        .about("List the tenants, their hashring and what each node holds of them")
        .after_long_help(example("  granary tenant ls"));
    let route = asks_a_node(Command::new("route"))
        .about("Send a tenant's new samples to a hashring; queries still find the older ones")
        .arg(Arg::new("TENANT").required(true).help("Name of the tenant"))
        .arg(Arg::new("HASHRING").required(true).help("Name of the hashring"))
        .after_long_help(example("  granary tenant route team-a hashring-0"));
    let unroute = asks_a_node(Command::new("unroute"))
        .about("Undo `route`: the hashrings file counts again, else the hashring default")
        .arg(Arg::new("TENANT").required(true).help("Name of the tenant"))
        .after_long_help(example("  granary tenant unroute team-a"));
    let delete = asks_a_node(Command::new("delete"))
        .about("Delete all samples of a tenant, on the nodes and in the bucket, for good")
        .arg(Arg::new("TENANT").required(true).help("Name of the tenant"))
        .arg(Arg::new("yes").long("yes").action(ArgAction::SetTrue).help("Do not ask"))
        .after_long_help(example("  granary tenant delete team-a"));
    group("tenant", "Look at tenants, route and delete them", "  granary tenant ls")
        .subcommands([ls, route, unroute, delete])
}

fn bucket() -> Command {
    let show = asks_a_node(Command::new("show"))
        .about("Show how many blocks the bucket has, and what a node cannot read of them")
        .after_long_help(example("  granary bucket show"));
    let tenant = Arg::new("tenant").long("tenant").value_name("NAME").help("Their tenant");
    let tenant_label = Arg::new("tenant-label")
        .long("tenant-label")
        .value_name("LABEL")
        .conflicts_with("tenant")
        .help("The external label that names their tenant");
    let without = Arg::new("without-label")
        .long("without-label")
        .value_name("LABEL")
        .action(ArgAction::Append)
        .help("An external label that the series do not get; may be given again");
    let adopt = asks_a_node(Command::new("adopt"))
        .about("Read blocks of Prometheus and Thanos that name no tenant")
        .long_about(
            "Read blocks of Prometheus and Thanos that name no tenant. Nothing in the bucket\n\
             changes. Their external labels are added to all their series.",
        )
        .args([tenant, tenant_label, without])
        .group(ArgGroup::new("whose").args(["tenant", "tenant-label"]).required(true))
        .after_long_help(example(
            "  granary bucket adopt --tenant=team-a\n  granary bucket adopt --tenant-label=prometheus",
        ));
    let release = asks_a_node(Command::new("release"))
        .about("Leave out the blocks that name no tenant again")
        .after_long_help(example("  granary bucket release"));
    let claim = asks_a_node(Command::new("claim"))
        .about("Go on with the bucket of a cluster whose nodes are all gone")
        .long_about(
            "Go on with the bucket of a cluster whose nodes are all gone. If one of them still runs,\n\
             it uploads nothing any more, and its blocks wait on its disk.",
        )
        .arg(Arg::new("CLUSTER").help("Id of that cluster: the log and `/-/ready` name it"))
        .after_long_help(example("  granary bucket claim 0123456789abcdef0123456789abcdef"));
    let forget = asks_a_node(Command::new("forget"))
        .about("Let nodes start without a bucket again; queries then lack its history")
        .after_long_help(example("  granary bucket forget"));
    let now = Arg::new("now")
        .long("now")
        .action(ArgAction::SetTrue)
        .help("List the bucket at once, and wait until no job is due");
    let compact = asks_a_node(Command::new("compact"))
        .about("Show the jobs that are due in the bucket, and blocks that they could not read")
        .arg(now)
        .after_long_help(example("  granary bucket compact --now"));
    let own = asks_a_node(Command::new("own"))
        .about("Let the nodes merge, downsample and expire the blocks of others, too")
        .arg(Arg::new("dry-run").long("dry-run").action(ArgAction::SetTrue).help(
            "Only show which blocks would be handed over, and which of them would be deleted",
        ))
        .arg(Arg::new("yes").long("yes").action(ArgAction::SetTrue).help("Do not ask"))
        .after_long_help(example("  granary bucket own --dry-run"));
    let config = Arg::new("objstore.config-file")
        .long("objstore.config-file")
        .value_name("PATH")
        .required(true)
        .help("File with Thanos' objstore YAML");
    let ls = Command::new("ls")
        .about("List all blocks of a bucket, with times, sizes and labels; needs no node")
        .arg(config.clone())
        .after_long_help(example("  granary bucket ls --objstore.config-file=bucket.yml"));
    let inspect = Command::new("inspect")
        .about("Show what is in a block: its files, and how many values each label has")
        .args([config.clone(), Arg::new("BLOCK").required(true).help("ULID of the block")])
        .after_long_help(example(
            "  granary bucket inspect --objstore.config-file=bucket.yml 01ARZ3NDEKTSV4RRFFQ69G5FAV",
        ));
    let verify = Command::new("verify")
        .about("Read all blocks of a bucket and check every checksum; needs no node")
        .arg(config)
        .after_long_help(example("  granary bucket verify --objstore.config-file=bucket.yml"));
    group("bucket", "Look at the bucket, and read blocks of others there", "  granary bucket show")
        .subcommands([show, ls, inspect, compact, adopt, own, release, claim, forget, verify])
}

fn status() -> Command {
    asks_a_node(Command::new("status"))
        .about("Show how a node and its cluster are")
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
        .help("Time until Services no longer send requests to the pod");
    asks_a_node(Command::new("pre-stop"))
        .about("For the preStop hook of a StatefulSet: drain this pod's node if it is scaled away")
        .mut_arg("node", |node| node.help("HTTP address of this pod's node"))
        .mut_arg("output", |output| output.hide(true))
        .args([pod, delay, Arg::new("service-account").long("service-account").hide(true)])
        .after_long_help(example("  granary pre-stop --http.config.file=/etc/granary/login.yml"))
}

fn cluster() -> Command {
    let recover = Command::new("recover")
        .about("Go on with one survivor after most voters are gone for good")
        .long_about(
            "Go on with one survivor after most voters are gone for good.\n\n\
             Without a majority nobody takes writes, and all answers say that they may be\n\
             incomplete. This makes one node the only voter of a new cluster with the old\n\
             members and hashrings. Stop the node first, and run this on its machine.",
        )
        .arg(
            Arg::new("tsdb.path")
                .long("tsdb.path")
                .value_name("PATH")
                .required(true)
                .help("Data directory of the node"),
        )
        .arg(Arg::new("yes").long("yes").action(ArgAction::SetTrue).help("Do not ask"))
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
        .about("Look for errors in flags, environment and the files that they name")
        .long_about(
            "Look for errors in flags, environment and the files that they name, as a start\n\
             does. It opens no connection and creates nothing.",
        )
        .args(flags())
        .after_long_help(example("  granary config check --config.file=granary.yml"));
    let print = Command::new("print")
        .about("Print what a node would run with, as a configuration file; secrets are hidden")
        .args(flags())
        .arg(output(&["yaml", "json"]))
        .after_long_help(example("  granary config print --config.file=granary.yml"));
    let docs = Command::new("docs")
        .about("Print the page that explains every setting (docs/flags.md)")
        .arg(
            Arg::new("thanos")
                .long("thanos")
                .action(ArgAction::SetTrue)
                .help("Print what becomes of each flag of Thanos instead"),
        )
        .after_long_help(example("  granary config docs > docs/flags.md"));
    group("config", "Check and show the configuration of a node", "  granary config print")
        .subcommands([check, print, docs])
}

fn completions() -> Command {
    let shell = Arg::new("SHELL")
        .required(true)
        .value_parser(clap::value_parser!(Shell))
        .help("The shell that reads the script");
    Command::new("completions")
        .about("Print a script that completes commands and flags in a shell")
        .arg(shell)
        .after_long_help(example("  source <(granary completions bash)"))
}

fn version() -> Command {
    Command::new("version").about("Print the version").after_long_help(EXIT_STATUS)
}

fn group(name: &'static str, about: &'static str, lines: &str) -> Command {
    Command::new(name)
        .about(about)
        .after_long_help(example(lines))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
}

/// Adds the flags that all commands have which ask a running node.
pub(super) fn asks_a_node(command: Command) -> Command {
    let node = Arg::new("node")
        .long("node")
        .value_name("URL")
        .default_value(NODE_DEFAULT)
        .help("HTTP address of any node of the cluster");
    let login = Arg::new("http.config.file")
        .long("http.config.file")
        .env(crate::config::LOGIN_VARIABLE)
        .value_name("PATH")
        .help("How to log in: the file that promtool takes, with basic_auth or authorization");
    command.arg(node).arg(login).arg(output(&["table", "json"]))
}

/// `-o`, with the first format as the default.
fn output(formats: &'static [&'static str]) -> Arg {
    Arg::new("output")
        .short('o')
        .long("output")
        .value_name("FORMAT")
        .value_parser(clap::builder::PossibleValuesParser::new(formats))
        .default_value(formats[0])
        .help("How to print it")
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

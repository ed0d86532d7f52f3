//! The tree of commands. Each command's flags are in its own module.

use clap::Parser;
use clap_complete::Shell;

use super::arguments::{AdminFlags, EXIT_STATUS, example};
use super::bench::BenchCommand;
use super::bucket::BucketCommand;
use super::cluster::ClusterCommand;
use super::compare::CompareFlags;
use super::export::ExportFlags;
use super::import::ImportFlags;
use super::login::{LoginFlags, LogoutFlags};
use super::pre_stop::PreStopFlags;
use super::queries::QueriesCommand;
use super::query::QueryFlags;
use super::retention::RetentionCommand;
use super::ring::RingCommand;
use super::rules::RulesCommand;
use super::series::SeriesCommand;
use super::setting_flags::SettingFlags;
use super::settings::ConfigCommand;
use super::tenant::TenantCommand;
use super::usage::UsageFlags;

const ABOUT: &str = "\
A distributed, multi-tenant store for Prometheus metrics, in one binary. It accepts remote write
and OTLP, replicates every sample, keeps history in object storage and serves PromQL.";

const EXAMPLES: &str = "\
Examples:
  granary demo                      run a demo cluster on this machine
  granary node                      run a single node on loopback
  granary ring show                 show the hashrings and their nodes";

const ABOUT_NODE: &str = "\
Run a node until SIGTERM or Ctrl-C. By default this is a single node on loopback,
which keeps one copy of every sample for 15 days in ./data.

Every flag is also an environment variable (--tsdb.path: GRANARY_TSDB_PATH) and a key in
--config.file (tsdb.path). Flags take precedence over the environment, and both
over the file.";

const NODE_EXAMPLE: &str = r"  granary node --tsdb.path=/var/lib/granary \
    --grpc-address=10.0.0.1:10901 --remote-write.address=10.0.0.1:19291 \
    --http.config=web.yml --cluster.secret-file=secret \
    --cluster.seeds=10.0.0.1:10901,10.0.0.2:10901,10.0.0.3:10901 \
    --cluster.bootstrap-expect=3";

/// A distributed, multi-tenant store for Prometheus metrics
#[derive(Parser)]
#[command(name = "granary", version, long_about = ABOUT, disable_help_subcommand = true)]
#[command(after_help = "Run `granary COMMAND --help` for details.")]
#[command(after_long_help = format!("{EXAMPLES}\n\n{EXIT_STATUS}"))]
pub(super) enum Command {
    /// Run a node until SIGTERM or Ctrl-C
    #[command(long_about = ABOUT_NODE, after_long_help = example(NODE_EXAMPLE))]
    Node(SettingFlags),
    /// Run a demo cluster on this machine, with six nodes and three tenants
    #[command(disable_help_flag = true)]
    Demo {
        // The demo tells its own flags from those of its nodes.
        #[arg(num_args = 0.., trailing_var_arg = true, allow_hyphen_values = true)]
        flags: Vec<String>,
    },
    #[command(subcommand)]
    Bench(BenchCommand),
    #[command(subcommand)]
    Ring(RingCommand),
    #[command(subcommand)]
    Tenant(TenantCommand),
    #[command(subcommand)]
    Bucket(BucketCommand),
    /// Check the health of a node and its cluster
    #[command(after_long_help = example("  granary status --node=http://10.0.0.1:10902"))]
    Status(AdminFlags),
    #[command(subcommand)]
    Cluster(ClusterCommand),
    #[command(subcommand)]
    Series(SeriesCommand),
    #[command(subcommand)]
    Queries(QueriesCommand),
    #[command(subcommand)]
    Rules(RulesCommand),
    Import(ImportFlags),
    Compare(CompareFlags),
    Export(ExportFlags),
    Query(QueryFlags),
    Usage(UsageFlags),
    #[command(subcommand)]
    Retention(RetentionCommand),
    /// Back up a running node
    #[command(long_about = super::snapshot::ABOUT)]
    #[command(after_long_help = example(super::snapshot::EXAMPLES))]
    Snapshot(AdminFlags),
    Login(LoginFlags),
    Logout(LogoutFlags),
    /// Show what a credential may do, and which rules allow that
    #[command(after_long_help = example("  granary whoami --http.config.file=login.yml"))]
    Whoami(AdminFlags),
    PreStop(PreStopFlags),
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Print a shell completion script
    #[command(after_long_help = example("  source <(granary completions bash)"))]
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Print the version
    #[command(after_long_help = EXIT_STATUS)]
    Version,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_tree_is_sound() {
        Command::command().debug_assert();
    }

    #[test]
    fn flags_after_demo_are_left_to_it() {
        let typed = ["granary", "demo", "--once", "--tsdb.min-block-duration=1m", "--help"];
        let Ok(Command::Demo { flags }) = Command::try_parse_from(typed) else { panic!() };
        assert_eq!(flags, typed[2..]);
    }

    #[test]
    fn a_time_may_begin_with_a_dash_and_a_switch_may_stand_alone() {
        let typed =
            ["granary", "node", "--max-time", "-2w", "--query.enforce-tenancy", "--tsdb.path=x"];
        let Ok(Command::Node(flags)) = Command::try_parse_from(typed) else { panic!() };
        for (name, value) in
            [("max-time", "-2w"), ("query.enforce-tenancy", "true"), ("tsdb.path", "x")]
        {
            assert_eq!(flags.0[name].values, [value]);
        }
    }
}

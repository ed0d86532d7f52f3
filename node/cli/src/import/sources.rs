//! Decides what an import reads, and which tenant gets it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use config::read_file;
use proto::TenantName;
use reqwest::header::HeaderMap;
use storage::import::{Folder, Writer, accounts_in, folders};
use storage::objstore::{Bucket, ObjstoreConfig, Provider};
use tokio::runtime::Runtime;

use super::flags::{ImportFlags, SourceSystem};
use super::victoria::{self, Server};
use super::{failed_plainly, input};
use crate::CliError;
use crate::arguments::first_given;
use crate::grid::printable;
use crate::remote::{Failure, Remote, url_of};
use crate::times::time_ms;

pub(super) enum Source {
    /// Blocks of Prometheus, or a text.
    Path(PathBuf),
    Folder {
        bucket: Bucket,
        folder: Folder,
        writer: Writer,
        times: Range<i64>,
    },
    Server {
        server: Server,
        times: Range<i64>,
    },
    SavedExport {
        path: PathBuf,
        account: Option<String>,
    },
}

type Sources = Vec<(TenantName, Source)>;

/// The flags that choose tenants.
struct Choice {
    target: Option<TenantName>,
    /// Tenants of the source, some with their new names.
    named: Vec<(String, Option<TenantName>)>,
}

fn usage(text: impl AsRef<str>) -> CliError {
    CliError::Usage(printable(text.as_ref()))
}

fn failed(error: impl ToString) -> CliError {
    CliError::Failed(printable(&error.to_string()))
}

impl Choice {
    fn of(flags: &ImportFlags) -> Result<Choice, CliError> {
        let tenant = |flag: &str, name: &str| {
            TenantName::new(name).map_err(|error| usage(format!("{flag}: {error}")))
        };
        let mut named = Vec::new();
        for text in &flags.source_tenant {
            named.push(match text.split_once('=') {
                Some((old, new)) => (old.to_owned(), Some(tenant("--source-tenant", new)?)),
                None => (text.clone(), None),
            });
        }
        let target = flags.tenant.as_ref().map(|name| tenant("--tenant", name));
        Ok(Choice { target: target.transpose()?, named })
    }

    /// The chosen ones of these tenants, by their new names. No two become one.
    fn among(&self, known: &BTreeSet<String>) -> Result<BTreeMap<TenantName, String>, CliError> {
        let all = Vec::from_iter(known.iter().map(|name| (name.clone(), None)));
        let chosen = if self.named.is_empty() { &all } else { &self.named };
        let some = Vec::from_iter(known.iter().take(10));
        let mut tenants = BTreeMap::new();
        for (old, new) in chosen {
            if !known.contains(old) {
                let text = format!("the source has no live tenant {old:?}, but some as {some:?}");
                return Err(usage(format!("--source-tenant: {text}")));
            } else if self.target.is_some() && (chosen.len() > 1 || new.is_some()) {
                return Err(usage(format!(
                    "--tenant takes one tenant of the source, which has some as {some:?}. Choose \
                     or rename them with --source-tenant=OLD[=NEW]"
                )));
            }
            let new = new.clone().or(self.target.clone()).map_or_else(|| TenantName::new(old), Ok);
            let new = new.map_err(|why| usage(format!("{why}; see --source-tenant=OLD=NEW")))?;
            if tenants.insert(new.clone(), old.clone()).is_some() {
                return Err(usage(format!("--source-tenant: the tenant {new} is there twice")));
            }
        }
        Ok(tenants)
    }

    /// The same for accounts of VictoriaMetrics. Without a list, all named ones are assumed.
    fn among_accounts(
        &self,
        known: Option<BTreeSet<String>>,
    ) -> Result<BTreeMap<TenantName, String>, CliError> {
        let short = |account: &str| account.strip_suffix(":0").unwrap_or(account).to_owned();
        let named = Vec::from_iter(self.named.iter().map(|(old, new)| (short(old), new.clone())));
        let known = known.unwrap_or_else(|| named.iter().map(|(old, _)| old.clone()).collect());
        let known = known.iter().map(|account| short(account)).collect();
        let mut tenants = Choice { target: self.target.clone(), named }.among(&known)?;
        for account in tenants.values_mut() {
            let (id, project) = account.split_once(':').unwrap_or((account, "0"));
            let (Ok(id), Ok(project)) = (id.parse::<u32>(), project.parse::<u32>()) else {
                return Err(usage(format!("{account:?} is no account such as 42 or 42:7")));
            };
            *account = format!("{id}:{project}");
        }
        Ok(tenants)
    }

    /// The tenant for all of a source, if no accounts are chosen.
    fn only(&self) -> Option<TenantName> {
        self.target.clone().filter(|_| self.named.is_empty())
    }
}

/// At least one. Nothing is imported before all of them are known.
pub(super) fn of(flags: &ImportFlags, runtime: &Runtime, now_ms: i64) -> Result<Sources, CliError> {
    let choice = Choice::of(flags)?;
    // These also say what is replaced, whatever the source is.
    let filters = !flags.correction.replace;
    let start = ("start", filters && flags.start.is_some());
    let end = ("end", filters && flags.end.is_some());
    let selectors = ("match", filters && !flags.selectors.is_empty());
    let without = ("without-label", !flags.without_label.is_empty());
    let mut sources = Vec::new();
    for path in &flags.paths {
        let url = path.to_str().filter(|text| text.contains("://"));
        if url.is_none() && !input::is_stdin(path) {
            path.metadata().map_err(|error| usage(format!("{}: {error}", path.display())))?;
        }
        sources.extend(match (flags.from, url) {
            (Some(SourceSystem::VictoriaMetrics), Some(url)) => {
                refuse(&[without], "VictoriaMetrics")?;
                runtime.block_on(of_server(flags, &choice, url, now_ms))?
            }
            (_, Some(_)) => {
                let text = "a URL needs --from=victoriametrics; for a bucket, name its file";
                return Err(usage(text));
            }
            (Some(SourceSystem::VictoriaMetrics), None) => {
                refuse(
                    &[start, end, selectors, ("reread", flags.reread), without],
                    "a saved export",
                )?;
                of_saved_export(&choice, path)?
            }
            (Some(system), None) => {
                refuse(&[selectors], "a bucket")?;
                let writer =
                    if system == SourceSystem::Cortex { Writer::Cortex } else { Writer::Mimir };
                let times = times_of(flags, now_ms, i64::MAX)?;
                runtime.block_on(of_bucket(&choice, path, writer, times))?
            }
            (None, None) => {
                Vec::from_iter(choice.only().map(|tenant| (tenant, Source::Path(path.clone()))))
            }
        });
    }
    if sources.is_empty() { Err(failed("the source has no tenant to import")) } else { Ok(sources) }
}

/// A filter that is ignored would import more than was asked for.
fn refuse(flags: &[(&'static str, bool)], source: &str) -> Result<(), CliError> {
    match first_given(flags) {
        Some(flag) => Err(usage(format!("--{flag} does not apply to {source}"))),
        None => Ok(()),
    }
}

fn times_of(flags: &ImportFlags, now_ms: i64, latest_ms: i64) -> Result<Range<i64>, CliError> {
    let end_ms = time_ms("end", flags.end.as_deref(), now_ms)?.unwrap_or(latest_ms).min(latest_ms);
    let times = time_ms("start", flags.start.as_deref(), now_ms)?.unwrap_or(i64::MIN)..end_ms;
    if times.is_empty() {
        Err(usage("--start must be in the past, and before --end"))
    } else {
        Ok(times)
    }
}

async fn of_bucket(
    choice: &Choice,
    path: &Path,
    writer: Writer,
    times: Range<i64>,
) -> Result<Sources, CliError> {
    let bucket = open_source(path).map_err(|why| usage(format!("{}: {why}", path.display())))?;
    let (deleted, live): (Vec<Folder>, Vec<Folder>) =
        folders(&bucket).await.map_err(failed)?.into_iter().partition(|it| it.is_deleted);
    for Folder { name, .. } in &deleted {
        eprintln!("the tenant {} is marked for deletion, and is left out", printable(name));
    }
    let live = BTreeMap::from_iter(live.into_iter().map(|folder| (folder.name.clone(), folder)));
    let tenants = choice.among(&live.keys().cloned().collect())?.into_iter();
    Ok(Vec::from_iter(tenants.map(|(tenant, name)| {
        let folder = live[&name].clone();
        (tenant, Source::Folder { bucket: bucket.clone(), folder, writer, times: times.clone() })
    })))
}

/// The bucket of a configuration file, or a directory.
fn open_source(path: &Path) -> Result<Bucket, String> {
    let text = match path.is_dir() {
        true => serde_json::json!({"type": "FILESYSTEM", "config": {"directory": path.to_str()}})
            .to_string(),
        false => read_file(path).map_err(|error| error.to_string())?,
    };
    let config = ObjstoreConfig::parse(&text).map_err(|error| {
        format!("{error}; the file must have the format of --objstore.config-file")
    })?;
    // Opening would create it.
    if let Provider::Filesystem { directory } = &config.provider {
        directory.metadata().map_err(|error| format!("{}: {error}", directory.display()))?;
    }
    config.open_existing().map_err(|error| error.to_string())
}

async fn of_server(
    flags: &ImportFlags,
    choice: &Choice,
    url: &str,
    now_ms: i64,
) -> Result<Sources, CliError> {
    if flags.start.is_none() {
        return Err(usage(
            "--start is needed: give the time of the oldest sample, or an earlier one",
        ));
    }
    let times = times_of(flags, now_ms, now_ms)?;
    let url = url_of("PATH", url).map_err(|_| usage("the source is no HTTP address"))?;
    if url.path().contains("/select/multitenant") {
        return Err(usage("that path mixes all accounts: give the address of vmselect without it"));
    }
    if url.query_pairs().any(|(name, _)| name == "reduce_mem_usage") {
        return Err(usage(
            "remove reduce_mem_usage: such an export mixes HA pairs, and can end early without \
             an error",
        ));
    }
    let login = flags.source_login_file.as_deref();
    let base = Remote::new(url, HeaderMap::new(), "source.http.config.file", login)?;
    let source = |account: Option<&str>| Source::Server {
        server: Server::new(&base, account, &flags.selectors),
        times: times.clone(),
    };
    let known = match (victoria::accounts(&base, &times).await, choice.only()) {
        (Ok(known), _) => Some(known),
        (Err(Failure { status: None | Some(500..), text }), _) => return Err(failed(text)),
        (Err(_), Some(tenant)) => return Ok(vec![(tenant, source(None))]),
        // A proxy may hide the list.
        (Err(_), None) if !choice.named.is_empty() => None,
        (Err(Failure { text, .. }), None) => {
            let remedy = "give --tenant for a single node, or --source-tenant for each account";
            return Err(usage(format!("{remedy}: {text}")));
        }
    };
    let tenants = choice.among_accounts(known)?.into_iter();
    Ok(tenants.map(|(tenant, account)| (tenant, source(Some(&account)))).collect())
}

fn of_saved_export(choice: &Choice, path: &Path) -> Result<Sources, CliError> {
    let source = |account| Source::SavedExport { path: path.to_owned(), account };
    if path.is_dir() {
        return Err(usage(format!("{} is a directory: give a URL, or exports", path.display())));
    } else if let Some(tenant) = choice.only() {
        return Ok(vec![(tenant, source(None))]);
    } else if choice.named.len() != 1 && (input::is_stdin(path) || !path.is_file()) {
        return Err(usage("a pipe can be read only once: give --tenant, or one --source-tenant"));
    }
    let name = path.display().to_string();
    let known = choice.named.is_empty().then(|| accounts_in(&name, &mut input::open(path, &name)?));
    let known = known.transpose().map_err(|error| failed_plainly(&error))?;
    let tenants = choice.among_accounts(known)?.into_iter();
    Ok(tenants.map(|(tenant, account)| (tenant, source(Some(account)))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The accounts 0, 7 and 7:1, with `--tenant` and `--source-tenant`.
    fn tenants(target: Option<&str>, named: &[(&str, Option<&str>)]) -> String {
        let name = |name: Option<&str>| name.and_then(|name| TenantName::new(name).ok());
        let named = named.iter().map(|(old, new)| ((*old).to_owned(), name(*new))).collect();
        let known = ["0:0", "7:0", "7:1"].map(str::to_owned).into();
        match (Choice { target: name(target), named }).among_accounts(Some(known)) {
            Ok(all) => all.iter().map(|(new, old)| format!("{old}>{new} ")).collect(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn no_two_tenants_of_a_source_become_one() {
        assert_eq!(tenants(None, &[]), "0:0>0 7:0>7 7:1>7:1 ");
        assert_eq!(tenants(Some("a"), &[("7:0", None)]), "7:0>a ");
        assert_eq!(tenants(None, &[("7", Some("b")), ("0", None)]), "0:0>0 7:0>b ");
        assert!(tenants(Some("a"), &[]).contains("--tenant takes one"));
        assert!(tenants(None, &[("7", Some("0")), ("0", None)]).contains("twice"));
        assert!(tenants(None, &[("8", None)]).contains("no live tenant"));
    }
}

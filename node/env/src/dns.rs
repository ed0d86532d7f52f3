//! Looks up the nodes that a seed with a DNS prefix stands for.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::Seed;
use futures::future::join_all;
use hickory_resolver::TokioResolver;
use hickory_resolver::net::NetError;
use hickory_resolver::proto::rr::RData;

/// Time limit for looking up a seed or a node. The system asks its second name server after 5 s.
pub(super) const DEADLINE: Duration = Duration::from_secs(12);

/// The addresses of a seed, or why there are none.
pub(super) async fn resolve(seed: Seed<'_>) -> Result<BTreeSet<String>, String> {
    let found = tokio::time::timeout(DEADLINE, look_up(seed)).await;
    found.unwrap_or_else(|_| Err(format!("DNS gave no answer within {} s", DEADLINE.as_secs())))
}

async fn look_up(seed: Seed<'_>) -> Result<BTreeSet<String>, String> {
    match seed {
        Seed::Plain(address) => Ok([address.to_owned()].into()),
        Seed::Addresses(address) => addresses(address).await,
        Seed::ServiceNames(service) => targets(service).await.map_err(|error| error.to_string()),
        Seed::ServiceAddresses(service) => {
            let targets = targets(service).await.map_err(|error| error.to_string())?;
            let found = join_all(targets.iter().map(|target| addresses(target))).await;
            // A pod that has just gone must not hide the others.
            Ok(found.into_iter().flatten().flatten().collect())
        }
    }
}

async fn addresses(host_port: &str) -> Result<BTreeSet<String>, String> {
    let found = tokio::net::lookup_host(host_port).await.map_err(|error| error.to_string())?;
    Ok(found.map(|address| address.to_string()).collect())
}

/// `host:port` of each SRV record. A port behind the service's name replaces those of the records.
async fn targets(service: &str) -> Result<BTreeSet<String>, NetError> {
    let (name, port) = match service.split_once(':') {
        Some((name, port)) => (name, port.parse().ok()),
        None => (service, None),
    };
    // A new resolver has no cached answer from before the other nodes started.
    let found = TokioResolver::builder_tokio()?.build()?.srv_lookup(name).await?;
    let targets = found.answers().iter().filter_map(|record| {
        let RData::SRV(record) = &record.data else { return None };
        let host = record.target.to_ascii();
        Some(format!("{}:{}", host.trim_end_matches('.'), port.unwrap_or(record.port)))
    });
    Ok(targets.collect())
}

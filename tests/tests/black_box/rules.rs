//! Rules and alerts.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use tests::clock::wait_for;
use tests::query::{self, ask_by_get};

mod alertmanager;
mod api;
mod as_queries;
mod backfill;
mod failover;
mod files;
mod sources;

const LIMIT: Duration = Duration::from_secs(90);

/// The groups of `/api/v1/rules`.
fn groups(http: SocketAddr, parameters: &[(&str, String)]) -> Result<Vec<Value>, String> {
    let answer = ask_by_get(http, "/api/v1/rules", parameters, &[])?.complete()?;
    Ok(answer.data["groups"].as_array().ok_or("no groups")?.clone())
}

/// Times and values of the one series that a selector finds in the last hour.
fn points(http: SocketAddr, selector: &str) -> Result<Vec<(i64, String)>, String> {
    let series = query::instant(http, &format!("{selector}[1h]"), None)?.complete()?.series();
    match &series[..] {
        [one] => Ok(one.points.clone()),
        other => Err(format!("{selector} has {} series", other.len())),
    }
}

/// Waits until a query has these values, in any order of their series.
fn wait_values(http: SocketAddr, query: &str, expected: &[&str]) {
    wait_for(query, LIMIT, || {
        let series = query::instant(http, query, None)?.series();
        let mut values: Vec<&str> = series.iter().map(|series| &*series.points[0].1).collect();
        values.sort_unstable();
        if values == expected { Ok(()) } else { Err(format!("{series:?}")) }
    });
}

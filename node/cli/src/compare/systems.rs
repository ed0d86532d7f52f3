//! Sends a query to both systems, and finds out whether the tenant label causes a difference.

use futures::future::join;

use super::queries::Query;
use super::results::{self, Leniency, Outcome};
use super::{SETTLED_MS, TENANT_LABEL, Times};
use crate::CliError;
use crate::admin::ApiResponse;
use crate::grid::printable;
use crate::remote::{Failure, Remote};

pub(super) const LABEL_MATTERS: &str = "granary's tenant label changes this result: query one \
    tenant, on nodes without --query.omit-tenant-label=false";

/// The body of a response, or why the query has failed.
type Response = Result<Vec<u8>, String>;

pub(super) struct Systems {
    pub old: Remote,
    pub new: Remote,
    /// Set if `--tenant` names exactly one.
    pub tenant: Option<String>,
    pub times: Times,
    pub leniency: Leniency,
}

impl Systems {
    /// `absent(x)` would be equal for a mistyped tenant.
    pub(super) async fn check_series(&self) -> Result<(), CliError> {
        for (name, remote, tenant) in
            [("the old system", &self.old, None), ("granary", &self.new, self.tenant.as_ref())]
        {
            if self.list(remote, "labels", tenant).await.is_some_and(|names| names.is_empty()) {
                let why = format!("{name} has no series at these times: see --tenant and --start");
                return Err(CliError::Failed(why));
            }
        }
        Ok(())
    }

    pub(super) async fn compare(&self, query: &Query) -> Result<Outcome, CliError> {
        if let Some(what) = &query.lacks {
            return Ok(Outcome::Failed(vec![format!("it lacks {what}")]));
        }
        let mut form = self.times.form(&query.text);
        let mut own = form.clone();
        own.extend(self.tenant.clone().map(|tenant| ("tenant", tenant)));
        let (old, new) = join(evaluate(&self.old, &form), evaluate(&self.new, &own)).await;
        let old = old?;
        let mut outcome = self.outcome_of(&old, &new?);
        if outcome.agrees() || old.is_err() {
            return Ok(outcome);
        }
        let Some(tenant) = self.only_tenant().await else { return Ok(outcome) };
        form.extend([("tenant", tenant), ("tenant_label", "false".to_owned())]);
        let Ok(body) = evaluate(&self.new, &form).await? else { return Ok(outcome) };
        let unlabeled = self.outcome_of(&old, &Ok(body));
        // Unless the label is ignored, the old system may have it too.
        let label_matters = unlabeled.agrees()
            || self.leniency.labels.contains(TENANT_LABEL) && unlabeled != outcome;
        if label_matters && query.omits_tenant_label {
            return Ok(unlabeled);
        }
        if let Outcome::Different(lines) | Outcome::Failed(lines) = &mut outcome {
            lines.extend(label_matters.then(|| LABEL_MATTERS.to_owned()));
        }
        Ok(outcome)
    }

    fn outcome_of(&self, old: &Response, new: &Response) -> Outcome {
        if let (Ok(old), Ok(new)) = (old, new) {
            return results::compare(old, new, &self.leniency);
        }
        let both = [("the old system", old), ("granary", new)].into_iter();
        let errors = both.filter_map(|(name, it)| Some(format!("{name}: {}", it.as_ref().err()?)));
        Outcome::Failed(errors.collect())
    }

    /// The tenant that the queries read in granary, unless they read several.
    async fn only_tenant(&self) -> Option<String> {
        if self.tenant.is_some() {
            return self.tenant.clone();
        }
        let mut all = self.list(&self.new, &format!("label/{TENANT_LABEL}/values"), None).await?;
        all.pop().filter(|_| all.is_empty())
    }

    /// Label names or values at the compared times; `None` if the call fails.
    async fn list(
        &self,
        remote: &Remote,
        path: &str,
        tenant: Option<&String>,
    ) -> Option<Vec<String>> {
        let times = [("start", self.times.start_ms - SETTLED_MS), ("end", self.times.end_ms)];
        let mut form = times.map(|(name, ms)| (name, (ms / 1_000).to_string())).to_vec();
        form.extend(tenant.map(|tenant| ("tenant", tenant.clone())));
        // Otherwise the list of tenants would lack the built-in one.
        form.extend(path.contains(TENANT_LABEL).then(|| ("tenant_label", "true".to_owned())));
        let body = remote.below(&format!("api/v1/{path}")).get(&form).await.ok()?;
        let response: ApiResponse<Option<Vec<String>>> = serde_json::from_slice(&body).ok()?;
        Some(response.data.unwrap_or_default())
    }
}

/// The outer error is one that all further queries would get too.
pub(super) async fn evaluate(
    remote: &Remote,
    form: &[(&str, String)],
) -> Result<Response, CliError> {
    match remote.below("api/v1/query_range").fetch(form).await {
        Err(Failure { status: None | Some(401 | 403 | 404), text }) => {
            Err(CliError::Failed(printable(&text)))
        }
        response => Ok(response.map_err(|failure| failure.text)),
    }
}

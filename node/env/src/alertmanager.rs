//! The seam for Alertmanagers.

use std::sync::Arc;

use async_trait::async_trait;
use cluster::Dial;
use proto::{Labels, TenantName};

/// Finds the Alertmanagers.
#[async_trait]
pub trait Alertmanagers: Send + Sync {
    /// Those that there are now. `dial` looks up names.
    async fn find(&self, dial: &dyn Dial) -> Vec<Arc<dyn Alertmanager>>;
    /// Whether some of them are those of a file as it was before it broke.
    fn has_broken_file(&self) -> bool;
}

#[async_trait]
impl Alertmanagers for Vec<Arc<dyn Alertmanager>> {
    async fn find(&self, _: &dyn Dial) -> Vec<Arc<dyn Alertmanager>> {
        self.clone()
    }

    fn has_broken_file(&self) -> bool {
        false
    }
}

/// Why an Alertmanager did not take alerts.
#[derive(Clone, Debug)]
pub enum PostError {
    /// It never will. It keeps the valid ones among them.
    Invalid(String),
    /// It may later.
    Unavailable(String),
}

#[async_trait]
pub trait Alertmanager: Send + Sync {
    /// Where alerts go, without a password.
    fn url(&self) -> &str;
    /// Whether it gets the alerts of a tenant.
    fn serves(&self, tenant: &TenantName) -> bool;
    /// The labels under which it gets these alerts; `None` for one that it does not get.
    fn relabel(&self, alerts: Vec<Labels>) -> Vec<Option<Labels>>;
    /// Sends a list of alerts as JSON.
    async fn post(&self, alerts: Vec<u8>) -> Result<(), PostError>;
}

//! Goes on with temporary credentials while their refresh fails.
//!
//! object_store refreshes them some minutes before they expire, and fails all requests if it
//! cannot.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::{CredentialProvider, Result};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// What object_store hands out is valid for so long, unless it was issued for less.
pub(super) const VALID_FOR: Duration = Duration::from_secs(300);
pub(super) const VALID_FOR_AT_GOOGLE: Duration = Duration::from_secs(240);
/// A request that has valid credentials waits no longer for new ones.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_secs(10);

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

pub(super) struct Lasting<T> {
    provider: Provider<T>,
    valid_for: Duration,
    last: Mutex<Option<Last<T>>>,
}

struct Last<T> {
    credential: Arc<T>,
    valid_until: Instant,
    /// Set after a failed refresh.
    retry_at: Option<Instant>,
}

impl<T: Send + Sync + 'static> Lasting<T> {
    pub(super) fn around(provider: &Provider<T>, valid_for: Duration) -> Provider<T> {
        Arc::new(Lasting { provider: provider.clone(), valid_for, last: Mutex::new(None) })
    }

    /// The last credentials if they are valid, and whether a refresh is due.
    fn valid(&self) -> Option<(Arc<T>, bool)> {
        let now = Instant::now();
        let last = self.last.lock();
        let last = last.as_ref().filter(|last| now < last.valid_until)?;
        Some((last.credential.clone(), last.retry_at.is_none_or(|at| at <= now)))
    }

    async fn refresh(&self) -> Result<Arc<T>> {
        let credential = self.provider.get_credential().await?;
        let valid_until = Instant::now() + self.valid_for;
        *self.last.lock() =
            Some(Last { credential: credential.clone(), valid_until, retry_at: None });
        Ok(credential)
    }
}

/// The provider's own `Debug` would show what it has cached.
impl<T> fmt::Debug for Lasting<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Lasting")
    }
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for Lasting<T> {
    type Credential = T;

    async fn get_credential(&self) -> Result<Arc<T>> {
        let Some((credential, may_refresh)) = self.valid() else { return self.refresh().await };
        if !may_refresh {
            return Ok(credential);
        }
        if let Ok(Ok(refreshed)) = timeout(REFRESH_TIMEOUT, self.refresh()).await {
            return Ok(refreshed);
        }
        if let Some(last) = self.last.lock().as_mut() {
            // The error may quote the request with its token.
            if last.retry_at.replace(Instant::now() + RETRY_AFTER).is_none() {
                tracing::warn!(
                    "the service that issues the bucket's temporary credentials fails or is slow; \
                     the current ones expire within five minutes"
                );
            }
        }
        Ok(credential)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// Issues its first credentials, and from its fourth call on further ones.
    #[derive(Debug, Default)]
    struct Issuer(AtomicU32);

    #[async_trait]
    impl CredentialProvider for Issuer {
        type Credential = u32;

        async fn get_credential(&self) -> Result<Arc<u32>> {
            match self.0.fetch_add(1, Ordering::Relaxed) {
                1..=3 => Err(object_store::Error::Generic { store: "test", source: "503".into() }),
                call => Ok(Arc::new(call)),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn credentials_outlast_failed_refreshes_until_they_expire() {
        let issuer: Provider<u32> = Arc::new(Issuer::default());
        let lasting = Lasting::around(&issuer, VALID_FOR);
        for (pause_s, expected) in
            [(0, Some(0)), (1, Some(0)), (1, Some(0)), (290, Some(0)), (9, None), (0, Some(4))]
        {
            tokio::time::sleep(Duration::from_secs(pause_s)).await;
            assert_eq!(lasting.get_credential().await.ok().map(|it| *it), expected, "{pause_s}");
        }
    }
}

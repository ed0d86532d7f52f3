//! Lets readers wait while an HA pair that is stored once changes its elected server.

use std::time::Duration;

use query::{Engine, QueryTimes};
use tokio::time::{Instant, sleep};

use super::{Querier, QueryOptions, QueryParts};

const WAIT_MAX: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(200);

impl Querier {
    /// This comes before [`Querier::admit`], so that the wait takes no slot from other tenants.
    /// With a query, it waits only if that reads the tenants and times of the switch.
    pub(crate) async fn await_switches(
        &self,
        options: &mut QueryOptions,
        query: Option<(&str, QueryTimes)>,
    ) {
        let QueryParts { sources, tenant_label, settings, blocking, .. } = &self.parts;
        let (tenants, _) = options.scope.split(tenant_label, &[]);
        if !sources.views.is_switching(&tenants, i64::MAX, Duration::ZERO) {
            return;
        }
        let began = Instant::now();
        let timeout = options.timeout.min(settings.timeout);
        let mut reads = vec![(tenants, i64::MAX)];
        if let Some((query, times)) = query {
            let engine = Engine::new(self.engine_options(options));
            let query = query.to_owned();
            let Some(Ok(plan)) = blocking.run(move || engine.prepare(&query, times)).await else {
                return;
            };
            let each = plan.requests().iter();
            reads = each
                .map(|it| (options.scope.split(tenant_label, &it.matchers).0, it.end_ms))
                .collect();
        }
        while began.elapsed() < WAIT_MAX.min(timeout / 2)
            && reads.iter().any(|(of, ms)| sources.views.is_switching(of, *ms, Duration::ZERO))
        {
            sleep(LOOK_EVERY).await;
        }
        options.timeout = timeout.saturating_sub(began.elapsed());
    }
}

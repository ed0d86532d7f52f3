//! Reads the labels of all series in the heads of all nodes, page by page, for statistics.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message;
use proto::rpc::{HeadPage, HeadPosition};
use proto::{Matcher, NodeId};

use super::rounds::ReplicaSet;
use crate::context::{
    Completeness, LocalReplica, PageSink, QuerySlot, ReadContext, ReadError, TimeRange,
    invalid_page,
};

/// Passes the head series of these tenants to `sink`, and returns the warnings.
pub(crate) async fn read_heads(
    context: &ReadContext,
    tenants: &[Matcher],
    sink: Arc<Mutex<dyn PageSink>>,
) -> Result<BTreeSet<String>, ReadError> {
    let all = HeadReader { tenants: tenants.to_vec(), sink, slot: context.slot.clone() };
    let own = all.at(context, None);
    let set = ReplicaSet::of(context);
    let asked = set.ask(
        TimeRange::TIMELESS,
        tenants,
        move |replica| own.read_local(replica),
        |node| Box::pin(all.at(context, Some(node)).read_remote(context, node)),
        None,
    );
    Ok(context.report(asked.await?.notices).into_iter().collect())
}

/// Reads the pages of one node into the sink that all nodes share.
#[derive(Clone)]
struct HeadReader {
    tenants: Vec<Matcher>,
    sink: Arc<Mutex<dyn PageSink>>,
    slot: Arc<QuerySlot>,
}

impl HeadReader {
    fn at(&self, context: &ReadContext, node: Option<NodeId>) -> HeadReader {
        HeadReader { tenants: context.tenants_at(node, &self.tenants), ..self.clone() }
    }

    /// Returns where the next page begins.
    fn add(&self, mut page: HeadPage) -> Result<Option<HeadPosition>, ReadError> {
        self.slot.check()?;
        // A source that ignores the selection must not show another tenant's series.
        page.groups.retain(|group| self.tenants.iter().all(|only| only.matches(&group.tenant)));
        self.sink.lock().add(&page, &self.slot.budget)?;
        Ok(page.next)
    }

    fn read_local(self, replica: &dyn LocalReplica) -> Result<(), ReadError> {
        let mut next = Some(HeadPosition::default());
        while let Some(from) = next {
            next = self.add(replica.head_page(&self.tenants, &from)?)?;
        }
        Ok(())
    }

    async fn read_remote(
        self,
        context: &ReadContext,
        node: NodeId,
    ) -> Result<((), Completeness), ReadError> {
        let mut all = Completeness::complete();
        let mut next = Some(HeadPosition::default());
        while let Some(from) = next {
            let asked = context.sources.remote.head_page(node, &self.tenants, from, &self.slot);
            let (page, completeness) = asked.await?;
            all = all.and(completeness);
            let reader = self.clone();
            let add = move || reader.add(HeadPage::decode(page).map_err(|_| invalid_page())?);
            next = context.compute(add).await??;
        }
        Ok(((), all))
    }
}

//! The call that tells a node's changes to the result caches of its peers.

use cluster::Cluster;
use futures::FutureExt;
use proto::NodeId;
use proto::rpc::SelectRequest;
use tonic::Status;

use super::rpc::peer_changes_client::PeerChangesClient;
use super::rpc::{ChangesRequest, ChangesResponse, Token};
use crate::read::peers::ChangesCall;
use crate::read::sources::convert::{completeness_in, completeness_out, selection_in};
use crate::read::sources::{ChangeToken, LocalReplica, NodeChanges, TimeRange};

pub(crate) fn ask(
    cluster: &Cluster,
    node: NodeId,
    select: SelectRequest,
    since: Option<ChangeToken>,
) -> ChangesCall<'_> {
    let called = async move {
        let channel = cluster.channel(node).ok_or_else(|| Status::unavailable("it has no address"));
        let client = PeerChangesClient::new(channel?);
        let response = cluster.call(node, |header| {
            let mut client = client.clone();
            let select = Some(SelectRequest { header: Some(header), ..select.clone() });
            let request = ChangesRequest { select, since: since.map(token_out) };
            async move { client.changes(request).await }
        });
        Ok(response.await?.map(|ChangesResponse { completeness, token, first_ms }| {
            let changes = token.map(|token| NodeChanges { token: token_in(token), first_ms });
            (changes, completeness_in(completeness))
        }))
    };
    called.boxed()
}

/// This reads only memory, so it needs no slot and no thread of the pool.
pub(super) fn tell(
    replica: &dyn LocalReplica,
    select: &SelectRequest,
    since: Option<Token>,
) -> Result<ChangesResponse, Status> {
    let selection = selection_in(&[], &select.tenants, select.start_ms, select.end_ms)?;
    let changes = replica.changes(&selection, since.map(token_in));
    let completeness = replica.completeness(TimeRange::of_samples(&selection));
    Ok(ChangesResponse {
        completeness: Some(completeness_out(completeness)),
        token: changes.map(|it| token_out(it.token)),
        first_ms: changes.and_then(|it| it.first_ms),
    })
}

fn token_in(Token { process, head, blocks }: Token) -> ChangeToken {
    ChangeToken { process, head, blocks }
}

fn token_out(ChangeToken { process, head, blocks }: ChangeToken) -> Token {
    Token { process, head, blocks }
}

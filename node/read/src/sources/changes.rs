//! The call that tells a node's changes to the result caches of its peers.

use cluster::Cluster;
use proto::NodeId;
use proto::rpc::SelectRequest;
use proto::rpc::peer_changes_client::PeerChangesClient;
use proto::rpc::{ChangesRequest, ChangesResponse, Token};
use tonic::{Response, Status};

use super::convert::{completeness_in, completeness_out, selection_in};
use crate::context::{ChangeToken, Completeness, LocalReplica, NodeChanges, TimeRange};

pub(super) async fn ask(
    cluster: &Cluster,
    node: NodeId,
    select: SelectRequest,
    since: Option<ChangeToken>,
) -> Result<Response<(Option<NodeChanges>, Completeness)>, Status> {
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
}

/// This reads only memory, so it needs no slot and no thread of the pool.
pub fn tell(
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

//! The StoreAPI has the TLS and the users of the HTTP ports, and keeps tenants apart.

use std::net::{SocketAddr, TcpStream};

use futures::TryStreamExt;
use proto::Exemplar;
use proto::remote_write::RequestWriter;
use proto::thanos::exemplars_client::ExemplarsClient;
use proto::thanos::info::InfoRequest;
use proto::thanos::info::info_client::InfoClient;
use proto::thanos::metadata_client::MetadataClient;
use proto::thanos::status_client::StatusClient;
use proto::thanos::store_client::StoreClient;
use proto::thanos::{
    ExemplarsRequest, LabelNamesRequest, LabelValuesRequest, MetricMetadataRequest,
    TsdbStatisticsRequest,
};
use tests::clock::{now_ms, wait_for};
use tests::http::{self, Framing};
use tests::tls::{self, Ca};
use tests::{Cluster, ClusterPlan, ports, write};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::LIMIT;
use super::client::{self, equal, request, series};
use crate::users::digest_of;
use crate::users::endpoints::{body_of, tenants_in};

const ALL: &str = "team-a team-b team-c";

fn web_config() -> String {
    let token = digest_of("secret");
    format!(
        "tls_server_config: {{cert_file: server.crt, key_file: server.key, client_ca_file: ca.crt, \
         client_auth_type: VerifyClientCertIfGiven}}\n\
         users:\n\
         - {{username: all, client_san: all.example, tenants: ['*'], permissions: [read]}}\n\
         - {{username: one, client_san: one.example, tenants: [team-a], permissions: [read]}}\n\
         - {{username: two, client_san: two.example, tenants: [team-a, team-b], \
         permissions: [read]}}\n\
         - {{username: sender, client_san: sender.example, tenants: ['*'], permissions: [write]}}\n\
         - {{username: token, bearer_token_sha256: '{token}', tenants: [team-c], permissions: [read]}}\n"
    )
}

/// A write that has the tenant's name in all that a call can show.
fn body_with_exemplar(tenant: &str) -> Vec<u8> {
    let mut request = RequestWriter::default();
    let labels = write::labels(&[("trace_id", tenant)]);
    let exemplar = Exemplar { timestamp_ms: now_ms(), value: 1.0, labels };
    request.exemplars(&write::labels(&[("__name__", "up")]), &[exemplar]);
    let rest = snap::raw::Decoder::new().decompress_vec(&body_of(tenant)).expect("valid snappy");
    write::compressed(&[request.as_bytes(), &rest].concat())
}

struct Secured {
    _cluster: Cluster,
    ca: Ca,
    address: SocketAddr,
}

impl Secured {
    /// A node with data of three tenants.
    fn start(plan: ClusterPlan) -> Secured {
        let mut cluster = plan.make();
        let ca = Ca::create(cluster.folder());
        ca.sign("127.0.0.1").save(cluster.folder(), "server");
        let path = cluster.folder().join("web.yml");
        tls::replace(&path, &web_config());
        let address = ports::free();
        let node = &mut cluster.nodes[0];
        node.flags.push(format!("--http.config={}", path.display()));
        node.flags.push(format!("--thanos.address={address}"));
        node.start();
        let sender = ca.client(Some(&ca.sign("sender.example")));
        // Before that, a new cluster takes samples and leaves out exemplars.
        node.wait_log("msg=ready", LIMIT);
        for tenant in ALL.split(' ') {
            let headers = [("Content-Encoding", "snappy"), (write::TENANT_HEADER, tenant)];
            let request = http::Request {
                method: "POST",
                path: write::RECEIVE,
                headers: &headers,
                body: &body_with_exemplar(tenant),
                framing: Framing::Length,
            };
            wait_for("a write", LIMIT, || {
                let response = tls::send(&sender, node.at.write, &request)?;
                if response.is_success() { Ok(()) } else { Err(response.body) }
            });
        }
        Secured { _cluster: cluster, ca, address }
    }

    /// A client with the certificate of this user; `""` has none.
    fn client(&self, user: &str) -> Channel {
        let shown = (!user.is_empty()).then(|| self.ca.sign(&format!("{user}.example")));
        client::with_tls(self.address, self.ca.client(shown.as_ref()))
    }
}

type Metadata<'m> = &'m [(&'static str, &'m str)];

fn with<T>(metadata: Metadata<'_>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    for (key, value) in metadata {
        request.metadata_mut().append(*key, value.parse().expect("ASCII"));
    }
    request
}

fn tenants_of(answer: Result<impl std::fmt::Debug, Status>) -> Result<String, Code> {
    answer.map(|found| tenants_in(&format!("{found:?}")).join(" ")).map_err(|status| status.code())
}

async fn all_of<T>(
    answer: Result<tonic::Response<tonic::Streaming<T>>, Status>,
) -> Result<Vec<T>, Status> {
    answer?.into_inner().try_collect().await
}

/// Asserts that each call shows exactly these tenants, or is refused with this code.
async fn assert_sees(channel: &Channel, metadata: Metadata<'_>, expected: Result<&str, Code>) {
    let mut store = StoreClient::new(channel.clone());
    let names = with(metadata, LabelNamesRequest { end: i64::MAX, ..<_>::default() });
    let values = LabelValuesRequest { label: "job".to_owned(), end: i64::MAX, ..<_>::default() };
    let families = with(metadata, MetricMetadataRequest::default());
    let families = MetadataClient::new(channel.clone()).metric_metadata(families).await;
    let statistics = with(metadata, TsdbStatisticsRequest::default());
    let statistics = StatusClient::new(channel.clone()).tsdb_statistics(statistics).await;
    let exemplars = ExemplarsRequest { query: "up".to_owned(), end: i64::MAX, ..<_>::default() };
    let exemplars =
        ExemplarsClient::new(channel.clone()).exemplars(with(metadata, exemplars)).await;
    let found = [
        tenants_of(all_of(exemplars).await),
        tenants_of(series(channel, with(metadata, request("up"))).await),
        tenants_of(store.label_names(names).await),
        tenants_of(store.label_values(with(metadata, values)).await),
        tenants_of(all_of(families).await),
        tenants_of(all_of(statistics).await),
    ];
    assert_eq!(found.to_vec(), vec![expected.map(str::to_owned); 6], "{metadata:?}");
}

#[tokio::test]
async fn each_user_gets_only_its_tenants_from_each_call() {
    let node = Secured::start(ClusterPlan::of(1));
    // A handshake that never begins holds up no other.
    let _silent = TcpStream::connect(node.address).expect("the port is open");
    let stock = [("thanos-tenant", "default-tenant")];
    for (user, metadata, expected) in [
        ("all", &stock[..], Ok(ALL)),
        ("two", &stock, Ok("team-a team-b")),
        ("all", &[("thanos-tenant", "team-b")], Ok("team-b")),
        ("two", &[stock[0], ("x-scope-orgid", "team-b")], Ok("team-b")),
        ("one", &[("thanos-tenant", "team-b")], Err(Code::PermissionDenied)),
        ("all", &[("x-id-token", "of.a.person")], Err(Code::Unauthenticated)),
        ("", &[("authorization", "Bearer secret")], Ok("team-c")),
        ("all", &[("authorization", "Bearer wrong")], Err(Code::Unauthenticated)),
        ("", &stock, Err(Code::Unauthenticated)),
        ("stranger", &stock, Err(Code::Unauthenticated)),
        ("sender", &stock, Err(Code::PermissionDenied)),
    ] {
        assert_sees(&node.client(user), metadata, expected).await;
    }
    let matchers = vec![equal("tenant_id", "team-b")];
    for (user, expected) in [("all", "team-b"), ("one", "")] {
        let asked = TsdbStatisticsRequest { matchers: matchers.clone(), ..<_>::default() };
        let found = all_of(StatusClient::new(node.client(user)).tsdb_statistics(asked).await).await;
        assert_eq!(tenants_of(found).as_deref(), Ok(expected));
    }
    let info = InfoClient::new(node.client("")).info(InfoRequest {}).await;
    assert_eq!(tenants_of(info), Err(Code::Unauthenticated));
    let health = HealthClient::new(node.client("")).check(HealthCheckRequest::default()).await;
    assert!(health.is_ok(), "{health:?}");
    assert!(series(&client::plain(node.address), request("up")).await.is_err());
}

#[tokio::test]
async fn with_enforced_tenancy_a_call_sees_the_tenant_that_it_names() {
    let node = Secured::start(ClusterPlan::of(1).flag("--query.enforce-tenancy"));
    let named = [("thanos-tenant", "team-b")];
    for (user, metadata, expected) in [
        ("all", &named[..], Ok("team-b")),
        ("all", &[], Err(Code::Unauthenticated)),
        ("one", &named, Err(Code::PermissionDenied)),
        ("one", &[], Ok("team-a")),
    ] {
        assert_sees(&node.client(user), metadata, expected).await;
    }
    assert!(InfoClient::new(node.client("all")).info(InfoRequest {}).await.is_ok());
}

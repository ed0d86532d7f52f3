//! The node's HTTP apps, unchanged, over simulated sockets.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_http::{HttpService, KeepAlive, Protocol};
use actix_service::{IntoServiceFactory, Service, ServiceFactory, map_config};
use actix_web::dev::AppConfig;
use actix_web::http::header::HeaderMap;
use env::error::NodeError;
use env::server::apps::{HEAD_TIMEOUT, HttpApp, HttpListener, HttpServing};
use futures::TryFutureExt;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use turmoil::net::TcpListener;

use super::net::Network;
use super::socket::Traced;

/// Shorter than in production, so that idle connections close within a run.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The epochs that a host's acks named. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct AckedEpochs(Arc<Mutex<Vec<u64>>>);

impl AckedEpochs {
    /// Those since the last call.
    pub fn take(&self) -> Vec<u64> {
        std::mem::take(&mut self.0.lock())
    }

    fn record(&self, response: &HeaderMap) {
        let durable = response.get("x-granary-durable").and_then(|value| value.to_str().ok());
        let epoch = durable.and_then(|text| text.split_once("epoch=")?.1.parse::<u64>().ok());
        self.0.lock().extend(epoch);
    }
}

/// A listening port of a simulated host.
pub struct SimulatedHttp {
    listener: Arc<TcpListener>,
    address: SocketAddr,
    network: Network,
}

impl SimulatedHttp {
    pub fn new(listener: TcpListener, network: Network) -> io::Result<SimulatedHttp> {
        let address = listener.local_addr()?;
        Ok(SimulatedHttp { listener: Arc::new(listener), address, network })
    }
}

impl HttpListener for SimulatedHttp {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn serve(&self, app: HttpApp) -> Result<Box<dyn HttpServing>, NodeError> {
        let listener = self.listener.clone();
        let task = tokio::task::spawn_local(accept(app, listener, self.network.clone()));
        Ok(Box::new(Serving { task }))
    }

    fn is_full(&self) -> bool {
        false
    }
}

async fn accept(app: HttpApp, listener: Arc<TcpListener>, network: Network) {
    let Network { trace, acked_epochs, .. } = network;
    let app = app.build().wrap_fn(move |request, service| {
        let acked_epochs = acked_epochs.clone();
        service.call(request).inspect_ok(move |response| acked_epochs.record(response.headers()))
    });
    let factory = map_config(app.into_factory(), |_| AppConfig::default());
    let service = HttpService::<Traced, _, _>::build()
        .keep_alive(KeepAlive::Timeout(KEEP_ALIVE))
        .client_request_timeout(HEAD_TIMEOUT)
        .finish(factory);
    let Ok(handler) = service.new_service(()).await else {
        tracing::error!("the HTTP service did not start");
        return;
    };
    let handler = Rc::new(handler);
    while let Ok((stream, peer)) = listener.accept().await {
        let stream = Traced::new(stream, trace.clone());
        let connection = handler.call((stream, Protocol::Http1, Some(peer)));
        tokio::task::spawn_local(async move {
            // The client sees the error.
            let _ = connection.await;
        });
    }
}

/// A running app. After a stop, open connections go on until their clients close them.
struct Serving {
    task: JoinHandle<()>,
}

impl HttpServing for Serving {
    fn stop(&self, _graceful: bool) -> LocalBoxFuture<'_, ()> {
        self.task.abort();
        Box::pin(std::future::ready(()))
    }
}

//! How the gateway secures its connections to the cluster: TLS, and signatures on its own requests.

use std::io;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tracing::warn;
use weir_net::Socket;
use weir_net::tls::ClientTls;
use weir_wire::rocketmq::{Frame, RequestCode, ResponseCode};

use crate::acl::Credentials;

/// Connect timeout. RocketMQ: `connectTimeoutMillis`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for the TLS handshake. The first one of a broker is slow.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Minimum interval between two warnings about refused requests.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Opens the connections to name servers and brokers, and signs the gateway's own requests.
#[derive(Default)]
pub struct Connector {
    tls: Option<ClientTls>,
    credentials: Option<Credentials>,
    warned_at: Mutex<Option<Instant>>,
}

impl Connector {
    /// Creates a connector. Without `tls`, connections are plain. Without `credentials`, nothing is signed.
    pub fn new(tls: Option<ClientTls>, credentials: Option<Credentials>) -> Self {
        Self { tls, credentials, warned_at: Mutex::default() }
    }

    pub(super) fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Connects to `host:port`.
    pub(super) async fn connect(&self, address: &str) -> io::Result<Socket> {
        let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "timed out while connecting");
        let tcp = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.map_err(timed_out)??;
        tcp.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(tcp.into()) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let socket = timeout(HANDSHAKE_TIMEOUT, tls.connect(host, tcp)).await.map_err(timed_out)?;
        socket.map_err(|error| io::Error::new(error.kind(), format!("TLS handshake failed: {error}")))
    }

    /// Signs a request with the gateway's key, if it has one.
    pub(super) fn sign(&self, request: &mut Frame) {
        if let Some(credentials) = &self.credentials {
            credentials.sign(request);
        }
    }

    /// Warns if a response refuses one of the gateway's own requests. Consumers would only see that nothing arrives.
    pub(super) fn report_refusal(&self, request_code: i32, response: &Frame) {
        if request_code == RequestCode::RegisterFilterServer.number() && lacks_filter_servers(response) {
            return;
        }
        let remark = response.remark.as_deref().unwrap_or_default();
        // ACL 1.0 responds with the code for any exception, and its text.
        if response.code != ResponseCode::NoPermission.number() && !remark.contains("AclException") {
            return;
        }
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            return;
        }
        *warned_at = Some(Instant::now());
        let remedy = match self.credentials {
            Some(_) => "check the key in gateway.rocketmq-credentials-file, and its rights at the broker",
            None => {
                "if the broker has ACL turned on, set auth.rocketmq-accounts-file and \
                 gateway.rocketmq-credentials-file"
            }
        };
        warn!(
            remark,
            "the broker refuses the gateway's own requests, so consumers with a class filter may receive nothing; \
             {remedy}"
        );
    }
}

/// Returns whether the response to a filter server's registration says that the broker does not know that request.
///
/// The ACL of RocketMQ 5.5.1 refuses an unknown request, whatever its sender's rights. Source: `AuthorizationEvaluator`.
pub(super) fn lacks_filter_servers(response: &Frame) -> bool {
    match ResponseCode::of(response.code) {
        Some(ResponseCode::RequestCodeNotSupported) => true,
        Some(ResponseCode::NoPermission) => {
            response.remark.as_ref().is_some_and(|remark| remark.contains("authorization context is empty"))
        }
        _ => false,
    }
}

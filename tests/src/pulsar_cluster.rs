//! A real Pulsar cluster on loopback: ZooKeeper, one bookie and two brokers, shared by all tests of a process.
//!
//! Topics are named in full, such as `persistent://public/default/flights`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use parking_lot::Mutex;
use ring::hmac;
use serde_json::{Value, json};

use crate::http::{self, HttpResponse};
use crate::python::Script;
use crate::reference::BrokerAddresses;
use crate::security::{jwt, setting};
use crate::weir::Home;
use crate::{require, target, wait, workspace};

/// Environment variable that names a running cluster. Set it to the line that
/// `tests/pulsar/broker/start-cluster` prints.
pub const CLUSTER: &str = "WEIR_TESTS_CLUSTER";

/// The secret key with which the brokers verify tokens.
pub const TOKEN_KEY: &[u8] = b"a key for weir's test cluster...";

const MAX_REDIRECTS: usize = 10;

/// A running Pulsar cluster.
pub struct PulsarCluster {
    /// The two brokers. Gateways are configured with the first.
    pub brokers: [BrokerAddresses; 2],
    /// Their addresses with TLS.
    pub tls_brokers: [BrokerAddresses; 2],
    /// The directory with the certificates.
    directory: PathBuf,
    /// The start script, unless the cluster was already running. It stops the cluster when its stdin closes,
    /// which happens however this process ends.
    script: Option<Mutex<Script>>,
}

impl PulsarCluster {
    /// Returns the cluster of this process, starting it on first use unless [`CLUSTER`] is set.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn shared() -> &'static Self {
        static SHARED: OnceLock<PulsarCluster> = OnceLock::new();
        let directory = target().join("pulsar/broker");
        require(&directory.join("classpath"), "pulsar-broker");
        SHARED.get_or_init(|| match std::env::var(CLUSTER) {
            Ok(line) => Self::parse(&line),
            Err(_unset) => Self::start(&directory),
        })
    }

    fn start(directory: &Path) -> Self {
        let mut command = Command::new(workspace().join("tests/pulsar/broker/start-cluster"));
        command.arg(directory);
        let script = Script::spawn("start-cluster", command);
        let cluster = Self::parse(&script.line().expect("the Pulsar cluster starts"));
        Self { script: Some(Mutex::new(script)), ..cluster }
    }

    /// Parses the line that the start script prints.
    fn parse(line: &str) -> Self {
        let mut words = line.trim().splitn(9, ' ');
        let mut address = || {
            let parsed = words.next().and_then(|word| word.parse().ok());
            parsed.unwrap_or_else(|| panic!("expected eight addresses and a directory, got {line:?}"))
        };
        let [brokers, tls_brokers] =
            [[(); 2]; 2].map(|pair| pair.map(|()| BrokerAddresses { pulsar: address(), admin: address() }));
        let directory = words.next().expect("a directory follows the addresses").into();
        Self { brokers, tls_brokers, directory, script: None }
    }

    /// Returns the settings of a gateway that may connect to both brokers.
    #[must_use]
    pub fn gateway(&self) -> Home {
        gateway(self.brokers[0], &self.brokers)
    }

    /// Returns the settings of a gateway that may connect to both brokers, but only with TLS.
    #[must_use]
    pub fn tls_gateway(&self) -> Home {
        let [seed, _] = self.tls_brokers;
        gateway(seed, &self.tls_brokers)
            .set(&format!("gateway.pulsar-service-url=pulsar+ssl://{}", seed.pulsar))
            .set(&format!("gateway.pulsar-admin-url=https://{}", seed.admin))
            .set(&setting("gateway.tls-ca-file", &self.directory.join("ca.pem")))
    }

    /// Like [`tls_gateway`](Self::tls_gateway), with the certificate of a superuser: `admin`, or the proxy role
    /// `proxy`.
    #[must_use]
    pub fn certified_gateway(&self, role: &str) -> Home {
        self.tls_gateway()
            .set(&setting("gateway.tls-cert-file", &self.directory.join(format!("{role}.pem"))))
            .set(&setting("gateway.tls-key-file", &self.directory.join(format!("{role}.key"))))
    }

    /// Kills a broker with SIGKILL. This disturbs every test that is using the cluster. The broker's topics
    /// move when its ZooKeeper session expires, after 15 seconds.
    ///
    /// # Panics
    /// Panics if the broker is not running, or if this process did not start the cluster.
    #[track_caller]
    pub fn kill_broker(&self, broker: usize) {
        self.control(&format!("kill {broker}"));
    }

    /// Restarts a killed broker on the same ports and waits until it is ready.
    ///
    /// # Panics
    /// Panics if the broker is running or fails to start, or if this process did not start the cluster.
    #[track_caller]
    pub fn restart_broker(&self, broker: usize) {
        self.control(&format!("start {broker}"));
    }

    #[track_caller]
    fn control(&self, command: &str) {
        let Some(script) = &self.script else { panic!("cannot {command} in the cluster named by {CLUSTER}") };
        let mut script = script.lock();
        script.send(command);
        assert_eq!(script.line().as_deref(), Some("ok"), "{command}");
    }

    /// Sends a request to Pulsar's admin API and follows its redirects. A `null` body is sent as no body.
    ///
    /// # Errors
    /// Fails if neither broker responds, or if a redirect leads to a broker that does not.
    ///
    /// # Panics
    /// Panics if a redirect leads out of the cluster.
    pub fn try_call(&self, method: &str, path: &str, body: &Value) -> std::io::Result<HttpResponse> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let send = |admin: SocketAddr, path: &str| {
            http::call(admin, method, path, &[("Content-Type", "application/json")], body.as_bytes())
        };
        let [first, second] = self.brokers.map(|broker| broker.admin);
        let mut response = send(first, path).or_else(|_killed| send(second, path))?;
        for _ in 0..MAX_REDIRECTS {
            let (307, Some(location)) = (response.status, &response.location) else { break };
            let target = [first, second].into_iter().find_map(|admin| {
                let path = location.strip_prefix(&format!("http://{admin}"))?;
                path.starts_with('/').then_some((admin, path))
            });
            let (admin, path) = target.unwrap_or_else(|| panic!("{location} is outside the cluster"));
            response = send(admin, path)?;
        }
        Ok(response)
    }

    /// Sends a request like [`try_call`](Self::try_call).
    ///
    /// # Panics
    /// Panics if there is no response.
    #[track_caller]
    #[must_use]
    pub fn call(&self, method: &str, path: &str, body: &Value) -> HttpResponse {
        self.try_call(method, path, body).unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Sends a GET request and returns the JSON body. Retries errors, which occur while a topic is moving.
    ///
    /// # Panics
    /// Panics on a timeout.
    #[track_caller]
    #[must_use]
    pub fn get(&self, path: &str) -> Value {
        wait::until(&format!("GET {path}"), || match self.try_call("GET", path, &Value::Null) {
            Ok(response) if response.status == 200 => Ok(response.json()),
            Ok(response) => Err(response.to_string()),
            Err(error) => Err(error.to_string()),
        })
    }

    /// Creates a namespace and returns its full name. The name includes the process ID, because a cluster
    /// named by [`CLUSTER`] serves several runs.
    ///
    /// # Panics
    /// Panics if the namespace exists.
    #[track_caller]
    #[must_use]
    pub fn create_namespace(&self, name: &str) -> String {
        let namespace = format!("public/{name}-{}", std::process::id());
        let _ = self.call("PUT", &format!("/admin/v2/namespaces/{namespace}"), &Value::Null).ok();
        namespace
    }

    /// Returns a topic's statistics.
    ///
    /// # Panics
    /// Panics if the topic does not appear in time.
    #[track_caller]
    #[must_use]
    pub fn stats(&self, topic: &str) -> Value {
        self.get(&format!("{}/stats?getPreciseBacklog=true", topic_path(topic)))
    }

    /// Returns the number of entries in a subscription's backlog. A batch is one entry.
    ///
    /// # Panics
    /// Panics if the topic or the subscription does not exist.
    #[track_caller]
    #[must_use]
    pub fn backlog(&self, topic: &str, subscription: &str) -> u64 {
        let stats = self.stats(topic);
        let backlog = stats["subscriptions"][subscription]["msgBacklog"].as_u64();
        backlog.unwrap_or_else(|| panic!("no backlog of {subscription} in {stats}"))
    }

    /// Waits until the [`backlog`](Self::backlog) equals `entries`.
    ///
    /// # Panics
    /// Panics on a timeout.
    #[track_caller]
    pub fn wait_for_backlog(&self, topic: &str, subscription: &str, entries: u64) {
        wait::until(&format!("a backlog of {entries} for {subscription} of {topic}"), || {
            let backlog = self.backlog(topic, subscription);
            if backlog == entries { Ok(()) } else { Err(backlog) }
        });
    }

    /// Returns the index of the broker that owns a topic. The lookup assigns an owner if there is none.
    ///
    /// # Panics
    /// Panics if the lookup does not succeed in time.
    #[track_caller]
    #[must_use]
    pub fn owner(&self, topic: &str) -> usize {
        let lookup = self.get(&lookup_path(topic));
        let is_owner =
            |broker: &BrokerAddresses| lookup["brokerUrl"] == format!("pulsar://{}", broker.pulsar);
        self.brokers.iter().position(is_owner).unwrap_or_else(|| panic!("unknown broker in {lookup}"))
    }

    /// Unloads a topic, which disconnects its clients. It keeps its owner.
    ///
    /// # Panics
    /// Panics if the topic does not exist.
    #[track_caller]
    pub fn unload(&self, topic: &str) {
        let _ = self.call("PUT", &format!("{}/unload", topic_path(topic)), &Value::Null).ok();
    }

    /// Moves a topic to a broker, together with the other topics of its namespace bundle. The topic does not
    /// have to exist yet.
    ///
    /// # Panics
    /// Panics if it does not move in time.
    #[track_caller]
    pub fn move_topic(&self, topic: &str, broker: usize) {
        let bundle = self.call("GET", &format!("{}/bundle", lookup_path(topic)), &Value::Null).ok().body;
        let namespace = topic.split('/').skip(2).take(2).collect::<Vec<_>>().join("/");
        let unload = format!(
            "/admin/v2/namespaces/{namespace}/{}/unload?destinationBroker={}",
            String::from_utf8_lossy(&bundle),
            self.brokers[broker].admin
        );
        wait::until(&format!("{topic} to move to broker {broker}"), || {
            if self.owner(topic) == broker { Ok(()) } else { Err(self.call("PUT", &unload, &Value::Null)) }
        });
    }
}

/// Returns the settings of a gateway that is configured with `seed` and may connect only to `allowed`.
#[must_use]
pub fn gateway(seed: BrokerAddresses, allowed: &[BrokerAddresses]) -> Home {
    let allowed = allowed.iter().flat_map(|broker| [broker.pulsar.to_string(), broker.admin.to_string()]);
    Home::new()
        .set(&format!("gateway.pulsar-service-url=pulsar://{}", seed.pulsar))
        .set(&format!("gateway.pulsar-admin-url=http://{}", seed.admin))
        .set(&format!("gateway.pulsar-allowed-brokers={}", Value::from_iter(allowed)))
}

/// Returns a token with these claims that the brokers accept.
#[must_use]
pub fn sign(claims: &Value) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, TOKEN_KEY);
    jwt(&json!({ "alg": "HS256" }), claims, |message| hmac::sign(&key, message).as_ref().to_vec())
}

/// Returns a topic's path in Pulsar's admin API.
#[must_use]
pub fn topic_path(topic: &str) -> String {
    format!("/admin/v2/{}", topic.replace("://", "/"))
}

fn lookup_path(topic: &str) -> String {
    format!("/lookup/v2/topic/{}", topic.replace("://", "/"))
}

//! weir as the gateway of a real Pulsar cluster, used by stock clients.
//!
//! The tests share one cluster. Each has its own gateway and namespace, and reads backlogs from the cluster.

mod bad_messages;
pub(crate) mod credentials;
mod damage;
mod delivery;
mod filtering;
mod hidden_topics;
mod index_acks;
mod listing;
mod quarantine;
mod reading;
mod routing;
mod scale;
mod soak;
mod state;
mod tables;
mod tools;
mod watch;
mod withholding;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::stock::Client;
use weir_tests::weir::Weir;

use crate::driver::Driver;

/// Receives masked batches.
pub(crate) const JAVA: Client = Client::Java("4.2.4");
/// Receives rewritten batches, as the Python client does.
const OLD_JAVA: Client = Client::Java("2.10.6");

/// A filter's class and the name of its artifact.
type Filter = (&'static str, &'static str);

/// Accepts the messages that [`accepted`] builds, and rejects those of [`rejected`].
pub(super) const LATE: Filter = ("demo.LateFlights", "late-flights");

fn accepted(payload: &str) -> String {
    format!("{payload}\t.delay=90")
}

fn rejected(payload: &str) -> String {
    format!("{payload}\t.delay=0")
}

/// Builds one message for each letter. [`LATE`] accepts the upper-case ones.
pub(super) fn letters(letters: &str) -> Vec<String> {
    let message = |letter: char| {
        if letter.is_uppercase() { accepted(&letter.to_string()) } else { rejected(&letter.to_string()) }
    };
    letters.chars().filter(|letter| !letter.is_whitespace()).map(message).collect()
}

/// A gateway with one registered filter, and a namespace of the cluster.
pub(super) struct Gateway {
    pub(super) weir: Weir,
    pub(super) cluster: &'static PulsarCluster,
    namespace: String,
    class: &'static str,
}

impl Gateway {
    pub(super) fn start(namespace: &str, (class, artifact): Filter, settings: &[&str]) -> Self {
        let artifact = artifacts::read(artifact, Form::Component);
        let cluster = PulsarCluster::shared();
        let home = settings.iter().fold(cluster.gateway(), |home, setting| home.set(setting));
        let weir = home.start();
        let _ = weir.register(class, &artifact).ok();
        Self { weir, cluster, namespace: cluster.create_namespace(namespace), class }
    }

    pub(super) fn topic(&self, name: &str) -> String {
        format!("persistent://{}/{name}", self.namespace)
    }

    /// Returns a topic with the filter bound to all its subscriptions and readers.
    pub(super) fn filtered_topic(&self, name: &str) -> String {
        let topic = self.topic(name);
        let _ = self.weir.put("/weir/v1/bindings", &json!({ "topic": topic, "filters": [self.class] })).ok();
        topic
    }

    /// Binds a CEL expression to all subscriptions and readers of a topic.
    fn bind_expression(&self, topic: &str, expression: &str, on_failure: &str) {
        let filter = json!({ "class": "weir.Cel", "config": { "expression": expression } });
        let binding = json!({ "topic": topic, "filters": [filter], "on-failure": on_failure });
        let _ = self.weir.put("/weir/v1/bindings", &binding).ok();
    }

    /// Kills the instance, and starts it again on the same address.
    fn restart(self) -> Self {
        let address = format!("listen.pulsar={}", self.weir.pulsar);
        Self { weir: self.weir.kill().set(&address).start(), ..self }
    }

    /// Waits until a field of a subscription's status contains this text.
    fn wait_for_status(&self, topic: &str, subscription: &str, field: &str, text: &str) {
        weir_tests::wait::until(text, || match self.subscription_status(topic, subscription) {
            status if status[field].as_str().is_some_and(|found| found.contains(text)) => Ok(()),
            status => Err(status),
        });
    }

    /// Starts stock clients that connect to the gateway.
    pub(super) fn clients<const N: usize>(&self, clients: [Client; N]) -> [Driver; N] {
        clients.map(|client| Driver::start(client, &self.weir.service_url()))
    }

    /// Returns a subscription's entry in the gateway's status, or `null`.
    fn subscription_status(&self, topic: &str, subscription: &str) -> Value {
        let status = self.weir.get("/weir/v1/gateway");
        let mut all = status["subscriptions"].as_array().unwrap().iter();
        all.find(|one| one["topic"] == topic && one["subscription"] == subscription)
            .cloned()
            .unwrap_or_default()
    }
}

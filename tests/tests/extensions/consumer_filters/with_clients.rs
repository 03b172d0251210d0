//! Filters that stock clients state in the property `weir.filter`.

use serde_json::{Value, json};
use weir_tests::http::HttpResponse;
use weir_tests::pulsar_cluster::{PulsarCluster, topic_path};
use weir_tests::stock::Client;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;

pub(crate) const JAVA: Client = Client::Java("4.2.4");
pub(crate) const EU: &str = "cel:properties.region == 'eu'";

/// weir, and its cluster if it is a gateway.
pub(crate) struct Server {
    pub(crate) weir: Weir,
    pub(crate) cluster: Option<&'static PulsarCluster>,
    pub(crate) namespace: String,
}

impl Server {
    pub(crate) fn embedded(home: Home) -> Self {
        Self { weir: home.start(), cluster: None, namespace: "public/default".into() }
    }

    pub(crate) fn topic(&self, name: &str) -> String {
        format!("persistent://{}/{name}", self.namespace)
    }

    pub(crate) fn client(&self, client: Client) -> Driver {
        Driver::start(client, &self.weir.service_url())
    }

    /// Calls Pulsar's admin API for a topic.
    pub(crate) fn admin(&self, method: &str, topic: &str, path: &str, body: &Value) -> HttpResponse {
        let path = format!("{}/{path}", topic_path(topic));
        match self.cluster {
            Some(cluster) => cluster.call(method, &path, body),
            None if body.is_null() => self.weir.call(method, &path, b""),
            None => self.weir.put(&path, body),
        }
    }

    /// Repeats the update if Pulsar reports a version conflict on the cursor's metadata.
    pub(crate) fn store_filter(&self, topic: &str, filter: &str) -> HttpResponse {
        let properties = json!({ "weir.filter": filter });
        weir_tests::wait::until("an update without a conflict", || {
            let response = self.admin("PUT", topic, "subscription/s/properties", &properties);
            let is_conflict = response.status == 500 && response.reason().contains("BadVersion");
            if is_conflict { Err(response.reason()) } else { Ok(response) }
        })
    }
}

/// Builds messages such as `eu90`, which has the region `eu` and a delay of 90.
pub(crate) fn flights(names: &str) -> Vec<String> {
    names.split(' ').map(|name| format!("{name}\t.region={}\t.delay={}", &name[..2], &name[2..])).collect()
}

#[test]
fn stored_filter_covers_added_partitions() {
    let server = Server::embedded(Home::new());
    let (mut client, topic) = (server.client(JAVA), server.topic("t"));
    let _ = server.admin("PUT", &topic, "partitions", &json!(1)).ok();
    client.subscribe(&topic, "s", &format!("\tfilter={EU}"));
    client.run("close\tas=s");
    let _ = server.weir.call("POST", &format!("{}/partitions", topic_path(&topic)), b"2").ok();

    let added = format!("{topic}-partition-1");
    client.publish(&added, "", &flights("us1 eu2"));
    client.subscribe(&added, "s", "");
    client.consume("s", &["eu2"]);
}

#[test]
fn reading_an_encrypted_payload_does_not_evade_a_binding_that_delivers_on_failure() {
    let server = Server::embedded(Home::new());
    let (mut client, topic) = (server.client(JAVA), server.topic("t"));
    server.weir.bind("t", "s", "weir.Sql92", &json!({ "expression": "region = 'eu'" }), "deliver");
    client.subscribe(&topic, "s", "\tencrypted=1\t.weir.filter=cel:true || has(payload.x)");
    client.publish(&topic, "\tencrypted=1", &flights("us1"));
    client.publish(&topic, "", &flights("us2 eu3"));
    client.consume("s", &["eu3"]);
}

//! An unchanged `EntryFilter`, inside the real brokers and as a component in the gateway.

use std::fs;

use serde_json::json;
use weir_tests::projects::{Project, succeeded};
use weir_tests::pulsar_cluster::{PulsarCluster, topic_path};
use weir_tests::workspace;

use crate::driver::Driver;
use crate::pulsar_gateway::with_brokers::JAVA;

/// Returns the payloads that a stock consumer receives of the messages, whose last one must pass.
fn received(service_url: &str, topic: &str, messages: &[String]) -> Vec<String> {
    let cluster = PulsarCluster::shared();
    let subscription = json!({ "ledgerId": -1, "entryId": -1, "properties": { "regions": "eu, 東京" } });
    let _ = cluster.call("PUT", &format!("{}/subscription/s", topic_path(topic)), &subscription).ok();
    let mut client = Driver::start(JAVA, service_url);
    client.subscribe(topic, "s", "\t.minimum=100");
    client.publish(topic, "", messages);
    let mut payloads = Vec::new();
    while payloads.last().is_none_or(|payload| payload != "last") {
        let payload = client.receive("s")["payload"].clone();
        client.run(&format!("acknowledge\tas=s\tpayload={payload}"));
        payloads.push(payload);
    }
    cluster.wait_for_backlog(topic, "s", 0);
    payloads
}

#[test]
fn entry_filter_gives_the_same_verdicts_in_pulsar_and_in_the_gateway() {
    let project = Project::new("routing", "java", "filter");
    // The project is an ordinary one, with the real broker as a dependency and without weir's SDK.
    let pom = fs::read_to_string(workspace().join("tests/pulsar/broker/entry-filter-pom.xml")).unwrap();
    fs::write(project.path("pom.xml"), pom).unwrap();
    fs::remove_dir_all(project.path("src")).unwrap();
    fs::create_dir_all(project.path("src/main/java")).unwrap();
    fs::copy(
        workspace().join("tests/pulsar/broker/Routing.java"),
        project.path("src/main/java/Routing.java"),
    )
    .unwrap();
    succeeded(&project.weir(&["build", "--no-samples"]));

    let mut messages = Vec::new();
    for region in ["", "\t.region=eu", "\t.region=EU", "\t.region=東京", "\t.region="] {
        for total in ["100", "99.999", " 1e2 ", "100f", "0x1p7", "NaN", "Infinity", "1,000", ""] {
            messages.push(format!("{}{region}\t.total={total}", messages.len()));
        }
    }
    messages.extend(["other\tkey=t", "last\tkey=s"].map(str::to_owned));

    let cluster = PulsarCluster::shared();
    let [inside, outside] =
        ["entry-filter", "entry-filter-gateway"].map(|name| cluster.create_namespace(name));
    let policy = json!({ "entryFilterNames": "routing" });
    let _ = cluster.call("POST", &format!("/admin/v2/namespaces/{inside}/entryFilters"), &policy).ok();
    let broker = format!("pulsar://{}", cluster.brokers[0].pulsar);
    let expected = received(&broker, &format!("persistent://{inside}/t"), &messages);
    assert_eq!(expected.len(), 11, "{expected:?}");

    let weir = cluster.gateway().start();
    succeeded(&weir.command(&["extension", "register", &project.artifact("wasm")]));
    let topic = format!("persistent://{outside}/t");
    let _ = weir.put("/weir/v1/bindings", &json!({ "topic": topic, "filters": ["Routing"] })).ok();
    assert_eq!(received(&weir.service_url(), &topic, &messages), expected);

    // Two of the five regions get past the subscription's condition, and so does the last message.
    let wasm = project.artifact("wasm");
    let tried =
        weir.command(&["try", &wasm, "--topic", &topic, "-s", "s", "--deadline", "10s", "-o", "json"]);
    let passed = succeeded(&tried).lines().filter(|line| !line.contains(r#""verdict":"reject""#)).count();
    assert_eq!(passed, 2 * 9 + 1, "{tried:?}");
}

//! `weir export`, `weir diff` and `weir apply`.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use crate::cli::manifests::{assert_has, run, state};
use crate::driver::Driver;

const LATE: &str = "demo.LateFlights";
const LISTER: &str = "demo.TenantLister";

fn flight(number: u32, delay: u32) -> String {
    format!("{number}\t.delay={delay}")
}

#[test]
fn staging_is_promoted_to_two_gateways_under_traffic() {
    let (cluster, root) = (PulsarCluster::shared(), tempfile::tempdir().unwrap());
    let (topic, directory) =
        (format!("persistent://{}/t", cluster.create_namespace("promote")), root.path().join("git"));
    let staging = Home::new().start();
    let _ = staging.register(LATE, &artifacts::read("late-flights", Form::Component)).ok();
    let _ = staging.register(LISTER, &artifacts::read("tenant-lister", Form::Component)).ok();
    let _ = staging.put(&format!("/weir/v1/extensions/{LATE}/config"), &json!({ "minutes": 60 })).ok();
    let _ = staging.put("/weir/v1/bindings", &json!({ "topic": topic, "filters": [LATE] })).ok();
    let _ = staging.put("/weir/v1/listing/lister", &json!({ "class": LISTER })).ok();
    run(&staging, "export", &directory, 0);
    assert_has(
        &fs::read_to_string(directory.join("manifest.toml")).unwrap(),
        &["config = { minutes = 60 }", "[lister]"],
    );

    fs::create_dir(root.path().join("state")).unwrap();
    let shared = format!("gateway.state={}", root.path().join("state").display());
    let gateways = [(); 2].map(|()| cluster.gateway().set(&shared).start());
    let old = json!({ "class": "weir.Sql92", "config": { "expression": "delay > 30" } });
    let _ = gateways[1].put("/weir/v1/bindings", &json!({ "topic": topic, "filters": [old] })).ok();
    let mut clients = gateways.each_ref().map(|weir| Driver::start(Client::Python, &weir.service_url()));
    // This one keeps the messages for the comparison.
    clients[0].subscribe(&topic, "keep", "");
    for (client, name) in clients.iter_mut().zip(["a", "b"]) {
        client.subscribe(&topic, name, "");
    }
    let [first, second] = &mut clients;
    first.run(&format!("produce\tas=p\ttopic={topic}"));
    first.send("p", &[flight(0, 10), flight(1, 45), flight(2, 90)]);
    first.consume("a", &["1", "2"]);
    second.consume("b", &["1", "2"]);
    let before = state(&gateways[0]);
    let expected = [
        &format!("add the extension {LATE}"),
        "1 of 3 recent messages would change. 1 would no",
        "use the lister",
    ];
    assert_has(&run(&gateways[0], "diff", &directory, 1), &expected);
    assert_eq!(state(&gateways[0]), before);

    // Both filters reject the first of each pair and accept the second, so any gap or pause shows.
    let is_applied = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let output = gateways[0].command(&["apply", directory.to_str().unwrap()]);
            is_applied.store(true, Ordering::Relaxed);
            let is_only_progress = String::from_utf8_lossy(&output.stderr)
                .lines()
                .all(|it| it.contains(" s, the server is ") || it.contains("has no retention"));
            assert!(output.status.success() && is_only_progress, "{output:?}");
        });
        for number in
            (10..).step_by(2).take_while(|number| *number < 20 || !is_applied.load(Ordering::Relaxed))
        {
            first.send("p", &[flight(number, 10), flight(number + 1, 90)]);
            first.consume("a", &[(number + 1).to_string()]);
            second.consume("b", &[(number + 1).to_string()]);
        }
    });
    first.send("p", &[flight(3, 45), flight(4, 90)]);
    first.consume("a", &["4"]);
    second.consume("b", &["4"]);

    let after = state(&gateways[1]);
    assert_eq!(after[0], staging.get("/weir/v1/manifest"));
    assert_eq!(run(&gateways[1], "apply --prune", &directory, 0), "nothing changed\n");
    assert_eq!(run(&gateways[1], "diff --prune", &directory, 0), "nothing would change\n");
    assert_eq!(state(&gateways[1]), after);
}

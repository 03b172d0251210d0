//! A native filter that is built outside the checkout, needs a sibling library and asks a service.
//! `tests/python/suites/native_libraries.py` has the scenarios for Pulsar.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use serde_json::{Value, json};
use weir_tests::java::{NameServer as _, consume, produce, receive};
use weir_tests::projects::{Project, succeeded};
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::wait::until;
use weir_tests::weir::{Home, binary};
use weir_tests::{python, workspace};

static PROJECT: LazyLock<Project> = LazyLock::new(|| {
    let project = Project::new("lookup", "rust", "filter");
    let script = r#"cp -R "$0"/. .
        sed -i 's/^\[dependencies\]$/&\nlog = "0.4"/' Cargo.toml
        cc -shared -fPIC -Wl,-soname,librules.so -DRULE=1 -o librules.so rules.c
        cc -shared -fPIC -Wl,-soname,librules.so -DRULE=2 -o other.so rules.c"#;
    let source = workspace().join("tests/sdk/rust/native");
    succeeded(&project.command("sh").args(["-ec", script]).arg(source).output().unwrap());
    let mut build = project.command(binary());
    build.args(["build", "--native", "--strict", "-o", "json"]).env("LD_LIBRARY_PATH", project.path(""));
    let built: Value = succeeded(&build.output().unwrap()).parse().unwrap();
    assert_eq!(built, json!({ "component": null, "native": "./dist/lookup.so" }));
    project
});

#[test]
fn pulsar_clients_get_the_right_messages_through_outages_crashes_and_changed_files() {
    let addresses =
        PulsarCluster::shared().brokers.map(|broker| format!("{} {}", broker.pulsar, broker.admin));
    let mut command = python::command("suites/native_libraries.py");
    command.arg("--weir").arg(binary());
    command.args(["--cluster", &addresses.join(" "), "--library", &PROJECT.artifact("so")]);
    command
        .arg("--sibling")
        .arg(PROJECT.path("librules.so"))
        .arg("--other-sibling")
        .arg(PROJECT.path("other.so"));
    succeeded(&command.output().unwrap());
}

#[test]
fn broadcasting_rocketmq_consumer_waits_for_the_end_of_an_outage() {
    let (listener, is_up) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(AtomicBool::new(false)));
    let (config, answers) = (json!({ "service": listener.local_addr().unwrap() }), Arc::clone(&is_up));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten().filter(|_| answers.load(Ordering::Relaxed)) {
            let _ = stream.read_exact(&mut [0]).and_then(|()| stream.write_all(b"y"));
        }
    });
    let start = |home: Home| {
        home.install_plugin("librules.so", &fs::read(PROJECT.path("librules.so")).unwrap());
        home.install_plugin("lookup.so", &fs::read(PROJECT.artifact("so")).unwrap());
        home.start()
    };
    let broker = start(Home::new());
    let gateway =
        start(Home::new().set(&format!("gateway.rocketmq-name-servers=['{}']", broker.name_server())));
    produce(&broker, "5.4.0", "T", "batch", &["TagA\tone".to_owned()]);
    let consumers = [(&broker, "direct"), (&gateway, "relayed")].map(|(weir, group)| {
        let filters = json!([{ "class": "test.Lookup", "config": config }]);
        let _ =
            weir.put("/weir/v1/bindings", &json!({ "group": format!("T@{group}"), "filters": filters })).ok();
        consume(weir, "5.4.0", &["T", group, "CLASS", "my.Bound", "quick", "broadcast"])
    });
    for weir in [&broker, &gateway] {
        until("the group to wait", || {
            let status = weir.get("/weir/v1/overview")["attention"].to_string();
            if status.contains("until a temporary failure ends") { Ok(()) } else { Err(status) }
        });
    }
    is_up.store(true, Ordering::Relaxed);
    assert_eq!(consumers.map(|consumer| receive(&consumer).body), ["one", "one"]);
}

#[test]
fn weir_starts_and_is_ready_after_its_lister_has_crashed() {
    let project = Project::new("crashing", "rust", "lister");
    fs::copy(workspace().join("tests/sdk/rust/native-lister/src/lib.rs"), project.path("src/lib.rs"))
        .unwrap();
    succeeded(&project.weir(&["build", "--native", "--no-samples"]));
    let home = Home::new().set("listing.class=test.Crashing");
    home.install_plugin("crashing.so", &fs::read(project.artifact("so")).unwrap());
    let weir = home.start();
    let _lister = python::start(
        "consume.py",
        &[&weir.service_url(), "persistent://public/default/.*", "s", "--pattern"],
    );
    let weir = weir.wait_for_crash().start();
    assert_eq!(weir.extension("test.Crashing").unwrap()["status"], "failed");
    assert_eq!(weir.get("/weir/v1/ready")["ready"], true);
}

//! Several weir processes with the same directory as their `gateway.state`.

pub(crate) mod with_tools;

use std::net::SocketAddr;
use std::{fs, thread};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, entry, kind};
use weir_tests::rocketmq::{Remoting, send_header};
use weir_tests::weir::{Home, Weir};
use weir_tests::{http, s3, wait};

const CLASS: &str = "demo.Swap";

fn topic(name: &str) -> String {
    format!("persistent://public/default/{name}")
}

fn home() -> Home {
    Home::new().set("plugins.trial-minimum=4")
}

#[track_caller]
fn wait_for_generation(weir: &Weir, generation: u64) {
    wait::until("the generation to be applied", || match weir.metric("weir_gateway_state_generation") {
        applied if applied >= generation => Ok(()),
        applied => Err(applied),
    });
}

/// Publishes the numbers 1 to 6 to a new topic, and returns the first three that are delivered.
fn delivered(weir: &Weir, name: &str) -> Vec<u64> {
    let mut client = Connection::open(weir.pulsar);
    assert_eq!(client.producer(&topic(name), 1, 1).kind, kind::PRODUCER_SUCCESS);
    for n in 1..=6 {
        let text = n.to_string();
        let receipt = client.publish(1, n, &entry("p", n, &[("n", &text)], text.as_bytes()));
        assert_eq!(receipt.kind, kind::SEND_RECEIPT);
    }
    assert_eq!(client.subscribe(&topic(name), "s", 1, 2).kind, kind::SUCCESS);
    client.send(kind::FLOW, Fields::new().int(1, 1).int(2, 10));
    (0..3).map(|_| u64::from(client.read_kind(kind::MESSAGE).entry.last().unwrap() - b'0')).collect()
}

/// `set_available` makes the store fail or work again.
pub(crate) fn check_shared_state(configure: impl Fn(Home) -> Home, set_available: impl Fn(bool)) {
    let [odd, even] = ["odd", "even"].map(|name| artifacts::read(name, Form::Component));
    let (a, b) = (configure(home()).start(), configure(home()).start());
    let _ = a.register(CLASS, &odd).ok();
    let everything = json!({ "pattern": "public/default/.*", "filters": [CLASS] });
    let _ = b.put("/weir/v1/bindings", &everything).ok();
    wait_for_generation(&a, 3);
    assert_eq!([&a, &b].map(|weir| delivered(weir, "first")), [[1, 3, 5]; 2]);

    thread::scope(|scope| {
        for (admin, name) in [(a.admin, "a"), (b.admin, "b")] {
            scope.spawn(move || {
                for n in 0..5 {
                    let binding = json!({ "topic": topic(&format!("{name}{n}")), "filters": [CLASS] });
                    http::send(admin, "PUT", "/weir/v1/bindings", &binding);
                }
            });
        }
    });
    for weir in [&a, &b] {
        wait_for_generation(weir, 13);
        assert_eq!(weir.get("/weir/v1/bindings").as_array().unwrap().len(), 11);
    }
    let unbind = format!("/weir/v1/bindings?topic={}", topic("b0"));
    let _ = a.call("DELETE", &unbind, b"").ok();

    // A faulty version is rolled back while the store is down, and the instance is then killed.
    let trapping = artifacts::trapping(CLASS);
    let _ = a.register(CLASS, &trapping).ok();
    b.wait_until_active(CLASS, &trapping);
    wait_for_generation(&b, 15);
    set_available(false);
    assert_eq!(delivered(&b, "trial"), [1, 3, 5]);
    b.wait_until_active(CLASS, &odd);
    for refused in
        [b.register(CLASS, &even), b.call("DELETE", "/weir/v1/bindings?pattern=public/default/.*", b"")]
    {
        assert!(
            refused.status == 500 && refused.reason().contains("(gateway.state): cannot list"),
            "{refused}"
        );
    }
    let b = b.kill().try_listen().unwrap();
    wait_for_readiness(b.admin, "has not loaded the shared state since it started");
    assert_eq!(b.metric("weir_gateway_state_failing"), 1);
    assert_eq!(
        b.get("/weir/v1/bindings").as_array().unwrap().len(),
        10,
        "a binding removed elsewhere stays removed"
    );

    let new = configure(home()).spawn();
    wait_for_readiness(new.admin(), "has not loaded the shared state since it started");
    set_available(true);
    wait_for_readiness(b.admin, "\"ready\":true");
    assert_eq!(delivered(&b, "restarted"), [1, 3, 5]);
    wait_for_readiness(new.admin(), "\"ready\":true");
    a.wait_until_active(CLASS, &odd);
    assert_eq!(a.register(CLASS, &trapping).status, 409);

    let _ = a.register(CLASS, &even).ok();
    let (new, status) = new.stop();
    assert!(status.success());
    assert_eq!(delivered(&new.start(), "new"), [2, 4, 6]);
    assert!([a, b].iter().flat_map(Weir::log).all(|line| !line.contains(s3::SECRET)));
}

#[track_caller]
fn wait_for_readiness(admin: SocketAddr, expected: &str) {
    wait::until(expected, || {
        let response =
            http::call(admin, "GET", "/weir/v1/ready", &[], b"").map_err(|error| error.to_string())?;
        if response.to_string().contains(expected) { Ok(()) } else { Err(response.to_string()) }
    });
}

#[test]
fn instances_share_state_in_a_directory() {
    let root = tempfile::tempdir().unwrap();
    let (up, down) = (root.path().join("up"), root.path().join("down"));
    fs::create_dir(&up).unwrap();
    check_shared_state(
        |home| home.set(&format!("gateway.state={}", up.display())),
        |is_available| if is_available { fs::rename(&down, &up) } else { fs::rename(&up, &down) }.unwrap(),
    );
}

#[test]
fn instance_serves_no_client_before_it_has_loaded_the_filters_of_groups() {
    let root = tempfile::tempdir().unwrap();
    let (state, hidden) = (root.path().join("state"), root.path().join("hidden"));
    fs::create_dir(&state).unwrap();
    let home = || Home::new().set(&format!("gateway.state={}", state.display()));
    let first = home().start();
    let name_server = first.rocketmq.unwrap();
    let mut consumer = Remoting::connect(name_server);
    assert_eq!(consumer.request(310, &send_header("T", "tag", "1"), b"1").code, 0);
    let upload = json!({ "consumerGroup": "G", "topic": "T", "className": "demo.Own", "classCRC": "0" });
    assert_eq!(consumer.request(302, &upload, b"sql92:n = '1'").code, 0);

    // A starting instance does not tell its ports, so it takes over this one.
    drop(first.stop());
    fs::rename(&state, &hidden).unwrap();
    let second = home().set(&format!("listen.rocketmq-name-server={name_server}")).spawn();
    wait_for_readiness(second.admin(), "the directory does not exist");
    let mut client = Remoting::connect(name_server);
    let route = client.send(105, &json!({ "topic": "TBW102" }), b"");
    // Another reason shows that the instance has tried to load the state again since the request.
    fs::write(&state, "").unwrap();
    wait_for_readiness(second.admin(), "Not a directory");
    assert!(!client.has_response(route));
    fs::remove_file(&state).unwrap();
    fs::rename(&hidden, &state).unwrap();
    assert_eq!(client.wait_for_response(route).code, 0);
    let group = http::call(second.admin(), "GET", "/weir/v1/extensions/demo.Own?scope=T@G", &[], b"");
    assert_eq!(group.unwrap().ok().json()["form"], Value::from("reference"));
}

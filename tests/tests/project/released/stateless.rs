//! A gateway without `gateway.state`, and the adoption of its data directory and of `gateway.registrations`.

use std::fs;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use weir_tests::weir::{Home, Weir};

use super::released_home;
use crate::extensions::instances;
use crate::extensions::instances::run;

#[test]
fn gateway_does_not_start_without_a_state_and_does_not_create_one() {
    let pulsar = "pulsar-service-url = 'pulsar://127.0.0.1:1'\npulsar-admin-url = 'http://127.0.0.1:1'\n\
                  pulsar-allowed-brokers = ['127.0.0.1:1']";
    for keys in [pulsar, "rocketmq-name-servers = ['127.0.0.1:1']"] {
        let failure = Home::new().config(&format!("[gateway]\n{keys}")).try_listen().err().unwrap();
        for part in ["gateway.state", "gateway-state\"`", "weir gateway init", "must share"] {
            assert!(failure.log.contains(part), "{part}: {failure:?}");
        }
        let state = failure.home.own_state();
        fs::create_dir(&state).unwrap();
        let weir = failure.home.set(&format!("gateway.state={}", state.display())).try_listen().unwrap();
        instances::wait_for_readiness(&weir, "never initialised");
        assert!(!state.join("generations").exists());
    }
}

#[test]
fn instance_that_has_left_a_state_brings_its_later_changes() {
    let [tried, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut home = instances::home(tried.path()).start().stop().0;
    for (topic, state, count) in [("a", &tried, 1), ("b", &other, 2)] {
        let alone = home.without_settings().start();
        run(&alone, &format!("filter bind --topic {topic} --cel true")).unwrap();
        let weir = alone.stop().0.set(&format!("gateway.state={}", state.path().display())).start();
        assert_eq!(weir.get("/weir/v1/bindings").as_array().unwrap().len(), count);
        home = weir.stop().0;
    }
    // While it keeps its state, nothing comes back that another instance has removed.
    run(&instances::home(other.path()).start(), "filter unbind --topic a").unwrap();
    assert_eq!(home.start().get("/weir/v1/bindings").as_array().unwrap().len(), 1);
}

fn group_filters(weir: &Weir) -> Vec<String> {
    let all = weir.get("/weir/v1/extensions");
    all.as_array().unwrap().iter().filter_map(|it| Some(it["scope"].as_str()?.to_owned())).collect()
}

#[test]
fn state_adopts_the_data_directory_and_the_registrations() {
    let stored = |weir: &Weir| -> [Value; 3] {
        ["bindings", "audit?since=1", "bindings/history?topic=orders&subscription=large"]
            .map(|path| weir.get(&format!("/weir/v1/{path}")))
    };
    let alone = released_home("c22b522e", Home::new()).start();
    let expected = stored(&alone);
    assert!(expected.iter().all(|list| !list.as_array().unwrap().is_empty()), "{expected:?}");

    let (broker, shared) = (Home::new().start(), tempfile::tempdir().unwrap());
    let sql = BASE64_STANDARD.encode("sql92:n > 1");
    for (name, group) in [("new.json", "h"), ("known.json", "g")] {
        let file = json!({ "topic": "T", "group": group, "class": "my.Other", "body": sql, "before": [] });
        fs::write(shared.path().join(name), file.to_string()).unwrap();
    }
    fs::write(shared.path().join("damaged.json"), "{").unwrap();
    let cluster = format!("gateway.rocketmq-name-servers=['{}']", broker.rocketmq.unwrap());
    let gateway = alone
        .stop()
        .0
        .set(&cluster)
        .set(&format!("gateway.registrations={}", shared.path().display()))
        .start();

    let other = instances::home(&gateway.home().own_state()).start();
    assert_eq!(stored(&other), expected);
    assert_eq!(group_filters(&other), ["T@g", "T@h"]);
    assert_eq!(other.get("/weir/v1/extensions/my.Class?scope=T@g")["class"], "my.Class");
    run(&other, "extension remove my.Other --scope T@h").unwrap();
    assert_eq!(group_filters(&gateway.stop().0.start()), ["T@g"], "a file is adopted once");
}

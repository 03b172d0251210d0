//! Which filters apply on a client's retry topic and after a reverted configuration, in both modes.

use serde_json::json;
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::stock::Client;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;

const FROM_SHOP: &str = "producer == 'shop' && !topic.contains('RETRY')";

/// Runs `check` with an embedded broker and with a gateway, each with a namespace.
fn in_both_modes(name: &str, check: impl Fn(Home, &str)) {
    check(Home::new(), "public/default");
    let cluster = PulsarCluster::shared();
    check(cluster.gateway(), &cluster.create_namespace(name));
}

fn bind(weir: &Weir, kind: &str, target: &str, expressions: &[&str]) {
    let filters = expressions.iter().map(|it| json!({ "class": "weir.Cel", "config": { "expression": it } }));
    let _ = weir.put("/weir/v1/bindings", &json!({ kind: target, "filters": Vec::from_iter(filters) })).ok();
}

#[test]
fn retry_copy_is_not_rejected_for_its_topic_or_producer() {
    in_both_modes("retry-copies", |home, namespace| {
        let weir = home.start();
        let topic = |name: &str| format!("persistent://{namespace}/{name}");
        bind(&weir, "pattern", &topic("bound.*"), &[FROM_SHOP, "!has(properties.junk)"]);
        let stated = format!("\tfilter=cel:{FROM_SHOP}");
        let mut go = Driver::start(Client::Go, &weir.service_url());
        for client in [&mut Driver::start(Client::Java("4.2.4"), &weir.service_url()), &mut go] {
            for (case, options) in [("bound", ""), ("stated", &*stated)] {
                let topic = topic(&format!("{case}{}", client.name));
                // Go's retry topics have the default name.
                let named = if client.name.to_lowercase().starts_with("go") {
                    String::new()
                } else {
                    format!("\tretry-topic={topic}.again")
                };
                client.subscribe(&topic, case, &format!("\ttype=shared\tretries=yes{named}{options}"));
                client.publish(&topic, "", &[format!("returned\t.RECONSUMETIMES=1\t.REAL_TOPIC={topic}")]);
                client.publish(&topic, "\tname=shop", &["order"]);
                client.expect(case, &["order"]);
                client.run(&format!("later\tas={case}\tpayload=order\tdelay=1"));
                client.consume(case, &["order"]);
            }
        }

        bind(&weir, "topic", &topic("named-b-RETRY"), &["producer == 'shop'"]);
        bind(&weir, "pattern", &topic("matched.*-RETRY"), &["producer == 'shop'"]);
        bind(&weir, "pattern", &topic("foreign.*"), &["producer == 'shop'"]);
        for (name, subscription) in [
            ("bound-a-RETRY", "a"),
            ("named-b-RETRY", "b"),
            ("matched-c-RETRY", "c"),
            ("foreign-x-RETRY", "d"),
        ] {
            go.subscribe(&topic(name), subscription, "");
            go.publish(&topic(name), "", &["unwanted\t.junk=yes"]);
            go.publish(&topic(name), "\tname=shop", &["wanted"]);
            go.consume(subscription, &["wanted"]);
        }
    });
}

#[test]
fn stored_binding_returns_when_the_file_no_longer_overrides_it() {
    in_both_modes("reverted", |home, namespace| {
        let (mut weir, topic) = (home.start(), format!("persistent://{namespace}/t"));
        bind(&weir, "topic", &topic, &["payload == 1"]);
        let filter = "{ class = 'weir.Cel', config = { expression = 'payload == 2' } }";
        let file = format!("[[bindings]]\ntopic = '{topic}'\non-failure = 'pause'\nfilters = [{filter}]");
        for (file, expected) in [(&*file, "2"), ("bindings = []", "1")] {
            weir = weir.kill().config(file).start();
            let mut client = Driver::start(Client::Go, &weir.service_url());
            client.subscribe(&topic, expected, "");
            client.publish(&topic, "", &["0", "1", "2"]);
            client.consume(expected, &[expected]);
        }
    });
}

//! Filters, listers and listing rules see the authenticated role, and no client property can supply it.

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::security::{SUPERUSER, Secrets};
use weir_tests::stock::Client;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;

const ROLES: [&str; 2] = ["red", "blue"];
const REGION: &str = "demo.Region";

fn topic(name: &str) -> String {
    format!("persistent://public/default/{name}")
}

/// Starts weir with a topic `of-ROLE` for each role. Both roles may use the whole namespace.
fn start(secrets: &Secrets, home: Home) -> Weir {
    let weir = secrets.secure(home).start();
    for role in ROLES {
        let grant = format!("/admin/v2/namespaces/public/default/permissions/{role}");
        let _ = weir.call("POST", &grant, br#"["produce", "consume"]"#).ok();
        let path = format!("/admin/v2/persistent/public/default/of-{role}");
        let _ = weir.put(&path, &json!({ "owner": role })).ok();
    }
    weir
}

fn client(client: Client, weir: &Weir, secrets: &Secrets, role: &str) -> Driver {
    Driver::start_as(client, &weir.tls_url("pulsar+ssl"), &secrets.token_login(role))
}

/// Checks that each role lists only its own topic, with a stock client and whatever it claims through REST.
fn check_listings(weir: &Weir, secrets: &Secrets, stock: Client) {
    let mut drivers = Vec::new();
    for role in ROLES {
        let mut driver = client(stock, weir, secrets, role);
        driver.run(&format!("consume\tas=all\tpattern={}\tsubscription={role}", topic("of-.*")));
        drivers.push(driver);
    }
    for (role, driver) in ROLES.into_iter().zip(&mut drivers) {
        driver.publish(&topic(&format!("of-{role}")), "", &[role]);
        driver.consume("all", &[role]);
        let subscriptions = weir.get(&format!("/admin/v2/persistent/public/default/of-{role}/subscriptions"));
        assert_eq!(subscriptions, json!([role]));
    }
    for path in ["persistent/public/default", "namespaces/public/default/topics"] {
        for claim in ["", "?properties=owner=blue"] {
            let listed = weir.call_as(&secrets.token("red"), "GET", &format!("/admin/v2/{path}{claim}"), b"");
            assert_eq!(listed.ok().json(), json!([topic("of-red")]), "{path}{claim}");
        }
    }
}

#[test]
fn lister_shows_each_role_its_own_topics() {
    let secrets = Secrets::new();
    // The Java client also watches the list.
    for (form, stock) in [(Form::Component, Client::Java("4.2.4")), (Form::Native, Client::Python)] {
        let lister = artifacts::read("tenant-lister", form);
        let config = "[listing]\nclass = 'demo.TenantLister'\nconfig = { role_property = 'owner' }\n";
        let home = Home::new().config(config);
        home.install_plugin(&format!("tenant-lister.{}", form.file_extension()), &lister);
        let weir = start(&secrets, home);
        check_listings(&weir, &secrets, stock);
        let claim = "/admin/v2/persistent/public/default?properties=role=blue";
        assert_eq!(
            weir.call_as(&secrets.token("red"), "GET", claim, b"").ok().json(),
            json!([topic("of-red")])
        );
    }
}

#[test]
fn listing_rule_for_a_role_overrides_the_client() {
    let secrets = Secrets::new();
    let rules = ROLES
        .map(|role| format!("[[listing.rules]]\nrole = '{role}'\nproperties = {{ owner = '{role}' }}\n"));
    check_listings(&start(&secrets, Home::new().config(&rules.concat())), &secrets, Client::Python);
}

#[test]
fn filter_routes_by_role_whatever_a_consumer_claims() {
    let filter = artifacts::read("region", Form::Component);
    let secrets = Secrets::new();
    let weir = start(&secrets, Home::new());
    let _ = weir.register(REGION, &filter).ok();
    let routed = topic("routed");
    weir.bind(&routed, "s", REGION, &json!({ "by_role": true }), "withhold");
    let [mut producer, mut red, mut blue] =
        [SUPERUSER, "red", "blue"].map(|role| client(Client::Python, &weir, &secrets, role));

    red.subscribe(&routed, "s", "\ttype=shared\t.role=blue\t.region=blue");
    producer.publish(&routed, "", &["b1\t.region=blue", "r1\t.region=red", "r2\t.region=red"]);
    red.consume("s", &["r1"]);
    red.expect("s", &["r2"]);
    blue.subscribe(&routed, "s", "\ttype=shared\t.role=red\t.region=red");
    blue.consume("s", &["b1"]);

    // The verdict for red does not apply to blue when the unacknowledged message is redelivered.
    red.run("close\tas=s");
    producer.publish(&routed, "", &["b2\t.region=blue"]);
    blue.consume("s", &["b2"]);
    red.subscribe(&routed, "s", "\ttype=shared");
    red.consume("s", &["r2"]);
    producer.publish(&routed, "", &["marker\t.region=blue"]);
    blue.consume("s", &["marker"]);
}

//! Tenants' own extensions and bindings, and their separation from other tenants.

mod tables;

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use crate::driver::Driver;
use crate::security::tenants::Tenants;

#[test]
fn tenants_run_their_own_versions_of_one_class() {
    let [even, odd] = ["even", "odd"].map(|name| artifacts::read(name, Form::Component));
    let home = Home::new();
    let tenants = Tenants::start(home);
    for (tenant, artifact) in [("acme", &even), ("rival", &odd)] {
        let class = format!("demo.Swap@{tenant}");
        let _ = tenants.call(tenant, &format!("PUT /extensions/{class}"), artifact).ok();
        let _ = tenants.bind(tenant, &json!({ "pattern": format!("{tenant}/.*"), "filters": [class] })).ok();
    }
    let (weir, secrets) = (tenants.weir.kill().start(), tenants.secrets);
    for (tenant, expected) in [("acme", ["0", "2"]), ("rival", ["1", "3"])] {
        let login = secrets.token_login(tenant);
        let mut client = Driver::start_as(Client::Python, &weir.tls_url("pulsar+ssl"), &login);
        let topic = format!("persistent://{tenant}/shop/t");
        client.subscribe(&topic, "s", "");
        client.publish(&topic, "", &[0, 1, 2, 3].map(|n| format!("{n}\t.n={n}")));
        client.consume("s", &expected);
    }
}

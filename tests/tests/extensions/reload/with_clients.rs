//! Reloading the configuration file with SIGHUP.

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use crate::driver::Driver;
use crate::extensions::reload::reload;

const LATE: &str = "demo.LateFlights";

fn file(minutes: &str, more: &str) -> String {
    format!(
        "[extensions.'{LATE}']\ndeadline = '10s'\nconfig = {{ minutes = {minutes} }}\n[[bindings]]\ntopic = 't'\nfilters = ['{LATE}']\n{more}"
    )
}

#[test]
fn bindings_and_extension_sections_change_under_a_consumer() {
    let home = Home::new().config(&file("60", ""));
    home.install_plugin("late.wasm", &artifacts::read("late-flights", Form::Component));
    let weir = home.start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    client.subscribe("t", "s", "");
    let mut check = |expected: &[&str]| {
        client.publish("t", "", &["10", "45", "90"].map(|delay| format!("{delay}\t.delay={delay}")));
        client.consume("s", expected);
    };
    check(&["90"]);
    let line = reload(&weir, &file("30", "[limits]\nconnections = 77").replace("10s", "9s"));
    assert!(line.contains("need a restart") && line.contains("limits.connections"), "{line}");
    check(&["45", "90"]);
    assert_eq!(weir.extension(LATE).unwrap()["deadline-micros"], 9_000_000);

    let bad_binding =
        "[[bindings]]\ntopic = 'u'\nfilters = [{ class = 'weir.Cel', config = { expression = '(' } }]";
    for (text, reason) in [
        ("[[bindings".to_owned(), "line 1 is not valid TOML"),
        (String::new(), "write `bindings = []`"),
        ("# A comment\n[limits]\n".to_owned(), "is empty"),
        (file("5", "").split("[[bindings]]").next().unwrap().to_owned(), "has lost all its bindings"),
        (file("'many'", ""), "rejects its configuration"),
        (file("5", bad_binding), "line 7: bindings[1]"),
        (file("5", "[limit]"), "did you mean"),
        (
            file("5", "[[bindings]]\ntopic = 'u'\nfilters = ['weir.Cell']"),
            "weir.Cell, which is not registered",
        ),
    ] {
        let line = reload(&weir, &text);
        assert!(line.contains("nothing has changed") && line.contains(reason), "{line}");
        assert_eq!(weir.metric("weir_config_reload_failing"), 1);
        check(&["45", "90"]);
    }

    // Changing a class and its binding together pauses delivery, which must resume with both changes.
    let own = format!("[{{ class = '{LATE}', config.minutes = 30 }}]");
    reload(&weir, &file("500", "").replace(&format!("['{LATE}']"), &own));
    check(&["45", "90"]);

    // A binding from the API applies again once the file no longer overrides it.
    assert!(reload(&weir, "bindings = []").ends_with("configuration reloaded"));
    check(&["10", "45", "90"]);
    let filter = json!({ "class": "weir.Sql92", "config": { "expression": "delay <> 45" } });
    let _ = weir.put("/weir/v1/bindings", &json!({ "topic": "t", "filters": [filter] })).ok();
    reload(&weir, &file("60", ""));
    check(&["90"]);
    reload(&weir, "bindings = []");
    check(&["10", "90"]);
    weir.wait_for_log("a stored binding, which applies again");
    assert_eq!(weir.metric("weir_config_reload_failing"), 0);
}

#[test]
fn listing_rules_apply_to_the_next_listing() {
    let weir = Home::new().config("").start();
    assert!(reload(&weir, "").ends_with("configuration reloaded"));
    for team in ["a", "b"] {
        let _ =
            weir.put(&format!("/admin/v2/persistent/public/default/{team}"), &json!({ "team": team })).ok();
    }
    reload(&weir, "[[listing.rules]]\nproperties = { team = 'b' }");
    let mut client = Driver::start(Client::Python, &weir.service_url());
    client.run("consume\tas=s\tpattern=persistent://public/default/.*\tsubscription=s");
    client.publish("a", "", &["for a"]);
    client.publish("b", "", &["for b"]);
    client.consume("s", &["for b"]);
    assert_eq!(weir.get("/admin/v2/persistent/public/default/a/subscriptions"), json!([]));
}

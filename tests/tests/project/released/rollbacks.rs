//! The rollbacks and exported tables in `dc3247b6-rollbacks.tar.xz`, which version 0.1.0 wrote.
//!
//! The archive has two homes, `alone` and `shared`, of which only the second has a shared state. In both:
//!
//! - `demo.Swap` passes even numbers. `plugins/swap.wasm` passes odd ones, and was rolled back.
//! - The configuration of `weir.Cel` was changed from `payload.n < 2` to `payload.n > 7`.
//! - `manifest` is the result of `weir export --running`, with a table of two rows and an empty one.

use std::fs;

use serde_json::{Value, json};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use super::{COMMAND_LINE, PulsarClient, released, unpack};
use crate::extensions::instances::run;

fn unpacked(name: &str, home: Home) -> Home {
    unpack(&released("dc3247b6", "rollbacks.tar.xz"), &home);
    for entry in fs::read_dir(home.directory().join(name)).unwrap().map(Result::unwrap) {
        fs::rename(entry.path(), home.directory().join(entry.file_name())).unwrap();
    }
    let state = format!("gateway.state={}", home.directory().join("state").display());
    // An upload is refused only under the limits at the time of the rollback, which were the defaults.
    let home = home.with_short_deadline();
    if name == "shared" { home.set(&state) } else { home }
}

/// Publishes 0 to 9 and the first expected number again, and checks that only the expected ones arrive.
#[track_caller]
fn check_passes(weir: &Weir, client: &PulsarClient, name: &str, expected: &[u32]) {
    let topic = format!("{name}-{}", weir.pid());
    let payload = |n: u32| json!({ "n": n }).to_string();
    let message = |n: u32| json!({ "payload": payload(n), "properties": { "n": n.to_string() } });
    (client.produce)(weir, &topic, &Vec::from_iter((0..10).chain([expected[0]]).map(message)));
    let expected = Vec::from_iter(expected.iter().chain(&expected[..1]).copied().map(payload));
    assert_eq!((client.consume)(weir, &topic, name, expected.len()), expected, "{topic}");
}

fn wait_for_refusal(weir: &Weir) {
    let file = weir.home().plugins().join("swap.wasm");
    wait::until("the refusal of the file", || {
        let list = run(weir, "extension list")?;
        let refusal = list.lines().find(|line| line.starts_with(&format!("not active: {}", file.display())));
        if refusal.is_some_and(|line| line.contains("was rolled back")) { Ok(()) } else { Err(list) }
    });
}

/// Checks that neither the rolled-back file nor its upload becomes active.
pub(crate) fn check_stays_in_force(name: &str, home: Home, client: &PulsarClient) -> Weir {
    let weir = unpacked(name, home).start();
    let file = weir.home().plugins().join("swap.wasm");
    wait_for_refusal(&weir);
    let refusal = run(&weir, &format!("extension register {}", file.display())).unwrap_err();
    assert!(refusal.contains("was rolled back and is not accepted again"), "{refusal}");
    check_passes(&weir, client, "swap", &[0, 2, 4, 6, 8]);
    weir
}

#[test]
fn released_rollback_stays_in_force_until_it_is_forced() {
    for name in ["alone", "shared"] {
        let weir = check_stays_in_force(name, Home::new(), &COMMAND_LINE);
        let file = weir.home().plugins().join("swap.wasm");
        run(&weir, &format!("extension register {} --force", file.display())).unwrap();
        check_passes(&weir, &COMMAND_LINE, "swap-forced", &[1, 3, 5, 7, 9]);

        // Every stored rollback has the same `host`.
        run(&weir, "extension rollback demo.Swap").unwrap();
        let registrations = fs::read_dir(weir.home().data().join("extensions/registrations")).unwrap();
        let [file] = &Vec::from_iter(registrations.map(Result::unwrap))[..] else {
            panic!("one registration")
        };
        let registration: Value = serde_json::from_slice(&fs::read(file.path()).unwrap()).unwrap();
        assert_eq!(registration["taken_back"][0]["host"], "0.1.0");
    }
}

#[test]
fn released_rollback_of_a_file_outlasts_a_new_grant() {
    let home = Home::new().config("[extensions.\"demo.Swap\"]\ngrants = [\"clock\"]");
    let weir = unpacked("shared", home).start();
    wait_for_refusal(&weir);
    check_passes(&weir, &COMMAND_LINE, "swap", &[0, 2, 4, 6, 8]);
}

#[test]
fn released_rollback_note_restores_the_configuration() {
    for name in ["alone", "shared"] {
        let weir = unpacked(name, Home::new()).start();
        check_passes(&weir, &COMMAND_LINE, "configured-before", &[8, 9]);
        run(&weir, "extension rollback weir.Cel --config").unwrap();
        check_passes(&weir, &COMMAND_LINE, "configured-after", &[0, 1]);
    }
}

#[test]
fn released_export_restores_its_tables() {
    let exported = unpacked("shared", Home::new());
    let home = Home::new();
    home.install_plugin("swap.wasm", &fs::read(exported.plugins().join("swap.wasm")).unwrap());
    let weir = home.start();
    run(&weir, &format!("apply {}", exported.directory().join("manifest").display())).unwrap();
    let tables = weir.get("/weir/v1/tables");
    let rows = tables["tables"]
        .as_array()
        .unwrap()
        .iter()
        .map(|table| json!([table["name"], table["active"]["rows"]]));
    assert_eq!(Value::from_iter(rows), json!([["empty", 0], ["plans", 2]]));
    assert!(run(&weir, "table get plans 4").unwrap().contains("gold"));
}

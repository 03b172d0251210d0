//! `weir export`, `weir diff` and `weir apply`.

use std::fs;

use weir_tests::artifacts::{self, accepting, salted};
use weir_tests::stock::Client;
use weir_tests::weir::{Home, Weir};

use crate::cli::manifests::{assert_has, run};
use crate::driver::Driver;

#[test]
fn failed_trial_of_an_apply_pauses_only_the_subscription_whose_binding_changed_with_it() {
    let (weir, directory) =
        (Home::new().set("plugins.trial-minimum=2").start(), tempfile::tempdir().unwrap());
    let apply = |weir: &Weir, artifact: Vec<u8>, n: u32| {
        let binding = |topic: &str, n: u32| {
            format!("[[bindings]]\ntopic = '{topic}'\nfilters = [{{ class = 'demo.F', config.n = {n} }}]\n")
        };
        let class = "[[extensions]]\nclass = 'demo.F'\nartifact = 'f.wasm'\n";
        fs::write(directory.path().join("f.wasm"), artifact).unwrap();
        fs::write(
            directory.path().join("m.toml"),
            [class, &binding("same", 0), &binding("changed", n)].concat(),
        )
        .unwrap();
        run(weir, "apply", directory.path(), 0)
    };
    let stats = |weir: &Weir| weir.get("/admin/v2/persistent/public/default/changed/stats");
    apply(&weir, accepting("demo.F"), 1);
    let mut client = Driver::start(Client::Python, &weir.service_url());
    for name in ["same", "changed"] {
        client.subscribe(name, name, "");
    }
    apply(&weir, artifacts::trapping("demo.F"), 2);
    client.publish("changed", "", &["held"]);
    client.publish("same", "", &["1", "2", "3"]);
    client.consume("same", &["1", "2", "3"]);
    let reason = "it failed its trial";
    weir_tests::wait::until("the pause", || {
        stats(&weir).to_string().contains(reason).then_some(()).ok_or("not paused")
    });
    assert_eq!(stats(&weir)["subscriptions"]["changed"]["msgOutCounter"], 0);
    drop(client);

    let weir = weir.kill().start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    client.subscribe("changed", "changed", "");
    assert_has(&stats(&weir).to_string(), &[reason]);
    assert_has(&apply(&weir, accepting("demo.F"), 2), &["rolled back after a failed trial"]);
    client.consume("changed", &["held"]);

    // The advice of the status works too.
    let (accept, command) = ("extension rollback demo.F --accept", crate::extensions::instances::run);
    apply(&weir, salted(&artifacts::trapping("demo.F"), 1), 3);
    client.publish("changed", "", &["4", "5", "6"]);
    weir_tests::wait::until("the pause", || {
        stats(&weir).to_string().contains(accept).then_some(()).ok_or("not paused")
    });
    assert_has(&command(&weir, "extension show demo.F").unwrap(), &[accept]);
    assert_has(&command(&weir, accept).unwrap(), &["accepted the rollback"]);
    client.consume("changed", &["4", "5", "6"]);
    assert_has(&command(&weir, accept).unwrap_err(), &["no automatic rollback"]);
}

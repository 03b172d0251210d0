//! Reloading the configuration file with SIGHUP.

pub(crate) mod with_clients;

use serde_json::json;
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

/// Replaces the file, and returns the line that the reload logs.
pub(crate) fn reload(weir: &Weir, text: &str) -> String {
    let outcomes = || weir.log().into_iter().filter(|line| line.contains(" reloaded"));
    let before = outcomes().count();
    std::fs::write(weir.home().directory().join("host.toml"), text).unwrap();
    weir.hang_up();
    wait::until("the reload", || outcomes().nth(before).ok_or("not logged"))
}

#[test]
fn truncated_file_passes_neither_a_reload_nor_a_check_nor_a_restart() {
    let binding = |topic| {
        format!(
            "# Only a\n[[bindings]]\nrequired = '{topic}'\ntopic = '{topic}'\nfilters = [{{ class = 'weir.Tag', config.expression = 'a' }}]\n"
        )
    };
    let weir = Home::new().config(&(binding("t") + &binding("u"))).start();
    assert!(reload(&weir, &(binding("t") + "# On")).contains("ends within a comment"));
    assert!(reload(&weir, "").contains("is empty"));
    assert_eq!(weir.get("/weir/v1/bindings").as_array().unwrap().len(), 2);
    let checked = weir.command(&[
        "config",
        "check",
        "--file-only",
        weir.home().directory().join("host.toml").to_str().unwrap(),
    ]);
    assert!(!checked.status.success() && String::from_utf8_lossy(&checked.stderr).contains("is empty"));
    let failure = weir.kill().try_start().err().expect("weir does not start");
    assert!(failure.log.contains("`bindings = []`"), "{}", failure.log);
    let failure =
        failure.home.config("[limits]\nconnections = 77").try_start().err().expect("weir does not start");
    assert!(failure.log.contains("including a required one"), "{}", failure.log);
    assert_eq!(failure.home.config("bindings = []").start().get("/weir/v1/bindings"), json!([]));
}

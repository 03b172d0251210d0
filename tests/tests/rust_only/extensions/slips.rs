//! What weir says about the usual first mistakes.

use serde_json::json;
use weir_tests::artifacts;
use weir_tests::weir::Home;

use super::instances::run;

#[test]
fn misspelt_class_and_damaged_upload_get_their_remedy() {
    let home = Home::new().set("extensions.\"demo.LateFlight\".deadline=1s");
    for link in ["early.wasm", ".#lock.wasm"] {
        std::os::unix::fs::symlink("dist/missing.wasm", home.plugins().join(link)).unwrap();
    }
    let (weir, component) = (home.start(), artifacts::accepting("demo.LateFlights"));
    let refused = weir.get("/weir/v1/refused");
    assert!(
        refused.as_array().unwrap().len() == 1 && refused.to_string().contains("early.wasm"),
        "{refused}"
    );

    let upload = |header, body: &[u8]| weir.try_call("POST", "/weir/v1/extensions", &[header], body).unwrap();
    let damaged = upload(("Content-Type", "multipart/form-data; boundary=a"), b"--a");
    assert!(damaged.reason().contains("--data-binary"), "{damaged}");
    let file = weir.home().directory().join("f.wasm");
    std::fs::write(&file, &component).unwrap();
    let registered = weir.command(&["extension", "register", file.to_str().unwrap()]);
    assert!(
        String::from_utf8_lossy(&registered.stderr).contains("section for demo.LateFlight,"),
        "{registered:?}"
    );
    let line = format!("{}  f.wasm", weir.extension("demo.LateFlights").unwrap()["sha256"].as_str().unwrap());
    let _ = upload(("X-Weir-Sha256", &line), &component).ok();

    for (command, meant) in [
        ("extension show demo.LateFlight", "demo.LateFlights"),
        ("extension configure demo.LateFlight {}", "demo.LateFlights"),
        ("listing use weir.PropertyEqualty", "weir.PropertyEquality"),
    ] {
        let refusal = run(&weir, command).unwrap_err();
        assert!(refusal.contains(&format!("did you mean {meant}?")), "{refusal}");
    }
    assert!(!run(&weir, "extension show acme.Redact").unwrap_err().contains("did you mean"));

    let tags = json!({ "class": "weir.Tag", "config": { "expression": "paid,shipped" } });
    let _ = weir.put("/weir/v1/bindings", &json!({ "topic": "t", "filters": [tags] })).ok();
    weir.wait_for_log("separate tags with ||");
}

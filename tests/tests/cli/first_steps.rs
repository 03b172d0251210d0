//! What the command line says to a newcomer's mistakes.

use std::fs;

use serde_json::json;
use weir_tests::weir::Home;

#[test]
fn mistakes_name_their_cause() {
    let weir = Home::new().start();
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().display();
    fs::write(format!("{directory}/weir.toml"), "[extensions.'my.Urgent']\ndeadline = 'soon'\n").unwrap();
    let paths = json!({ "allow": Vec::from_iter((0..220).map(|n| format!("field_number_{n}"))) });
    for (command, expected) in [
        (format!("build {directory}"), "configures a server, not a project"),
        (format!("config check --config {directory}/weir.toml --file-only"), "deadline"),
        (format!("gateway check {directory}/missing.toml"), "missing.toml"),
        ("topic list -p team=none".to_owned(), "--all"),
        (format!("consume t -s s --service-url pulsar://{}", weir.admin), "uses HTTP, not the Pulsar"),
        (
            format!("filter bind --topic t --required r weir.Redact --config {paths}"),
            "the value has more than",
        ),
    ] {
        let output = weir.command(&Vec::from_iter(command.split(' ')));
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() != Some(2) && printed.contains(expected), "{command}: {printed}");
    }
}

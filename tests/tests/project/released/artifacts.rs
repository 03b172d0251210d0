//! Artifacts that an earlier release and its compiler have built.
//!
//! The archive has what `weir new urgent --lang rust` and `weir build urgent --native` of c22b522e wrote to `dist`, with
//! Rust 1.95 on x86-64.

use serde_json::{Value, json};
use weir_tests::projects::succeeded;
use weir_tests::weir::Home;

use super::{COMMAND_LINE, released, unpack};

#[test]
fn artifacts_of_an_older_compiler_still_filter() {
    let native = cfg!(target_arch = "x86_64").then_some("urgent.so");
    for file in ["urgent.wasm"].into_iter().chain(native) {
        let home = Home::new();
        unpack(&released("c22b522e", "artifacts.tar.xz"), &home);
        std::fs::rename(home.directory().join(file), home.plugins().join(file)).unwrap();
        let weir = home.start();
        succeeded(&weir.command(&["topic", "create", "orders"]));
        succeeded(&weir.command(&["filter", "bind", "--topic", "orders", "-s", "urgent", "my.Urgent"]));
        let message = |priority| json!({ "payload": priority, "properties": { "priority": priority } });
        let messages: [Value; 4] = ["1", "9", "5", "6"].map(message);
        (COMMAND_LINE.produce)(&weir, "orders", &messages);
        assert_eq!((COMMAND_LINE.consume)(&weir, "orders", "urgent", 2), ["9", "6"], "{file}");
    }
}

//! Tiered compilation: Winch code runs immediately, Cranelift code replaces it in the background, and no
//! message is affected by the switch.

use std::time::Duration;

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, entry, frame_with, kind};
use weir_tests::wait;
use weir_tests::weir::Home;

const CLASS: &str = "demo.Misbehaving";
const TOPIC: &str = "persistent://public/default/code";

/// weir's own limit for a background compilation, which gets only a seventieth of a CPU that other tests keep busy.
const TIER_UP_TIMEOUT: Duration = Duration::from_secs(900);

#[test]
fn optimized_code_activates_under_traffic_and_is_cached() {
    let filter = artifacts::read("misbehaving", Form::Component);
    let weir = Home::new().with_own_code_cache().start();
    let _ = weir.register(CLASS, &filter).ok();
    let code = |weir: &weir_tests::weir::Weir| weir.extension(CLASS).unwrap()["code"].clone();
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(connection.subscribe(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1_000_000));

    // Every other message passes. Send one pair at a time so that evaluation continues throughout the switch
    // and after it.
    let mut seen = vec![code(&weir)];
    let (mut sent, mut after) = (0_u64, 0);
    let mut send = |connection: &mut Connection| {
        for action in ["reject", "accept"] {
            let body = entry("p", sent, &[("do", action)], format!("#{sent}").as_bytes());
            connection.write(&frame_with(kind::SEND, Fields::new().int(1, 1).int(2, sent), &body));
            sent += 1;
        }
        let message = connection.read_kind(kind::MESSAGE);
        let text = String::from_utf8_lossy(&message.entry).into_owned();
        assert_eq!(
            text.rsplit('#').next().unwrap(),
            (sent - 1).to_string(),
            "a message was lost or duplicated"
        );
    };
    wait::within(TIER_UP_TIMEOUT, || {
        send(&mut connection);
        let now = code(&weir);
        if seen.last() != Some(&now) {
            seen.push(now.clone());
        }
        after += u32::from(now == "cranelift");
        if after > 20 { Ok(()) } else { Err(now) }
    })
    .expect("Cranelift's code should replace Winch's");
    assert_eq!(seen, ["winch", "cranelift"]);
    let failed_calls = &weir.extension(CLASS).unwrap()["counts"]["broken-calls"];
    assert_eq!(failed_calls, &json!({}), "no call should have failed");

    let (home, _) = weir.stop();
    let weir = home.start();
    assert_eq!(code(&weir), "cranelift");
    let metrics = String::from_utf8(weir.call("GET", "/metrics", b"").ok().body).unwrap();
    let line = |line: &str| metrics.lines().any(|found| found == line);
    assert!(line("weir_extension_compilations_total 0"), "{metrics}");
    assert!(line("weir_extension_compile_cache_hits_total 1"), "{metrics}");
    assert!(line("weir_extension_native_libraries 0"), "{metrics}");
}

#[test]
fn without_tiered_compilation_a_large_component_starts_on_optimized_code() {
    let filter = artifacts::read("misbehaving", Form::Component);
    let weir = Home::new().with_own_code_cache().set("plugins.tiered-compilation=false").start();
    let _ = weir.register(CLASS, &filter).ok();
    assert_eq!(weir.extension(CLASS).unwrap()["code"], "cranelift");
    assert_eq!(weir.metric("weir_extension_compilations_total"), 1);
}

//! The positions and counts, and the verdicts in `messages.jsonl`, come from Python's `xxhash`, which wraps the reference
//! implementation: `xxh3_64_intdigest(key.encode()) % 1_000_000 / 10_000`.

use weir_plugin_api::testing::TestMessage;

use super::*;

/// Returns whether a message is in the sample. Asserts that it is in the rest otherwise.
#[track_caller]
fn is_sampled(message: &TestMessage, percent: f64) -> bool {
    let [sample, rest] = [Side::Sample, Side::Rest].map(|select| {
        message.evaluate(&mut KeySample::new(KeySample { percent, select }).unwrap()).unwrap()
            == Verdict::Accept
    });
    assert_ne!(sample, rest);
    sample
}

#[track_caller]
fn assert_position(message: &TestMessage, position: f64) {
    assert!(!is_sampled(message, position) && is_sampled(message, position + 0.0001), "{message:?}");
}

#[test]
fn positions_never_change() {
    for (key, position) in [
        ("a", 73.8719),
        ("customer-1", 69.8956),
        ("Zoë", 43.4494),
        // Bytes that are not UTF-8, and binary keys as the Java client sends them.
        ("\u{fffd}", 59.5854),
        ("/wA=", 43.5226),
        (&"k".repeat(100), 73.9122),
        (&"k".repeat(200), 42.0944),
        (&"k".repeat(2000), 22.6768),
    ] {
        assert_position(&TestMessage::new().key(key), position);
    }
}

#[test]
fn a_larger_share_includes_a_smaller_one() {
    let percents = [0.0, 0.1, 1.0, 25.0, 50.0, 99.9, 100.0];
    let mut counts = [0; 7];
    for number in 0..1000 {
        let message = TestMessage::new().key(&format!("customer-{number}"));
        let sampled = percents.map(|percent| is_sampled(&message, percent));
        assert!(sampled.is_sorted(), "{message:?}");
        counts.iter_mut().zip(sampled).for_each(|(count, is_in)| *count += u32::from(is_in));
    }
    assert_eq!(counts, [0, 2, 11, 251, 500, 1000, 1000]);
}

#[test]
fn messages_without_a_key_move_last() {
    let rocketmq = TestMessage::new().rocketmq("id", 0, 0);
    for message in [TestMessage::new(), TestMessage::new().key(""), rocketmq.clone(), rocketmq.key(" ")] {
        assert_eq!([0.0, 99.99999, 100.0].map(|percent| is_sampled(&message, percent)), [false, false, true]);
    }
}

#[test]
fn only_rocketmq_keys_are_lists() {
    for keys in ["customer-1", "customer-1 ", " customer-1", "customer-1 payment-7"] {
        assert_position(&TestMessage::new().rocketmq("id", 0, 0).key(keys), 69.8956);
    }
    assert_position(&TestMessage::new().key("customer-1 payment-7"), 17.511);
}

#[test]
fn percent_is_from_0_to_100() {
    for config in [r#"{"percent": -0.1}"#, r#"{"percent": 100.1}"#, r#"{"select": "rest"}"#] {
        let reason = KeySample::parse(config).and_then(KeySample::new).err().expect("it is refused");
        assert!(reason.message().contains("percent"), "{reason}");
    }
}

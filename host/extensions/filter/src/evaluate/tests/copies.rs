//! Messages that claim a source.

use serde_json::{Value, json};
use weir_types::{Field, TopicName};

use super::redaction::{ANN, BOB, bound, cel, chain, deliver, masked, pii, redact, table, with};
use crate::{Evaluation, Outcome, Worker};

fn exempting(binding: Value) -> Value {
    with(binding, "except-roles", json!(["billing"]))
}

/// Returns what a restricted role gets of one message, once the chain has noticed that the topic has copies.
fn outcome(bindings: &[Value], topic: &str, message: (&str, &str)) -> String {
    let table = table(bindings);
    let attempt =
        || chain(&table, topic).map_or(message.0.to_owned(), |it| deliver(&it, None, &[message]).remove(0));
    attempt();
    attempt()
}

#[test]
fn topic_is_searched_for_copies_once_a_role_was_exempt() {
    let table = table(&[pii()]);
    assert!(chain(&table, "letters").is_none());
    table.note_exemptions();
    let (first, generation) = (chain(&table, "letters").unwrap(), table.generation());
    assert_eq!(deliver(&first, None, &[(ANN, ""), (BOB, "returns")]), [ANN, BOB]);
    assert_eq!(table.generation(), generation);
    let copies = [(ANN, "orders-partition-1"), (BOB, "")];
    assert_eq!(deliver(&first, None, &copies), ["the bindings have just changed; try again"]);
    assert!(table.generation() > generation);
    assert_eq!(deliver(&chain(&table, "letters").unwrap(), None, &copies), ["withhold", BOB]);
}

#[test]
fn copy_is_changed_only_where_copies_are_known_to_be() {
    let (hidden, spaced) = (masked(ANN), r#"{ "invoice": 7.0, "note": "\u0041" }"#);
    let stated =
        |key: &str, pattern: &str| with(exempting(pii()), key, json!([format!("public/default/{pattern}")]));
    let both = with(stated("copies-in", "letters"), "no-copies-in", json!([".*"]));
    for (binding, topic, message, expected) in [
        (exempting(pii()), "letters", (ANN, "orders"), "withhold"),
        (exempting(pii()), "letters", (&*hidden, "orders"), &*hidden),
        (exempting(pii()), "invoices", (spaced, "orders"), spaced),
        (exempting(pii()), "invoices-s-DLQ", (ANN, "orders"), "withhold"),
        (exempting(pii()), "orders_dlq", (ANN, "orders"), &*hidden),
        (exempting(pii()), "orders.Retry", (ANN, "orders-s-RETRY"), &*hidden),
        (exempting(pii()), "orders_dlq", (ANN, ""), ANN),
        (exempting(pii()), "other/live/orders_dlq", (ANN, "orders"), "withhold"),
        (stated("copies-in", "letters"), "letters", (ANN, "orders"), &*hidden),
        (stated("copies-in", "letters"), "letters", (ANN, "orders returns"), &*hidden),
        (stated("copies-in", "letters"), "letters", (ANN, "topic://public/default/orders"), &*hidden),
        (stated("copies-in", "letters"), "letters", (ANN, "returns no/topic"), ANN),
        (stated("no-copies-in", ".*"), "invoices", (ANN, "orders"), ANN),
        (stated("no-copies-in", ".*"), "orders-s-DLQ", (ANN, "orders"), &*hidden),
        (both, "letters", (ANN, "orders"), &*hidden),
        // No role was ever exempt.
        (pii(), "invoices-s-DLQ", (ANN, "orders"), ANN),
        (pii(), "orders_dlq", (ANN, "orders"), &*hidden),
        (with(pii(), "copies-in", json!([".*/letters"])), "letters", (ANN, "orders"), &*hidden),
    ] {
        assert_eq!(
            outcome(std::slice::from_ref(&binding), topic, message),
            expected,
            "{binding} on {topic}: {message:?}"
        );
    }
}

#[test]
fn every_claim_counts_and_the_topics_own_bindings_can_leave_nothing_to_change() {
    let ids = json!([redact(&json!({ "fields": [{ "path": "id", "action": "remove" }] }))]);
    let of_returns = json!({ "required": "ids", "topic": "returns", "filters": ids });
    let known = |binding: Value| exempting(with(binding, "copies-in", json!([".*/letters"])));
    let own = |name: &str| with(with(pii(), "topic", "letters"), "required", name);
    let same_rule = with(with(pii(), "topic", "returns"), "required", "same");
    for (bindings, expected) in [
        (vec![known(pii()), known(of_returns.clone())], r#"{"email":"***"}"#),
        (vec![known(pii()), of_returns], "withhold"),
        (vec![exempting(pii()), known(same_rule)], &masked(ANN)),
        (vec![exempting(pii()), own("z")], &masked(ANN)),
        // A tenant's binding could have a class that must not see the original.
        (vec![exempting(pii()), own("z@public")], "withhold"),
    ] {
        for claims in ["orders returns", "returns orders"] {
            assert_eq!(outcome(&bindings, "letters", (ANN, claims)), expected, "{bindings:?}");
        }
    }
}

#[test]
fn failure_on_an_unknown_topic_gives_both_commands() {
    let table = table(&[exempting(pii())]);
    table.note_copies_in(&TopicName::new("dead-letters.v2").unwrap());
    let pinned = chain(&table, "dead-letters.v2").unwrap().pin();
    let mut view = pinned.view();
    view.row().property("REAL_TOPIC", "orders");
    view.fill_payloads(0, std::iter::once(ANN.into()));
    view.fill_text(&Field::Topic, 0, "t");
    let Evaluation::Completed(outcomes) = Worker::default().evaluate(&pinned, &view) else {
        panic!("paused")
    };
    let [Outcome::Withhold(failure)] = &outcomes[..] else { panic!("{outcomes:?}") };
    for part in [
        "weir.Copies",
        "names public/default/orders, whose required binding pii would change it",
        "`weir filter bind --required pii --copies-in 'public/default/dead-letters[.]v2'`",
        "`weir filter bind --required pii --no-copies-in 'public/default/dead-letters[.]v2'`",
    ] {
        assert!(failure.to_string().contains(part), "{failure}");
    }
}

#[test]
fn only_a_longer_claim_refutes_the_source_in_a_topics_name() {
    for (bound, topic, claims, is_masked) in [
        ("orders", "orders-returns-s-DLQ", "orders-returns", false),
        ("orders", "orders-returns-s-DLQ", "orders orders-returns", true),
        ("orders", "orders-returns-s-DLQ", "orders", true),
        ("orders", "orders-returns-s-DLQ", "returns", true),
        ("orders", "orders-returns-s-DLQ", "", true),
        ("orders", "orders-s-RETRY-s-DLQ", "orders-s-RETRY", true),
        ("orders", "orders", "returns", true),
        ("orders-returns", "orders-returns-s-DLQ", "orders", true),
        ("orders-returns", "orders-returns-s-DLQ", "non-persistent://public/default/orders-returns", true),
    ] {
        let expected = if is_masked { masked(ANN) } else { ANN.to_owned() };
        let outcome = outcome(&[with(pii(), "topic", bound)], topic, (ANN, claims));
        assert_eq!(outcome, expected, "{bound} on {topic} from {claims}");
    }
    let stated = with(pii(), "copies-in", json!([".*-DLQ"]));
    assert_eq!(outcome(&[stated], "orders-returns-s-DLQ", (ANN, "orders-returns")), masked(ANN));
}

#[test]
fn required_filter_on_a_hidden_field_passes_only_the_redacted_retries_of_its_own_subscription() {
    const RETRY: &str = r#"{"id":1}"#;
    let filters = json!([cel("payload.email == 'ann'"), redact(&json!({ "allow": ["id"] }))]);
    let table =
        table(&[json!({ "required": "own", "pattern": "public/default/orders.*", "filters": filters })]);
    for (topic, is_durable, message, expected) in [
        ("orders-s-RETRY", true, (RETRY, "orders"), RETRY),
        ("orders-s-RETRY", true, (RETRY, "upstream"), RETRY),
        ("orders-s-RETRY", true, (ANN, "orders"), RETRY),
        ("orders-s-RETRY", true, (BOB, "orders"), "withhold"),
        ("orders-s-RETRY", false, (RETRY, "orders"), "withhold"),
        ("orders-t-RETRY", true, (RETRY, "orders"), "withhold"),
        ("orders-t-s-RETRY", true, (RETRY, "orders"), "withhold"),
        ("orders-s-DLQ", true, (RETRY, "orders"), "withhold"),
        ("orders", true, (RETRY, ""), "withhold"),
    ] {
        let name = TopicName::new(topic).unwrap();
        let chain =
            table.chain_to_deliver(&name, ("s", is_durable), &table.policy(&name, None), None).unwrap();
        assert_eq!(deliver(&chain, None, &[message]), [expected], "{topic}: {message:?}");
    }
}

#[test]
fn copy_is_not_rejected_for_what_copying_changes() {
    let by_producer = || bound("producer == 'shop'");
    let of_letters = json!({ "topic": "letters", "filters": [cel("producer == 'shop'")] });
    for (binding, source, expected) in [
        (by_producer(), "orders", ANN),
        (by_producer(), "", "reject"),
        (by_producer(), "letters", "reject"),
        (by_producer(), "other/live/orders", "reject"),
        (of_letters, "orders", "reject"),
        (bound("payload.id == 2"), "orders", "reject"),
        (bound("payload.id == 2 && producer == 'shop'"), "orders", "reject"),
        (bound("producer == 'shop' && payload.id == 2"), "orders", "reject"),
        (bound("producer == 'shop' && payload.id == 1"), "orders", ANN),
        (bound("producer == 'shop' || payload.id == 2"), "orders", ANN),
        (bound("!(producer != 'shop' || payload.id == 2)"), "orders", ANN),
        (bound("['shop'].exists(name, name == producer)"), "orders", ANN),
        (with(by_producer(), "required", "shop"), "orders", "withhold"),
        (with(by_producer(), "required", "shop"), "other/live/orders", "reject"),
        (with(bound("payload.email == 'bob'"), "sees", "original"), "orders", "withhold"),
    ] {
        let all = with(with(pii(), "topic", "letters"), "required", "all");
        let bindings = if binding["sees"].is_null() { vec![binding] } else { vec![all, binding] };
        let outcomes = deliver(&chain(&table(&bindings), "letters").unwrap(), None, &[(ANN, source)]);
        assert_eq!(outcomes, [expected], "{bindings:?} from {source}");
    }
}

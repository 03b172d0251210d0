//! Filters behind a redaction, and copies.

use std::sync::Arc;

use serde_json::{Value, json};
use weir_registry::Registry;
use weir_schema::decode::{Format, FormatSpec};
use weir_schema::{Schema, SchemaKind};
use weir_types::{Field, TopicName};

use crate::{Bindings, Chain, Evaluation, Outcome, Worker, builtins};

const ANN: &str = r#"{"id":1,"email":"ann"}"#;
const BOB: &str = r#"{"id":2,"email":"bob"}"#;

fn cel(expression: &str) -> Value {
    json!({ "class": "weir.Cel", "config": { "expression": expression } })
}

fn pii() -> Value {
    let rule = json!({ "path": "email", "action": "keep-last", "count": 0 });
    json!({ "required": "pii", "topic": "orders", "filters": [{ "class": "weir.Redact", "config": { "fields": [rule] } }] })
}

fn with(mut binding: Value, key: &str, value: impl Into<Value>) -> Value {
    binding[key] = value.into();
    binding
}

fn bound(expression: &str) -> Value {
    json!({ "pattern": "public/default/.*", "filters": [cel(expression)] })
}

fn table(bindings: &[Value]) -> Bindings {
    let table = Bindings::new(Registry::with_builtins(builtins()));
    for binding in bindings {
        table.put(serde_json::from_value(with(binding.clone(), "origin", "rest")).unwrap(), []).unwrap();
    }
    table
}

fn chain(table: &Bindings, topic: &str) -> Option<Arc<Chain>> {
    let topic = TopicName::new(topic).unwrap();
    table.chain_to_deliver(&topic, "s", &table.policy(&topic, None), None)
}

/// Takes payloads, each with its source. Returns each delivered payload or the outcome, or the reason for a pause.
fn deliver(chain: &Arc<Chain>, format: Option<&Format>, messages: &[(&str, &str)]) -> Vec<String> {
    let (pinned, mut worker) = (chain.pin(), Worker::default());
    let mut view = pinned.view();
    for (_, source) in messages {
        let mut row = view.row();
        if !source.is_empty() {
            row.property("REAL_TOPIC", source);
        }
    }
    view.fill_text(&Field::Producer, 0, "consumer");
    view.fill_payloads(0, messages.iter().map(|(payload, _)| payload.to_string().into()));
    view.fill_all_properties(0, messages.iter().map(|_| std::iter::empty()));
    view.encodings_mut(0).iter_mut().for_each(|encoding| encoding.format = format);
    let outcomes = match worker.evaluate(&pinned, &view) {
        Evaluation::Completed(outcomes) => outcomes,
        Evaluation::Paused(paused) => return vec![paused.reason.to_string()],
    };
    let rewrites = worker.rewrites();
    let describe = |(row, outcome): (usize, &Outcome)| match (outcome, &rewrites.of(row).payload) {
        (Outcome::Accept | Outcome::Deliver(_), Some(payload)) => {
            String::from_utf8(payload.to_vec()).unwrap()
        }
        (Outcome::Accept | Outcome::Deliver(_), None) => messages[row].0.to_owned(),
        (Outcome::Reject, _) => "reject".to_owned(),
        (Outcome::Withhold(_), _) => "withhold".to_owned(),
        (other, _) => format!("{other:?}"),
    };
    outcomes.iter().enumerate().map(describe).collect()
}

fn masked(payload: &str) -> String {
    payload.replace("ann", "***").replace("bob", "***")
}

#[test]
fn filter_of_a_redacted_value_judges_the_one_that_it_names_or_pauses() {
    let outcomes = |filter: Value| {
        deliver(&chain(&table(&[pii(), filter]), "orders").unwrap(), None, &[(ANN, ""), (BOB, "")])
    };
    let is_ann = || bound("payload.email == 'ann'");
    assert!(
        outcomes(is_ann())[0]
            .starts_with("weir.Cel reads email in the payload, which the required binding pii")
    );
    assert_eq!(outcomes(with(is_ann(), "sees", "output")), ["reject", "reject"]);
    for policy in ["withhold", "discard"] {
        let original = with(with(is_ann(), "sees", "original"), "on-failure", policy);
        assert_eq!(outcomes(original), [&masked(ANN), "reject"]);
    }
}

#[test]
fn other_filter_runs_first_but_passes_no_required_filter_and_lets_no_message_past_the_redaction() {
    let required = json!({ "required": "z", "topic": "orders", "filters": [cel("payload.id > 0")] });
    let opaque = with(required.clone(), "sees", "output");
    // The numbers of messages that reach each step.
    for (bindings, reached) in [
        (vec![pii(), bound("payload.id == 1")], &[1, 3][..]),
        (vec![pii(), with(bound("payload.id == 1"), "on-failure", "deliver")], &[2, 3]),
        (vec![pii(), with(bound("payload.id == 1"), "on-failure", "discard")], &[3, 2]),
        (vec![pii(), bound("has(payload.email) && payload.id == 1")], &[3, 2]),
        (vec![pii(), required, bound("payload.id == 1")], &[1, 3, 2]),
        (vec![pii(), opaque, bound("payload.id == 1")], &[3, 2, 2]),
    ] {
        let chain = chain(&table(&bindings), "orders").unwrap();
        assert_eq!(
            deliver(&chain, None, &[(ANN, ""), (BOB, ""), ("ann", "")]),
            [&masked(ANN), "reject", "withhold"]
        );
        assert_eq!(
            Vec::from_iter(chain.counts.lock().steps.iter().map(|it| it.messages)),
            reached,
            "{bindings:?}"
        );
    }
}

#[test]
fn filter_pauses_if_the_schema_gives_a_redacted_field_the_name_that_it_reads() {
    let fields =
        json!([{ "name": "id", "type": "int" }, { "name": "mail", "aliases": ["email"], "type": "string" }]);
    let data = json!({ "type": "record", "name": "R", "fields": fields }).to_string().into();
    let schema = Some(Arc::new(Schema { kind: SchemaKind::Json, data, ..Schema::default() }));
    let format = Format::new(FormatSpec { writer: schema.clone(), latest: schema, ..FormatSpec::default() });
    let message = r#"{"id":1,"mail":"ann"}"#;
    for (expression, expected) in
        [("payload.mail == 'ann'", "weir.Cel reads mail"), ("payload.id == 1", &masked(message))]
    {
        let chain = chain(&table(&[pii(), bound(expression)]), "orders").unwrap();
        assert!(deliver(&chain, Some(&format), &[(message, "")])[0].starts_with(expected), "{expression}");
    }
}

#[test]
fn alias_never_reads_a_field_that_is_hidden_under_another_name() {
    let aliases = Vec::from_iter((0..40).map(|n| format!("a{n}")).chain(["zip".to_owned()]));
    let fields = json!([{ "name": "id", "type": "int" }, { "name": "code", "aliases": aliases, "type": ["null", "int"] }]);
    let data = json!({ "type": "record", "name": "R", "fields": fields }).to_string();
    let hide = |path| json!({ "fields": [{ "path": path, "action": "remove" }] });
    let allow = |paths: &[&str]| json!({ "allow": paths });
    for (kind, message) in [(SchemaKind::Json, r#"{"id":1,"code":2}"#), (SchemaKind::Avro, "\x02\x02\x04")] {
        let schema = Some(Arc::new(Schema { kind, data: data.clone().into(), ..Schema::default() }));
        let format =
            Format::new(FormatSpec { writer: schema.clone(), latest: schema, ..FormatSpec::default() });
        for (config, name, is_paused) in [
            (hide("code"), "zip", true),
            (allow(&["id", "zip"]), "zip", true),
            (allow(&["id", "code"]), "zip", true),
            (allow(&["id", "code"]), "code", false),
            (allow(&["id", "code", "zip"]), "zip", false),
        ] {
            let required = with(pii(), "filters", json!([{ "class": "weir.Redact", "config": config }]));
            let chain = chain(&table(&[required, bound(&format!("payload.{name} == 2"))]), "orders").unwrap();
            let expected = if is_paused { "weir.Cel reads " } else { message };
            let outcome = &deliver(&chain, Some(&format), &[(message, "")])[0];
            assert!(outcome.starts_with(expected), "{name} behind {config} in {kind}: {outcome}");
        }
    }
}

#[test]
fn paths_that_the_latest_schema_lacks_are_found_without_a_message() {
    let line = json!({ "type": "record", "name": "Line", "fields": [{ "name": "sku", "type": "string" }] });
    let gift = json!({ "type": "record", "name": "Gift", "fields": [{ "name": "note", "type": "string" }] });
    let fields = json!([
        { "name": "minutes", "aliases": ["late"], "type": "int" },
        { "name": "lines", "type": { "type": "array", "items": [line, gift] } },
        { "name": "labels", "type": { "type": "map", "values": "string" } },
        { "name": "tags", "type": { "type": "array", "items": "string" } },
    ]);
    let data = json!({ "type": "record", "name": "R", "fields": fields }).to_string().into();
    let latest = Some(Arc::new(Schema { kind: SchemaKind::Avro, data, ..Schema::default() }));
    for (expression, expected) in [
        ("payload.minutes > 1 && payload.late > 1 && payload.labels.any == '' && 'a' in payload.tags", ""),
        ("payload.lines.exists(l, l.sku == l.note) && payload[key] == 1 && decoded_key.id == 1", ""),
        ("!has(payload.delay) || payload.?home.zip.orValue(0) > 1", "payload.delay payload.home.zip"),
        ("payload.lines.filter(l, has(l.sku)).exists(l, l.price > 1)", "payload.lines[*].price"),
        ("'a.b' in payload || has(payload.minutes.total)", r#"payload.minutes.total payload["a.b"]"#),
    ] {
        let table = table(&[bound(expression)]);
        let chains = ["orders-partition-0", "orders-partition-1", "orders-s-DLQ"].map(|it| chain(&table, it));
        chains.iter().flatten().for_each(|chain| drop(chain.pin()));
        let found = |latest: &Option<Arc<Schema>>| {
            let spec = FormatSpec { latest: latest.clone(), ..FormatSpec::default() };
            let steps = table.missing_paths(|_| Some(spec.clone()));
            Vec::from_iter(steps.into_iter().flat_map(|step| step.paths)).join(" ")
        };
        assert_eq!([&None, &latest, &latest, &None].map(found), ["", expected, expected, ""], "{expression}");
    }
}

#[test]
fn copy_gets_the_bindings_of_its_source_under_any_name_once_a_role_was_exempt() {
    let table = table(&[pii()]);
    assert!(chain(&table, "letters").is_none());
    table.note_exemptions();
    let (first, generation) = (chain(&table, "letters").unwrap(), table.generation());
    assert_eq!(deliver(&first, None, &[(ANN, ""), (BOB, "returns")]), [ANN, BOB]);
    assert_eq!(table.generation(), generation);
    let copies = [(ANN, "orders-partition-1"), (BOB, "")];
    assert_eq!(deliver(&first, None, &copies), ["the bindings have just changed; try again"]);
    assert!(table.generation() > generation);
    assert_eq!(deliver(&chain(&table, "letters").unwrap(), None, &copies), [&masked(ANN), BOB]);
}

#[test]
fn source_narrows_the_coverage_by_name_only_to_another_topic_that_the_name_allows() {
    let table = table(&[pii()]);
    for (topic, source, is_masked) in [
        ("orders-returns-s-DLQ", "orders-returns", false),
        ("orders-returns-s-DLQ", "orders", true),
        ("orders-returns-s-DLQ", "returns", true),
        ("orders-returns-s-DLQ", "", true),
        ("orders-s-RETRY-s-DLQ", "orders-s-RETRY", true),
        ("orders", "returns", true),
    ] {
        let expected = if is_masked { masked(ANN) } else { ANN.to_owned() };
        assert_eq!(
            deliver(&chain(&table, topic).unwrap(), None, &[(ANN, source)]),
            [expected],
            "{topic} from {source}"
        );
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

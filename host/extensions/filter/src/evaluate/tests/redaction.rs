//! Filters behind a redaction, and the views of single subscriptions.

use std::sync::Arc;

use serde_json::{Value, json};
use weir_registry::Registry;
use weir_schema::decode::{Format, FormatSpec};
use weir_schema::{Schema, SchemaKind};
use weir_types::{Field, TopicName};

use crate::{Bindings, Chain, Evaluation, Outcome, Worker, builtins};

pub(super) const ANN: &str = r#"{"id":1,"email":"ann"}"#;
pub(super) const BOB: &str = r#"{"id":2,"email":"bob"}"#;

pub(super) fn cel(expression: &str) -> Value {
    json!({ "class": "weir.Cel", "config": { "expression": expression } })
}

pub(super) fn pii() -> Value {
    let rule = json!({ "path": "email", "action": "keep-last", "count": 0 });
    json!({ "required": "pii", "topic": "orders", "filters": [{ "class": "weir.Redact", "config": { "fields": [rule] } }] })
}

pub(super) fn with(mut binding: Value, key: &str, value: impl Into<Value>) -> Value {
    binding[key] = value.into();
    binding
}

pub(super) fn bound(expression: &str) -> Value {
    json!({ "pattern": "public/default/.*", "filters": [cel(expression)] })
}

pub(super) fn table(bindings: &[Value]) -> Bindings {
    let table = Bindings::new(Registry::with_builtins(builtins()));
    for binding in bindings {
        table.put(serde_json::from_value(with(binding.clone(), "origin", "rest")).unwrap(), []).unwrap();
    }
    table
}

pub(super) fn chain(table: &Bindings, topic: &str) -> Option<Arc<Chain>> {
    let topic = TopicName::new(topic).unwrap();
    table.chain_to_deliver(&topic, ("s", true), &table.policy(&topic, None), None)
}

/// Takes payloads, each with its claims between spaces. Returns each delivered payload or the outcome, or the reason for a pause.
pub(super) fn deliver(chain: &Arc<Chain>, format: Option<&Format>, messages: &[(&str, &str)]) -> Vec<String> {
    let (pinned, mut worker) = (chain.pin(), Worker::default());
    let mut view = pinned.view();
    for (index, (_, sources)) in messages.iter().enumerate() {
        let mut row = view.row();
        sources.split_whitespace().for_each(|source| row.property("REAL_TOPIC", source));
        view.keep_repeated_claims(index, sources.split_whitespace().map(|source| ("REAL_TOPIC", source)));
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

pub(super) fn masked(payload: &str) -> String {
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
fn new_name_never_reads_what_older_json_has_under_a_hidden_name() {
    let [writer, latest] =
        [json!({ "name": "zip" }), json!({ "name": "code", "aliases": ["zip"] })].map(|field| {
            let fields = [json!({ "name": "id", "type": "int" }), with(field, "type", json!("int"))];
            let data = json!({ "type": "record", "name": "R", "fields": fields }).to_string().into();
            Some(Arc::new(Schema { kind: SchemaKind::Json, data, ..Schema::default() }))
        });
    let format = Format::new(FormatSpec { writer, latest, ..FormatSpec::default() });
    let message = r#"{"id":1,"zip":2}"#;
    for (config, expected) in [
        (json!({ "fields": [{ "path": "zip", "action": "remove" }] }), "weir.Cel reads "),
        (json!({ "allow": ["id", "code"] }), "weir.Cel reads "),
        (json!({ "allow": ["id", "code", "zip"] }), message),
    ] {
        let required = with(pii(), "filters", json!([{ "class": "weir.Redact", "config": config }]));
        let chain = chain(&table(&[required, bound("payload.code == 2")]), "orders").unwrap();
        let outcome = &deliver(&chain, Some(&format), &[(message, "")])[0];
        assert!(outcome.starts_with(expected), "{config}: {outcome}");
    }
}

#[test]
fn filter_does_not_reject_a_message_for_a_record_that_an_allow_list_has_hidden() {
    let home = json!({ "type": "record", "name": "Home", "fields": [{ "name": "zip", "type": "int" }] });
    let fields = json!([{ "name": "id", "type": "int" }, { "name": "home", "aliases": ["addr"], "type": ["null", home] }]);
    let data = json!({ "type": "record", "name": "R", "fields": fields }).to_string();
    let config = json!({ "allow": ["id", "home", "addr"] });
    let required = with(pii(), "filters", json!([{ "class": "weir.Redact", "config": config }]));
    for (kind, with_home, without) in [
        (SchemaKind::Json, r#"{"id":1,"home":{"zip":2}}"#, r#"{"id":1,"home":null}"#),
        (SchemaKind::Avro, "\x02\x02\x04", "\x02\x00"),
    ] {
        let schema = Some(Arc::new(Schema { kind, data: data.clone().into(), ..Schema::default() }));
        let format =
            Format::new(FormatSpec { writer: schema.clone(), latest: schema, ..FormatSpec::default() });
        for (expression, expected) in [
            ("payload.?home.orValue(null) != null", ["withhold", "reject"]),
            ("payload.?addr.orValue(null) != null", ["withhold", "reject"]),
            ("payload.id == 2", ["reject", "reject"]),
        ] {
            let chain = chain(&table(&[required.clone(), bound(expression)]), "orders").unwrap();
            let outcomes = deliver(&chain, Some(&format), &[(with_home, ""), (without, "")]);
            assert_eq!(outcomes, expected, "{expression} in {kind}");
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
        let table = table(&[json!({ "topic": "orders", "subscription": "s", "filters": [cel(expression)] })]);
        table.learn_paths();
        let found = |latest: &Option<Arc<Schema>>| {
            let spec = FormatSpec { latest: latest.clone(), ..FormatSpec::default() };
            let steps = table.missing_paths(|_| Some(spec.clone()));
            Vec::from_iter(steps.into_iter().flat_map(|step| step.paths)).join(" ")
        };
        assert_eq!(found(&latest), expected, "{expression} without a consumer");
        let _chains =
            ["orders-partition-0", "orders-partition-1", "orders-s-DLQ"].map(|it| chain(&table, it));
        assert_eq!([&None, &latest, &latest, &None].map(found), ["", expected, expected, ""], "{expression}");
    }
}

#[test]
fn filter_behind_a_searching_rule_fails_only_where_it_reads_a_record() {
    let rule = json!({ "path": "..email", "action": "remove" });
    let searching = with(pii(), "filters", json!([redact(&json!({ "fields": [rule] }))]));
    for (expression, payload, expected) in [
        ("payload.a != payload.b", r#"{"a":1,"b":2,"email":"ann"}"#, r#"{"a":1,"b":2}"#),
        ("payload.a != payload.b", r#"{"a":[1],"b":[1]}"#, "reject"),
        ("payload.a != payload.b", r#"{"a":{"email":"ann"},"b":{"email":"bob"}}"#, "withhold"),
        ("payload.a != payload.b", r#"{"a":[[{"email":"ann"}]],"b":[[{"email":"bob"}]]}"#, "withhold"),
        ("payload.a in payload.b", r#"{"a":1,"b":[1]}"#, r#"{"a":1,"b":[1]}"#),
        ("payload.b.exists(i, i.x == payload.a)", r#"{"a":1,"b":[{"x":2,"email":"ann"}]}"#, "reject"),
        ("payload.b[?payload.a].orValue('') == 'ann'", r#"{"a":"email","b":{"email":"ann"}}"#, "withhold"),
    ] {
        let chain = chain(&table(&[searching.clone(), bound(expression)]), "orders").unwrap();
        assert_eq!(deliver(&chain, None, &[(payload, "")]), [expected], "{expression} on {payload}");
    }
}

pub(super) fn redact(config: &Value) -> Value {
    json!({ "class": "weir.Redact", "config": config })
}

/// Shows subscription `s` only the ids, after a filter on a hidden field.
fn view() -> Value {
    let filters = [cel("payload.email == 'ann'"), redact(&json!({ "allow": ["id"] }))];
    json!({ "pattern": "public/default/.*", "subscription": "s", "filters": filters })
}

#[test]
fn view_changes_only_its_own_subscription_and_follows_the_required_bindings() {
    let (only, topic) = (table(&[view()]), TopicName::new("orders").unwrap());
    let own = chain(&only, "orders").unwrap();
    assert_eq!(deliver(&own, None, &[(ANN, ""), (BOB, "")]), [r#"{"id":1}"#, "reject"]);
    assert!(own.pin().may_rewrite() && only.chain(&topic, "other").is_none());

    let shows_email = json!([cel("payload.email == 'ann'"), redact(&json!({ "allow": ["email"] }))]);
    let of_original = with(with(view(), "filters", shows_email), "sees", "original");
    let behind = chain(&table(&[pii(), of_original]), "orders").unwrap();
    assert_eq!(deliver(&behind, None, &[(ANN, ""), (BOB, "")]), [r#"{"email":"***"}"#, "reject"]);

    let late_filter = json!([redact(&json!({ "allow": ["id"] })), cel("!has(payload.email)")]);
    let late_filter = table(&[with(view(), "filters", late_filter)]);
    let paused = deliver(&chain(&late_filter, "orders").unwrap(), None, &[(ANN, "")]);
    assert!(paused[0].contains("which the subscription's own transform changes"), "{paused:?}");
    assert_eq!(late_filter.conflicts(&[], |_| true, |_, _, _| None).len(), 1);
}

#[test]
fn transform_needs_a_subscription_whose_failures_are_not_delivered() {
    for (binding, reason) in [
        (with(view(), "subscription", Value::Null), "use a required binding (--required NAME)"),
        (with(view(), "on-failure", "deliver"), "cannot be deliver"),
        (with(view(), "copies-in", json!(["a/b/c"])), "only a required binding"),
    ] {
        let refused = table(&[]).put(serde_json::from_value(with(binding, "origin", "rest")).unwrap(), []);
        assert!(refused.as_ref().unwrap_err().to_string().contains(reason), "{refused:?}");
    }
}

#[test]
fn copy_that_holds_a_view_is_not_rejected_for_what_the_view_lacks() {
    const COPY: &str = r#"{"id":1}"#;
    let by_property = json!({ "class": "weir.Sql92", "config": { "expression": "region = 'eu'" } });
    let bare = redact(&json!({ "allow-properties": [] }));
    let own = with(view(), "filters", json!([by_property, bare]));
    let of_orders = json!({ "topic": "orders", "subscription": "s", "filters": [bare] });
    let general = json!({ "pattern": "public/default/.*", "filters": [by_property] });
    let of_letters = json!({ "pattern": "public/default/.*-DLQ", "filters": [by_property] });
    for (bindings, topic, source, expected) in [
        (vec![own.clone()], "orders-s-RETRY", "", COPY),
        (vec![own.clone()], "retries", "orders", COPY),
        (vec![own.clone()], "retries", "other/live/orders", "reject"),
        (vec![with(own.clone(), "sees", "original")], "retries", "orders", COPY),
        (vec![own], "orders", "", "reject"),
        (vec![of_orders.clone(), general.clone()], "retries", "orders", COPY),
        (vec![of_orders.clone(), general.clone()], "retries", "returns", "reject"),
        (vec![of_orders.clone(), general.clone()], "orders-s-DLQ", "orders", COPY),
        (vec![of_orders.clone(), general], "orders-t-DLQ", "", "reject"),
        (vec![of_orders, of_letters], "orders-s-DLQ", "orders", "reject"),
    ] {
        let outcomes = deliver(&chain(&table(&bindings), topic).unwrap(), None, &[(COPY, source)]);
        assert_eq!(outcomes, [expected], "{bindings:?} on {topic}");
    }
}

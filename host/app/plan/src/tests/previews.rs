//! The rules for previews in `docs/changes.md` and `DESIGN.md`.

use serde_json::{Value, json};
use weir_filter::Change;
use weir_model::{BindingPreview, ChangePreview, SubscriptionChange, VerdictCounts};

use super::{
    Site, TOPIC, assert_mentions, assert_refused, binding, bound, cel, mask, redact, required, with,
};
use crate::ErrorKind::{Conflict, Forbidden, Invalid, NotFound, Precondition, Unavailable};
use crate::PlanResult;
use crate::manifest::Options;
use crate::preview::{self, PreviewParams};

const OF_SHOP: &str = "payload.email.indexOf('@shop') > 0";
const IN_EU: &str = "properties.region == 'eu'";

/// Fails on the third order.
const LARGE: &str = "payload.amount > 1";

fn sql(expression: &str) -> Value {
    json!({ "class": "weir.Sql92", "config": { "expression": expression } })
}

fn exempting(binding: Value, role: &str) -> Value {
    with(binding, "except-roles", vec![role])
}

fn seeing(value: &str, filter: Value) -> Value {
    with(bound(filter), "sees", value)
}

fn with_preview() -> Options {
    serde_json::from_value(json!({ "preview": true })).unwrap()
}

#[track_caller]
fn row<'a>(preview: &'a ChangePreview, subscription: &str) -> &'a SubscriptionChange {
    let found = preview.subscriptions.iter().find(|row| row.subscription.as_deref() == Some(subscription));
    found.unwrap_or_else(|| panic!("{subscription} is not in {preview:#?}"))
}

impl Site {
    /// Starts with three orders and the subscription `s`.
    fn with_orders(bindings: &[Value]) -> Self {
        let site = Self::with_bindings(&Vec::from_iter(bindings.iter().map(binding)));
        let mut topic = site.cluster.topic(TOPIC);
        topic.publish("order-1", "eu", &json!({ "email": "ann@shop", "amount": 1 }));
        topic.publish("order-2", "us", &json!({ "email": "bob@shop", "amount": 2 }));
        topic.publish("order-3", "eu", &json!({ "email": "eve@else" }));
        topic.subscription("s");
        drop(topic);
        site
    }

    fn preview_changes(&self, changes: Vec<Change>) -> ChangePreview {
        let params = PreviewParams { count: None, timeout: None };
        self.runtime.block_on(preview::of_bindings(&self.requester, changes, params)).unwrap()
    }

    fn preview(&self, request: &Value) -> ChangePreview {
        self.preview_changes(vec![Change::set(binding(request))])
    }

    fn dry_run(&self, request: &Value, count: Option<usize>) -> PlanResult<BindingPreview> {
        let params = PreviewParams { count, timeout: None };
        self.runtime.block_on(preview::dry_run(&self.requester, binding(request), params))
    }
}

#[test]
fn likely_mistake_gets_a_warning() {
    let pii = || mask("email", 2);
    for (present, planned, warning) in [
        (None, bound(cel(IN_EU)), None),
        (None, bound(cel("false")), Some("rejects all")),
        (Some(bound(cel(IN_EU))), bound(cel("false")), Some("accepted any more")),
        (None, bound(cel(LARGE)), Some("newly fail on 1 ")),
        (Some(bound(cel(LARGE))), with(bound(cel(LARGE)), "on-failure", "discard"), Some("be discarded")),
        (None, bound(json!("demo.Missing")), Some("would pause")),
        // Transforms
        (None, pii(), None),
        (None, mask("ssn", 2), Some("ssn matches none")),
        (None, mask("region", 2), Some("there is \"property region\"")),
        (Some(bound(cel(IN_EU))), pii(), None),
        (Some(seeing("output", cel(OF_SHOP))), pii(), Some("newly reject 2 ")),
        (Some(seeing("output", cel("payload.email.indexOf('ann') < 0"))), pii(), Some("newly accept 1 ")),
        (Some(seeing("original", cel(OF_SHOP))), pii(), None),
        (Some(pii()), bound(cel("has(payload.email)")), None),
    ] {
        let site = Site::with_orders(present.as_slice());
        let before = site.instance().bindings.list();
        let preview = site.preview(&planned);
        assert_mentions(&preview.warnings, warning);
        assert_mentions(&preview.unexamined, None);
        assert_eq!(site.instance().bindings.list(), before);
    }
}

#[test]
fn advice_is_no_objection() {
    let rare = || required(redact(json!({ "path": "ssn", "action": "remove", "optional": true })));
    let view = || with(bound(redact(json!({ "path": "email", "action": "remove" }))), "subscription", "s");
    for (planned, advice) in [
        (with(bound(cel("true")), "topic", "acme/shop/none"), "does not exist"),
        (bound(sql("test IS NULL")), "property \"test\""),
        (bound(sql("amount IS NULL")), "payload.amount"),
        (bound(cel("!has(payload.emails)")), "but there is payload.email"),
        (bound(cel("!has(payload.after)")), "no recent message has payload.after"),
        (bound(cel("properties.region >= '10000'")), "compared as text"),
        (rare(), "matches none"),
        (rare(), "changes none"),
        (view(), "protects nothing"),
    ] {
        let preview = Site::with_orders(&[]).preview(&planned);
        assert_mentions(&preview.advice, Some(advice));
        assert_eq!(preview.objections().chain(&preview.misdirected).count(), 0, "{preview:#?}");
    }
}

#[test]
fn renamed_or_stricter_required_binding_is_no_objection() {
    let rules = |config: Value| required(json!({ "class": "weir.Redact", "config": config }));
    let (email, phone) = (
        json!({ "path": "email", "action": "remove" }),
        json!({ "path": "phone", "action": "remove", "optional": true }),
    );
    let pii = rules(json!({ "fields": [email] }));
    let renamed = vec![
        Change::remove(binding(&pii).id()),
        Change::set(binding(&with(pii.clone(), "required", "privacy"))),
    ];
    assert_eq!(
        Site::with_orders(std::slice::from_ref(&pii)).preview_changes(renamed).objections().count(),
        0
    );

    let site = Site::with_orders(&[with(pii.clone(), "on-failure", "pause")]);
    site.cluster.topic(TOPIC).publish("order-4", "eu", &json!({ "Email": "joe@shop" }));
    let stricter = rules(json!({ "fields": [email, phone], "ignore-case": true }));
    assert_mentions(&site.preview(&stricter).warnings, None);
    assert_eq!(row(&site.preview(&rules(json!({ "fields": [phone] }))), "s").revealed.messages, 4);
    site.cluster.topic(TOPIC).entries.clear();
    assert_mentions(&site.preview(&stricter).unexamined, None);
}

#[test]
fn rule_with_the_prefix_of_cel_needs_force_like_a_misspelt_one() {
    for (path, meant) in
        [("emial", true), ("payload.email", true), ("payload.emial", true), ("payload.ssn", false)]
    {
        let preview = Site::with_orders(&[]).preview(&mask(path, 2));
        assert_mentions(&preview.misdirected, meant.then_some("there is \"email\""));
    }
    // Debezium has such a field.
    let site = Site::with_orders(&[]);
    site.cluster.topic(TOPIC).publish("order-4", "eu", &json!({ "payload": { "id": 1 } }));
    assert_mentions(&site.preview(&mask("payload.email", 2)).misdirected, None);
}

#[test]
fn first_preview_of_a_topic_with_a_claim_has_verdicts() {
    const OTHER: &str = "persistent://acme/shop/invoices";
    let pii = with(
        required(redact(json!({ "path": "email", "action": "remove" }))),
        "except-roles",
        json!(["billing"]),
    );
    let site = Site::with_orders(&[pii]);
    let mut topic = site.cluster.topic(OTHER);
    topic.publish_with(
        "1",
        weir_wire::pulsar::command::KeyValue::new("REAL_TOPIC", TOPIC),
        &json!({ "total": 1 }),
    );
    topic.subscription("s");
    drop(topic);
    let preview = site.preview(&with(bound(cel("payload.total == 1")), "topic", OTHER));
    assert_eq!(row(&preview, "s").after.accepted, 1, "{preview:#?}");
}

#[test]
fn removal_of_a_view_changes_messages_but_reveals_nothing() {
    let view = with(bound(redact(json!({ "path": "email", "action": "remove" }))), "subscription", "s");
    let removal = vec![Change::remove(binding(&view).id())];
    let preview = Site::with_orders(&[view]).preview_changes(removal);
    assert_eq!((row(&preview, "s").different, row(&preview, "s").revealed.messages), (3, 0));
    assert_mentions(&preview.warnings, None);
}

#[test]
fn required_binding_whose_pattern_misses_its_topics_needs_force() {
    for (pattern, meant) in [
        ("ord.*", Some("write acme/shop/ord.*")),
        ("shop/ord.*", Some("write acme/shop/ord.*")),
        ("persistent://ord.*", Some("write acme/shop/ord.*")),
        ("acme/ord.*", Some("write acme/shop/ord.*")),
        ("acme/shop/ord*", Some("write acme/shop/ord.*")),
        ("acme/shop/new.*", None),
    ] {
        let binding = json!({ "required": "pii", "pattern": pattern, "filters": [cel("true")] });
        assert_mentions(&Site::with_orders(&[]).preview(&binding).misdirected, meant);
    }
    let mut site = Site::with_orders(&[]);
    site.requester.instance.is_rocketmq_gateway_only = true;
    assert_mentions(&site.preview(&mask("email", 2)).misdirected, Some("only for RocketMQ"));
}

#[test]
fn change_is_refused_if_a_filter_would_read_a_redacted_value() {
    let remove = |key: &str, name: &str| json!({ key: name, "action": "remove" });
    for (filter, rule, is_refused) in [
        (sql("region = 'eu'"), remove("property", "region"), true),
        (sql("region = 'eu'"), remove("property", "Region"), true),
        (sql("region = 'eu'"), json!({ "property": "region", "action": "keep-last", "count": 9 }), true),
        (sql("region = 'eu'"), remove("property", "phone"), false),
        (sql("region = 'eu'"), remove("path", "region"), false),
        (cel(IN_EU), remove("property", "region"), true),
        (cel(OF_SHOP), remove("path", "email"), true),
        (cel(OF_SHOP), remove("path", "amount"), false),
    ] {
        let force = serde_json::from_value(json!({ "force": true, "allow-rejects": true })).unwrap();
        let on = |pattern, filter| json!({ "pattern": pattern, "filters": [filter] });
        let pii = required(redact(rule.clone()));
        let later = with(required(filter.clone()), "required", "z");
        let everywhere = with(on("other/.*", redact(rule)), "required", "pii");
        for pair in [
            [bound(filter.clone()), pii.clone()],
            [on("acme/.*", filter.clone()), pii.clone()],
            [later, pii.clone()],
            [on("other/live/a.*", filter.clone()), everywhere],
        ] {
            for (present, planned) in [(0, 1), (1, 0)] {
                let applied = Site::with_orders(&pair[present..=present])
                    .apply(&force, &json!({ "bindings": [pair[planned]] }));
                match is_refused {
                    true => assert_refused(applied, Conflict, "or with --sees output"),
                    false => drop(applied.unwrap()),
                }
            }
        }
        for value in ["original", "output"] {
            Site::with_orders(&[])
                .apply(&force, &json!({ "bindings": [seeing(value, filter.clone()), pii] }))
                .unwrap();
        }
    }
}

#[test]
fn filter_of_an_exempt_role_and_one_that_is_paused_already_refuse_no_change() {
    let (pii, own) = (exempting(mask("email", 2), "billing"), with(bound(cel(OF_SHOP)), "subscription", "s"));
    for (role, is_refused) in [(None, true), (Some("analyst"), true), (Some("billing"), false)] {
        let site = Site::with_orders(std::slice::from_ref(&pii));
        site.cluster.topic(TOPIC).subscription("s").assigned_role = role;
        assert_eq!(
            site.apply(&Options::default(), &json!({ "bindings": [own] })).is_err(),
            is_refused,
            "{role:?}"
        );
    }
    let site = Site::with_orders(&[pii, own]);
    site.apply(&Options::default(), &json!({ "bindings": [exempting(mask("email", 1), "billing")] }))
        .unwrap();
}

#[test]
fn only_a_superuser_changes_a_binding_that_sees_the_original() {
    let original = seeing("original", cel(OF_SHOP));
    for (present, planned) in [(None, &original), (Some(original.clone()), &bound(cel("true")))] {
        let mut site = Site::with_orders(present.as_slice());
        site.act_as_tenant();
        let options = serde_json::from_value(json!({ "tenant": "acme" })).unwrap();
        assert_refused(
            site.apply(&options, &json!({ "bindings": [planned] })),
            Forbidden,
            "only a superuser",
        );
        assert_refused(site.dry_run(planned, None), Forbidden, "only a superuser");
    }
    let of_tenant = seeing("original", json!("my.Class@acme"));
    assert_refused(
        Site::with_orders(&[]).try_bind(&of_tenant),
        crate::ErrorKind::Malformed,
        "cannot see the original",
    );
}

#[test]
fn mask_that_stops_a_consumers_filter_or_makes_one_reject_is_applied_only_if_that_is_allowed() {
    for (stated, reason) in [
        ("cel:payload.email != ''", "put output: before"),
        ("output:cel:payload.email.endsWith('@shop')", "would newly reject 2 of the recent messages (3)"),
    ] {
        let (site, manifest) = (Site::with_orders(&[]), json!({ "bindings": [mask("email", 2)] }));
        site.cluster.topic(TOPIC).subscription("s").filter = Some(stated);
        assert_refused(site.apply(&Options::default(), &manifest), Precondition, reason);
        assert_eq!(site.instance().bindings.list().len(), 0);
        site.apply(&serde_json::from_value(json!({ "allow-rejects": true })).unwrap(), &manifest).unwrap();
    }
}

#[test]
fn rule_whose_name_the_messages_have_in_another_spelling_needs_force() {
    let remove = |key: &str, name: &str| json!({ key: name, "action": "remove" });
    for (rules, similar) in [
        (vec![remove("path", "emial")], Some("there is \"email\"")),
        (vec![remove("property", "regoin")], Some("there is \"property region\"")),
        (vec![with(remove("path", "emial"), "optional", true)], None),
        (vec![remove("path", "emails"), remove("path", "email")], None),
        (vec![remove("path", "passport")], None),
    ] {
        let site = Site::with_orders(&[]);
        let pii = required(json!({ "class": "weir.Redact", "config": { "fields": rules } }));
        let apply =
            |options: &Options, binding: &Value| site.apply(options, &json!({ "bindings": [binding] }));
        if let Some(similar) = similar {
            assert_refused(apply(&Options::default(), &pii), Precondition, similar);
        }
        apply(&serde_json::from_value(json!({ "force": similar.is_some() })).unwrap(), &pii).unwrap();
        apply(&Options::default(), &with(pii, "except-roles", json!(["audit"]))).unwrap();
    }
}

#[test]
fn messages_that_would_show_more_are_counted_without_their_values() {
    let pii = |shown, role| exempting(mask("email", shown), role);
    for (present, planned, revealed) in [
        (pii(2, "billing"), Some(pii(1, "billing")), 0),
        (pii(2, "billing"), Some(pii(3, "billing")), 3),
        (pii(2, "billing"), Some(pii(2, "analyst")), 3),
        (pii(2, "billing"), None, 3),
        (required(cel(IN_EU)), Some(required(cel("true"))), 1),
        (required(cel(LARGE)), Some(required(cel("true"))), 2),
    ] {
        let site = Site::with_orders(std::slice::from_ref(&present));
        let change = match &planned {
            Some(planned) => Change::set(binding(planned)),
            None => Change::remove(binding(&present).id()),
        };
        let preview = site.preview_changes(vec![change]);
        let most = preview.subscriptions.iter().map(|row| row.revealed.messages).max();
        assert_eq!(most, Some(revealed), "{present} to {planned:?}");
        assert_mentions(&preview.warnings, (revealed > 0).then_some("hidden now"));
        assert!(!json!(preview).to_string().contains("@shop"));
    }
}

#[test]
fn ending_a_pause_reveals_only_if_a_required_binding_changes() {
    let pii = required(redact(json!({ "path": "email", "action": "remove" })));
    let paused = bound(cel(OF_SHOP));
    for (change, revealed) in
        [(Change::set(binding(&bound(cel(IN_EU)))), 0), (Change::remove(binding(&pii).id()), 2)]
    {
        let preview = Site::with_orders(&[paused.clone(), pii.clone()]).preview_changes(vec![change]);
        let row = row(&preview, "s");
        assert_eq!((row.before.accepted, row.after.accepted, row.revealed.messages), (0, 2, revealed));
        assert_mentions(&preview.warnings, (revealed > 0).then_some("hidden now"));
    }
}

#[test]
fn paused_retry_topic_reveals_what_the_binding_of_its_source_stops_hiding() {
    const RETRY: &str = "persistent://acme/shop/app-s-RETRY";
    let of_retries = |filter| with(bound(filter), "topic", RETRY);
    let without = |path: &str| {
        with(required(redact(json!({ "path": path, "action": "remove" }))), "copies-in", json!([RETRY]))
    };
    let site = Site::with_orders(&[without("phone"), of_retries(json!("demo.Missing"))]);
    let mut topic = site.cluster.topic(RETRY);
    let source = weir_wire::pulsar::command::KeyValue::new("REAL_TOPIC", TOPIC);
    topic.publish_with("order-1", source, &json!({ "phone": "555-0101" }));
    topic.subscription("retries");
    drop(topic);
    let changes = [without("email"), of_retries(cel("true"))].map(|it| Change::set(binding(&it)));
    assert_eq!(row(&site.preview_changes(changes.into()), "retries").revealed.messages, 1);
}

#[test]
fn hidden_value_that_stays_visible_needs_force() {
    type Case = (fn(u32) -> (String, Value), Option<&'static str>);
    let cases: [Case; 10] = [
        (
            |n| {
                (
                    n.to_string(),
                    json!({ "email": format!("Joe{n}@shop"), "seen": { format!("joe{n}@shop"): true } }),
                )
            },
            Some("a name in seen has"),
        ),
        (
            |n| (n.to_string(), json!({ "id": n, "email": "joe@shop", "before": "?to=joe%40shop" })),
            Some("before has"),
        ),
        (
            |n| {
                (
                    n.to_string(),
                    json!({ "email": (["Victoria", "Anna", "Berta", "Clara"][n as usize]), "city": "Victoria" }),
                )
            },
            None,
        ),
        (
            |n| (format!("eu/joe{n}@shop"), json!({ "email": format!("joe{n}@shop") })),
            Some("(7), the key has"),
        ),
        (
            |n| {
                (
                    n.to_string(),
                    json!({ "email": format!("joe{n}@shop"), "log": [format!("by joe{n}@shop.")] }),
                )
            },
            Some("log[*] has"),
        ),
        (
            |n| (n.to_string(), json!({ "email": "joe@shop", "tags": { "user.email": "joe@shop" } })),
            Some(r#"tags["user.email"] has"#),
        ),
        (
            |n| {
                (
                    n.to_string(),
                    json!({ "email": format!("joe{n}@shop"), "other": format!("billyjoe{n}@shop") }),
                )
            },
            None,
        ),
        // Short or constant values.
        (|n| (n.to_string(), json!({ "email": n.to_string(), "id": n })), None),
        (|n| (n.to_string(), json!({ "email": format!("n/a {n}"), "note": "n/a 1" })), None),
        (|n| (n.to_string(), json!({ "id": n, "email": "not provided", "phone": "not provided" })), None),
    ];
    for (message, place) in cases {
        let site = Site::with_orders(&[]);
        (0..4)
            .map(message)
            .for_each(|(key, payload)| site.cluster.topic(TOPIC).publish(&key, "eu", &payload));
        let preview = site.preview(&mask("email", 0));
        assert_mentions(&preview.misdirected, place);
        assert!(preview.warnings.is_empty() && !json!(preview).to_string().contains("@shop"), "{preview:#?}");
    }

    // An allow list hides an id that is also the key.
    let site = Site::with_orders(&[]);
    site.cluster.topic(TOPIC).publish("order-0004", "eu", &json!({ "id": "order-0004", "amount": 1 }));
    let preview =
        site.preview(&required(json!({ "class": "weir.Redact", "config": { "allow": ["amount"] } })));
    assert_mentions(&preview.misdirected, None);
    assert_mentions(&preview.advice, Some("the key has a value"));

    // Another required binding hides the other place.
    let site = Site::with_orders(&[with(mask("copy", 0), "required", "z")]);
    site.cluster.topic(TOPIC).publish("k", "eu", &json!({ "email": "joe@shop", "copy": "joe@shop" }));
    assert_mentions(&site.preview(&mask("email", 0)).misdirected, None);
}

#[test]
fn each_subscription_is_compared_with_its_whole_chain() {
    let of = |name, expression| with(seeing("output", cel(expression)), "subscription", name);
    let site = Site::with_orders(&[of("bound", OF_SHOP), of("missing", OF_SHOP)]);
    site.cluster.topic(TOPIC).subscription("bound");
    site.cluster.topic(TOPIC).subscription("stated").filter =
        Some("output:cel:payload.email.indexOf('ann') == 0");
    let preview = site.preview(&mask("email", 2));
    for (name, exists, lost) in [
        ("s", true, &[][..]),
        ("bound", true, &["5:1:-1", "5:0:-1"]),
        ("stated", true, &["5:0:-1"]),
        ("missing", false, &["5:1:-1", "5:0:-1"]),
    ] {
        let row = row(&preview, name);
        assert_eq!((row.exists, row.no_longer_accepted), (exists, lost.len() as u64), "{name}");
        assert_eq!(row.newly_rejected.ids, lost, "{name}");
    }
    assert_eq!(preview.subscriptions.iter().filter(|row| row.subscription.is_none()).count(), 1);

    // A filter is still affected by the transform if its binding changes in another way.
    let both = [mask("email", 2), with(of("bound", OF_SHOP), "on-failure", "pause")];
    let preview = site.preview_changes(both.iter().map(|request| Change::set(binding(request))).collect());
    let start = format!("subscription bound of {TOPIC}");
    assert!(preview.warnings.iter().any(|text| text.contains(&start) && text.contains("newly reject 2 ")));
}

#[test]
fn changed_class_is_previewed_on_the_consumer_filters_that_name_it() {
    let site = Site::with_orders(&[]);
    let manifest = |tags| json!({ "extensions": [{ "class": "weir.Tag", "config": { "expression": tags, "property": "region" } }] });
    site.apply(&Options::default(), &manifest("eu || us")).unwrap();
    site.cluster.topic(TOPIC).subscription("stated").filter = Some("weir.Tag");
    let preview = site.draft(&with_preview(), &manifest("eu")).unwrap().plan.preview.unwrap();
    assert_eq!(preview.subscriptions.len(), 1);
    assert_eq!(row(&preview, "stated").newly_rejected.ids, ["5:1:-1"]);
}

#[test]
fn override_and_missing_retention_are_reported_but_no_objection() {
    let site = Site::with_orders(&[json!({ "pattern": "acme/shop/.*", "filters": [cel("true")] })]);
    let preview = site.preview(&bound(cel(IN_EU)));
    assert_mentions(&preview.overrides, Some("acme/shop/.*"));
    assert_mentions(&preview.advice, Some("set-retention acme/shop"));
    assert_eq!(preview.objections().count(), 0);
}

#[test]
fn subscription_that_does_not_exist_gets_advice_but_no_objection() {
    let site = Site::with_orders(&[]);
    site.cluster.topic(TOPIC).subscription("urgent");
    site.cluster.topic("acme/shop/returns-partition-0").subscription("audit");
    site.cluster.topic("acme/shop/returns-partition-1").subscription("refunds");
    let of_subscriptions = |mut advice: Vec<String>| {
        advice.retain(|text| !text.contains("retention"));
        advice
    };
    for (key, target, subscription, expected) in [
        (
            "topic",
            TOPIC,
            Some("urgnet"),
            Some("does not exist on persistent://acme/shop/orders; did you mean urgent?"),
        ),
        ("topic", TOPIC, Some("refunds"), Some("once a consumer creates it")),
        ("topic", TOPIC, Some("urgent"), None),
        ("topic", TOPIC, None, None),
        ("topic", "acme/shop/returns", Some("refunds"), None),
        ("pattern", "acme/shop/.*", Some("refund"), Some("pattern acme/shop/.*; did you mean refunds?")),
        ("pattern", "acme/shop/o.*", Some("refunds"), Some("subscription refunds does not exist")),
        ("pattern", "acme/shop/.*", Some("refunds"), None),
    ] {
        let request = json!({ key: target, "subscription": subscription, "filters": [cel("true")] });
        let preview = site.preview(&request);
        assert_eq!(preview.objections().count(), 0, "{preview:#?}");
        let plan = site.draft(&with_preview(), &json!({ "bindings": [request] })).unwrap().plan;
        for advice in
            [preview.advice, plan.preview.unwrap().advice, site.dry_run(&request, None).unwrap().advice]
        {
            assert_mentions(&of_subscriptions(advice), expected);
        }
    }

    *site.cluster.is_down.lock() = true;
    let preview = site.preview(&with(bound(cel("true")), "subscription", "urgnet"));
    assert_mentions(&of_subscriptions(preview.advice), None);
}

#[test]
fn consumers_that_a_new_exemption_divides_would_be_refused() {
    for (assigned_role, refused) in
        [(None, [true, true]), (Some("analyst"), [false, true]), (Some("billing"), [true, false])]
    {
        let site = Site::with_orders(&[]);
        let consumers = [("one", Some("analyst")), ("two", Some("billing"))];
        site.cluster.topic(TOPIC).subscription("s").consumers = consumers.into();
        site.cluster.topic(TOPIC).subscription("s").assigned_role = assigned_role;
        let warnings = site.preview(&exempting(required(cel("true")), "billing")).warnings.concat();
        let found = consumers.map(|(name, _)| warnings.contains(&format!("{name:?} would be refused")));
        assert_eq!(found, refused, "{assigned_role:?}: {warnings}");
    }
}

#[test]
fn counts_cannot_confirm_a_guess_at_a_value_that_is_hidden_from_the_caller() {
    let mut site = Site::with_orders(&[exempting(mask("email", 2), "billing")]);
    site.cluster.topic(TOPIC).subscription("s").assigned_role = Some("billing");
    let guess = with(seeing("output", cel("payload.email == 'ann@shop'")), "subscription", "s");
    assert_eq!(row(&site.preview(&guess), "s").after.accepted, 1);
    site.act_as_tenant();
    let preview = site.preview(&guess);
    assert_eq!(row(&preview, "s").after.accepted, 0);
    assert_mentions(&preview.unexamined, Some("gets originals"));
}

#[test]
fn what_cannot_be_examined_is_named() {
    const VOLATILE: &str = "non-persistent://acme/shop/orders";
    fn connect(site: &Site, roles: &[Option<&'static str>]) {
        let consumers = ["one", "two"].into_iter().zip(roles.iter().copied());
        site.cluster.topic(TOPIC).subscription("s").consumers = consumers.collect();
    }
    let by_role = || bound(cel("role == 'billing'"));
    let exempt = || exempting(mask("email", 2), "billing");
    type Case = (fn(&Site), Value, Option<&'static str>);
    let cases: [Case; 9] = [
        (|site| connect(site, &[Some("billing")]), by_role(), None),
        (|site| connect(site, &[]), by_role(), Some("there are 0")),
        (|site| connect(site, &[Some("billing"); 2]), by_role(), Some("there are 2")),
        (|site| connect(site, &[Some("billing"); 2]), exempt(), None),
        (|site| connect(site, &[Some("billing"), None]), exempt(), Some("connected elsewhere")),
        (|site| *site.cluster.is_down.lock() = true, bound(cel("true")), Some("the cluster is down")),
        (
            |site| site.cluster.topic(TOPIC).entries.push("junk".into()),
            bound(cel("true")),
            Some("be decoded"),
        ),
        (
            |site| site.cluster.topic(VOLATILE).subscription("s").is_shared = true,
            with(bound(cel("true")), "topic", VOLATILE),
            Some("non-persistent topic"),
        ),
        (
            |site| {
                site.bind(&mask("email", 1));
                site.cluster.topic(TOPIC).entries.clear();
            },
            mask("email", 9),
            Some("hide less"),
        ),
    ];
    for (prepare, planned, gap) in cases {
        let site = Site::with_orders(&[]);
        prepare(&site);
        assert_mentions(&site.preview(&planned).unexamined, gap);
    }
}

#[test]
fn lifting_a_required_binding_gets_a_warning_even_without_messages() {
    let site = Site::with_orders(&[mask("email", 2)]);
    site.cluster.topic(TOPIC).entries.clear();
    let removal = Change::remove(binding(&mask("email", 2)).id());
    assert_mentions(&site.preview_changes(vec![removal]).warnings, Some("no longer apply"));
}

#[test]
fn preview_of_too_many_topics_names_what_it_leaves_out_and_stays_small() {
    let tag = json!({ "class": "weir.Tag", "config": { "expression": "a" } });
    let bindings = Vec::from_iter((0..1010).map(|n| json!({ "topic": format!("t{n}"), "filters": [tag] })));
    let plan = Site::new().draft(&with_preview(), &json!({ "bindings": bindings })).unwrap().plan;
    let preview = plan.preview.unwrap();
    // Five of the ten are named.
    assert_mentions(&preview.unexamined, Some("and 5 more: a preview stops after 1000 topics"));
    assert!(json!(preview).to_string().len() < 20_000);
    assert_eq!(plan.verdicts.len(), 1010);
}

#[test]
fn dry_run_counts_the_verdicts_of_each_filter_on_the_newest_messages() {
    let site = Site::new();
    for region in ["eu", "us"] {
        site.cluster.topic(&format!("{TOPIC}-partition-1")).publish("k", region, &json!({}));
    }
    for amount in 0..10 {
        let mut partition = site.cluster.topic(&format!("{TOPIC}-partition-0"));
        partition.publish("k", ["us", "eu"][amount % 2], &json!({ "amount": amount }));
    }
    let large = || cel("payload.amount > 7");
    let chain = |first, second| with(bound(Value::Null), "filters", vec![first, second]);
    let lenient = with(chain(large(), cel(IN_EU)), "on-failure", "deliver");
    // The accepted, rejected and failed messages of the binding, and then of each filter.
    for (request, count, expected) in [
        (bound(large()), None, &[[2, 8, 2], [2, 8, 2]][..]),
        (bound(large()), Some(3), &[[2, 1, 0], [2, 1, 0]]),
        (json!({ "pattern": "acme/shop/ord.*", "filters": [large()] }), None, &[[2, 8, 2], [2, 8, 2]]),
        (chain(sql("region = 'eu'"), large()), None, &[[1, 10, 1], [6, 6, 0], [1, 4, 1]]),
        (lenient, None, &[[1, 10, 1], [2, 8, 2], [2, 2, 0]]),
    ] {
        let result = site.dry_run(&request, count).unwrap();
        let all = [result.counts].into_iter().chain(result.filters.iter().map(|filter| filter.counts));
        let counts = all.map(|VerdictCounts { accepted, rejected, failed, .. }| [accepted, rejected, failed]);
        assert_eq!(Vec::from_iter(counts), expected, "{request}");
    }
}

#[test]
fn dry_run_that_can_evaluate_no_message_is_refused() {
    let site = Site::with_orders(&[]);
    let of_topic = |topic| with(bound(cel("true")), "topic", topic);
    for (request, kind, fragment) in [
        (bound(json!("demo.None")), Invalid, "demo.None"),
        (bound(cel("payload.>")), Invalid, "weir.Cel"),
        (of_topic("acme/shop/none"), NotFound, "acme/shop/none"),
        (of_topic("acme/shop/__change_events"), Conflict, "system topic"),
        (of_topic("non-persistent://acme/shop/t"), Conflict, "stores no messages"),
    ] {
        assert_refused(site.dry_run(&request, None), kind, fragment);
    }
    *site.cluster.is_down.lock() = true;
    assert_refused(site.dry_run(&of_topic(TOPIC), None), Unavailable, "the cluster is down");
}

use serde_json::json;
use weir_registry::Builtin;
use weir_types::{CallFailure, MessageFilter, Messages, Verdict};

use super::*;
use crate::binding::{FilterRef, MAX_FILTERS, MAX_PATTERN_BYTES, OnFailure};

struct AcceptAll;

impl MessageFilter for AcceptAll {
    fn evaluate(
        &mut self,
        _: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        verdicts.extend(rows.iter().map(|_| Verdict::Accept));
        Ok(())
    }
}

fn class(name: &str) -> ClassName {
    ClassName::new(name).unwrap()
}

fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

fn table() -> Bindings {
    let builtin = Builtin::filter(class("test.A"), vec![], |_| Ok(Box::new(AcceptAll))).with_schema(json!({
        "type": "object", "properties": { "minutes": { "type": "integer" } }, "additionalProperties": false
    }));
    Bindings::new(Registry::with_builtins(vec![builtin]))
}

/// Returns a binding with one filter of class `name`, which identifies it in assertions.
fn binding(target: Target, subscription: Option<&str>, name: &str) -> Binding {
    Binding {
        target,
        subscription: subscription.map(str::to_owned),
        filters: vec![FilterRef { class: class(name), config: None }],
        on_failure: OnFailure::Withhold,
        all_consumers: false,
        required: None,
        except_roles: Vec::new(),
        copies_in: Vec::new(),
        no_copies_in: Vec::new(),
        sees: None,
        origin: Origin::Rest,
    }
}

fn exact(name: &str) -> Target {
    Target::Topic(topic(name))
}

fn pattern(text: &str) -> Target {
    Target::Pattern(text.to_owned())
}

#[track_caller]
fn check(table: &Bindings, name: &str, subscription: &str, expected: Option<&str>) {
    let chain = table.chain(&topic(name), subscription);
    let found = chain.as_ref().map(|chain| chain.binding().filters[0].class.as_str());
    assert_eq!(found, expected, "{name} {subscription}");
}

#[test]
fn tenants_binding_does_not_stand_in_for_a_superusers() {
    let table = table();
    for (name, target) in [("pii", "a/b/source"), ("copy", "a/b/guarded"), ("pii@a", "a/b/own")] {
        let required = Some(name.to_owned().try_into().unwrap());
        table.put(Binding { required, ..binding(exact(target), None, "test.A") }, []).unwrap();
    }
    let escapes = |source, target| table.required_only_of(&topic(source), &topic(target)).is_some();
    assert!(escapes("a/b/source", "a/b/own") && escapes("a/b/source", "a/b/unbound"));
    assert!(!escapes("a/b/source", "a/b/guarded") && !escapes("a/b/own", "a/b/guarded"));
}

#[test]
fn most_specific_binding_wins() {
    let table = table();
    for (target, subscription, name) in [
        (exact("a/b/orders"), Some("late"), "exact-late"),
        (exact("a/b/orders"), None, "exact-all"),
        (pattern("a/b/.*"), Some("late"), "pattern-late"),
        (pattern("a/b/.*"), None, "pattern-all"),
    ] {
        table.put(binding(target, subscription, name), []).unwrap();
    }
    check(&table, "a/b/orders", "late", Some("exact-late"));
    check(&table, "a/b/orders", "x", Some("exact-all"));
    check(&table, "a/b/other", "late", Some("pattern-late"));
    check(&table, "a/b/other", "x", Some("pattern-all"));
    check(&table, "a/c/other", "x", None);
    assert!(table.remove(&exact("a/b/orders"), Some("late")).unwrap());
    check(&table, "a/b/orders", "late", Some("exact-all"));
    assert!(table.remove(&exact("a/b/orders"), None).unwrap());
    check(&table, "a/b/orders", "late", Some("pattern-late"));
}

#[test]
fn base_topic_binding_covers_partitions() {
    let table = table();
    table.put(binding(exact("p"), None, "exact"), []).unwrap();
    table.put(binding(pattern("public/default/q"), None, "pattern"), []).unwrap();
    check(&table, "p-partition-3", "s", Some("exact"));
    check(&table, "q-partition-3", "s", Some("pattern"));
    check(&table, "pp", "s", None);
    check(&table, "non-persistent://public/default/p", "s", None);
    let error = table.put(binding(exact("p-partition-3"), None, "x"), []).unwrap_err();
    assert!(matches!(error, BindingError::OnePartition { .. }), "{error}");
}

#[test]
fn pattern_matches_whole_name_and_optional_domain() {
    let table = table();
    table.put(binding(pattern("a/b/x|a/b/y"), None, "both"), []).unwrap();
    table.put(binding(pattern("^non-persistent://c/d/.*$"), None, "volatile"), []).unwrap();
    check(&table, "a/b/x", "s", Some("both"));
    check(&table, "non-persistent://a/b/y", "s", Some("both"));
    check(&table, "a/b/xy", "s", None);
    check(&table, "c/d/x", "s", None);
    check(&table, "non-persistent://c/d/x", "s", Some("volatile"));
}

/// System topics hold the broker's own records, which must not be filtered.
#[test]
fn system_topics_are_not_filtered() {
    let table = table();
    table.put(binding(pattern("a/b/.*"), None, "all"), []).unwrap();
    check(&table, "a/b/__change_events", "s", None);
    check(&table, "a/b/__change_events-partition-1", "s", None);
    check(&table, "a/b/__mine", "s", Some("all"));
}

#[test]
fn patterns_overlapping_on_known_topic_are_rejected() {
    let table = table();
    table.put(binding(pattern("a/b/x.*"), None, "one"), []).unwrap();
    let known = || ["a/b/other", "a/b/xy-partition-0"].map(topic);
    let error = table.put(binding(pattern("a/b/.*y"), None, "two"), known()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "patterns \"a/b/.*y\" and \"a/b/x.*\" both match persistent://a/b/xy; bind the topic by \
             name, or change one of the patterns"
    );
    assert_eq!(table.list().len(), 1);
    // A binding for one subscription is more specific, so it does not conflict. Replacing a binding does not
    // conflict either.
    table.put(binding(pattern("a/b/.*y"), Some("late"), "two"), known()).unwrap();
    table.put(binding(pattern("a/b/x.*"), None, "one-again"), known()).unwrap();
    check(&table, "a/b/xy", "late", Some("two"));
    check(&table, "a/b/xy", "s", Some("one-again"));
}

#[test]
fn equivalent_patterns_are_rejected_without_topics() {
    let table = table();
    table.put(binding(pattern("a/b/.*"), None, "one"), []).unwrap();
    let error = table.put(binding(pattern("persistent://a/b/.*"), None, "two"), []).unwrap_err();
    assert!(matches!(error, BindingError::Conflict { .. }), "{error}");
    let table = self::table();
    table.put(binding(pattern("persistent://a/b/.*"), None, "one"), []).unwrap();
    table.put(binding(pattern("non-persistent://a/b/.*"), None, "two"), []).unwrap();
}

#[test]
fn new_topic_matching_two_patterns_is_paused() {
    let table = table();
    table.put(binding(pattern("a/b/x.*"), None, "test.A"), []).unwrap();
    table.put(binding(pattern("a/b/.*y"), None, "test.A"), []).unwrap();
    let pinned = table.chain(&topic("a/b/xy"), "s").unwrap().pin();
    let reason = pinned.paused().unwrap().reason.to_string();
    assert!(reason.contains("\"a/b/x.*\"") && reason.contains("\"a/b/.*y\""), "{reason}");
    assert!(table.chain(&topic("a/b/xz"), "s").unwrap().pin().paused().is_none());
    table.put(binding(exact("a/b/xy"), None, "test.A"), []).unwrap();
    assert!(table.chain(&topic("a/b/xy"), "s").unwrap().pin().paused().is_none());
}

/// Startup with thousands of bindings must not take quadratic time.
#[test]
fn put_all_is_one_atomic_change() {
    let table = table();
    let from_file = |target| Binding { origin: Origin::File, ..binding(target, None, "test.A") };
    let names = || (0..5000).map(|n| format!("a/b/t{n}"));
    table.put_all(names().map(|name| from_file(exact(&name)))).unwrap();
    assert_eq!((table.list().len(), table.generation()), (5000, 1));
    check(&table, "a/b/t4999", "s", Some("test.A"));
    let patterns = names().take(2000).map(|name| from_file(pattern(&format!("{name}-.*"))));
    table.put_all(patterns).unwrap();
    check(&table, "a/b/t1999-x", "s", Some("test.A"));
    check(&table, "a/b/t4999", "s", None);

    // All bindings are added or none, and the error has the index of the invalid one.
    let same = ["a/c/.*", "a/d/.*", "a/c/.*"];
    table.put_all(same.map(|text| from_file(pattern(text)))).unwrap();
    let (i, error) = table.put_all([pattern("a/e/.*"), pattern("(")].map(from_file)).unwrap_err();
    assert!(i == 1 && error.to_string().contains("unclosed group"), "{error}");
    let too_many = (0..=10_000).map(|n| from_file(exact(&format!("a/f/t{n}"))));
    assert_eq!(table.put_all(too_many).unwrap_err(), (10_000, BindingError::TooManyBindings));
    check(&table, "a/e/x", "s", None);
    check(&table, "a/f/t0", "s", None);
    check(&table, "a/c/x", "s", Some("test.A"));
}

#[test]
fn rest_cannot_change_file_bindings() {
    let table = table();
    let from_file = Binding { origin: Origin::File, ..binding(exact("t"), None, "file") };
    let from_rest = binding(exact("t"), None, "rest");
    table.put(from_rest.clone(), []).unwrap();
    table.put(from_file, []).unwrap();
    let (put, restored) =
        (table.put(from_rest.clone(), []).unwrap_err(), table.restore([from_rest]).remove(0).unwrap_err());
    assert_eq!(put, restored);
    assert!(put.to_string().contains("under `bindings` in the configuration file"), "{put}");
    assert!(matches!(table.remove(&exact("t"), None), Err(BindingError::DefinedInFile { .. })));
    check(&table, "t", "s", Some("file"));
}

#[test]
fn malformed_bindings_are_rejected() {
    #[track_caller]
    fn assert_rejected(binding: Binding, cause: &str) {
        let table = table();
        let error = table.put(binding.clone(), []).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        assert_eq!(table.restore([binding]).remove(0).unwrap_err().to_string(), error);
        assert_eq!((table.list(), table.generation()), (vec![], 0));
    }
    let good = binding(exact("t"), None, "x");
    let one = &good.filters[0];
    assert_rejected(Binding { filters: vec![], ..good.clone() }, "at least one filter");
    assert_rejected(
        Binding { filters: vec![one.clone(); MAX_FILTERS + 1], ..good.clone() },
        "has 33 filters",
    );
    assert_rejected(binding(exact("t"), Some(""), "x"), "name has 0 bytes");
    assert_rejected(binding(pattern(""), None, "x"), "it has 0 bytes");
    assert_rejected(binding(pattern(&"x".repeat(MAX_PATTERN_BYTES + 1)), None, "x"), "it has 1025 bytes");
    assert_rejected(binding(pattern("a)|(b"), None, "x"), "unopened group");
    assert_rejected(binding(pattern("(?=a)"), None, "x"), "look-around");
    assert_rejected(binding(pattern("(a{1000}){1000}"), None, "x"), "size limit");
    assert_rejected(binding(pattern("http://a/b/c"), None, "x"), "its domain is \"http\"");
}

#[test]
fn config_is_validated_if_filter_is_registered() {
    let table = table();
    let with = |name: &str| {
        let mut binding = binding(exact("t"), None, name);
        binding.filters[0].config = Some(json!({ "minutes": "five" }));
        binding
    };
    let error = table.put(with("test.A"), []).unwrap_err();
    assert!(matches!(error, BindingError::Filter(_)) && error.to_string().contains("minutes"), "{error}");
    assert_eq!(table.list(), []);
    // An unregistered filter is accepted, and delivery pauses.
    table.put(with("test.Later"), []).unwrap();
    assert!(table.chain(&topic("t"), "s").unwrap().pin().paused().is_some());
    // A stored binding is restored and pauses delivery. Dropping it would let every message through.
    table.restore([with("test.A")]).remove(0).unwrap();
    let pinned = table.chain(&topic("t"), "s").unwrap().pin();
    assert!(pinned.paused().unwrap().to_string().contains("minutes"));
}

#[test]
fn generation_and_usage_track_changes() {
    let table = table();
    assert!(table.usage(&class("test.A")).is_none());
    table.put(binding(exact("t"), None, "test.A"), []).unwrap();
    assert!(table.usage(&class("test.A")).is_some() && table.usage(&class("test.B")).is_none());
    assert_eq!(table.generation(), 1);
    assert!(!table.remove(&exact("t"), Some("s")).unwrap());
    assert_eq!(table.generation(), 1);
    assert!(table.remove(&exact("t"), None).unwrap());
    assert_eq!((table.generation(), table.usage(&class("test.A")).is_some()), (2, false));
}

#[test]
fn binding_serde_round_trip() {
    let text = json!({
        "pattern": "public/default/.*",
        "filters": ["demo.A", { "class": "demo.B", "config": { "minutes": 5 } }],
        "on-failure": "discard",
        "origin": "file",
    });
    let read: Binding = serde_json::from_value(text).unwrap();
    let config = Some(json!({ "minutes": 5 }));
    let filters = vec![
        FilterRef { class: class("demo.A"), config: None },
        FilterRef { class: class("demo.B"), config },
    ];
    let target = pattern("public/default/.*");
    let expected = Binding {
        target,
        subscription: None,
        filters,
        on_failure: OnFailure::Discard,
        all_consumers: false,
        required: None,
        except_roles: Vec::new(),
        copies_in: Vec::new(),
        no_copies_in: Vec::new(),
        sees: None,
        origin: Origin::File,
    };
    assert_eq!(read, expected);
    let written = serde_json::to_value(&read).unwrap();
    assert_eq!(serde_json::from_value::<Binding>(written).unwrap(), expected);
    for bad in [json!({ "class": "a", "clas": 1 }), json!({}), json!(1), json!("a b")] {
        assert!(serde_json::from_value::<FilterRef>(bad.clone()).is_err(), "{bad}");
    }
}

#[test]
fn inapplicable_binding_is_rejected_when_new_but_restored_when_stored() {
    let group = |names: &str| binding(Target::Group(names.to_owned()), None, "test.A");
    let configured = |config| Binding {
        filters: vec![FilterRef { class: class("test.Missing"), config: Some(config) }],
        ..group("T@G")
    };
    let escaped = exact(&format!("a/b/{}", "\"".repeat(4000)));
    for (rejected, cause) in [
        (group("T@my group"), "group name \"my group\" contains ' '"),
        (group("orders.eu@G"), "topic name \"orders.eu\" contains '.'"),
        (group("T@*"), "contains '*'"),
        (group("T@G\n"), "contains '\\n'"),
        (group(&format!("{}@G", "T".repeat(128))), "128 bytes; the limit is 127"),
        (group(&format!("T@{}", "G".repeat(70_000))), "70000 bytes; the limit is 255"),
        (binding(exact("a/b/__change_events"), None, "test.A"), "is a system topic"),
        (binding(exact("ord*"), None, "test.A"), "use a pattern, such as public/default/.*"),
        (binding(exact("${TOPIC}"), None, "test.A"), "has a variable"),
        (binding(exact("orders "), None, "test.A"), "white space"),
        (binding(exact("t"), Some("*"), "test.A"), "no wildcard for a subscription"),
        (binding(pattern("a/b/.*"), Some("${NAME}"), "test.A"), "has a variable"),
        (binding(pattern("a/b/x|y"), None, "test.A"), "its branch \"y\" can match no topic"),
        (binding(escaped, Some(&"\u{1}".repeat(4096)), "test.A"), "when escaped as JSON"),
        (configured((0..121).fold(json!(1), |inner, _| json!([inner]))), "deeper than 120 levels"),
        (configured(json!("x".repeat(300_000))), "the configuration has 300002 bytes"),
    ] {
        let table = table();
        let error = table.put(rejected.clone(), []).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        assert_eq!(table.restore([rejected.clone()]), [Ok(())]);
        assert_eq!(table.remove(&rejected.target, rejected.subscription.as_deref()), Ok(true));
    }
    let rollback = Change { restores: Some(1), ..Change::set(binding(pattern("a/b/x|y"), None, "test.A")) };
    table().change(&[rollback], &[]).unwrap();
    table().put(binding(exact("order events$"), Some("my.App$Listener#*"), "test.A"), []).unwrap();
    let required = Some("pii".to_owned().try_into().unwrap());
    let exempting =
        Binding { required, except_roles: vec!["*".to_owned()], ..binding(exact("t"), None, "test.A") };
    assert!(table().put(exempting, []).unwrap_err().to_string().contains("no wildcard for a role"));
    table().put(group(&format!("ns%a|_-{}@{}", "T".repeat(120), "G".repeat(255))), []).unwrap();
}

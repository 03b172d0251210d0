use super::*;

fn client(connection: u64, version: &str) -> Client {
    Client { connection, peer: "10.0.0.1".to_owned(), version: version.to_owned(), role: None }
}

fn namespace() -> NamespaceName {
    NamespaceName::new("public/default").unwrap()
}

fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn query(pattern: &str, pairs: &[(&str, &str)]) -> Query {
    let request = ListRequest {
        namespace: namespace(),
        mode: Mode::Persistent,
        properties: properties(pairs),
        role: None,
    };
    Query { request, pattern: Some(pattern.to_owned()), hash: None }
}

fn rules() -> Vec<Rule> {
    vec![
        Rule {
            client_version: Some("Pulsar-CPP".to_owned()),
            properties: properties(&[("env", "cpp")]),
            ..Rule::default()
        },
        Rule {
            namespace: Some(namespace()),
            properties: properties(&[("env", "default")]),
            ..Rule::default()
        },
    ]
}

const PATTERN: &str = "persistent://public/default/.*";

/// Asserts the effective properties of a client's listing.
#[track_caller]
fn check_list(clients: &ClientRegistry, client: &Client, query: Query, expected: &[(&str, &str)]) {
    let effective = clients.record_listing(&rules(), client, query, 50);
    assert_eq!(effective.request.properties, properties(expected));
}

/// Asserts the effective properties of a client's watch. `None` expects a rejection.
#[track_caller]
fn check_watch(clients: &ClientRegistry, client: &Client, pattern: &str, expected: Option<&[(&str, &str)]>) {
    let effective = clients.watch_request(&rules(), client, namespace(), pattern.to_owned());
    match (effective, expected) {
        (Ok(effective), Some(expected)) => assert_eq!(effective.request.properties, properties(expected)),
        (Err(ListError::AmbiguousWatch { .. } | ListError::UnlistedWatch { .. }), None) => {}
        (effective, expected) => panic!("{effective:?}, expected {expected:?}"),
    }
}

#[test]
fn rule_covers_more_specific_rules() {
    let [cpp, default] = rules().try_into().unwrap();
    let all = Rule { properties: properties(&[("env", "all")]), ..Rule::default() };
    let newer = Rule { client_version: Some("Pulsar-CPP-v4".to_owned()), ..cpp.clone() };
    let red = Rule { subscription_properties: properties(&[("team", "red")]), ..default.clone() };
    let of_role = Rule { role: Some("red".to_owned()), ..all.clone() };
    for (first, second, covers) in [
        (&all, &of_role, false),
        (&of_role, &all, false),
        (&of_role, &of_role, true),
        (&all, &cpp, true),
        (&cpp, &all, false),
        (&cpp, &newer, true),
        (&newer, &cpp, false),
        (&cpp, &default, false),
        (&default, &red, true),
        (&red, &default, false),
        (&red, &red, true),
    ] {
        assert_eq!(first.covers(second), covers, "{first:?} {second:?}");
    }
}

#[test]
fn client_without_properties_gets_first_matching_rule() {
    let clients = ClientRegistry::default();
    check_list(&clients, &client(1, "Pulsar-CPP-v3.7.0"), query(PATTERN, &[]), &[("env", "cpp")]);
    check_list(&clients, &client(2, "Pulsar Go 0.19"), query(PATTERN, &[]), &[("env", "default")]);
    let own = [("team", "red")];
    check_list(&clients, &client(3, "Pulsar-CPP-v3.7.0"), query(PATTERN, &own), &own);
    // The same client's watch gets the same properties.
    check_watch(&clients, &client(1, "Pulsar-CPP-v3.7.0"), PATTERN, Some(&[("env", "cpp")]));
    check_watch(&clients, &client(9, "Pulsar Go 0.19"), PATTERN, Some(&[("env", "default")]));
}

#[test]
fn quoted_pattern_is_recognized_as_topic_name() {
    let named = |pattern, properties| named_topic(&query(pattern, properties));
    let topic = |name: &str| Some(format!("persistent://public/default/{name}"));
    assert_eq!(named(r"^\Qpersistent://public/default/t.a\E$", &[]), topic("t.a"));
    assert_eq!(named(r"^persistent://public/default/t\.a\\\(b\)\$$", &[]), topic(r"t.a\(b)$"));
    // Patterns that only resemble a quoted name.
    for pattern in [
        r"^\Qa\E.*\Qb\E$",
        r"\Qpersistent://public/default/t\E$",
        "^persistent://public/default/t.a$",
        r"^persistent://public/default/t\d$",
        r"^persistent://public/default/t\$",
    ] {
        assert_eq!(named(pattern, &[]), None, "{pattern}");
    }
    assert_eq!(named(r"^\Qpersistent://public/default/t\E$", &[("team", "red")]), None);
}

#[test]
fn watch_uses_properties_of_client_listing() {
    let clients = ClientRegistry::default();
    let (java, red) = (client(1, "Pulsar-Java-v4.2.4"), [("team", "red")]);
    clients.record_listing(&rules(), &java, query(PATTERN, &red), 50);
    clients.record_listing(&rules(), &java, query(PATTERN, &red), 50);
    check_watch(&clients, &java, PATTERN, Some(&red));
    // Another connection shares the properties only if its host and version are the same.
    check_watch(&clients, &client(2, "Pulsar-Java-v4.2.4"), PATTERN, Some(&red));
    check_watch(&clients, &client(2, "Pulsar-Java-v4.2.3"), PATTERN, None);
    let elsewhere = Client { peer: "10.0.0.2".to_owned(), ..client(2, "Pulsar-Java-v4.2.4") };
    check_watch(&clients, &elsewhere, PATTERN, None);
    // A different pattern is a different list.
    check_watch(&clients, &java, "persistent://public/default/a.*", None);
    clients.remove_connection(1);
    check_watch(&clients, &client(2, "Pulsar-Java-v4.2.4"), PATTERN, None);
}

#[test]
fn reconnected_client_must_list_before_watching() {
    let clients = ClientRegistry::default();
    let java = |connection| client(connection, "Pulsar-Java-v4.2.4");
    let pattern = TopicName::new(PATTERN).unwrap();
    // The client looks up the pattern on connection 1 and watches on connection 2.
    clients.record_lookup(&java(1), &pattern, PATTERN);
    check_watch(&clients, &java(2), PATTERN, None);
    // A listing by another client on the same host does not count for it.
    let red = [("team", "red")];
    clients.record_listing(&rules(), &java(3), query(PATTERN, &red), 50);
    check_watch(&clients, &java(2), PATTERN, None);
    check_watch(&clients, &java(3), PATTERN, Some(&red));
    clients.record_listing(&rules(), &java(1), query(PATTERN, &red), 50);
    check_watch(&clients, &java(2), PATTERN, Some(&red));
    // A lookup of an ordinary topic name is not recorded.
    let topic = "persistent://public/default/a.b";
    clients.record_lookup(&java(4), &TopicName::new(topic).unwrap(), topic);
    assert!(!clients.connections.lock().contains_key(&4));
}

#[test]
fn client_that_cannot_send_properties_watches_without_listing() {
    for (version, can_send) in [
        ("Pulsar-Java-v4.2.0", true),
        ("Pulsar-Java-v4.10.1-billing", true),
        ("Pulsar-Java-v5.0.0-M1", true),
        ("weir-0.1.0", true),
        ("Pulsar-Java-v4.1.3", false),
        ("Pulsar-Java-v3.3.9", false),
        ("2.11.4", false),
        ("weir-tests", false),
    ] {
        let by_rule = [("env", "default")];
        check_watch(
            &ClientRegistry::default(),
            &client(1, version),
            PATTERN,
            (!can_send).then_some(&by_rule[..]),
        );
    }
}

#[test]
fn listing_by_name_allows_watch_of_that_name() {
    let clients = ClientRegistry::default();
    let java = |connection| client(connection, "Pulsar-Java-v4.2.4");
    let (name, pattern) = ("public/default/t", "^public/default/t$");
    check_watch(&clients, &java(2), pattern, None);
    clients.record_listing_by_name(&java(1), name);
    check_watch(&clients, &java(2), pattern, Some(&[]));
    // A consumer with properties omits them when it requests its topic's partitions.
    let red = [("team", "red")];
    clients.record_listing(&rules(), &java(1), query(pattern, &red), 50);
    clients.record_listing_by_name(&java(1), name);
    check_watch(&clients, &java(2), pattern, Some(&red));
}

#[test]
fn ambiguous_watch_is_rejected() {
    let clients = ClientRegistry::default();
    let java = |connection| client(connection, "Pulsar-Java-v4.2.4");
    clients.record_listing(&rules(), &java(1), query(PATTERN, &[("team", "red")]), 50);
    clients.record_listing(&rules(), &java(2), query(PATTERN, &[("team", "blue")]), 50);
    check_watch(&clients, &java(1), PATTERN, Some(&[("team", "red")]));
    check_watch(&clients, &java(3), PATTERN, None);
    // Two consumers on one connection.
    clients.record_listing(&rules(), &java(1), query(PATTERN, &[("team", "blue")]), 50);
    check_watch(&clients, &java(1), PATTERN, None);
}

#[test]
fn recorded_state_is_bounded() {
    let clients = ClientRegistry::default();
    let java = client(1, "Pulsar-Java-v4.2.4");
    for i in 0..2 * MAX_LISTS {
        clients.record_listing(&rules(), &java, query(&format!("{PATTERN}{i}"), &[("team", "red")]), 50);
    }
    assert_eq!(clients.connections.lock()[&1].lists.len(), MAX_LISTS);
    check_watch(&clients, &java, &format!("{PATTERN}0"), Some(&[("team", "red")]));
    check_watch(&clients, &java, &format!("{PATTERN}{MAX_LISTS}"), None);
    let other = client(2, "Pulsar-Java-v5.0.1");
    let long = "x".repeat(MAX_BYTES);
    clients.record_listing(&rules(), &other, query(PATTERN, &[("team", &long)]), 50);
    check_watch(&clients, &other, PATTERN, None);
}

#[test]
fn rule_matches_subscription_properties() {
    let clients = ClientRegistry::default();
    let go = client(1, "Pulsar Go 0.19");
    let rule = Rule {
        subscription_properties: properties(&[("team", "red")]),
        properties: properties(&[("env", "red")]),
        ..Rule::default()
    };
    let rules = [vec![rule], rules()].concat();
    let effective =
        |client: &Client| clients.record_listing(&rules, client, query(PATTERN, &[]), 50).request.properties;
    assert_eq!(effective(&go), properties(&[("env", "default")]), "the client has no subscription yet");
    clients.record_subscription(&rules, &go, properties(&[("team", "blue")]));
    assert_eq!(effective(&go), properties(&[("env", "default")]));
    clients.record_subscription(&rules, &go, properties(&[("team", "red"), ("floor", "3")]));
    assert_eq!(effective(&go), properties(&[("env", "red")]));
    assert_eq!(
        effective(&client(2, "Pulsar Go 0.19")),
        properties(&[("env", "red")]),
        "another connection of the same client"
    );
    assert_eq!(effective(&client(3, "Pulsar-CPP-v3.7.0")), properties(&[("env", "cpp")]));
    for floor in 0..2 * MAX_SUBSCRIPTIONS {
        clients.record_subscription(&rules, &go, properties(&[("floor", &floor.to_string())]));
    }
    assert_eq!(clients.connections.lock()[&1].subscriptions.len(), MAX_SUBSCRIPTIONS);
}

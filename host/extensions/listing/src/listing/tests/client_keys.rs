//! Tests of which properties of a client count.

use serde_json::Value;

use super::*;

type Pairs<'a> = &'a [(&'a str, &'a str)];

const FILTER: (&str, &str) = ("weir.filter", "cel:true");
const PROD: (&str, &str) = ("env", "prod");
const LABEL: (&str, &str) = ("owner", "billing");

fn component(application: &'static str) -> [(&'static str, &'static str); 4] {
    [("application", application), ("id", "a/b/c"), ("instance_id", "0"), ("instance_hostname", "host")]
}

fn configured(config: Value) -> Config {
    Config { config: Some(config), ..Config::default() }
}

/// Asserts the properties that the lister gets for those that a client sends.
#[track_caller]
fn check(listing: &Listing, sent: Pairs<'_>, expected: Pairs<'_>) {
    let accepted = listing.accept(Some(&java()), query(Mode::Persistent, sent)).unwrap();
    assert_eq!(accepted.request().properties, properties(expected), "{sent:?}");
    // A gateway fetches the properties of topics only if they are needed.
    assert_eq!(accepted.needs_properties(), listing.choice().is_builtin && !expected.is_empty(), "{sent:?}");
}

#[test]
fn default_lister_ignores_the_properties_of_weir_and_of_components() {
    let listing = listing(Config::default());
    let longer_than_a_listing_allows = "x".repeat(16 << 10);
    check(&listing, &[("weir.filter", &longer_than_a_listing_allows), ("weir.batch-index-ack", "true")], &[]);
    check(&listing, &[FILTER, PROD], &[PROD]);
    for application in ["pulsar-function", "pulsar-sink", "pulsar-source"] {
        let sent = component(application);
        check(&listing, &sent, &[]);
        check(&listing, &sent[..3], &[]);
        check(&listing, &[&sent[..], &[FILTER, PROD]].concat(), &[PROD]);
    }
    // A team may select by the same keys.
    let function = component("pulsar-function");
    for sent in [&component("shop")[..], &function[..1], &function[1..], &[("weir.team", "red")], &[LABEL]] {
        check(&listing, sent, sent);
    }
}

#[test]
fn setting_names_the_keys_that_count() {
    let sent = [PROD, LABEL, FILTER];
    check(&listing(configured(json!({}))), &sent, &[PROD, LABEL]);
    check(&listing(configured(json!({ "client-keys": [] }))), &sent, &[]);
    let listing = listing(configured(json!({ "client-keys": ["env", "application"] })));
    check(&listing, &sent, &[PROD]);
    check(&listing, &component("shop"), &[("application", "shop")]);
    check(&listing, &component("pulsar-sink"), &[]);
    listing.choose(Some((property_equality::class(), Some(json!({ "client-keys": ["owner"] })))));
    check(&listing, &sent, &[LABEL]);
}

#[test]
fn rule_applies_to_a_client_whose_properties_do_not_count_and_its_keys_always_count() {
    let ruled = [PROD, ("weir.filter", "of the rule")];
    let rules = vec![Rule { properties: properties(&ruled), ..Rule::default() }];
    let all = listing(Config { rules: rules.clone(), ..Config::default() });
    check(&all, &[FILTER], &ruled);
    check(&all, &component("pulsar-function"), &ruled);
    check(&all, &[LABEL], &[LABEL]);
    let none = listing(Config { rules, ..configured(json!({ "client-keys": [] })) });
    check(&none, &[LABEL, ("env", "test")], &ruled);
}

#[test]
fn other_lister_gets_every_property() {
    let rules = vec![Rule { properties: properties(&[PROD]), ..Rule::default() }];
    let config = Config { rules, ..configured(json!({ "client-keys": [] })) };
    let listing = listing_with(config, |_, topics| Ok(topics.all()));
    let reserved = [&component("pulsar-function")[..], &[FILTER]].concat();
    check(&listing, &reserved, &[&reserved[..], &[PROD]].concat());
    check(&listing, &[FILTER, LABEL], &[FILTER, LABEL]);
}

#[test]
fn invalid_setting_is_an_error() {
    for (config, reason) in [
        (json!({ "client-keys": "env" }), "array"),
        (json!({ "client-keys": [1] }), "string"),
        (json!({ "client-keys": [""] }), "client-keys"),
        (json!({ "client_keys": [] }), "client_keys"),
        (json!({ "client-keys": ["weir.filter"] }), "never selects topics"),
    ] {
        let error = listing(configured(config)).accept(None, query(Mode::All, &[PROD])).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn keys_of_a_java_pattern_consumer_count_only_if_they_are_named() {
    let of = |listing: &Listing, version: &str| {
        let client = Client { version: version.to_owned(), ..java() };
        let query = Query {
            pattern: Some("public/default/.*".to_owned()),
            ..query(Mode::Persistent, &[PROD, LABEL])
        };
        listing.accept(Some(&client), query).unwrap().request().properties.clone()
    };
    let (default, other) = (listing(Config::default()), listing_by(|_, topics| Ok(topics.all())));
    let named = listing(configured(json!({ "client-keys": ["env"] })));
    for (listing, version, expected) in [
        (&default, "Pulsar-Java-v4.2.4", &[][..]),
        (&named, "Pulsar-Java-v4.2.4", &[PROD]),
        (&other, "Pulsar-Java-v4.2.4", &[PROD, LABEL]),
        (&default, "weir-4.0.0", &[PROD, LABEL]),
    ] {
        assert_eq!(of(listing, version), properties(expected), "{version}");
    }
}

use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::config::MAX_PAGE;

fn namespace() -> NamespaceName {
    NamespaceName::new("public/default").unwrap()
}

fn topic(text: &str) -> TopicName {
    TopicName::new(text).unwrap()
}

fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn index(topics: &[(&str, &[(&str, &str)])]) -> Index {
    let index = Index::default();
    for (name, pairs) in topics {
        index.put(&topic(name), None, properties(pairs));
    }
    index
}

/// Asserts the local names in a set, without the common domain and namespace.
#[track_caller]
fn check(topics: &Arc<dyn Topics>, set: &weir_types::TopicSet, names: &[&str]) {
    let found = topics.names(set, 0, usize::MAX);
    let found: Vec<&str> = found.iter().map(|name| name.rsplit('/').next().unwrap()).collect();
    assert_eq!(found, names);
}

#[test]
fn snapshot_is_unaffected_by_later_changes() {
    let index = index(&[("a", &[]), ("b", &[])]);
    let before = index.snapshot(&namespace(), Mode::All);
    assert!(index.remove(&topic("a")));
    assert!(!index.remove(&topic("a")));
    index.put(&topic("c"), None, BTreeMap::new());
    check(&before, &before.all(), &["a", "b"]);
    let after = index.snapshot(&namespace(), Mode::All);
    check(&after, &after.all(), &["b", "c"]);
}

#[test]
fn version_increases_only_on_change() {
    let index = index(&[("a", &[("k", "v")])]);
    let version = index.version(&namespace());
    index.put(&topic("a"), None, properties(&[("k", "v")]));
    index.put(&topic("x/y/z"), None, BTreeMap::new());
    assert!(!index.remove(&topic("b")));
    assert_eq!(index.version(&namespace()), version);
    index.put(&topic("a"), None, properties(&[("k", "w")]));
    assert!(index.version(&namespace()) > version);
}

#[test]
fn mode_selects_domain() {
    let index =
        index(&[("a", &[("k", "v")]), ("non-persistent://public/default/n", &[("k", "v")]), ("z", &[])]);
    for (mode, all, with) in [
        (Mode::Persistent, ["a", "z"].as_slice(), ["a"].as_slice()),
        (Mode::NonPersistent, &["n"], &["n"]),
        (Mode::All, &["n", "a", "z"], &["n", "a"]),
    ] {
        let topics = index.snapshot(&namespace(), mode);
        check(&topics, &topics.all(), all);
        check(&topics, &topics.with_property("k", "v"), with);
        check(&topics, &topics.matching("public/default/[an]").unwrap(), with);
    }
}

#[test]
fn namespaces_are_isolated() {
    let index = index(&[("a", &[]), ("t/n/b", &[])]);
    let topics = index.snapshot(&NamespaceName::new("t/n").unwrap(), Mode::All);
    check(&topics, &topics.all(), &["b"]);
    let topics = index.snapshot(&NamespaceName::new("t/unknown").unwrap(), Mode::All);
    check(&topics, &topics.all(), &[]);
    let mut all: Vec<String> = index.topics().map(|name| name.without_domain().to_owned()).collect();
    all.sort();
    assert_eq!(all, ["public/default/a", "t/n/b"]);
}

#[test]
fn set_operations() {
    let index = index(&[
        ("a", &[("env", "prod"), ("region", "west")]),
        ("b", &[("env", "prod"), ("region", "east")]),
        ("c", &[("env", "test")]),
        ("d", &[]),
    ]);
    let topics = index.snapshot(&namespace(), Mode::Persistent);
    let (prod, west) = (topics.with_property("env", "prod"), topics.with_property("region", "west"));
    let own = topics.named(&["persistent://public/default/c", "persistent://public/default/own"]).unwrap();
    check(&topics, &prod.intersect(&west), &["a"]);
    check(&topics, &topics.all().without(&prod), &["c", "d"]);
    check(&topics, &west.unite(&own), &["a", "c", "own"]);
    check(&topics, &own.without(&topics.all()), &["own"]);
    check(&topics, &topics.with_property("env", "none"), &[]);
    check(&topics, &topics.with_property("none", ""), &[]);
}

#[test]
fn names_are_paged() {
    let index = index(&[("a", &[]), ("c", &[]), ("e", &[])]);
    let topics = index.snapshot(&namespace(), Mode::Persistent);
    let local = |names: Vec<String>| -> Vec<String> {
        names.iter().map(|name| name.rsplit('/').next().unwrap().to_owned()).collect()
    };
    let all = topics.all();
    assert_eq!(local(topics.names(&all, 1, 1)), ["c"]);
    assert_eq!(local(topics.names(&all, 2, 9)), ["e"]);
    assert!(topics.names(&all, 3, 9).is_empty());
    let mixed = all.unite(&topics.named(&["persistent://public/default/b"]).unwrap());
    assert_eq!(local(topics.names(&mixed, 0, 3)), ["a", "b", "c"]);
    assert_eq!(local(topics.names(&mixed, 1, 2)), ["b", "c"]);
    assert_eq!(local(topics.names(&mixed, 3, 9)), ["e"]);
}

#[test]
fn custom_names_and_patterns_are_validated() {
    let topics = index(&[]).snapshot(&namespace(), Mode::All);
    let long = "x".repeat(crate::config::MAX_CUSTOM_NAME_BYTES + 1);
    assert!(topics.named(&[&long]).unwrap_err().contains("4097 bytes"));
    let many = vec!["x"; crate::config::MAX_CUSTOM_NAMES + 1];
    assert!(topics.named(&many).unwrap_err().contains("the limit is 100000"));
    assert!(topics.matching("(a").unwrap_err().contains("unclosed group"));
    assert!(topics.matching("a++").unwrap_err().contains("possessive"));
}

/// A change in the model: a topic number and its new metadata, or `None` for a removal.
type Change = (u16, Option<(Option<u32>, u8)>);

/// Returns names with common prefixes, in both domains.
fn numbered(number: u16) -> TopicName {
    let domain = if number.is_multiple_of(5) { "non-persistent" } else { "persistent" };
    topic(&format!("{domain}://public/default/{}-{number}", ["orders", "flights"][usize::from(number % 2)]))
}

/// Returns properties with both rare and frequent values.
fn numbered_properties(number: u16, kind: u8) -> BTreeMap<String, String> {
    match kind % 3 {
        0 => BTreeMap::new(),
        _ => properties(&[("kind", &kind.to_string()), ("owner", &format!("{number}/{kind}")), ("all", "")]),
    }
}

/// Applies changes and compares the index with a plain map after each `every` steps.
fn check_against_model(changes: &[Change], every: usize) {
    let index = Index::default();
    let mut model: BTreeMap<TopicName, (Option<u32>, BTreeMap<String, String>)> = BTreeMap::new();
    for (step, (number, change)) in changes.iter().enumerate() {
        let name = numbered(*number);
        let version = index.version(&namespace());
        let changed = match change {
            Some((partitions, kind)) => {
                let new = (*partitions, numbered_properties(*number, *kind));
                index.put(&name, new.0, new.1.clone());
                model.insert(name, new.clone()) != Some(new)
            }
            None => {
                let existed = model.remove(&name).is_some();
                assert_eq!(index.remove(&name), existed);
                existed
            }
        };
        assert_eq!(index.version(&namespace()) > version, changed, "{step}");
        if step % every == 0 || step + 1 == changes.len() {
            assert_matches_model(&index, &model);
        }
    }
}

fn assert_matches_model(index: &Index, model: &BTreeMap<TopicName, (Option<u32>, BTreeMap<String, String>)>) {
    for mode in [Mode::Persistent, Mode::NonPersistent, Mode::All] {
        let in_mode = |name: &TopicName| match mode {
            Mode::Persistent => name.as_str().starts_with("persistent:"),
            Mode::NonPersistent => name.as_str().starts_with("non-"),
            Mode::All => true,
        };
        // A long timeout avoids failures on a busy machine.
        let view = index.view(&namespace(), mode).with_pattern_timeout(Duration::from_secs(600));
        let names = |set: &weir_types::TopicSet| {
            let pages = (0..).step_by(MAX_PAGE).map(|start| view.names(set, start, usize::MAX));
            pages.take_while(|page| !page.is_empty()).flatten().collect::<Vec<_>>()
        };
        let wanted = |keep: &dyn Fn(&TopicName, &BTreeMap<String, String>) -> bool| -> Vec<String> {
            let selected =
                model.iter().filter(|(name, (_, properties))| in_mode(name) && keep(name, properties));
            selected.map(|(name, _)| name.as_str().to_owned()).collect()
        };
        assert_eq!(names(&view.all()), wanted(&|_, _| true));
        for (key, value) in [("kind", "1"), ("kind", "2"), ("all", ""), ("owner", "7/1"), ("none", "")] {
            let has = |_: &TopicName, properties: &BTreeMap<String, String>| {
                properties.get(key).is_some_and(|known| known == value)
            };
            assert_eq!(names(&view.with_property(key, value)), wanted(&has), "{key}={value}");
        }
        for pattern in ["public/default/orders-.*", "public/default/.*-1[0-9]", "public/default/orders-1"] {
            let regex = regex::Regex::new(&format!("^{pattern}$")).unwrap();
            let matching =
                |name: &TopicName, _: &BTreeMap<String, String>| regex.is_match(name.without_domain());
            assert_eq!(names(&view.matching(pattern).unwrap()), wanted(&matching), "{pattern}");
        }
        let all = wanted(&|_, _| true);
        for start in [0, 1, all.len() / 2, all.len()] {
            assert_eq!(
                view.names(&view.all(), start, 3),
                all.iter().skip(start).take(3).cloned().collect::<Vec<_>>()
            );
        }
    }
    for (name, (partitions, _)) in model {
        let view = index.view(&namespace(), Mode::All);
        let (part, rank) = view.snapshot.part(view.id(name.as_str()).unwrap()).unwrap();
        assert_eq!(part.segment.partitions(rank), *partitions, "{name}");
    }
    assert_eq!(index.memory(&namespace()).1, model.len() as u64);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(64) })]

    #[test]
    fn index_matches_model_after_any_changes(
        changes in proptest::collection::vec(
            (0..200_u16, proptest::option::weighted(0.7, (proptest::option::of(0..3_u32), 0..6_u8))),
            0..600,
        ),
        every in 1..100_usize,
    ) {
        check_against_model(&changes, every);
    }
}

#[test]
fn index_matches_model_during_background_merge() {
    // Enough changes to trigger a background merge, during which more topics are removed and added.
    let index = Index::default();
    let mut model = BTreeMap::new();
    let topics = (0..30_000_u16).map(|n| (numbered(n), None, numbered_properties(n, 1)));
    for (name, partitions, properties) in topics.clone() {
        model.insert(name, (partitions, properties));
    }
    index.load(topics);
    for n in 0..15_000_u16 {
        let (name, other) = (numbered(n), numbered(40_000 + n));
        model.remove(&name);
        assert!(index.remove(&name));
        model.insert(other.clone(), (Some(2), numbered_properties(n, 2)));
        index.put(&other, Some(2), numbered_properties(n, 2));
        if n % 2500 == 0 {
            assert_matches_model(&index, &model);
        }
    }
    assert_matches_model(&index, &model);
}

#[test]
fn intersection_across_rare_sparse_and_dense_values() {
    let index = Index::default();
    let pairs = |n: u32| {
        let [few, some, many] = [5000, 100, 3].map(|values| (n.wrapping_mul(7919) % values).to_string());
        properties(&[("few", &few), ("some", &some), ("many", &many), ("odd", &(n % 2).to_string())])
    };
    index.load((0..20_000).map(|n| (topic(&format!("topic-{n:08}")), None, pairs(n))));
    let view = index.view(&namespace(), Mode::Persistent);
    let postings = &view.snapshot.parts[0].segment.postings;
    for wanted in [
        &[("few", "7")][..],
        &[("some", "7")],
        &[("many", "1")],
        &[("some", "7"), ("many", "1")],
        &[("many", "1"), ("odd", "0")],
        &[("few", "1007"), ("many", "1"), ("some", "7")],
        &[("some", "7"), ("odd", "0")],
        &[("many", "1"), ("none", "")],
    ] {
        let wanted = properties(wanted);
        for within in [0..20_000, 1_001..12_345] {
            let has_all = |n: &u32| wanted.iter().all(|(key, value)| pairs(*n).get(key) == Some(value));
            let expected: Vec<u32> = within.clone().filter(has_all).collect();
            assert_eq!(postings.matching_all(&wanted, within), expected, "{wanted:?}");
        }
    }
}

#[test]
fn rare_values_use_little_memory() {
    let index = Index::default();
    let pairs = |n: u32| properties(&[("serial", &format!("{n:08}")), ("env", "prod")]);
    index.load((0..20_000).map(|n| (topic(&format!("topic-{n:08}")), None, pairs(n))));
    let (bytes, topics) = index.memory(&namespace());
    let name = "persistent://public/default/topic-00000000".len();
    let overhead = bytes as f64 / topics as f64 - (name + "00000000".len()) as f64;
    assert!(overhead < 30.0, "{overhead} bytes per topic, excluding its name and serial number");
}

#[tokio::test]
async fn topic_added_during_merge_to_empty_segment_is_listed() {
    let change =
        |name: &str, exists: bool| BTreeMap::from([(topic(name), exists.then(TopicMetadata::default))]);
    let index = Index::default();
    let marked = Snapshot::default().with_changes(&change("a", true), 1).with_changes(&change("a", false), 2);
    let marked = marked.begin_merging();
    let merged = marked.with_changes(&change("b", true), 3).end_merging(marked.merged());
    assert_eq!(merged.parts.iter().map(|part| part.segment.len()).collect::<Vec<_>>(), [0, 1]);
    let entry = index.namespace_or_new(&namespace());
    entry.snapshot.store(Arc::new(merged));
    entry.version.store(3, Ordering::Release);
    let extensions = weir_registry::Registry::with_builtins(vec![crate::property_equality()]);
    let listing = crate::Listing::new(extensions, Arc::new(index), crate::Config::default());
    let request = weir_types::ListRequest {
        namespace: namespace(),
        mode: Mode::All,
        properties: BTreeMap::new(),
        role: None,
    };
    let answer = listing.list(crate::Query { request, pattern: None, hash: None }).await.unwrap();
    assert_eq!(answer.topics, ["persistent://public/default/b"]);
}

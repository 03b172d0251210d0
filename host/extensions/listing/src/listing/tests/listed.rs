//! Listings from an index of another broker's topics.

use super::*;
use crate::{ListedIndex, Properties};

/// Builds an index from groups of local names, each belonging to one base topic.
fn index(groups: &[&[&str]]) -> Arc<Index> {
    let names = |group: &&[&str]| group.iter().map(|local| TopicName::new(local).unwrap()).collect();
    let groups: Vec<Vec<TopicName>> = groups.iter().map(names).collect();
    let bases: Vec<TopicName> = groups.iter().map(|names| names[0].base()).collect();
    let topics = bases.iter().zip(&groups).map(|(base, names)| (base, &**names, Properties::default()));
    ListedIndex::new(bases[0].namespace(), false, topics).freeze()
}

fn client() -> Client {
    Client { connection: 1, peer: "host".to_owned(), version: "Pulsar-CPP".to_owned(), role: None }
}

async fn list_in(listing: &Listing, index: &Arc<Index>, query: Query) -> Vec<String> {
    let query = listing.accept(Some(&client()), query).unwrap();
    let answer = listing.prepare(index, query).await.unwrap().finish().await.unwrap();
    assert_eq!(answer.hash, topic_list_hash(&answer.topics.to_vec()));
    answer.topics.iter().map(|name| TopicName::new(name).unwrap().local().to_owned()).collect()
}

#[tokio::test]
async fn returns_exactly_the_partitions_that_exist() {
    let groups: [&[&str]; 4] = [
        &["both", "both-partition-0"],
        &["full-partition-0", "full-partition-1"],
        &["gaps-partition-1", "gaps-partition-3"],
        &["plain"],
    ];
    let (listing, index) = (listing(Config::default()), index(&groups));
    assert_eq!(list_in(&listing, &index, query(Mode::All, &[])).await, groups.concat());
    for pattern in ["public/default/g.*s", r"^\Qpersistent://public/default/gaps\E$"] {
        assert_eq!(list_in(&listing, &index, with_pattern(pattern)).await, groups[2], "{pattern}");
    }
}

#[tokio::test]
async fn equal_requests_for_different_indexes_do_not_share_a_call() {
    let listing = listing_by(|_, topics| Ok(topics.all()));
    listing.ready().await.unwrap();
    let (first, second) = (index(&[&["a"]]), index(&[&["b"]]));
    let list = |index| list_in(&listing, index, query(Mode::All, &[]));
    assert_eq!(tokio::join!(list(&first), list(&second)), (vec!["a".to_owned()], vec!["b".to_owned()]));
}

#[test]
fn properties_are_needed_only_if_the_response_can_depend_on_them() {
    let rule = Rule { properties: properties(&[("env", "prod")]), ..Rule::default() };
    let (builtin, ruled) =
        (listing(Config::default()), listing(Config { rules: vec![rule], ..Config::default() }));
    let custom = listing_by(|_, topics| Ok(topics.all()));
    let by_name = || with_pattern(r"^\Qpersistent://public/default/a\E$");
    for (listing, query, expected) in [
        (&builtin, with_pattern(".*"), false),
        (&builtin, query(Mode::All, &[("env", "prod")]), true),
        (&ruled, with_pattern(".*"), true),
        (&ruled, by_name(), false),
        (&custom, with_pattern(".*"), false),
        (&custom, by_name(), false),
    ] {
        let accepted = listing.accept(Some(&client()), query).unwrap();
        assert_eq!(accepted.needs_properties(), expected, "{accepted:?}");
    }
}

#[tokio::test]
async fn lister_that_reads_properties_gets_no_answer_from_names_alone() {
    let topic = [TopicName::new("a").unwrap()];
    let listed = |has_properties| {
        let topics = [(&topic[0], &topic[..], properties(&[("env", "prod")]).into())];
        ListedIndex::new(topic[0].namespace(), has_properties, topics)
    };
    let custom = listing_by(|_, topics| Ok(topics.with_property("env", "prod")));
    for listing in [custom, listing(Config::default())] {
        let prod = || query(Mode::All, &[("env", "prod")]);
        let refused = listing.prepare(&listed(false).freeze(), listing.accept(None, prod()).unwrap()).await;
        assert_eq!(refused.err(), Some(ListError::NeedsProperties));
        let mut index = listed(true);
        assert_eq!(list_in(&listing, &index.freeze(), prod()).await, ["a"]);
        assert!(index.take_was_read() && !index.take_was_read());
    }
}

#[tokio::test]
async fn frozen_index_keeps_its_partitions_after_a_change() {
    let [base, first, second] = ["p", "p-partition-1", "p-partition-2"].map(|it| TopicName::new(it).unwrap());
    let (listing, mut index) = (listing(Config::default()), ListedIndex::new(base.namespace(), false, []));
    index.put(&base, &[first], Properties::default());
    let before = index.freeze();
    index.put(&base, &[second], Properties::default());
    let after = index.freeze();
    index.remove(&base);
    for (index, expected) in [(before, "p-partition-1"), (after, "p-partition-2"), (index.freeze(), "")] {
        assert_eq!(list_in(&listing, &index, query(Mode::All, &[])).await.concat(), expected);
    }
}

//! Tests of listings that depend on per-client state.

use super::*;

fn java() -> Client {
    Client {
        connection: 1,
        peer: "10.0.0.1".to_owned(),
        version: "Pulsar-Java-v4.2.4".to_owned(),
        role: None,
    }
}

#[tokio::test]
async fn listing_by_name_bypasses_lister() {
    let listing = listing_by(|_, _| Ok(TopicSet::default()));
    // A long name, with another topic that has it as a prefix.
    let name = "t".repeat(100);
    put(listing.index(), &name, Some(2), &[]);
    put(listing.index(), &format!("{name}t"), Some(2), &[]);
    put(listing.index(), &format!("non-persistent://public/default/{name}"), None, &[]);
    let list = async |mode, topic: &str, hash: Option<&str>| {
        let pattern = Some(format!("^{topic}$"));
        let query = Query { pattern, hash: hash.map(str::to_owned), ..query(mode, &[]) };
        listing.list_for(&java(), query).await.unwrap()
    };
    let topic = format!("persistent://public/default/{name}");
    let partitions = [0, 1].map(|n| format!("{topic}-partition-{n}"));
    let answer = list(Mode::Persistent, &topic, None).await;
    assert_eq!((answer.topics.to_vec(), answer.filtered, answer.changed), (partitions.to_vec(), true, true));
    let again = list(Mode::Persistent, &topic, Some(&answer.hash)).await;
    assert_eq!((again.topics.len(), again.changed), (0, false));
    // As with all patterns, the mode determines the domain.
    let all = list(Mode::All, &format!("public/default/{name}"), None).await;
    assert_eq!(all.topics.len(), 3);
    let none = list(Mode::Persistent, "persistent://public/default/none", None).await;
    assert_eq!((none.topics.len(), none.filtered), (0, true));
}

#[tokio::test]
async fn client_properties_are_recorded_immediately_and_dropped_on_disconnect() {
    let listing = listing(Config::default());
    put(listing.index(), "x", None, &[("env", "prod")]);
    put(listing.index(), "y", None, &[("env", "test")]);
    let pattern = "public/default/.*".to_owned();
    let prod = Query { pattern: Some(pattern.clone()), ..query(Mode::Persistent, &[("env", "prod")]) };
    let namespace = prod.request.namespace.clone();
    let answer = listing.list_for(&java(), prod);
    let watch = listing.watch_for(&java(), namespace.clone(), pattern.clone()).await.unwrap();
    assert_eq!(watch.topics().len(), 1);
    // The connection closes before the pending listing completes.
    listing.remove_connection(java().connection);
    assert_eq!(answer.await.unwrap().topics.len(), 1);
    let error = listing.watch_for(&java(), namespace, pattern).await.unwrap_err();
    assert!(matches!(error, ListError::UnlistedWatch { .. }), "{error}");
}

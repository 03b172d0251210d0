//! Tests of topic list watches.

use super::*;

fn watch_request(pattern: &str, pairs: &[(&str, &str)]) -> WatchRequest {
    WatchRequest { request: query(Mode::Persistent, pairs).request, pattern: pattern.to_owned() }
}

fn full(locals: &[&str]) -> Vec<String> {
    locals.iter().map(|local| format!("persistent://public/default/{local}")).collect()
}

/// Waits for an update and checks it, then compares the watched list and its hash with a fresh listing.
async fn expect_update(listing: &Listing, watch: &mut Watch, pattern: &str, new: &[&str], deleted: &[&str]) {
    let update =
        tokio::time::timeout(Duration::from_secs(60), watch.changed()).await.unwrap().unwrap().update();
    assert_eq!((update.new, update.deleted), (full(new), full(deleted)));
    let now = listing.list(with_pattern(pattern)).await.unwrap();
    assert_eq!((&update.hash, watch.topics()), (&now.hash, &now.topics));
}

#[tokio::test]
async fn watch_reports_added_and_removed_topics() {
    let listing = listing(Config::default());
    let index = listing.index();
    put(index, "orders-eu", None, &[]);
    put(index, "users", None, &[]);
    let pattern = "persistent://public/default/orders.*";
    let mut watch = listing.watch(watch_request(pattern, &[])).await.unwrap();
    let listed = listing.list(with_pattern(pattern)).await.unwrap();
    assert_eq!((watch.topics(), watch.hash()), (&listed.topics, &*listed.hash));

    put(index, "orders-us", None, &[]);
    expect_update(&listing, &mut watch, pattern, &["orders-us"], &[]).await;
    // Topics that do not match, and changes that leave the list the same, are not reported.
    put(index, "users2", None, &[]);
    put(index, "orders-us", None, &[("env", "prod")]);
    index.remove(&TopicName::new("orders-eu").unwrap());
    expect_update(&listing, &mut watch, pattern, &[], &["orders-eu"]).await;
    // Recreate the topic with partitions, then add a partition.
    put(index, "orders-eu", Some(2), &[]);
    expect_update(&listing, &mut watch, pattern, &["orders-eu-partition-0", "orders-eu-partition-1"], &[])
        .await;
    put(index, "orders-eu", Some(3), &[]);
    expect_update(&listing, &mut watch, pattern, &["orders-eu-partition-2"], &[]).await;
}

#[tokio::test]
async fn equal_watches_are_shared_until_last_is_dropped() {
    let listing = listing(Config::default());
    put(listing.index(), "x", None, &[("env", "prod")]);
    let first = listing.watch(watch_request("public/default/.*", &[("env", "prod")])).await.unwrap();
    let mut second = listing.watch(watch_request("public/default/.*", &[("env", "prod")])).await.unwrap();
    let other = listing.watch(watch_request("public/default/.*", &[])).await.unwrap();
    assert_eq!(listing.inner.watches.lock().len(), 2);
    drop((first, other));
    // A topic appears once it gets the watched property.
    put(listing.index(), "y", None, &[]);
    put(listing.index(), "y", None, &[("env", "prod")]);
    let update = second.changed().await.unwrap().update();
    assert_eq!((update.new, update.deleted), (full(&["y"]), vec![]));
    drop(second);
    while !listing.inner.watches.lock().is_empty() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn lister_change_updates_watches() {
    let extensions = Registry::with_builtins(vec![scripted(|_, topics| Ok(topics.all()))]);
    let config = Config { class: scripted_class(), ..Config::default() };
    let listing = Listing::new(Arc::clone(&extensions), Arc::default(), config);
    put(listing.index(), "x", None, &[]);
    put(listing.index(), "y", None, &[]);
    let mut watch = listing.watch(watch_request("public/default/.*", &[])).await.unwrap();
    assert_eq!(watch.topics().to_vec(), full(&["x", "y"]));
    // A failing lister causes no update.
    extensions.put_builtin(scripted(|_, _| Err(CallFailure::new(CallFailureKind::Error, "no"))));
    extensions.put_builtin(scripted(|_, topics| Ok(topics.matching("public/default/y").unwrap())));
    let update =
        tokio::time::timeout(Duration::from_secs(60), watch.changed()).await.unwrap().unwrap().update();
    assert_eq!((update.new, update.deleted), (vec![], full(&["x"])));
}

#[tokio::test]
async fn unwatchable_pattern_is_rejected_with_reason() {
    let listing = listing(Config { watch_memory: ByteSize(1024), ..Config::default() });
    let reason = async |pattern: &str| listing.watch(watch_request(pattern, &[])).await.unwrap_err();
    let long = format!("persistent://{}", "x".repeat(1001));
    let error = reason(&long).await;
    assert!(matches!(&error, ListError::UnwatchablePattern { .. }), "{error:?}");
    assert!(error.to_string().contains("longer than the maximum: 1000"), "{error}");
    let before = format!("{}persistent://x", "x".repeat(1001));
    assert!(reason(&before).await.to_string().contains("longer than the maximum"));
    let error = reason("public/default/(?>x).*").await;
    assert!(matches!(&error, ListError::UnwatchablePattern { .. }), "{error:?}");
    let error = reason("public/default/(").await;
    assert!(matches!(&error, ListError::BadPattern { .. }), "{error:?}");
    for i in 0..100 {
        put(listing.index(), &format!("x{i}"), None, &[]);
    }
    let error = reason("public/default/.*").await;
    assert!(error.to_string().contains("listing.watch-memory"), "{error}");
    assert_eq!(listing.inner.watches.lock().len(), 0);
    // The length limit excludes the domain.
    let fits = format!("persistent://{}", "x".repeat(50));
    listing.watch(watch_request(&fits, &[])).await.unwrap();
    let off = self::listing(Config { evaluate_patterns: false, ..Config::default() });
    let error = off.watch(watch_request("public/default/.*", &[])).await.unwrap_err();
    assert!(error.to_string().contains("listing.evaluate-patterns"), "{error}");
}

#[tokio::test]
async fn look_around_is_applied_by_watches_and_not_by_listings() {
    let listing = listing(Config::default());
    let pattern = "persistent://public/default/.*(?<!-DLQ)";
    put(listing.index(), "a", None, &[]);
    put(listing.index(), "a-DLQ", Some(1), &[]);
    let mut watch = listing.watch(watch_request(pattern, &[])).await.unwrap();
    assert_eq!(watch.topics().to_vec(), full(&["a"]));
    put(listing.index(), "b-DLQ", None, &[]);
    put(listing.index(), "b", Some(1), &[]);
    assert_eq!(watch.changed().await.unwrap().update().new, full(&["b-partition-0"]));
    let listed = listing.list(with_pattern(pattern)).await.unwrap();
    assert_eq!((listed.filtered, listed.topics.len()), (false, 4));
}

#[tokio::test]
async fn watch_ends_when_its_pattern_passes_a_limit() {
    let no_time = Config { pattern_timeout: Duration::ZERO, ..Config::default() };
    for (config, name, cause) in
        [(Config::default(), &*"a".repeat(60), "backtracking"), (no_time, "a", "listing.pattern-timeout")]
    {
        let (listing, request) = (listing(config), watch_request("public/default/(a|aa)*(?<!a)", &[]));
        let mut watch = listing.watch(request.clone()).await.unwrap();
        let mut healthy = listing.watch(watch_request("public/default/a+", &[])).await.unwrap();
        put(listing.index(), name, None, &[]);
        for error in [watch.changed().await.unwrap_err(), listing.watch(request).await.unwrap_err()] {
            assert!(matches!(&error, ListError::UnwatchablePattern { .. }), "{error:?}");
            assert!(error.to_string().contains(cause), "{error}");
        }
        assert_eq!(healthy.changed().await.unwrap().update().new, full(&[name]));
    }
}

#[tokio::test]
async fn watch_is_renewed_without_topic_changes() {
    // Simulates a database that sends no change notifications.
    let database = Arc::new(Mutex::new("public/default/x"));
    let found = Arc::clone(&database);
    let config = Config { watch_renewal: Duration::from_millis(10), ..Config::default() };
    let listing = listing_with(config, move |_, topics| Ok(topics.matching(*found.lock()).unwrap()));
    put(listing.index(), "x", None, &[]);
    put(listing.index(), "y", None, &[]);
    let mut watch = listing.watch(watch_request("public/default/.*", &[])).await.unwrap();
    assert_eq!(watch.topics().to_vec(), full(&["x"]));
    *database.lock() = "public/default/y";
    let update =
        tokio::time::timeout(Duration::from_secs(60), watch.changed()).await.unwrap().unwrap().update();
    assert_eq!((update.new, update.deleted), (full(&["y"]), full(&["x"])));
}

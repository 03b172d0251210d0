//! Tests of the time and memory limits of listings.

use super::*;

#[tokio::test]
async fn slow_pattern_is_left_to_client() {
    let config = Config { pattern_timeout: Duration::from_nanos(1), ..Config::default() };
    let listing = listing(config);
    for i in 0..1000 {
        put(listing.index(), &format!("{}{i}", "a".repeat(100)), None, &[]);
    }
    let answer = listing.list(with_pattern("public/default/(a+)+!")).await.unwrap();
    assert_eq!((answer.topics.len(), answer.filtered), (1000, false));
    // A prefix pattern needs no regex engine, so the timeout does not apply.
    let answer = listing.list(with_pattern("public/default/b.*")).await.unwrap();
    assert_eq!((answer.topics.len(), answer.filtered), (0, true));
}

#[tokio::test]
async fn slow_lister_pattern_fails_listing() {
    let config = Config { pattern_timeout: Duration::from_nanos(1), ..Config::default() };
    let listing = listing_with(config, |_, topics| {
        topics.matching(".*[0-9]").map_err(|reason| CallFailure::new(CallFailureKind::Error, reason))
    });
    for i in 0..1000 {
        put(listing.index(), &format!("{}{i}", "a".repeat(100)), None, &[]);
    }
    let error = listing.list(query(Mode::Persistent, &[])).await.unwrap_err().to_string();
    assert!(error.contains("listing.pattern-timeout"), "{error}");
}

#[tokio::test]
async fn responses_queue_for_memory() {
    let timeout = Duration::from_secs(2);
    let config =
        Config { memory: ByteSize(2048), memory_queue: 1, memory_timeout: timeout, ..Config::default() };
    let listing = listing(config);
    for i in 0..10 {
        put(listing.index(), &format!("x{i}"), None, &[]);
    }
    // Each response takes about 630 bytes, rounded up to the unit of 1 KiB.
    let first = listing.list(query(Mode::Persistent, &[])).await.unwrap();
    let second = listing.list(query(Mode::Persistent, &[])).await.unwrap();
    let waiting = begin(&listing, query(Mode::Persistent, &[])).await;
    let third = tokio::spawn({
        let listing = listing.clone();
        async move { listing.list(query(Mode::Persistent, &[])).await }
    });
    let start = tokio::time::Instant::now();
    let error = waiting.await.unwrap_err();
    let third_error = third.await.unwrap().unwrap_err();
    let errors = [error, third_error];
    let timed_out = ListError::MemoryTimeout { waited: timeout, limit: 2048, key: "listing.memory" };
    assert!(errors.contains(&timed_out), "{errors:?}");
    assert!(errors.contains(&ListError::TooManyWaiting { limit: 1 }), "{errors:?}");
    assert!(start.elapsed() >= timeout, "{:?}", start.elapsed());
    // Dropping a response frees memory for the waiting one.
    let waiting = begin(&listing, query(Mode::Persistent, &[])).await;
    drop(first);
    let third = waiting.await.unwrap();
    assert_eq!(third.topics, second.topics);
    // A response larger than the budget is rejected, since it would wait forever.
    for i in 10..40 {
        put(listing.index(), &format!("x{i}"), None, &[]);
    }
    let error = listing.list(query(Mode::Persistent, &[])).await.unwrap_err();
    assert!(matches!(error, ListError::ResponseTooLarge { bytes: 2048.., limit: 2048, .. }), "{error:?}");
    assert!(error.to_string().contains("listing.memory"), "{error}");
}

#[tokio::test]
async fn small_response_does_not_wait_behind_large_ones() {
    let listing = listing(Config { memory: ByteSize(1 << 20), ..Config::default() });
    put(listing.index(), "x", None, &[]);
    let all_but_the_reserve = listing.reserve_memory(960 << 10).await.unwrap();
    assert!(!listing.is_short_of_memory());
    let large = tokio::spawn({
        let listing = listing.clone();
        async move { listing.reserve_memory(100 << 10).await }
    });
    while !listing.is_short_of_memory() {
        tokio::task::yield_now().await;
    }
    assert_eq!(listing.list(query(Mode::Persistent, &[])).await.unwrap().topics.len(), 1);
    drop(all_but_the_reserve);
    drop(large.await.unwrap().unwrap());
    assert!(!listing.is_short_of_memory());
}

#[tokio::test]
async fn reserve_does_not_reduce_maximum_response_size() {
    let listing = listing(Config { memory: ByteSize(1 << 20), ..Config::default() });
    drop(listing.reserve_memory(1 << 20).await.unwrap());
    let error = listing.reserve_memory((1 << 20) + 1).await.err().unwrap();
    assert!(matches!(error, ListError::ResponseTooLarge { limit: 1_048_576, .. }), "{error:?}");
}

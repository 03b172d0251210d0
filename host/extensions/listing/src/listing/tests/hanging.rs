//! Tests of hung lister calls, which cannot be interrupted.

use super::*;

/// The call timeout. Each test waits for it once or twice.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Returns a lister that serves requests without properties, and blocks all others until the sender is
/// dropped.
fn hanging() -> (Builtin, Sender<()>) {
    let (release, wait) = crossbeam_channel::unbounded::<()>();
    let lister = scripted(move |request, topics| {
        if !request.properties.is_empty() {
            assert!(wait.recv().is_err(), "the test releases the lister by dropping the sender");
        }
        Ok(topics.all())
    });
    (lister, release)
}

fn listing_of(extensions: &Arc<Registry>) -> Listing {
    let config = Config { class: scripted_class(), call_timeout: TIMEOUT, ..Config::default() };
    let listing = Listing::new(Arc::clone(extensions), Arc::default(), config);
    put(listing.index(), "x", None, &[]);
    listing
}

/// Retries a listing until it succeeds, because a call can time out on a busy machine.
async fn list_with_retry(listing: &Listing, query: Query) -> ListResponse {
    loop {
        match listing.list(query.clone()).await {
            Ok(answer) => return answer,
            Err(ListError::Failed { cause, .. }) if cause.kind == CallFailureKind::Deadline => {}
            Err(other) => panic!("{other}"),
        }
    }
}

#[tokio::test]
async fn hung_lister_blocks_neither_other_versions_nor_listing_by_name() {
    let (lister, release) = hanging();
    let extensions = Registry::with_builtins(vec![lister]);
    let listing = listing_of(&extensions);
    let hang = |n: &str| {
        let (listing, query) = (listing.clone(), query(Mode::Persistent, &[("n", n)]));
        tokio::spawn(async move { listing.list(query).await.unwrap_err() })
    };
    for hung in ["1", "2", "3", "4"].map(hang) {
        let error = hung.await.unwrap();
        assert!(error.to_string().contains("listing.call-timeout"), "{error}");
        assert!(matches!(error, ListError::Failed { cause, .. } if cause.kind == CallFailureKind::Deadline));
    }
    let counts = extensions.info(&scripted_class()).unwrap().counts;
    assert_eq!((counts.hung_calls, counts.failed_calls.get("deadline")), (4, Some(&4)));
    // The version is no longer called, and the readiness check reports that.
    let error = listing.list(query(Mode::Persistent, &[])).await.unwrap_err();
    assert!(error.to_string().contains("activate another version"), "{error}");
    assert_eq!(listing.ready().await, Err(error));
    // A listing by name needs no lister and still works, even with too many partitions to process inline.
    put(listing.index(), "P", Some(10_000), &[]);
    let java = Client { connection: 1, peer: String::new(), version: String::new(), role: None };
    let partitions = listing
        .prepare_for(&java, with_pattern(r"^\Qpublic/default/P\E$"))
        .await
        .unwrap()
        .finish()
        .await
        .unwrap();
    assert_eq!(partitions.topics.len(), 10_000);

    extensions.put_builtin(scripted(|_, topics| Ok(topics.matching("public/default/x").unwrap())));
    assert_eq!(list_with_retry(&listing, query(Mode::Persistent, &[])).await.topics.len(), 1);
    assert_eq!(listing.ready().await, Ok(()));
    drop(release);
}

#[tokio::test]
async fn hung_call_count_drops_when_call_returns() {
    let (lister, release) = hanging();
    let extensions = Registry::with_builtins(vec![lister]);
    let listing = listing_of(&extensions);
    let error = listing.list(query(Mode::Persistent, &[("n", "1")])).await.unwrap_err();
    assert!(matches!(error, ListError::Failed { .. }), "{error}");
    let hung_calls = || extensions.info(&scripted_class()).unwrap().counts.hung_calls;
    assert_eq!(hung_calls(), 1);
    assert_eq!(list_with_retry(&listing, query(Mode::Persistent, &[])).await.topics.len(), 1);
    drop(release);
    while hung_calls() > 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(list_with_retry(&listing, query(Mode::Persistent, &[("n", "1")])).await.topics.len(), 1);
}

#[tokio::test]
async fn trial_falls_back_to_last_good_lister_on_hang() {
    const RULE: TrialRule = TrialRule { messages: 100, minimum: 100, max_failures_per_million: 1_000_000 };
    let extensions = Registry::with_builtins(vec![scripted(|_, topics| Ok(topics.all()))]);
    let listing = listing_of(&extensions);
    let (lister, release) = hanging();
    extensions.put_on_trial(lister, RULE);
    let answer = list_with_retry(&listing, query(Mode::Persistent, &[("n", "1")])).await;
    assert_eq!(answer.topics.len(), 1);
    let info = extensions.info(&scripted_class()).unwrap();
    assert!(info.counts.hung_calls > 0 && info.trial.unwrap().failed > 0);
    drop(release);
}

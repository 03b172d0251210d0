//! Components that RocketMQ groups have uploaded to another instance.

use super::*;

fn register(instance: &Instance, group: &str, version: u64) -> bool {
    let (group, bytes) = (Scope::of_group("T", group), artifact(version).into());
    let source = Source::Group { group, class: class(), bytes, from: "a test".into() };
    instance.committer().register(source).unwrap().unchanged
}

fn pause(instance: &Instance, group: &str) -> Option<String> {
    let chain = GroupFilters::new(Arc::clone(instance.committer()), true).chain("T", group, None).unwrap();
    chain.pin().paused().map(|paused| paused.reason.status().reason)
}

fn compile(instance: &Instance) -> usize {
    std::iter::from_fn(|| instance.registry().compile_next_group().then(|| instance.poll())).count()
}

#[test]
fn groups_wait_for_their_compilations_and_a_binding_does_not() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    for (group, version) in [("one", 1), ("same", 1), ("other", 2)] {
        register(&a, group, version);
    }
    a.bind("t").unwrap();
    assert!(b.poll().is_bound("t") && b.generation() == a.generation());
    b.assert_error("");
    assert!(pause(&b, "one").is_some_and(|reason| reason.contains("still compiling")));
    assert!(register(&b, "one", 1), "its consumers upload to every instance");
    assert_eq!(compile(&b), 2);
    assert_eq!(["one", "same", "other"].map(|group| pause(&b, group)), [None, None, None]);

    // The earlier version must not judge meanwhile, and is kept for the trial.
    register(&a, "other", 3);
    assert!(pause(b.poll(), "other").is_some() && pause(&b, "one").is_none());
    assert_eq!(compile(&b), 1);
    let key = b.registry().group_registration(&Scope::of_group("T", "other")).unwrap().key;
    let (active, trial) = b.registry().configured_with_trial_by_key(&key, Kind::Filter, None).unwrap();
    assert_eq!(active.identity().sha256, digest_of(&artifact(3)));
    assert_eq!(trial.unwrap().last_good().unwrap().identity().sha256, digest_of(&artifact(2)));
    assert_eq!(pause(&store.instance(), "other"), None, "a new instance compiles before it serves");
}

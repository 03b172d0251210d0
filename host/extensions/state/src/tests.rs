//! Tests with real registries and components, on a directory and on a real S3 server. Instances poll only when a
//! test tells them to.

mod adoption;
mod assessment;
mod commits;
mod groups;
mod peers;
mod records;
mod rollbacks;
mod rollout;
mod with_tools;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tempfile::TempDir;
use weir_bucket::Bucket;
use weir_commit::{Choices, Committer, Proposal, Storage};
use weir_filter::{Binding, BindingError, Bindings, Change, Origin, Target, builtins};
use weir_listing::Listing;
use weir_registry::{ClassRequests as _, ExtensionInfo, Registry, Source, digest_of};
use weir_rocketmq::group_filters::{GroupFilters, Upload, UploadOutcome};
use weir_runtime::{ChildCommand, Limits};
use weir_tests::artifacts::{accepting, salted};
use weir_types::testing::wait_until;
use weir_types::{ClassName, Kind, Scope, TopicName};

use crate::Directories;
use crate::contents::{Contents, MAX_REMOVALS, REMOVAL_MEMORY};
use crate::generations::{KEPT, object_name};
use crate::handle::SharedState;
use crate::replica::{Options, Replica};

const CLASS: &str = "demo.A";
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Entry point for the processes that compile components. It is not a test itself.
#[test]
fn child() {
    weir_runtime::run_child_task();
}

struct Store {
    root: TempDir,
    address: String,
    variables: Vec<(String, String)>,
}

impl Store {
    fn empty() -> Self {
        let root = TempDir::new().unwrap();
        fs::create_dir(root.path().join("up")).unwrap();
        Self { address: root.path().join("up").display().to_string(), root, variables: Vec::new() }
    }

    fn new() -> Self {
        let store = Self::empty();
        store.init();
        store
    }

    fn init(&self) {
        assert!(crate::init(Arc::new(self.bucket())).unwrap().created);
    }

    fn bucket(&self) -> Bucket {
        Bucket::open(&self.address.parse().unwrap(), &self.variables).unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join("up").join(name)
    }

    fn count(&self, folder: &str) -> usize {
        self.bucket().list(folder).unwrap().len()
    }

    fn set_available(&self, is_available: bool) {
        let [up, down] = ["up", "down"].map(|name| self.root.path().join(name));
        if is_available { fs::rename(down, up) } else { fs::rename(up, down) }.unwrap();
    }

    fn instance(&self) -> Instance {
        self.instance_on(TempDir::new().unwrap(), Vec::new())
    }

    fn instance_on(&self, disk: TempDir, bindings: Vec<Binding>) -> Instance {
        Instance::open(
            Options { unshared: Choices { bindings, ..Choices::default() }, ..self.options(&disk) },
            disk,
        )
    }

    /// Adds a report without details, from an instance that writes no records.
    fn add_released_instance(&self) {
        let report =
            br#"{"instance":{"name":"old","generation":0,"last-error":null,"reported-at":1},"sent":[]}"#;
        self.bucket().put("instances/old.json", report).unwrap();
    }

    fn options(&self, disk: &TempDir) -> Options {
        Options {
            bucket: self.bucket(),
            max_outage: None,
            configured: BTreeMap::new(),
            deployed: None,
            directories: directories(disk),
            committer: open_committer(disk, None),
            unshared: Choices::default(),
        }
    }

    fn restart(&self, Instance { state, bindings, disk }: Instance) -> Instance {
        drop((state, bindings));
        self.instance_on(disk, Vec::new())
    }
}

fn directories(disk: &TempDir) -> Directories {
    Directories { state: disk.path().join("state"), audit: disk.path().join("audit"), registrations: None }
}

fn open_registry(disk: &TempDir) -> Arc<Registry> {
    let limits = Limits { deadline: Duration::from_secs(60), ..Limits::default() };
    let mut options = weir_registry::Options::new(disk.path().join("extensions"), limits);
    options.child = ChildCommand::this_test("tests::child");
    Registry::open(options, builtins()).unwrap()
}

fn open_committer(disk: &TempDir, storage: Option<Box<dyn Storage>>) -> Arc<Committer> {
    let registry = open_registry(disk);
    let listing = Listing::new(Arc::clone(&registry), Arc::default(), weir_listing::Config::default());
    Committer::open(Arc::new(Bindings::new(registry)), Arc::new(listing), storage, &[]).unwrap()
}

/// Returns whether the binding existed.
fn change(committer: &Committer, change: Change) -> Result<bool, BindingError> {
    let changes = [change];
    let plan = |proposal: &mut Proposal| -> Result<_, BindingError> {
        proposal.change_bindings(&changes, &[]).map_err(|(_, error)| error)?;
        Ok((proposal.bindings_before()[0].is_some(), ()))
    };
    Ok(committer.commit(plan).map_err(|error| BindingError::Store(error.to_string()))??.0)
}

struct Instance {
    state: SharedState,
    bindings: Arc<Bindings>,
    disk: TempDir,
}

impl Instance {
    fn open(options: Options, disk: TempDir) -> Self {
        let bindings = Arc::clone(options.committer.bindings());
        let instance = Self { state: SharedState(Replica::open(options).unwrap()), bindings, disk };
        instance.poll();
        instance
    }

    fn poll(&self) -> &Self {
        self.state.0.poll();
        self
    }

    fn committer(&self) -> &Arc<Committer> {
        &self.state.0.committer
    }

    fn registry(&self) -> &Registry {
        self.bindings.extensions()
    }

    fn upload(&self, version: u64) {
        self.committer().register(upload(version)).unwrap();
    }

    fn install_file(&self, version: u64) -> Result<(), String> {
        let path = self.disk.path().join("a.wasm");
        fs::write(&path, artifact(version)).unwrap();
        self.committer().register(Source::File(path)).map(drop).map_err(|error| error.to_string())
    }

    fn info(&self) -> ExtensionInfo {
        self.registry().info(&class()).unwrap()
    }

    /// Returns the active version and then the previous ones.
    fn versions(&self) -> Vec<u64> {
        let Some(info) = self.registry().info(&class()) else { return Vec::new() };
        let digests =
            [info.summary.sha256].into_iter().chain(info.previous.into_iter().map(|old| old.sha256));
        digests
            .map(|sha256| (0..10).find(|version| digest_of(&artifact(*version)) == sha256).unwrap())
            .collect()
    }

    fn config(&self) -> Option<Value> {
        self.registry().config(&class()).map(|set| set.config)
    }

    /// Reports enough messages to end the running trial, and waits for that.
    fn end_trial(&self, has_failed: bool) {
        let (_, trial) = self.registry().configured_with_trial(&class(), Kind::Filter, None).unwrap();
        trial.expect("a trial is running").count(1000, if has_failed { 1000 } else { 0 }, None);
        wait_until("the trial to end", || self.info().trial.is_none());
    }

    fn bind(&self, name: &str) -> Result<(), BindingError> {
        self.put(binding(name))
    }

    fn put(&self, binding: Binding) -> Result<(), BindingError> {
        change(&self.state.0.committer, Change::set(binding)).map(drop)
    }

    fn unbind(&self, name: &str) -> Result<bool, BindingError> {
        change(&self.state.0.committer, Change::remove(binding(name).id()))
    }

    fn is_bound(&self, name: &str) -> bool {
        self.bindings.chain(&topic(name), "s").is_some()
    }

    fn generation(&self) -> Option<u64> {
        self.state.instance().generation
    }

    #[track_caller]
    fn assert_error(&self, expected: &str) {
        let error = self.state.instance().last_error.unwrap_or_default();
        assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{error:?}");
    }
}

/// Makes a file a day old.
fn backdate(path: &Path) {
    fs::File::open(path).unwrap().set_modified(SystemTime::now() - DAY).unwrap();
}

fn class() -> ClassName {
    ClassName::new(CLASS).unwrap()
}

fn artifact(version: u64) -> Vec<u8> {
    salted(&accepting(CLASS), version)
}

fn upload(version: u64) -> Source {
    let (bytes, from) = (artifact(version).into(), "a test".to_owned());
    Source::Upload {
        class: class(),
        bytes,
        crc32: None,
        sha256: None,
        signature: None,
        config: None,
        force: false,
        from,
    }
}

fn topic(name: &str) -> TopicName {
    TopicName::new(&format!("persistent://public/default/{name}")).unwrap()
}

fn binding(name: &str) -> Binding {
    let binding = json!({ "topic": topic(name), "subscription": "s", "filters": [CLASS], "origin": "rest" });
    serde_json::from_value(binding).unwrap()
}

#[test]
fn every_kind_of_change_reaches_running_and_new_instances() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    assert_eq!((a.generation(), a.state.unready_reason()), (Some(1), None));
    // No polls in between: each change must build on the one before.
    a.upload(1);
    b.upload(2);
    a.upload(3);
    b.committer().rollback(&class(), "a test", false).unwrap();
    a.committer().set_config(&class(), json!({ "n": 1 })).unwrap();
    b.committer().put_candidate(upload(4)).unwrap();
    a.bind("t").unwrap();
    for instance in [&a, b.poll(), &store.instance()] {
        instance.assert_error("");
        assert_eq!((instance.generation(), instance.versions()), (Some(8), vec![2, 1]));
        assert_eq!(instance.config(), Some(json!({ "n": 1 })));
        assert_eq!(instance.info().rolled_back[0].sha256, digest_of(&artifact(3)));
        assert_eq!(instance.info().candidate.unwrap().state, "judging");
        assert!(instance.info().trial.unwrap().is_config_trial && instance.is_bound("t"));
    }
    a.committer().promote(&class(), "a test", false).unwrap();
    assert_eq!(b.poll().versions(), [4, 2, 1]);
    assert!(b.info().candidate.is_none());
    assert!(b.unbind("t").unwrap());
    a.committer().remove(&class(), false).unwrap();
    let b = store.restart(b);
    assert_eq!((b.versions(), b.config(), b.is_bound("t")), (vec![], None, false));
    assert_eq!(fs::read_dir(b.disk.path().join("extensions/artifacts")).unwrap().count(), 0);
}

#[test]
fn tenants_class_is_shared_beside_a_group_of_the_same_name() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    let owned = ClassName::new(&format!("{CLASS}@acme")).unwrap();
    let mut source = upload(1);
    if let Source::Upload { class, .. } = &mut source {
        class.clone_from(&owned);
    }
    a.committer().register(source).unwrap();
    let (group, bytes) = (Scope::of_group(CLASS, "acme"), artifact(2).into());
    a.committer()
        .register(Source::Group { group: group.clone(), class: class(), bytes, from: "a test".into() })
        .unwrap();
    b.poll().assert_error("");
    let configured = b.registry().configured(&owned, Kind::Filter, None).unwrap();
    assert_eq!((configured.class(), &configured.identity().sha256), (&owned, &digest_of(&artifact(1))));
    assert_eq!(b.registry().group_registration(&group).unwrap().sha256, digest_of(&artifact(2)));
    assert!(b.registry().info(&class()).is_none());
    let groups = GroupFilters::new(Arc::clone(b.committer()), true);
    assert!(groups.chain("T", "G", Some(&owned)).is_err(), "a consumer cannot name a tenant's class");
}

#[test]
fn unrelated_generation_leaves_chains_trials_and_candidates_alone() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    a.upload(1);
    a.upload(2);
    a.committer().put_candidate(upload(3)).unwrap();
    a.bind("t").unwrap();
    for (observer, writer, name) in [(&a, &b, "u"), (&b, &a, "v")] {
        let (chain, counter) =
            (observer.poll().bindings.chain(&topic("t"), "s").unwrap(), observer.registry().generation());
        writer.bind(name).unwrap();
        assert!(observer.poll().is_bound(name));
        assert!(chain.is_same(&observer.bindings.chain(&topic("t"), "s").unwrap()));
        assert_eq!(observer.registry().generation(), counter);
    }
}

fn check_concurrent_changes(store: &Store) {
    let instances = [(); 3].map(|()| store.instance());
    thread::scope(|scope| {
        for (instance, n) in instances.iter().zip(1..) {
            scope.spawn(move || instance.upload(n));
            scope.spawn(move || (0..5).for_each(|i| instance.bind(&format!("t{n}-{i}")).unwrap()));
        }
    });
    let mut versions = instances[0].poll().versions();
    for instance in &instances {
        instance.state.refresh().unwrap();
        assert_eq!((instance.generation(), instance.bindings.list().len()), (Some(19), 15));
        assert_eq!(instance.versions(), versions);
    }
    versions.sort_unstable();
    assert_eq!(versions, [1, 2, 3], "each upload replaced another, which is retained");
}

#[test]
fn concurrent_changes_are_all_kept() {
    check_concurrent_changes(&Store::new());
}

#[test]
fn lagging_instance_neither_misses_the_newest_generation_nor_reuses_a_number() {
    let store = Store::new();
    let (a, reader, writer) = (store.instance(), store.instance(), store.instance());
    // The writer has read generation 1. Generation 2 is written and deleted before it creates that number.
    let mut attempts = 0;
    let written = writer.state.0.generations.update(|contents| {
        attempts += 1;
        if attempts == 1 {
            (0..KEPT + 4).for_each(|n| a.bind(&format!("t{n}")).unwrap());
            a.state.0.clean_up(SystemTime::now() + DAY).unwrap();
            assert_eq!(store.count("generations") as u64, KEPT);
        }
        contents.bindings.push(binding("late"));
        Ok(())
    });
    assert_eq!((attempts, written.unwrap().generation), (2, KEPT + 6));
    assert_eq!(reader.poll().bindings.list().len() as u64, KEPT + 5);
}

#[test]
fn cleanup_deletes_only_old_unreferenced_artifacts_and_restores_missing_ones() {
    let store = Store::new();
    let a = store.instance();
    a.upload(1);
    a.upload(2);
    a.committer().rollback(&class(), "a test", false).unwrap();
    a.state.0.clean_up(SystemTime::now()).unwrap();
    assert_eq!(store.count("artifacts"), 2);
    a.state.0.clean_up(SystemTime::now() + DAY).unwrap();
    assert_eq!(store.count("artifacts"), 1);
    fs::remove_file(store.path(&format!("artifacts/{}", digest_of(&artifact(1))))).unwrap();
    let b = store.instance();
    b.assert_error("is missing from the store");
    assert!(b.registry().configured(&class(), Kind::Filter, None).is_err());
    a.state.0.clean_up(SystemTime::now()).unwrap();
    a.bind("t").unwrap();
    b.poll().assert_error("");
    assert!(b.registry().configured(&class(), Kind::Filter, None).is_ok());
}

#[test]
fn corrupt_artifact_does_not_replace_a_working_version() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    a.upload(1);
    b.poll();
    a.upload(2);
    a.bind("t").unwrap();
    fs::write(store.path(&format!("artifacts/{}", digest_of(&artifact(2)))), artifact(3)).unwrap();
    let working = format!("accepting+{:.8}", digest_of(&artifact(1)));
    b.poll().assert_error(&format!("is corrupt in the store; version {working} remains active"));
    assert_eq!((b.versions(), b.is_bound("t")), (vec![1], true));
    let error = b.committer().set_config(&class(), json!({})).unwrap_err().to_string();
    assert!(error.contains("does not have the current shared version of demo.A"), "{error}");
    assert_eq!(a.poll().versions(), [2, 1]);
}

#[test]
fn while_the_store_is_down_changes_fail_and_a_restarted_instance_waits() {
    let store = Store::new();
    let a = store.instance();
    a.upload(1);
    a.upload(2);
    a.bind("t").unwrap();
    store.set_available(false);
    let check_changes_fail = |a: &Instance| {
        for error in [
            a.committer().register(upload(3)).unwrap_err().to_string(),
            a.committer().put_candidate(upload(3)).unwrap_err().to_string(),
            a.committer().rollback(&class(), "a test", false).unwrap_err().to_string(),
            a.committer().set_config(&class(), json!({})).unwrap_err().to_string(),
            a.committer().remove(&class(), true).unwrap_err().to_string(),
            a.bind("u").unwrap_err().to_string(),
            a.unbind("t").unwrap_err().to_string(),
        ] {
            assert!(error.contains("shared state (gateway.state): cannot "), "{error}");
        }
        assert_eq!((a.versions(), a.config(), a.bindings.list()), (vec![2, 1], None, vec![binding("t")]));
    };
    check_changes_fail(&a);
    let a = store.restart(a);
    assert!(a.state.unready_reason().is_some() && a.state.stale_reason().is_some());
    assert_eq!(a.generation(), Some(4));
    a.assert_error("the directory does not exist");
    check_changes_fail(&a);

    let new = store.instance();
    assert!(new.state.unready_reason().unwrap().contains("the directory does not exist"));
    store.set_available(true);
    assert_eq!((new.poll().state.unready_reason(), new.versions()), (None, vec![2, 1]));
    assert_eq!(a.poll().state.unready_reason(), None);

    // Now the store can be read but not written.
    fs::remove_dir(store.path(Bucket::TEMPORARY)).unwrap();
    fs::write(store.path(Bucket::TEMPORARY), "").unwrap();
    check_changes_fail(&a);
    a.end_trial(true);
    a.poll().assert_error("cannot write");
    assert_eq!(a.versions(), [1]);
}

#[test]
fn automatic_rollback_takes_effect_at_once_and_is_published_later() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    a.upload(1);
    a.upload(2);
    b.poll();
    store.set_available(false);
    b.end_trial(true);
    assert_eq!(b.poll().versions(), [1]);
    let b = store.restart(b);
    store.set_available(true);
    // Neither a pass elsewhere nor a candidate cancels the rollback.
    a.end_trial(false);
    a.poll().committer().put_candidate(upload(3)).unwrap();
    assert_eq!((b.poll().versions(), a.poll().versions()), (vec![1], vec![1]));
    assert!(a.info().candidate.is_some() && b.info().candidate.is_some());
    assert!(a.committer().register(upload(2)).unwrap_err().to_string().contains("was rolled back"));
    assert!(b.registry().trial_outcomes().is_empty() && a.registry().trial_outcomes().is_empty());

    a.committer().set_config(&class(), json!({ "bad": true })).unwrap();
    b.poll().end_trial(true);
    assert_eq!((b.poll().config(), a.poll().config()), (None, None));
}

#[test]
fn later_upload_overrides_an_unpublished_rollback_and_a_pass_ends_all_trials() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    a.upload(1);
    a.upload(2);
    b.poll().end_trial(true);
    a.upload(3);
    assert_eq!((b.poll().versions(), a.poll().versions()), (vec![3, 2, 1], vec![3, 2, 1]));
    b.end_trial(false);
    b.poll();
    assert!(a.poll().info().trial.is_none() && store.instance().info().trial.is_none());
}

#[test]
fn unusable_generation_is_named_and_the_last_good_one_stays() {
    let store = Store::new();
    let a = store.instance();
    a.upload(1);
    a.bind("t").unwrap();
    let good = fs::read_to_string(store.path(&object_name(3))).unwrap();
    let next = good.replace(r#""generation":3,"history":["#, r#""generation":4,"history":[7,"#);
    for (content, expected) in [
        ("{".to_owned(), "00004.json is corrupt"),
        (good, "it contains generation 3"),
        (r#"{"format":9}"#.to_owned(), "has format 9, which a newer weir wrote"),
        (next.replace(r#""form":"component""#, r#""form":"native""#), "is not an uploaded component"),
        (next.replace(&digest_of(&artifact(1)), "../name"), "has an invalid SHA-256"),
        (next.replace(r#"[{"class":"demo.A"}]"#, "[]"), "a binding needs at least one filter"),
    ] {
        fs::write(store.path(&object_name(4)), content).unwrap();
        a.poll().assert_error(expected);
        assert!(a.bind("u").unwrap_err().to_string().contains(expected));
        assert_eq!((a.generation(), a.versions(), a.is_bound("t")), (Some(3), vec![1], true));
        assert!(store.instance().state.unready_reason().unwrap().contains(expected));
        fs::remove_file(store.path(&object_name(4))).unwrap();
        a.poll().assert_error("");
    }
}

#[test]
fn emptied_store_is_not_followed() {
    let store = Store::new();
    let a = store.instance();
    a.bind("t").unwrap();
    fs::remove_dir_all(store.path("generations")).unwrap();
    a.poll().assert_error("newest generation, 0, does not follow generation 2");
    fs::remove_dir_all(store.path("instances")).unwrap();
    store.init();
    let new = store.instance();
    ["u", "v"].iter().for_each(|name| new.bind(name).unwrap());
    let a = store.restart(a);
    a.assert_error("newest generation, 3, does not follow generation 2");
    assert_eq!(a.bindings.list(), [binding("t")]);

    fs::remove_file(store.path(&object_name(3))).unwrap();
    fs::copy(a.disk.path().join("state/generation.json"), store.path(&object_name(2))).unwrap();
    new.state.0.instances.leave().unwrap();
    a.poll().assert_error("");
}

#[test]
fn instance_serves_from_no_store_that_awaits_init() {
    let uploads_only =
        br#"{"format":6,"generation":1,"history":[7],"extensions":[],"bindings":[],"removed-bindings":[],
        "is-uninitialised":true}"#;
    for generations in 0..2 {
        let store = Store::empty();
        if generations == 1 {
            store.bucket().put(&object_name(1), uploads_only).unwrap();
        }
        let new = store.restart(store.instance());
        assert!(new.state.unready_reason().unwrap().contains("run `weir gateway init`"));
        assert!(new.bind("u").is_err() && new.committer().register(upload(1)).is_err());
        assert_eq!((new.generation(), store.count("generations")), (None, generations));
        store.init();
        assert_eq!(new.poll().state.unready_reason(), None);
    }
}

#[test]
fn init_refuses_an_emptied_store_while_an_instance_is_running() {
    let store = Store::new();
    let running = store.instance();
    running.state.0.report().unwrap();
    fs::remove_dir_all(store.path("generations")).unwrap();
    let error = crate::init(Arc::new(store.bucket())).unwrap_err().to_string();
    assert!(error.contains("the store has no generations, but instance"), "{error}");
    running.state.0.instances.leave().unwrap();
    store.init();
}

#[test]
fn instance_adds_what_it_had_before_only_when_it_first_joins() {
    let (store, disk) = (Store::new(), TempDir::new().unwrap());
    open_registry(&disk).register(upload(1)).unwrap();
    let other = store.instance();
    other.bind("t").unwrap();
    let Instance { disk, .. } = store.instance_on(disk, vec![binding("t"), binding("u")]);
    assert_eq!((other.poll().versions(), other.bindings.list()), (vec![1], vec![binding("t"), binding("u")]));
    other.unbind("u").unwrap();
    other.committer().remove(&class(), true).unwrap();
    let again = store.instance_on(disk, vec![binding("u")]);

    assert_eq!((again.versions(), again.is_bound("u")), (vec![], false));
}

#[test]
fn files_stay_local_and_an_upload_takes_precedence() {
    let store = Store::new();
    let (a, b, without) = (store.instance(), store.instance(), store.instance());
    a.install_file(1).unwrap();
    b.install_file(2).unwrap();
    assert_eq!([&a, &b, &without].map(|instance| instance.poll().versions()), [vec![1], vec![2], vec![]]);
    assert_eq!(store.count("generations"), 1);
    a.committer().set_config(&class(), json!({ "n": 1 })).unwrap();
    assert_eq!(b.poll().info().config, Some(json!({ "n": 1 })));

    a.upload(3);
    assert_eq!(
        [&a, &b, &without].map(|instance| instance.poll().versions()),
        [vec![3, 1], vec![3, 2], vec![3]]
    );
    assert!(b.install_file(4).unwrap_err().contains("was uploaded to the shared state"));
    a.committer().rollback(&class(), "a test", false).unwrap();
    assert_eq!([&a, &b, &without].map(|instance| instance.poll().versions()), [vec![1], vec![2], vec![]]);
    assert_eq!(b.info().rolled_back.len(), 1);

    a.upload(1);
    assert_eq!(without.poll().versions(), [1], "an upload is shared even if a file has the same bytes");
}

#[test]
fn binding_from_the_configuration_file_stays_local_and_takes_precedence() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    let from_file = |name| Binding { origin: Origin::File, ..binding(name) };
    a.bindings.put_all([from_file("t"), from_file("u")]).unwrap();
    b.bind("t").unwrap();
    assert_eq!(
        (a.poll().bindings.list(), b.poll().bindings.list()),
        (vec![from_file("t"), from_file("u")], vec![binding("t")])
    );
    assert!(matches!(a.bind("t"), Err(BindingError::DefinedInFile { .. })));
    assert!(matches!(a.unbind("t"), Err(BindingError::DefinedInFile { .. })));
}

#[test]
fn removed_bindings_are_remembered_for_a_week_if_the_records_have_gaps() {
    let store = Store::new();
    store.add_released_instance();
    let a = store.instance();
    let pattern = Target::Pattern("public/default/p.*".to_owned());
    let pattern = Binding { target: pattern, subscription: None, ..binding("t") };
    a.put(pattern.clone()).unwrap();
    a.bind("t").unwrap();
    assert!(!a.state.was_bound(&topic("t"), "s"));
    assert!(
        a.unbind("t").unwrap()
            && !a.unbind("t").unwrap()
            && change(&a.state.0.committer, Change::remove(pattern.id())).unwrap()
    );
    let b = store.instance();
    for (name, subscription, expected) in [
        ("t", "s", true),
        ("t-partition-3", "s", true),
        ("t", "other", false),
        ("p1", "any", true),
        ("u", "s", false),
    ] {
        assert_eq!(b.state.was_bound(&topic(name), subscription), expected, "{name} {subscription}");
    }
    assert!(!b.state.0.was_bound(&topic("t"), "s", SystemTime::now() + REMOVAL_MEMORY));

    let (mut contents, now) = (Contents::default(), SystemTime::now());
    contents.bindings.extend((0..=MAX_REMOVALS).map(|n| binding(&n.to_string())));
    contents.change_bindings(now, Vec::clear);
    contents.advance(1, now);
    assert_eq!(contents.removed_bindings.len(), MAX_REMOVALS);
    contents.advance(2, now + REMOVAL_MEMORY);
    assert_eq!(contents.removed_bindings, []);
}

#[test]
fn instances_agree_on_the_filter_of_a_group_during_a_rolling_deployment() {
    let store = Store::new();
    let (a, b) = (store.instance(), store.instance());
    let [on_a, on_b] = [&a, &b].map(|instance| GroupFilters::new(Arc::clone(instance.committer()), true));
    let is_active = |filters: &GroupFilters, class: &str, body: &'static str| {
        let [topic, group, class, from] = ["T", "G", class, "a test"].map(str::to_owned);
        let upload = Upload { topic, group, class, body: body.into(), member: 1, from };
        matches!(filters.register(&upload).unwrap(), UploadOutcome::Active(_))
    };
    assert!(is_active(&on_a, "demo.Old", "sql92:n > 1") && is_active(&on_b, "demo.Old", "sql92:n > 1"));
    assert!(is_active(&on_a, "demo.New", "sql92:n > 2"));
    let group = Scope::of_group("T", "G");
    assert_eq!(b.poll().registry().group_registration(&group).unwrap().key.class.as_str(), "demo.New");
    assert_eq!(b.registry().list().iter().filter(|info| !info.key.is_installed()).count(), 1);
    assert!(!is_active(&on_b, "demo.Old", "sql92:n > 1"));
    a.state.0.report().unwrap();
    let new = format!("T@G demo.New {}", a.registry().group_registration(&group).unwrap().sha256);
    assert!(store.instance().state.0.instances.is_sent_elsewhere(&new));

    store.set_available(false);
    assert!(is_active(&on_b, "demo.New", "sql92:n > 2"), "resending the active version needs no store");
    store.set_available(true);
    on_b.unregister_group("G", &|_| ()).unwrap();
    assert!(a.poll().registry().group_registration(&group).is_none());
}

#[tokio::test]
async fn started_instances_follow_the_store_and_list_each_other() {
    let (store, disks) = (Store::new(), [(); 2].map(|()| TempDir::new().unwrap()));
    store.set_available(false);
    let options = disks.each_ref().map(|disk| store.options(disk));

    let [a, b] = options.map(|options| SharedState::start(options, &std::sync::OnceLock::new()).unwrap());
    assert!(a.instances().await[0].last_error.as_ref().unwrap().contains("the directory does not exist"));
    store.set_available(true);
    b.loaded().await;
    change(&a.0.committer, Change::set(binding("t"))).unwrap();
    let others = || a.0.instances.others(SystemTime::now()).unwrap();
    wait_until("the other instance to report", || {
        others().iter().any(|other| other.instance.generation == Some(2))
    });
    assert_eq!(a.instances().await.len(), 2);
    store.set_available(false);
    let outage = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        store.set_available(true);
    };
    tokio::join!(b.leave(DAY), outage);
    assert_eq!(Vec::from_iter(a.instances().await.into_iter().map(|live| live.name)), [a.instance().name]);
}

#[test]
fn fuzz_contents() {
    let store = Store::new();
    let a = store.instance();
    a.upload(1);
    a.bind("t").and_then(|()| a.bind("u")).and_then(|()| a.unbind("u")).unwrap();
    weir_fuzz::fuzz(&[fs::read(store.path(&object_name(4))).unwrap()], |bytes, _| {
        if let Ok(mut contents) = Contents::decode("a", bytes) {
            let before = contents.clone();
            contents.advance(1, SystemTime::now());
            assert_eq!(Contents::decode("b", &contents.encode()).unwrap().follows(&before), Some(true));
        }
    });
}

//! Commits with a real registry, storage in memory and a scripted shared state.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use weir_filter::control::{Control, Pause, subscriber};
use weir_filter::{Binding, Bindings, Change, Origin};
use weir_listing::Listing;
use weir_model::recording::{Evidence, Recorder};
use weir_registry::{ClassChanges, Options, Registry, Rest};
use weir_types::ClassName;

use crate::{
    ChosenLister, CommitId, Committer, FollowError, Generation, HISTORY, Outcome, Proposal, Row, SharedStore,
    Storage,
};

#[derive(Clone, Copy, Debug)]
enum Fault {
    Error,
    Crash,
}

/// Clones share the records and the fault.
#[derive(Clone, Default)]
struct Memory {
    records: Arc<Mutex<BTreeMap<(String, String), Value>>>,
    fault: Arc<Mutex<Option<Fault>>>,
}

impl Storage for Memory {
    fn scan(&self, table: &str, prefix: &str) -> io::Result<Vec<Value>> {
        let records = self.records.lock();
        let found = records.iter().filter(|((name, key), _)| name == table && key.starts_with(prefix));
        Ok(found.map(|(_, value)| value.clone()).collect())
    }

    fn write(&self, rows: &[Row]) -> io::Result<()> {
        let fault = self.fault.lock().take();
        match fault {
            Some(Fault::Error) => return Err(io::Error::other("the disk is full")),
            Some(Fault::Crash) => panic!("the process ends here"),
            None => {}
        }
        let mut records = self.records.lock();
        for Row { table, key, value } in rows.iter().cloned() {
            match value {
                Some(value) => records.insert((table, key), value),
                None => records.remove(&(table, key)),
            };
        }
        Ok(())
    }
}

/// Remembers what a recorder is told.
#[derive(Default)]
struct Audit {
    is_broken: bool,
    attempts: Mutex<Vec<CommitId>>,
    finished: Mutex<Vec<bool>>,
}

impl Recorder for &Audit {
    fn announce(&self, evidence: Evidence) -> io::Result<()> {
        if let Evidence::Commit { number, nonce } = evidence {
            self.attempts.lock().push(CommitId { number, nonce });
        }
        if self.is_broken { Err(io::Error::other("no audit log")) } else { Ok(()) }
    }

    fn finish(&self, has_taken_effect: bool) {
        self.finished.lock().push(has_taken_effect);
    }
}

struct Host {
    committer: Arc<Committer>,
    storage: Memory,
    directory: TempDir,
}

impl Host {
    fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap(), Memory::default(), &[])
    }

    fn open(directory: TempDir, storage: Memory, from_file: &[Binding]) -> Self {
        let mut builtins = weir_filter::builtins();
        builtins.push(weir_listing::property_equality());
        let options = Options { directory: directory.path().to_owned(), ..Options::default() };
        let registry = Registry::open(options, builtins).unwrap();
        let listing = Listing::new(Arc::clone(&registry), Arc::default(), weir_listing::Config::default());
        let bindings = Arc::new(Bindings::new(registry));
        let committer =
            Committer::open(bindings, Arc::new(listing), Some(Box::new(storage.clone())), from_file).unwrap();
        Self { committer, storage, directory }
    }

    fn restart(self, from_file: &[Binding]) -> Self {
        drop(self.committer);
        Self::open(self.directory, self.storage, from_file)
    }

    fn propose(&self, edits: &[Edit]) -> Proposal {
        let mut proposal = self.committer.propose();
        edits.iter().for_each(|edit| edit.make(&mut proposal));
        proposal
    }

    fn commit(&self, edits: &[Edit]) {
        assert!(self.committer.try_commit(self.propose(edits), &()).unwrap());
    }

    /// Returns the edits that lead from an empty host to the active state.
    fn state(&self) -> Vec<Edit> {
        let active = self.committer.propose();
        let config = active.classes.registry().info(&class("weir.Tag")).unwrap().config;
        let is_bound = |topic| active.bindings().find(&binding(topic).id()).is_some();
        let mut edits = Vec::from_iter(config.map(|_| Configure));
        edits.extend(["a", "b"].into_iter().filter(|topic| is_bound(topic)).map(Bind));
        edits.extend(active.lister.map(|_| ChooseLister));
        edits
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Edit {
    Configure,
    Bind(&'static str),
    Unbind(&'static str),
    ChooseLister,
}

use Edit::{Bind, ChooseLister, Configure, Unbind};

/// A single class is stored by another route than the rest.
const PROPOSALS: [&[Edit]; 4] =
    [&[Configure], &[Bind("a")], &[ChooseLister], &[Configure, Bind("a"), Bind("b"), ChooseLister]];

impl Edit {
    fn make(self, proposal: &mut Proposal) {
        match self {
            Configure => {
                let config = json!({ "expression": "a" });
                proposal.classes.put(&class("weir.Tag"), None, Some(&config), false).unwrap();
            }
            Bind(topic) => proposal.change_bindings(&[Change::set(binding(topic))], &[]).unwrap(),
            Unbind(topic) => proposal.change_bindings(&[Change::remove(binding(topic).id())], &[]).unwrap(),
            ChooseLister => {
                proposal.lister = Some(ChosenLister { class: class("weir.PropertyEquality"), config: None });
            }
        }
    }
}

fn class(name: &str) -> ClassName {
    ClassName::new(name).unwrap()
}

fn filters() -> Value {
    json!([{ "class": "weir.Cel", "config": { "expression": "true" } }])
}

fn binding(topic: &str) -> Binding {
    serde_json::from_value(json!({ "topic": topic, "filters": filters(), "origin": "rest" })).unwrap()
}

fn of_file(topic: &str) -> Binding {
    Binding { origin: Origin::File, ..binding(topic) }
}

#[test]
fn proposal_is_private_until_it_is_committed_and_then_survives_a_restart() {
    for edits in PROPOSALS {
        let (host, audit) = (Host::new(), Audit::default());
        let proposal = host.propose(edits);
        assert_eq!(host.state(), [], "{edits:?}");
        assert!(host.committer.try_commit(proposal, &&audit).unwrap());
        assert_eq!(host.state(), edits);
        assert_eq!(*audit.finished.lock(), [true], "{edits:?}");
        assert_eq!(host.restart(&[]).state(), edits);
    }
}

#[test]
fn outdated_proposal_changes_nothing() {
    for edits in PROPOSALS.into_iter().chain([&[][..]]) {
        for rival in [Configure, Bind("b"), ChooseLister] {
            let (host, audit) = (Host::new(), Audit::default());
            let proposal = host.propose(edits);
            host.commit(&[rival]);
            assert!(!host.committer.try_commit(proposal, &&audit).unwrap(), "{edits:?} after {rival:?}");
            assert_eq!(host.state(), [rival], "{edits:?}");
            assert_eq!(*audit.finished.lock(), [false], "{edits:?} after {rival:?}");
        }
    }
}

#[test]
fn overtaken_commit_is_planned_again_on_the_newest_state() {
    let host = Host::new();
    let mut seen = Vec::new();
    let result = host.committer.commit(|proposal| {
        seen.push(proposal.bindings().list().len());
        if seen.len() == 1 {
            host.commit(&[Bind("a")]);
        }
        Bind("b").make(proposal);
        Ok::<_, ()>((seen.len(), ()))
    });
    assert_eq!(result.unwrap(), Ok((2, crate::Committed { generation: None })));
    assert_eq!(seen, [0, 1]);
    assert_eq!(host.state(), [Bind("a"), Bind("b")]);
}

#[test]
fn refused_plan_leaves_none_of_its_edits() {
    let host = Host::new();
    let result = host.committer.commit(|proposal| {
        Configure.make(proposal);
        Bind("a").make(proposal);
        Err::<((), ()), _>("refused")
    });
    assert_eq!(result.unwrap(), Err("refused"));
    assert_eq!(host.state(), []);
}

#[test]
fn request_is_not_made_without_its_audit_record() {
    for edits in PROPOSALS {
        let (host, audit) = (Host::new(), Audit { is_broken: true, ..Audit::default() });
        let error = host.committer.try_commit(host.propose(edits), &&audit).unwrap_err();
        assert!(error.to_string().contains("no audit log"), "{edits:?}: {error}");
        assert_eq!(*audit.finished.lock(), [false], "{edits:?}");
        assert_eq!(host.state(), [], "{edits:?}");
        assert_eq!(host.restart(&[]).state(), [], "{edits:?}");
    }
}

#[test]
fn reload_needs_no_audit_record_and_stores_no_binding() {
    let (host, audit) = (Host::new(), Audit { is_broken: true, ..Audit::default() });
    let [reload, outdated] = [(); 2].map(|()| host.committer.propose());
    reload.bindings().put(of_file("a"), []).unwrap();
    assert!(host.committer.try_reload(reload, &&audit));
    assert!(!host.committer.try_reload(outdated, &&audit));
    assert_eq!(host.state(), [Bind("a")]);
    assert_eq!(host.restart(&[]).state(), []);
}

#[test]
fn restart_after_a_failed_write_finds_all_of_the_commit_or_nothing() {
    let edits = [Configure, Bind("a"), ChooseLister];
    for (fault, after_restart, outcome) in
        [(Fault::Error, &[][..], Outcome::Undecided), (Fault::Crash, &edits, Outcome::Committed)]
    {
        let (host, audit) = (Host::new(), Audit::default());
        *host.storage.fault.lock() = Some(fault);
        let result =
            catch_unwind(AssertUnwindSafe(|| host.committer.try_commit(host.propose(&edits), &&audit)));
        assert!(!matches!(result, Ok(Ok(_))), "{fault:?}");
        assert_eq!(host.state(), [], "{fault:?}");
        let host = host.restart(&[]);
        assert_eq!(host.state(), after_restart, "{fault:?}");
        assert_eq!(host.committer.outcome(audit.attempts.lock()[0]).unwrap(), outcome, "{fault:?}");
    }
}

#[test]
fn outcome_of_an_attempt_is_known_until_it_leaves_the_history() {
    let committer =
        Committer::in_memory(Arc::new(Bindings::new(Registry::with_builtins(weir_filter::builtins()))));
    let audit = Audit::default();
    for edit in [Bind("a"), Unbind("a")].into_iter().cycle().take(HISTORY + 1) {
        let mut proposal = committer.propose();
        edit.make(&mut proposal);
        assert!(committer.try_commit(proposal, &&audit).unwrap());
    }
    let attempts = audit.attempts.into_inner();
    let last = attempts[HISTORY];
    for (id, expected) in [
        (attempts[0], Outcome::Forgotten),
        (attempts[1], Outcome::Committed),
        (last, Outcome::Committed),
        (CommitId { nonce: !last.nonce, ..last }, Outcome::Abandoned),
        (CommitId { number: last.number + 1, ..last }, Outcome::Undecided),
    ] {
        assert_eq!(committer.outcome(id).unwrap(), expected, "{id:?}");
    }
}

#[test]
fn bindings_are_stored_in_the_released_format() {
    let host = Host::new();
    let topic = "persistent://a/b/t";
    for (mut sent, key) in [
        (json!({ "topic": topic, "subscription": "s" }), json!(["topic", topic, "s"])),
        (json!({ "pattern": "a/b/.*" }), json!(["pattern", "a/b/.*", null])),
        (json!({ "group": "T@G", "all-consumers": true }), json!(["group", "T@G", null])),
        (json!({ "topic": topic, "required": "pii", "except-roles": ["r"] }), json!(["required", "pii"])),
    ] {
        sent["filters"] = filters();
        sent["on-failure"] = json!("pause");
        sent["origin"] = json!("rest");
        let binding: Binding = serde_json::from_value(sent.clone()).unwrap();
        let commit = |change| {
            let mut proposal = host.committer.propose();
            proposal.change_bindings(&[change], &[]).unwrap();
            assert!(host.committer.try_commit(proposal, &()).unwrap());
            host.storage.records.lock().get(&("bindings".to_owned(), key.to_string())).cloned()
        };
        // A release without required bindings must fail to read one.
        let record = if binding.required.is_some() { json!({ "required-binding": sent }) } else { sent };
        assert_eq!(commit(Change::set(binding.clone())), Some(record));
        assert_eq!(host.committer.stored().unwrap().bindings, std::slice::from_ref(&binding));
        assert_eq!(commit(Change::remove(binding.id())), None);
    }
}

#[test]
fn pause_survives_a_restart_in_a_record_that_is_no_binding() {
    let subscriber = subscriber(&weir_types::TopicName::new("t").unwrap(), "s");
    let set = |host: &Host, pause| {
        let mut proposal = host.committer.propose();
        proposal.set_controls(vec![Control { subscriber: subscriber.clone(), pause, recovery: None }]);
        assert!(host.committer.try_commit(proposal, &()).unwrap());
    };
    let (host, pause) = (Host::new(), Pause { by: "ops".to_owned(), since: 1 });
    set(&host, Some(pause.clone()));
    // A release without pauses must fail to read one.
    let [record] = host.storage.scan("bindings", "").unwrap().try_into().unwrap();
    assert!(serde_json::from_value::<Binding>(record).is_err());
    let host = host.restart(&[]);
    assert_eq!(host.committer.bindings().control(subscriber.clone()).pause, Some(pause));
    set(&host, None);
    assert_eq!(host.storage.scan("bindings", "").unwrap(), [Value::Null; 0]);
}

#[test]
fn unreadable_record_is_an_error_and_not_a_missing_binding() {
    let host = Host::new();
    host.storage.records.lock().insert(("bindings".to_owned(), "k".to_owned()), json!({ "topic": "a" }));
    assert!(host.committer.stored().unwrap_err().to_string().contains("bindings"));
}

#[test]
fn stored_binding_is_hidden_by_the_file_until_that_lacks_it() {
    let host = Host::new();
    host.commit(&[Bind("a")]);
    let host = host.restart(&[of_file("a")]);
    assert_eq!(host.committer.bindings().list(), [of_file("a")]);
    let host = host.restart(&[]);
    assert_eq!(host.committer.bindings().list(), [binding("a")]);

    let host = host.restart(&[of_file("a")]);
    let expected = Some(weir_filter::revision(Some(&binding("a"))));
    let mut proposal = host.committer.propose();
    proposal.change_bindings(&[Change { expected, ..Change::remove(binding("a").id()) }], &[]).unwrap();
    assert!(host.committer.try_commit(proposal, &()).unwrap());
    assert_eq!(host.committer.bindings().list(), [of_file("a")]);
    assert_eq!(host.restart(&[]).state(), []);
}

#[derive(Clone, Copy, Debug)]
enum Reply {
    Unreadable,
    Unwritable,
    /// Another instance has bound the topic `a` first.
    Overtaken,
    Stored,
}

/// A shared state that gives one reply to each attempt.
struct Script {
    committer: Arc<Committer>,
    replies: Mutex<VecDeque<Reply>>,
}

impl SharedStore for Script {
    fn refresh(&self) -> io::Result<()> {
        match self.replies.lock()[0] {
            Reply::Unreadable => Err(io::Error::other("cannot read")),
            _ => Ok(()),
        }
    }

    fn generation(&self) -> u64 {
        1
    }

    fn check(&self, _: &Proposal) -> io::Result<()> {
        Ok(())
    }

    fn store(&self, mut proposal: Proposal, _: &dyn Recorder) -> io::Result<Option<u64>> {
        let reply = self.replies.lock().pop_front().unwrap();
        let (classes, bindings) = match reply {
            Reply::Unreadable | Reply::Unwritable => return Err(io::Error::other("cannot write")),
            Reply::Overtaken => (ClassChanges::default(), vec![binding("a")]),
            Reply::Stored => (proposal.classes.take_changes(), proposal.bindings().list()),
        };
        follow(&self.committer, classes, &bindings, &|| Ok(())).unwrap();
        Ok(matches!(reply, Reply::Stored).then_some(2))
    }

    fn outcome(&self, _: CommitId) -> io::Result<Outcome> {
        Ok(Outcome::Undecided)
    }
}

fn follow(
    committer: &Committer,
    classes: ClassChanges,
    bindings: &[Binding],
    write: &dyn Fn() -> io::Result<()>,
) -> Result<(), FollowError> {
    let copy = Rest { describe: &|| json!({}), write, is_decided: true };
    committer.follow(Generation { classes, bindings, controls: &[], lister: None, copy })
}

#[test]
fn shared_state_decides_whether_a_commit_takes_effect() {
    use Reply::{Overtaken, Stored, Unreadable, Unwritable};
    // The replies, the fault of the local storage, the error, the state, and the number of bindings with a local copy.
    for (replies, fault, error, state, copies) in [
        (&[Stored][..], None, None, &[Configure, Bind("b")][..], 1),
        (&[Overtaken, Stored], None, None, &[Configure, Bind("a"), Bind("b")], 1),
        (&[Stored], Some(Fault::Error), None, &[Configure, Bind("b")], 0),
        (&[Unreadable], None, Some("cannot read"), &[], 0),
        (&[Unwritable], None, Some("cannot write"), &[], 0),
        (&[Overtaken, Unwritable], None, Some("cannot write"), &[Bind("a")], 0),
    ] {
        let (host, audit) = (Host::new(), Audit::default());
        let committer = Arc::clone(&host.committer);
        let store: Arc<dyn SharedStore> =
            Arc::new(Script { committer, replies: Mutex::new(replies.iter().copied().collect()) });
        host.committer.share(Arc::downgrade(&store));
        *host.storage.fault.lock() = fault;
        let result = host.committer.commit(|proposal| {
            Configure.make(proposal);
            Bind("b").make(proposal);
            Ok::<_, ()>(((), &audit))
        });
        assert_eq!(result.err().map(|error| error.to_string()).as_deref(), error, "{replies:?}");
        assert_eq!(host.state(), state, "{replies:?}");
        assert_eq!(host.committer.stored().unwrap().bindings.len(), copies, "{replies:?}");
        assert_eq!(audit.finished.lock().contains(&true), error.is_none(), "{replies:?}");

        // At shutdown, a commit must not fall back to the local storage.
        drop(store);
        assert!(host.committer.try_commit(host.propose(&[ChooseLister]), &()).is_err(), "{replies:?}");
    }
}

#[test]
fn generation_replaces_all_bindings_but_those_of_the_file() {
    let host = Host::new().restart(&[of_file("f")]);
    host.commit(&[Bind("a")]);
    let active = || host.committer.bindings().list();
    let adopt = |bindings: &[Binding], write: &dyn Fn() -> io::Result<()>| {
        follow(&host.committer, ClassChanges::default(), bindings, write)
    };

    let malformed = Binding { filters: Vec::new(), ..binding("c") };
    assert!(matches!(adopt(&[binding("b"), malformed], &|| Ok(())), Err(FollowError::Malformed(_))));
    assert_eq!(active(), [binding("a"), of_file("f")]);

    adopt(&[binding("b"), binding("f")], &|| Ok(())).unwrap();
    assert_eq!(active(), [binding("b"), of_file("f")]);

    let unsaved = adopt(&[binding("c")], &|| Err(io::Error::other("the disk is full")));
    assert!(matches!(unsaved, Err(FollowError::Unsaved(_))));
    assert_eq!(active(), [binding("c"), of_file("f")]);
}

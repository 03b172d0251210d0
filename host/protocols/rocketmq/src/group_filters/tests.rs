//! Tests of group registrations that use references and SQL92 conditions. Components take the same path and
//! are tested where they are compiled.

mod source;

use std::path::Path;

use serde_json::{Value, json};
use weir_filter::{Binding, Evaluation, FilterRef, OnFailure, Origin, Outcome, Target, Worker};
use weir_registry::{Builtin, Options};
use weir_runtime::Limits;
use weir_types::{Field, MessageFilter, Messages, Verdict};

use super::*;

/// Accepts keys that start with the given prefix.
struct PrefixFilter(String);

impl MessageFilter for PrefixFilter {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), weir_types::CallFailure> {
        let key = messages.fields().iter().position(|field| *field == Field::Key).unwrap();
        verdicts.extend(rows.iter().map(|row| match messages.cell(*row, key) {
            weir_types::Cell::Text(key) if key.starts_with(&self.0) => Verdict::Accept,
            _ => Verdict::Reject,
        }));
        Ok(())
    }
}

fn letter(class: &str, letter: &'static str) -> Builtin {
    let new = move |config: &Value| {
        let letter = config["letter"].as_str().unwrap_or(letter).to_owned();
        Ok(Box::new(PrefixFilter(letter)) as Box<dyn MessageFilter>)
    };
    Builtin::filter(ClassName::new(class).unwrap(), vec![Field::Key], new)
}

fn open(dir: &Path, uploads: bool) -> Arc<GroupFilters> {
    GroupFilters::new(Committer::in_memory(bindings(dir)), uploads)
}

fn bindings(dir: &Path) -> Arc<Bindings> {
    let mut builtins = weir_filter::builtins();
    builtins.extend([letter("demo.A", "a"), letter("demo.B", "b"), letter("demo.A@acme", "a")]);
    let extensions = Registry::open(Options::new(dir.to_owned(), Limits::default()), builtins).unwrap();
    Arc::new(Bindings::new(extensions))
}

fn upload(group: &str, class: &str, body: &str) -> Upload {
    Upload {
        topic: "T".to_owned(),
        group: group.to_owned(),
        class: class.to_owned(),
        body: Bytes::copy_from_slice(body.as_bytes()),
        member: 1,
        from: "a test".to_owned(),
    }
}

/// Returns which of the keys `a`, `b` and `ab` a group receives, or the reason that it receives none.
fn received_keys(filters: &GroupFilters, group: &str, named: Option<&str>) -> String {
    let named = named.map(|named| ClassName::new(named).unwrap());
    let chain = match filters.chain("T", group, named.as_ref()) {
        Ok(chain) => chain.pin(),
        Err(no_filter) => return no_filter.reason,
    };
    let keys = ["a", "b", "ab"];
    let mut messages = chain.view();
    for key in keys {
        let mut row = messages.row();
        row.text(&Field::Key, key);
        row.property("key", key);
    }
    match Worker::default().evaluate(&chain, &messages) {
        Evaluation::Completed(outcomes) => {
            let accepted = keys.iter().zip(outcomes).filter(|(_, outcome)| *outcome == Outcome::Accept);
            accepted.map(|(key, _)| *key).collect::<Vec<_>>().join(" ")
        }
        Evaluation::Paused(paused) => paused.reason.to_string(),
    }
}

#[test]
fn registrations_are_per_group_and_survive_restart() {
    let dir = tempfile::tempdir().unwrap();
    let filters = open(dir.path(), true);
    let changes = filters.changes();
    assert_eq!(received_keys(&filters, "one", None), "its consumers have not uploaded one yet");
    for (group, body) in
        [("one", "weir:class=demo.A"), ("two", "weir:class=demo.B"), ("three", "sql92:key = 'ab'")]
    {
        let outcome = filters.register(&upload(group, "p.Filter", body)).unwrap();
        assert!(
            matches!(outcome, UploadOutcome::Active(registered) if !registered.unchanged && !registered.replaced)
        );
        let outcome = filters.register(&upload(group, "p.Filter", body)).unwrap();
        assert!(matches!(outcome, UploadOutcome::Active(registered) if registered.unchanged));
    }
    assert!(changes.has_changed().unwrap());
    let check = |filters: &GroupFilters| {
        assert_eq!(received_keys(filters, "one", None), "a ab");
        assert_eq!(received_keys(filters, "two", None), "b");
        assert_eq!(
            received_keys(filters, "three", Some("demo.A")),
            "ab",
            "the group's own registration takes precedence"
        );
    };
    check(&filters);
    let listed = filters.extensions().list();
    let group_extensions: Vec<_> = listed.iter().filter(|info| info.summary.scope.is_some()).collect();
    assert_eq!(group_extensions.len(), 3);
    assert_ne!(group_extensions[0].summary.crc32, group_extensions[1].summary.crc32);
    drop(filters);
    let filters = open(dir.path(), true);
    check(&filters);
    // A different class from the same group replaces the previous one.
    filters.register(&upload("one", "p.Other", "weir:class=demo.A {\"letter\": \"b\"}")).unwrap();
    assert_eq!(received_keys(&filters, "one", None), "b");
    assert_eq!(received_keys(&filters, "two", None), "b");
    let listed = filters.extensions().list();
    assert_eq!(listed.iter().filter(|info| info.summary.scope.as_deref() == Some("T@one")).count(), 1);
    drop(filters);
    assert_eq!(received_keys(&open(dir.path(), true), "one", None), "b");
}

#[test]
fn rejected_upload_keeps_active_version() {
    let dir = tempfile::tempdir().unwrap();
    let filters = open(dir.path(), true);
    let rejection_for = |body: &str| filters.register(&upload("G", "p.F", body)).unwrap_err().to_string();
    for (body, reason) in [
        ("public class F { }", "the upload is Java source, and this server has no compiler"),
        ("weir:class=demo.C", "demo.C is not registered"),
        ("weir:class=weir.Tag", "\"expression\" is a required property"),
        ("sql92:a >", "expected a name, a literal or `(`"),
        ("AAAA", "not an extension"),
    ] {
        let error = rejection_for(body);
        assert!(error.contains(reason), "{body}: {error}");
        let wait_reason = received_keys(&filters, "G", None);
        assert!(
            wait_reason.contains("the upload from its consumers was rejected")
                && wait_reason.contains(reason),
            "{wait_reason}"
        );
    }
    filters.register(&upload("G", "p.F", "weir:class=demo.A")).unwrap();
    rejection_for("public class F { }");
    assert_eq!(received_keys(&filters, "G", None), "a ab");
    assert!(matches!(filters.register(&upload("G", "p F", "")), Err(GroupError::Class(_))));
}

/// Invalid bytes never become a valid artifact, whereas a full disk can recover.
#[test]
fn only_permanent_errors_are_never_retried() {
    let now = Instant::now();
    let (second, error) = (Duration::from_secs(1), |error| GroupError::Register(error));
    let no_artifact =
        error(RegisterError::NotAnArtifact(weir_runtime::NotAnArtifact::Other("it is a page".to_owned())));
    assert_eq!(RetryRule::for_error(&no_artifact, second, now), RetryRule::Never);
    let too_large = error(RegisterError::Rejected("compiling it took longer than 120 s".into()));
    for (took, backoff) in [(1, 60), (30, 300), (120, 600)] {
        let retry = RetryRule::for_error(&too_large, took * second, now);
        assert!(
            !retry.is_due(now + (backoff - 1) * second) && retry.is_due(now + backoff * second),
            "{retry:?}"
        );
    }
}

#[test]
fn group_without_upload_uses_installed_class_or_binding() {
    let dir = tempfile::tempdir().unwrap();
    let filters = open(dir.path(), true);
    assert_eq!(received_keys(&filters, "G", Some("demo.B")), "b");
    let reason =
        "its consumers have not uploaded one yet, and the class they specify, demo.C, is not installed";
    assert_eq!(received_keys(&filters, "G", Some("demo.C")), reason);
    let binding = Binding {
        target: Target::Group("T@G".to_owned()),
        subscription: None,
        filters: vec![FilterRef {
            class: ClassName::new("demo.A").unwrap(),
            config: Some(json!({ "letter": "ab" })),
        }],
        on_failure: OnFailure::Withhold,
        all_consumers: false,
        required: None,
        except_roles: Vec::new(),
        copies_in: Vec::new(),
        no_copies_in: Vec::new(),
        sees: None,
        origin: Origin::Rest,
    };
    filters.bindings.put(binding.clone(), []).unwrap();
    assert_eq!(received_keys(&filters, "G", Some("demo.C")), "ab");
    let waiting = filters.chain("T", "G", None).unwrap();
    assert!(filters.bindings.remove(&binding.target, None).unwrap());
    assert!(!waiting.is_bound(), "queued batches must be able to detect that the filter was unbound");
    filters.bindings.put(binding, []).unwrap();
    assert!(filters.chain("T", "G", None).unwrap().is_bound());
    assert_eq!(received_keys(&filters, "G", Some("demo.B")), "b");
}

#[test]
fn rejected_first_upload_is_not_replaced_by_the_installed_class() {
    let java = "public class A { }";
    for (uploads, body, expected) in [
        (true, "(component", "invalid WebAssembly text"),
        (true, "AAAA", "not an extension"),
        (true, "key = 'b'", "is not base64"),
        (true, "weir:class=demo.C", "demo.C is not registered"),
        (true, "sql92:key >", "expected a name"),
        (false, "sql92:key >", "expected a name"),
        (false, "sql92:key = '\0'", "has a NUL character"),
        // The server accepts no such upload, so it stands for the installed class.
        (true, java, "a ab"),
        (false, java, "a ab"),
        (false, "AAAA", "a ab"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let filters = open(dir.path(), uploads);
        assert_eq!(received_keys(&filters, "G", Some("demo.A")), "a ab");
        let _outcome = filters.register(&upload("G", "demo.A", body));
        let received = received_keys(&filters, "G", Some("demo.A"));
        assert!(received.contains(expected), "{body}: {received}");
        assert_eq!(received_keys(&filters, "other", Some("demo.A")), "a ab");
    }
}

#[tokio::test]
async fn first_upload_that_waits_for_a_permit_or_admission_is_not_replaced() {
    use crate::class_filter::run_registration;
    let dir = tempfile::tempdir().unwrap();
    let filters = open(dir.path(), true);
    let class = ClassName::new("demo.A").unwrap();
    let permits = Arc::new(tokio::sync::Semaphore::new(0));
    let [waiting, limited] = ["waiting", "limited"].map(|group| upload(group, "demo.A", "weir:class=demo.B"));
    let mut registration = Box::pin(run_registration(&filters, &permits, waiting, |_| Ok(true)));
    assert!(futures_util::FutureExt::now_or_never(&mut registration).is_none());
    filters.register_with(&limited, true, || Err("limited".to_owned()), &|_| ()).unwrap_err();
    for (group, has_filter) in [("waiting", false), ("limited", false), ("other", true)] {
        let pull = filters.chain_for_pull("T", group, Some(&class), || None).await;
        let retry = filters.chain_for("T", group, Selector::Class(Some(&class))).await;
        assert_eq!([pull.is_ok(), retry.is_ok()], [has_filter; 2], "{group}");
    }
}

/// A client sends the uploads of its groups one after the other, and pulls on other connections meanwhile.
#[test]
fn new_uploads_extend_the_grace_period_of_other_groups_but_repeated_ones_do_not() {
    const VERSION_4_2: i32 = 252;
    let dir = tempfile::tempdir().unwrap();
    let mut filters = open(dir.path(), true);
    for (is_restarted, group, body, is_new) in [
        (false, "G", "weir:class=demo.A", true),
        (false, "G", "weir:class=demo.A", false),
        (false, "G", "weir:class=demo.B", true),
        // As on an instance that has the filter from the shared state.
        (true, "G", "weir:class=demo.B", true),
        (false, "H", "weir:class=demo.Missing", true),
        (false, "H", "weir:class=demo.Missing", false),
        (false, "I", "class WithoutCompiler {}", false),
    ] {
        let GroupFilters { grace_periods, uploaders, .. } = Arc::get_mut(&mut filters).unwrap();
        *grace_periods = GracePeriods::default();
        if is_restarted {
            *uploaders = Uploaders::new();
        }
        let _outcome = filters.register(&upload(group, "demo.A", body));
        assert_eq!(filters.grace_periods.was_suspended(), is_new, "{group} {body}");
    }
    let long_ago = Instant::now().checked_sub(Duration::from_secs(11)).unwrap();
    filters.register(&upload("J", "demo.A", "weir:class=demo.A")).unwrap();
    assert_eq!(filters.remaining_grace_period(VERSION_4_2, long_ago), None, "a period that has ended");
}

#[test]
fn binding_for_all_consumers_follows_their_own_filter() {
    let dir = tempfile::tempdir().unwrap();
    let filters = open(dir.path(), true);
    let bind = |all_consumers| {
        let filter = FilterRef { class: ClassName::new("demo.A").unwrap(), config: None };
        let binding = Binding {
            target: Target::Group("T@G".to_owned()),
            subscription: None,
            filters: vec![filter],
            on_failure: OnFailure::Withhold,
            all_consumers,
            required: None,
            except_roles: Default::default(),
            copies_in: Vec::new(),
            no_copies_in: Vec::new(),
            sees: None,
            origin: Origin::Rest,
        };
        filters.bindings.put(binding, []).unwrap();
    };
    filters.register(&upload("G", "p.F", "sql92:key <> 'a'")).unwrap();
    for (all_consumers, received) in [(false, "b ab"), (true, "ab"), (false, "b ab")] {
        bind(all_consumers);
        assert_eq!(received_keys(&filters, "G", None), received);
        assert_eq!(filters.chain_after_expression("T", "G").is_some(), all_consumers);
        assert!(filters.chain_after_expression("T", "other").is_none());
    }
}

#[test]
fn without_uploads_class_is_resolved_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let filters = open(dir.path(), false);
    filters.register(&upload("G", "demo.A", "public class A { }")).unwrap();
    assert_eq!(received_keys(&filters, "G", None), "a ab");
    let error = filters.register(&upload("G", "demo.C", "AGFzbQ==")).unwrap_err().to_string();
    assert!(error.contains("demo.C is not registered"), "{error}");
    assert_eq!(received_keys(&filters, "G", None), "a ab");
}

#[test]
fn concurrent_uploads_of_two_versions_swap_at_most_twice() {
    const MEMBERS: u64 = 16;
    let dir = tempfile::tempdir().unwrap();
    let filters = open(dir.path(), true);
    for group in ["one", "two", "three", "four"] {
        let (start, before) = (std::sync::Barrier::new(MEMBERS as usize), filters.extensions().generation());
        std::thread::scope(|scope| {
            for member in 0..MEMBERS {
                let body = if member % 2 == 0 { "weir:class=demo.A" } else { "weir:class=demo.B" };
                let (upload, filters, start) =
                    (Upload { member, ..upload(group, "p.F", body) }, &filters, &start);
                scope.spawn(move || {
                    start.wait();
                    filters.register(&upload).unwrap();
                });
            }
        });
        let swaps = filters.extensions().generation() - before;
        assert!(matches!(swaps, 1 | 2), "{swaps} swaps");
    }
}

#[test]
fn resending_the_active_version_does_not_wait_for_another_upload() {
    let dir = tempfile::tempdir().unwrap();
    let filters = open(dir.path(), true);
    let active = upload("G", "p.F", "weir:class=demo.A");
    filters.register(&active).unwrap();
    let _compiling = filters.locks.lock("T@G");
    assert!(
        matches!(filters.register(&active), Ok(UploadOutcome::Active(registered)) if registered.unchanged)
    );
}

#[test]
fn upload_without_checksum_never_replaces_registration() {
    let dir = tempfile::tempdir().unwrap();
    let filters = open(dir.path(), true);
    for (class, body, is_active) in [
        ("p.F", "weir:class=demo.A", true),
        ("p.F", "weir:class=demo.B", false),
        ("demo.B", "", false),
        ("p.F", "public class F { }", false),
        ("p.F", "weir:class=demo.A", true),
    ] {
        let outcome = filters.register_with(&upload("G", class, body), false, || Ok(()), &|_| ()).unwrap();
        assert_eq!(matches!(outcome, UploadOutcome::Active(_)), is_active, "{class} {body}");
        assert_eq!(received_keys(&filters, "G", None), "a ab");
    }
}

#[test]
fn class_of_a_tenant_cannot_be_uploaded_named_or_referenced() {
    use base64::Engine as _;
    let reason = "demo.A@acme is the name of a tenant's class";
    let encoded = base64::prelude::BASE64_STANDARD.encode("weir:class=demo.A@acme");
    for uploads in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let filters = open(dir.path(), uploads);
        assert!(received_keys(&filters, "G", Some("demo.A@acme")).starts_with(reason));
        let cases = [
            ("demo.A@acme", ""),
            ("demo.A@acme", "sql92:key = 'a'"),
            ("demo.A@acme", "(component)"),
            ("my.F", " weir:class=demo.A@acme {}"),
        ];
        for (class, body) in cases.into_iter().chain(uploads.then_some(("my.F", &*encoded))) {
            let error = filters.register(&upload("G", class, body)).unwrap_err().to_string();
            assert!(error.starts_with(reason), "{body}: {error}");
        }
        assert!(!filters.has_registration("T", "G"));
    }
}

#[test]
fn only_new_versions_need_admission() {
    let dir = tempfile::tempdir().unwrap();
    let filters = open(dir.path(), true);
    let send = |member, body: &str, admitted: bool| {
        let admit = || if admitted { Ok(()) } else { Err("limited".to_owned()) };
        filters.register_with(&Upload { member, ..upload("G", "my.F", body) }, true, admit, &|_| ())
    };
    let [old, new, missing] = ["weir:class=demo.A", "weir:class=demo.B", "weir:class=demo.C"];
    send(1, old, true).unwrap();
    assert!(matches!(send(2, new, false), Err(GroupError::Limited(_))));
    assert!(matches!(send(1, old, false), Ok(UploadOutcome::Active(_))));
    assert_eq!(received_keys(&filters, "G", None), "a ab");
    send(2, new, true).unwrap();
    assert_eq!(send(1, old, false).unwrap(), UploadOutcome::Superseded);
    for admitted in [true, false] {
        assert!(matches!(send(3, missing, admitted), Err(GroupError::Register(_))));
    }
    assert_eq!(received_keys(&filters, "G", None), "b");
}

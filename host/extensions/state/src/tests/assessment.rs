//! Instances whose classes refuse a binding that others accept.

use std::sync::Arc;

use serde_json::{Value, json};
use tempfile::TempDir;
use weir_commit::Committer;
use weir_filter::{Binding, Bindings, HashKey, Origin, builtins_with};
use weir_listing::Listing;
use weir_registry::Registry;
use weir_runtime::Limits;

use super::{Instance, Store, backdate, object_name, open_committer, topic};
use crate::peers::LEVEL;
use crate::{Options, Overview, describe_failures};

fn redaction(name: &str, action: &str) -> Binding {
    let config = json!({ "fields": [{ "path": "email", "action": action }] });
    let filters = json!([{ "class": "weir.Redact", "config": config }]);
    let binding = json!({ "topic": topic(name), "required": name, "filters": filters, "origin": "rest" });
    serde_json::from_value(binding).unwrap()
}

#[test]
fn view_waits_for_the_upgrade_and_raises_the_format_while_it_is_bound() {
    let store = Store::new();
    let (a, b) = (instance(&store, false, &[]), instance(&store, false, &[]));
    let view = Binding { required: None, subscription: Some("s".to_owned()), ..redaction("t", "remove") };
    let format = || {
        let stored = std::fs::read(store.path(&object_name(a.generation().unwrap()))).unwrap();
        serde_json::from_slice::<Value>(&stored).unwrap()["format"].clone()
    };
    b.report_as(&store, LEVEL - 1);
    let refusal = a.put(view.clone()).unwrap_err().to_string();
    assert!(refusal.contains("a transform for one subscription"), "{refusal}");
    a.put(Binding { copies_in: vec!["a/b/c".to_owned()], ..redaction("u", "remove") }).unwrap();
    assert_eq!(format(), 7);
    b.state.0.report().unwrap();
    a.put(view).unwrap();
    assert_eq!(format(), 8);
    a.unbind("t").unwrap();
    assert_eq!(format(), 7);
}

fn instance(store: &Store, has_key: bool, in_file: &[Binding]) -> Instance {
    let disk = TempDir::new().unwrap();
    let options = weir_registry::Options::new(disk.path().join("own"), Limits::default());
    let key = has_key.then(|| HashKey::new(&[b'k'; 64]).unwrap());
    let registry = Registry::open(options, builtins_with(key)).unwrap();
    let listing = Listing::new(Arc::clone(&registry), Arc::default(), weir_listing::Config::default());
    let committer =
        Committer::open(Arc::new(Bindings::new(registry)), Arc::new(listing), None, in_file).unwrap();
    let deployed = Some([("plugins.hash-key-file".to_owned(), has_key.to_string())].into());
    Instance::open(Options { committer, deployed, ..store.options(&disk) }, disk)
}

/// Does what the threads of a running instance do, and returns the name of its report.
pub(super) fn report(instance: &Instance) -> String {
    let replica = &instance.poll().state.0;
    replica.assessor.lock().current(&instance.bindings);
    replica.assess_bindings();
    replica.report().unwrap();
    format!("instances/{}.json", replica.instances.name())
}

#[test]
fn new_instance_waits_while_a_binding_that_it_refuses_works_on_a_live_one() {
    let store = Store::new();
    let (keyed, running) = (instance(&store, true, &[]), instance(&store, false, &[]));
    report(&running);
    report(&keyed);
    keyed.put(redaction("t", "hash")).unwrap();
    report(&keyed);
    report(&running);
    assert_eq!(running.state.unready_reason(), None);
    assert!(running.state.0.failing_bindings.reason().unwrap().contains("hash needs a key"));

    let new = instance(&store, false, &[]);
    let reason = new.state.unready_reason().unwrap();
    for part in
        ["the required binding t,", &keyed.state.instance().name, "plugins.hash-key-file", "weir filter bind"]
    {
        assert!(reason.contains(part), "{part}: {reason}");
    }
    assert!(!reason.contains(topic("t").as_str()), "anyone can read it: {reason}");
    new.assert_error(topic("t").as_str());
    assert_eq!(instance(&store, true, &[]).state.unready_reason(), None);

    new.put(redaction("t", "remove")).unwrap();
    assert_eq!(new.poll().state.unready_reason(), None);
    report(&running);
    assert_eq!(running.state.0.failing_bindings.reason(), None);
}

#[test]
fn instance_that_is_older_unreachable_or_failing_itself_blocks_nothing() {
    let store = Store::new();
    let keyed = instance(&store, true, &[]);
    report(&keyed);
    keyed.put(redaction("t", "hash")).unwrap();
    let is_ready = || {
        let new = instance(&store, false, &[]);
        // Once it serves, it reports the binding as failing.
        report(&new);
        (new.state.unready_reason().is_none(), new)
    };
    let path = store.path(&report(&keyed));
    assert!(!is_ready().0);

    let mut older: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    older["details"].as_object_mut().unwrap().remove("bindings").unwrap();
    std::fs::write(&path, older.to_string()).unwrap();
    assert!(is_ready().0);

    report(&keyed);
    assert!(!is_ready().0);
    backdate(&path);
    assert!(is_ready().0);
}

#[test]
fn equal_instance_that_has_not_assessed_a_binding_does_not_vouch_for_it() {
    let store = Store::new();
    let (keyed, equal) = (instance(&store, true, &[]), instance(&store, false, &[]));
    report(&equal);
    report(&keyed);
    keyed.put(redaction("t", "hash")).unwrap();
    report(&keyed);
    assert!(instance(&store, false, &[]).state.unready_reason().is_some());
}

#[test]
fn binding_of_the_configuration_file_blocks_only_if_the_other_instance_has_it() {
    let store = Store::new();
    let [common, added] =
        ["t", "u"].map(|name| [Binding { origin: Origin::File, ..redaction(name, "hash") }]);
    report(&instance(&store, true, &common));
    assert!(instance(&store, false, &common).state.unready_reason().is_some());
    assert_eq!(instance(&store, false, &added).state.unready_reason(), None);
}

#[test]
fn rehearsal_loads_the_uploads_and_finds_the_failing_bindings() {
    let store = Store::new();
    let (plain, keyed) = (store.instance(), instance(&store, true, &[]));
    plain.upload(1);
    plain.bind("uploaded").unwrap();
    report(&plain);
    for name in ["t", "u"] {
        keyed.put(redaction(name, "hash")).unwrap();
    }
    let rehearse = || {
        let (overview, disk) = (Overview::read(Arc::new(store.bucket())).unwrap(), TempDir::new().unwrap());
        describe_failures(&overview.rehearse(&open_committer(&disk, None), disk.path()).unwrap())
    };
    let found = rehearse();
    assert!(
        found.len() == 1 && found[0].contains("(required binding t) and 1 more: weir.Redact"),
        "{found:?}"
    );
    std::fs::remove_dir_all(store.path("artifacts")).unwrap();
    assert!(rehearse()[0].contains("is missing from the store"));
}

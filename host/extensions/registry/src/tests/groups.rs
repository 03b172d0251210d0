//! Tests that registrations by RocketMQ groups are isolated from each other and from installed extensions.

use weir_model::Registered;
use weir_types::{Kind, Scope};

use crate::ClassRequests as _;
use crate::errors::RegisterError;
use crate::fixture::{RegistryFixture, class, component, configurable};
use crate::registry::Registry;
use crate::source::Source;

fn register(
    extensions: &Registry,
    group: &str,
    name: &str,
    bytes: &[u8],
) -> Result<Registered, RegisterError> {
    extensions.register(Source::Group {
        group: Scope::of_group("T", group),
        class: class(name),
        bytes: bytes.to_vec().into(),
        from: "a test".into(),
    })
}

/// Returns the class and version that would evaluate a group's messages.
fn group_version(extensions: &Registry, group: &str) -> Option<(String, String)> {
    let scope = Scope::of_group("T", group);
    let (key, config) = extensions.locate(&scope, &extensions.group_registration(&scope)?.key.class, None);
    let (configured, _) =
        extensions.configured_with_trial_by_key(&key, Kind::Filter, config.as_ref()).unwrap();
    Some((configured.class().to_string(), configured.identity().version.clone()))
}

fn expected(class: &str, version: &str) -> Option<(String, String)> {
    Some((class.to_owned(), version.to_owned()))
}

#[test]
fn groups_are_isolated_and_share_identical_artifacts() {
    let mut fixture = RegistryFixture::new();
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    for group in ["a", "b", "c"] {
        register(&fixture.extensions, group, "demo.F", &component("demo.F", "2")).unwrap();
    }
    register(&fixture.extensions, "d", "demo.F", &component("demo.F", "3")).unwrap();
    register(&fixture.extensions, "e", "p.Any", b"weir:class=demo.F").unwrap();
    assert_eq!(fixture.opener.opened.lock().0, 3, "each artifact is loaded once");
    let check = |extensions: &Registry| {
        for (group, version) in [("a", "2"), ("b", "2"), ("c", "2"), ("d", "3"), ("e", "1")] {
            assert_eq!(group_version(extensions, group), expected("demo.F", version), "{group}");
        }
        assert_eq!(group_version(extensions, "f"), None);
        let listed = extensions.list();
        let scopes: Vec<_> = listed.iter().map(|info| info.summary.scope.as_deref().unwrap_or("-")).collect();
        assert_eq!(scopes, ["-", "T@a", "T@b", "T@c", "T@d", "T@e"]);
    };
    check(&fixture.extensions);
    assert_eq!(fixture.artifacts().len(), 4);
    fixture.restart();
    check(&fixture.extensions);

    let extensions = &fixture.extensions;
    assert!(register(extensions, "a", "demo.F", &component("demo.F", "2")).unwrap().unchanged);
    assert!(register(extensions, "a", "demo.F", &component("demo.F", "4")).unwrap().replaced);
    extensions.remove_from_group(&Scope::of_group("T", "b"), &class("demo.F")).unwrap();
    assert_eq!(group_version(extensions, "a"), expected("demo.F", "4"));
    assert_eq!(group_version(extensions, "b"), None);
    assert_eq!(group_version(extensions, "c"), expected("demo.F", "2"));
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    // A group references the class, so removing it requires force.
    let error = extensions.remove(&class("demo.F"), false).unwrap_err();
    assert!(error.to_string().contains("in use as a filter"), "{error}");
}

#[test]
fn groups_share_their_previous_version_after_a_restart() {
    let mut fixture = RegistryFixture::new();
    for version in ["1", "2"] {
        for group in ["a", "b", "c"] {
            register(&fixture.extensions, group, "demo.F", &component("demo.F", version)).unwrap();
        }
    }
    fixture.opener.opened.lock().0 = 0;
    fixture.restart();
    assert!(fixture.extensions.list().iter().all(|info| info.trial.is_some()));
    assert_eq!(fixture.opener.opened.lock().0, 2);
}

#[test]
fn new_class_replaces_the_previous_registration() {
    let mut fixture = RegistryFixture::new();
    register(&fixture.extensions, "a", "demo.F", &component("demo.F", "1")).unwrap();
    register(&fixture.extensions, "a", "demo.G", &component("demo.G", "1")).unwrap();
    for _ in 0..2 {
        assert_eq!(group_version(&fixture.extensions, "a"), expected("demo.G", "1"));
        assert_eq!(fixture.extensions.list().len(), 1);
        assert_eq!(fixture.artifacts().len(), 1);
        fixture.restart();
    }
}

#[test]
fn unusable_group_registrations_are_rejected() {
    let fixture = RegistryFixture::new();
    register(&fixture.extensions, "a", "demo.F", &component("demo.F", "1")).unwrap();
    for (name, bytes, reason) in [
        ("demo.F", configurable("demo.F", "2"), "rejects its configuration"),
        ("demo.G", component("demo.F", "2"), "declares class demo.F, but was uploaded as demo.G"),
        ("demo.F", b"weir:class=demo.H".to_vec(), "demo.H is not registered"),
        ("demo.F", b"\x7fELF".to_vec(), "is a native library"),
    ] {
        let error = register(&fixture.extensions, "a", name, &bytes).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(group_version(&fixture.extensions, "a"), expected("demo.F", "1"));
    }
    // An installed extension cannot be a reference.
    let error = fixture.upload("demo.F", b"weir:class=demo.F").unwrap_err().to_string();
    assert!(error.contains("not an extension"), "{error}");
}

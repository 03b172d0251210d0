//! Tests of tenants' classes, which are registered as `CLASS@TENANT`.

use std::time::Duration;

use serde_json::json;
use weir_runtime::Limits;
use weir_types::{Kind, Scope};

use crate::ClassRequests as _;
use crate::errors::RegisterError;
use crate::fixture::{RegistryFixture, class, component, native, upload};
use crate::options::ClassOptions;
use crate::source::Source;

#[test]
fn tenants_have_separate_versions_configurations_limits_and_counts() {
    let mut fixture = RegistryFixture::with(|options| {
        let limits = Limits { deadline: Duration::from_millis(7), ..Limits::default() };
        options.classes.insert(class("demo.F@acme"), ClassOptions { limits, config: None });
    });
    for (name, version) in [("demo.F", "1"), ("demo.F@acme", "1"), ("demo.F@acme", "2"), ("demo.F@zeta", "3")]
    {
        assert_eq!(fixture.upload(name, &component("demo.F", version)).unwrap().class, name);
    }
    fixture.extensions.set_config(&class("demo.F@zeta"), json!({ "n": 1 })).unwrap();
    fixture.extensions.put_candidate(upload("demo.F@zeta", &component("demo.F", "4"))).unwrap();
    fixture.restart();
    for (name, version) in [("demo.F", "1"), ("demo.F@acme", "2"), ("demo.F@zeta", "3")] {
        assert_eq!(fixture.active_version(name).as_deref(), Some(version));
        let configured = fixture.extensions.configured(&class(name), Kind::Filter, None).unwrap();
        assert_eq!(configured.class().as_str(), name);
        let info = fixture.extensions.info(&class(name)).unwrap();
        assert_eq!(info.deadline_micros == Some(7000), name == "demo.F@acme");
        assert_eq!([info.config.is_some(), info.candidate.is_some()], [name == "demo.F@zeta"; 2]);
        let totals = fixture.extensions.totals();
        assert!(totals.iter().any(|totals| totals.class == class(name) && totals.version == version));
    }
    fixture.extensions.rollback(&class("demo.F@acme"), "a test", false).unwrap();
    fixture.extensions.promote(&class("demo.F@zeta"), "a test", false).unwrap();
    fixture.extensions.remove(&class("demo.F"), false).unwrap();
    fixture.restart();
    let versions = ["demo.F", "demo.F@acme", "demo.F@zeta"].map(|name| fixture.active_version(name));
    assert_eq!(versions, [None, Some("1".to_owned()), Some("4".to_owned())]);
}

#[test]
fn only_an_upload_can_name_a_tenant() {
    let fixture = RegistryFixture::new();
    fixture.upload("demo.F@acme", &component("demo.F", "1")).unwrap();
    let by_group = |name: &str, bytes: &[u8]| {
        let (group, bytes, from) = (Scope::of_group("T", "G"), bytes.to_vec().into(), "a test".to_owned());
        fixture.extensions.register(Source::Group { group, class: class(name), bytes, from })
    };
    let claiming = component("demo.F@acme", "2");
    for (result, expected) in [
        (fixture.upload("demo.F@acme", &claiming), "a declared name cannot contain @"),
        (fixture.upload("demo.F", &claiming), "a declared name cannot contain @"),
        (fixture.register_file("f.wasm", &claiming), "a declared name cannot contain @"),
        (fixture.register_file("f.so", &native("demo.F@acme", "2")), "a declared name cannot contain @"),
        (fixture.upload("demo.F@acme", &native("demo.F", "2")), "is a native library"),
        (
            fixture.upload("demo.F@acme", &component("demo.G", "2")),
            "declares class demo.G, but was uploaded as",
        ),
        (by_group("demo.F@acme", &component("demo.F", "2")), "which a RocketMQ group cannot use"),
        (by_group("p.Any", b"weir:class=demo.F@acme"), "cannot be used by reference"),
    ] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(fixture.extensions.list().len(), 1);
    assert_eq!(fixture.active_version("demo.F@acme").as_deref(), Some("1"));
}

#[test]
fn each_tenant_has_a_limit_on_its_classes() {
    let mut fixture = RegistryFixture::with(|options| {
        options.max_tenant_extensions = 2;
        let configured = ClassOptions { limits: Limits::default(), config: Some(json!({})) };
        options.classes.insert(class("demo.C@acme"), configured);
    });
    fixture.upload("demo.A@acme", &component("demo.A", "1")).unwrap();
    let error = fixture.upload("demo.B@acme", &component("demo.B", "1")).unwrap_err();
    assert!(error.to_string().contains("at most 2 classes (plugins.max-tenant-extensions)"), "{error}");
    assert_eq!(fixture.opener.opened.lock().0, 1, "the refused artifact was not compiled");
    for (name, version) in [("demo.A@acme", "2"), ("demo.C@acme", "1"), ("demo.B@zeta", "1"), ("demo.B", "1")]
    {
        fixture.upload(name, &component(class(name).base(), version)).unwrap();
    }
    fixture.extensions.remove(&class("demo.A@acme"), false).unwrap();
    fixture.upload("demo.B@acme", &component("demo.B", "1")).unwrap();

    fixture.restart_with(|options| options.max_tenant_extensions = 0);
    let error = fixture.upload("demo.B@acme", &component("demo.B", "2")).unwrap_err();
    assert!(matches!(error, RegisterError::TenantLimitReached { limit: 0, .. }), "{error}");
    assert_eq!(fixture.active_version("demo.B@acme").as_deref(), Some("1"));
}

#[test]
fn concurrent_uploads_cannot_exceed_the_limit_of_a_tenant() {
    let fixture = RegistryFixture::with(|options| options.max_tenant_extensions = 1);
    let blocked = fixture.opener.block_loads("demo.A");
    std::thread::scope(|scope| {
        let slow = scope.spawn(|| fixture.upload("demo.A@acme", &component("demo.A", "1")));
        blocked.wait_for_load();
        fixture.upload("demo.B@acme", &component("demo.B", "1")).unwrap();
        drop(blocked);
        assert!(matches!(slow.join().unwrap(), Err(RegisterError::TenantLimitReached { .. })));
    });
}

//! Tests that every way into the registry requires a signature. `weir-oci` tests real signatures.

use std::sync::Arc;

use weir_types::{Kind, Scope};

use crate::ClassRequests as _;
use crate::checksums::digest_of;
use crate::errors::RegisterError;
use crate::fixture::{RegistryFixture, class, component, native, upload};
use crate::options::Options;
use crate::signatures::SignatureVerifier;
use crate::source::{Source, Upload};
use crate::watch::{WatchOptions, Watcher};

/// Trusts one key. A signature is the name of a key and the digest of the artifact.
#[derive(Debug)]
struct Trusting(&'static str);

impl SignatureVerifier for Trusting {
    fn verify(&self, artifact: &[u8], signature: &str) -> Result<(), String> {
        if signature == sign(self.0, artifact) { Ok(()) } else { Err("wrong key or content".to_owned()) }
    }
}

fn sign(key: &str, artifact: &[u8]) -> String {
    format!("{key} {}", digest_of(artifact))
}

fn trust(key: &'static str) -> impl FnOnce(&mut Options) {
    move |options| options.verifier = Some(Arc::new(Trusting(key)))
}

/// Returns an upload of a version of `demo.F`, signed with `key` if there is one.
fn version(version: &str, key: Option<&str>) -> Source {
    let mut source = upload("demo.F", &component("demo.F", version));
    if let Source::Upload { bytes, signature, .. } = &mut source {
        *signature = key.map(|key| sign(key, bytes));
    }
    source
}

#[test]
fn uploads_without_a_valid_signature_are_not_loaded() {
    let fixture = RegistryFixture::with(trust("a"));
    let extensions = &fixture.extensions;
    extensions.register(version("1", Some("a"))).unwrap();
    for (key, expected) in [(None, "is not signed"), (Some("b"), "no valid signature")] {
        let Source::Upload { bytes, crc32, sha256, signature, config, force, from, .. } = version("2", key)
        else {
            unreachable!()
        };
        for error in [
            extensions.class_of(&Upload { bytes, crc32, sha256, signature, config, force, from }, None).err(),
            extensions.register(version("1", key)).err(),
            extensions.register(version("2", key)).err(),
            extensions.put_candidate(version("2", key)).err(),
            extensions.load_for_replay(version("2", key)).err(),
        ] {
            let error = error.unwrap().to_string();
            assert!(error.contains(expected) && error.contains("plugins.trusted-keys"), "{error}");
        }
    }
    let by_group = |bytes: &[u8]| {
        let (group, bytes, from) = (Scope::of_group("T", "G"), bytes.to_vec().into(), "a test".to_owned());
        extensions.register(Source::Group { group, class: class("demo.F"), bytes, from })
    };
    assert!(matches!(by_group(&component("demo.F", "2")), Err(RegisterError::Unsigned(_))));
    by_group(b"weir:class=demo.F").unwrap();
    assert_eq!(fixture.opener.opened.lock().0, 1);

    extensions.load_for_replay(version("2", Some("a"))).unwrap();
    extensions.put_candidate(version("2", Some("a"))).unwrap();
    extensions.promote(&class("demo.F"), "a test", false).unwrap();
    extensions.rollback(&class("demo.F"), "a test", false).unwrap();
}

#[test]
fn stored_versions_without_a_signature_are_kept_but_do_not_run() {
    let mut fixture = RegistryFixture::new();
    fixture.extensions.register(version("1", None)).unwrap();
    fixture.extensions.register(version("2", None)).unwrap();
    fixture.extensions.put_candidate(version("3", None)).unwrap();
    let loads = fixture.opener.opened.lock().0;

    fixture.restart_with(trust("a"));
    let (extensions, class) = (&fixture.extensions, class("demo.F"));
    for reason in [
        extensions.configured(&class, Kind::Filter, None).err().unwrap().to_string(),
        extensions.info(&class).unwrap().summary.state,
        extensions.candidate(&class).unwrap().state(),
        extensions.rollback(&class, "a test", true).unwrap_err().to_string(),
        extensions.promote(&class, "a test", true).unwrap_err().to_string(),
    ] {
        assert!(reason.contains("the artifact is not signed"), "{reason}");
    }
    assert_eq!((fixture.opener.opened.lock().0, fixture.artifacts().len()), (loads, 3));

    // The signature arrives later, and is stored.
    extensions.register(version("2", Some("a"))).unwrap();
    fixture.restart();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    assert!(fixture.extensions.info(&class).unwrap().trial.is_none(), "version 1 is no fallback");
    fixture.restart_with(|options| options.verifier = None);
    assert_eq!(fixture.extensions.rollback(&class, "a test", false).unwrap().version, "1");
}

#[test]
fn active_version_can_be_signed_before_its_key_is_trusted() {
    let mut fixture = RegistryFixture::new();
    fixture.extensions.register(version("1", None)).unwrap();
    for key in [Some("a"), None] {
        assert!(fixture.extensions.register(version("1", key)).unwrap().unchanged);
    }
    fixture.restart_with(trust("a"));
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    fixture.restart_with(trust("b"));
    let state = fixture.active_version("demo.F").unwrap();
    assert!(state.starts_with("not loaded: the artifact has no valid signature"), "{state}");
}

#[test]
fn file_loads_once_it_and_its_bundle_agree_in_either_order() {
    let mut fixture = RegistryFixture::with(trust("a"));
    let watcher =
        Watcher::start(Arc::clone(&fixture.extensions), fixture.plugins(), WatchOptions::default()).unwrap();
    let library = |version| native("demo.F", version);
    let bundle = |version| sign("a", &library(version)).into_bytes();
    for (name, bytes, active, rejection) in [
        ("f.so", library("1"), None, "f.so.sigstore.json"),
        ("f.so.sigstore.json", vec![b' '; 65537], None, "is larger than 65536 bytes"),
        ("f.so.sigstore.json", bundle("1"), Some("1"), ""),
        ("f.so.sigstore.json", bundle("2"), Some("1"), ""),
        ("f.so", library("2"), Some("2"), ""),
        ("f.so", library("3"), Some("2"), "no valid signature"),
        ("f.so.sigstore.json", [&b"\xef\xbb\xbf"[..], &bundle("3")].concat(), Some("3"), ""),
    ] {
        std::fs::rename(fixture.write("new", &bytes), fixture.plugins().join(name)).unwrap();
        watcher.rescan();
        let reason: String =
            fixture.extensions.rejected_files().into_iter().map(|file| file.reason.to_string()).collect();
        assert!(reason.contains(rejection) && reason.is_empty() == rejection.is_empty(), "{reason}");
        assert_eq!(fixture.active_version("demo.F").as_deref(), active);
    }
    assert_eq!(fixture.opener.opened.lock().0, 3, "nothing was loaded before its signature");
    drop(watcher);
    fixture.restart();
    assert_eq!(fixture.extensions.rollback(&class("demo.F"), "a test", false).unwrap().version, "2");
}

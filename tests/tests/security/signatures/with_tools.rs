//! Distribution through a real OCI registry, and signatures that real cosign made.

mod tools;

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;
use weir_tests::artifacts::{self, Form, accepting, salted};
use weir_tests::pulsar::{Connection, Fields, entry, kind};
use weir_tests::rocketmq::Remoting;
use weir_tests::security::{Secrets, setting};
use weir_tests::weir::{Home, Weir};
use weir_tests::{http, wait};

use crate::extensions::instances::{READY, wait_for_readiness};
use crate::security::signatures::text_of;
use tools::{Cosign, HTPASSWD, LOGIN, Registry, start_token_service};

const CLASS: &str = "demo.Swap";
const TOPIC: &str = "persistent://public/default/numbers";
const LEGACY: &[&str] = &["--new-bundle-format=false"];

/// Returns a small component. Each number gives different bytes.
fn version(number: u64) -> Vec<u8> {
    salted(&accepting(CLASS), number)
}

/// Runs `weir extension …` with the files in `directory` as Docker's configuration and trusted authority. Returns
/// its standard output, or its standard error if it fails.
fn extension_in(weir: &Weir, directory: &str, arguments: &[&str]) -> Result<String, String> {
    let environment = [("DOCKER_CONFIG", directory), ("SSL_CERT_FILE", &format!("{directory}/ca.pem"))];
    text_of(&weir.command_with_env(&environment, &[&["extension"], arguments].concat()))
}

fn extension(weir: &Weir, arguments: &[&str]) -> Result<String, String> {
    text_of(&weir.command(&[&["extension"], arguments].concat()))
}

#[track_caller]
fn assert_refused(result: Result<String, String>, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(expected), "{error}");
}

/// Pushes a component, and returns its image with the digest.
fn push(weir: &Weir, component: &[u8], reference: &str) -> String {
    let file = weir.home().directory().join("pushed.wasm");
    fs::write(&file, component).unwrap();
    let pushed = extension(weir, &["push", file.to_str().unwrap(), reference, "-o", "json"]).unwrap();
    serde_json::from_str::<Value>(&pushed).unwrap()["image"].as_str().unwrap().to_owned()
}

#[track_caller]
fn wait_for(weir: &Weir, path: &str, text: &str) {
    wait::until(text, || {
        let body = String::from_utf8_lossy(&weir.call("GET", path, b"").body).into_owned();
        if body.contains(text) { Ok(()) } else { Err(body) }
    });
}

#[test]
fn only_images_that_a_trusted_key_signed_are_registered() {
    let (cosign, stranger, registry) = (Cosign::new(), Cosign::new(), Registry::start("", ""));
    let weir = cosign.trusted_by(Home::new()).start();
    let [one, two, three] = ["1", "2", "3"].map(|tag| registry.reference(tag));
    assert_refused(extension(&weir, &["register", &one]), "the registry does not have");
    let image = push(&weir, &version(1), &one);
    assert_refused(extension(&weir, &["register", &one]), "the artifact is not signed");
    stranger.sign(&image, &[]);
    assert_refused(extension(&weir, &["register", &one]), "no trusted key has signed this content");
    cosign.sign(&image, &[]);
    assert_eq!(push(&weir, &version(1), &one), image, "pushing again keeps the signatures");
    extension(&weir, &["register", &one]).unwrap();
    weir.wait_until_active(CLASS, &version(1));

    let get = |path: &str| {
        let accept = [("Accept", "application/vnd.oci.image.manifest.v1+json")];
        http::call(registry.address, "GET", &format!("/v2/filters/swap/{path}"), &accept, b"").unwrap().ok()
    };
    let manifest = get("manifests/1").json();
    let config = get(&format!("blobs/{}", manifest["config"]["digest"].as_str().unwrap())).json();
    assert_eq!(manifest["config"]["mediaType"], "application/vnd.wasm.config.v0+json");
    assert_eq!(manifest["layers"][0]["mediaType"], "application/wasm");
    assert_eq!([&config["architecture"], &config["os"]], ["wasm", "wasip2"]);
    assert_eq!(config["layerDigests"], json!([manifest["layers"][0]["digest"]]));
    assert!(config["component"]["exports"].to_string().contains("weir:extension/filter"), "{config}");

    let legacy = push(&weir, &version(2), &two);
    cosign.sign(&legacy, LEGACY);
    extension(&weir, &["register", &format!("oci://{legacy}"), "--shadow"]).unwrap();
    extension(&weir, &["register", &two, "--tenant", "public"]).unwrap();
    weir.wait_until_active("demo.Swap@public", &version(2));

    // A compromised registry copies that signature to another image.
    let tag = |image: &str| format!("manifests/{}.sig", image.split_once('@').unwrap().1.replace(':', "-"));
    let path = format!("/v2/filters/swap/{}", tag(&push(&weir, &version(3), &three)));
    let content_type = [("Content-Type", "application/vnd.oci.image.manifest.v1+json")];
    let _ = http::call(registry.address, "PUT", &path, &content_type, &get(&tag(&legacy)).body).unwrap().ok();
    assert_refused(extension(&weir, &["register", &three]), "the signature is for a different artifact");

    // The server has all the evidence.
    drop(registry);
    let weir = weir.kill().start();
    extension(&weir, &["promote", CLASS]).unwrap();
    weir.wait_until_active(CLASS, &version(2));
    extension(&weir, &["rollback", CLASS]).unwrap();
    weir.wait_until_active(CLASS, &version(1));
    assert_refused(extension(&weir, &["register", &one]), "the request to the registry failed");
}

#[test]
fn registries_over_tls_take_passwords_and_tokens() {
    let secrets = Secrets::new();
    let tls = format!(
        "tls: {{certificate: {:?}, key: {:?}}}",
        secrets.path("server.pem"),
        secrets.path("server.key")
    );
    let basic =
        format!("auth: {{htpasswd: {{realm: tests, path: {:?}}}}}", secrets.write("htpasswd", HTPASSWD));
    let (weir, directory) = (Home::new().start(), secrets.path("").display().to_string());
    for (number, auth, is_public) in [(1, basic, false), (2, start_token_service(&secrets), true)] {
        let registry = Registry::start(&tls, &auth);
        let (file, reference) = (secrets.write("f.wasm", version(number)), registry.reference("1"));
        let with = |login: Option<&str>, arguments: &[&str]| {
            let auths = login
                .map(|login| json!({ registry.address.to_string(): { "auth": STANDARD.encode(login) } }));
            secrets.write("config.json", json!({ "auths": auths }).to_string());
            extension_in(&weir, &directory, arguments)
        };
        let push = ["push", file.to_str().unwrap(), &reference];
        for login in [None, Some("me:not-the-password")] {
            let error = with(login, &push).unwrap_err();
            assert!(
                error.contains("401") && error.contains("config.json") && !error.contains("not-the"),
                "{error}"
            );
        }
        with(Some(LOGIN), &push).unwrap();
        assert_eq!(with(None, &["register", &reference]).is_ok(), is_public);
        with(Some(LOGIN), &["register", &reference]).unwrap();
        weir.wait_until_active(CLASS, &version(number));
        let other = Secrets::new();
        assert_refused(extension_in(&weir, other.path("").to_str().unwrap(), &push), "certificate");
    }
}

#[test]
fn files_and_uploads_need_a_bundle() {
    let (cosign, library) = (Cosign::new(), artifacts::read("odd", Form::Native));
    let weir = cosign.trusted_by(Home::new()).set("plugins.poll=100ms").start();
    let (_, bundle) = cosign.sign_blob("swap.so", &library, &[]);
    weir.home().install_plugin("swap.so", &library);
    wait_for(&weir, "/weir/v1/refused", "swap.so.sigstore.json");
    assert!(weir.extension(CLASS).is_none());
    weir.home().install_plugin("swap.so.sigstore.json", &fs::read(&bundle).unwrap());
    weir.wait_until_active(CLASS, &library);
    let record =
        wait::until("the audit record", || weir.get("/weir/v1/audit").get(0).cloned().ok_or("no record"));
    assert_eq!(
        [&record["target"], &record["sha256"]],
        [&json!(CLASS), &weir.extension(CLASS).unwrap()["sha256"]]
    );

    let (file, own) = cosign.sign_blob("swap.wasm", &version(1), LEGACY);
    let _ = weir.call("PUT", "/admin/v2/persistent/public/default/numbers", b"").ok();
    let private_key = cosign.path("cosign.key");
    // This configuration precedes the signature in the body.
    let config = json!({ "text": "x".repeat(5000) }).to_string();
    for command in [
        &["replay", CLASS, "--topic", TOPIC, "--file", &file][..],
        &["register", &file, "--shadow"],
        &["register", &file, "--config", &config],
    ] {
        let signed = |bundle: &str| extension(&weir, &[command, &["--signature", bundle]].concat());
        assert_refused(extension(&weir, command), "the artifact is not signed");
        assert_refused(signed(&bundle), "no trusted key has signed this content");
        assert_refused(signed(&private_key), "is not a cosign bundle");
        signed(&own).unwrap();
    }
    weir.wait_until_active(CLASS, &version(1));
    for (length, status) in [("x", 400), ("4", 400), ("65537", 413)] {
        let headers = [("X-Weir-Signature-Bytes", length)];
        let response = weir.try_call("PUT", "/weir/v1/extensions/demo.Swap", &headers, b"{}").unwrap();
        assert_eq!(response.status, status, "{response}");
    }

    let mut consumer = Remoting::connect(weir.rocketmq.unwrap());
    let upload = json!({ "consumerGroup": "G", "topic": "T", "className": CLASS, "classCRC": 0 });
    let refused = consumer.request(302, &upload, &version(2));
    assert!(refused.code != 0 && refused.remark.contains("the artifact is not signed"), "{refused:?}");
    let source =
        consumer.request(302, &upload, b"package demo; public class Swap implements MessageFilter { }");
    assert!(source.code != 0 && source.remark.contains("Java source, which cannot be signed"), "{source:?}");
    let reference = consumer.request(302, &upload, b"weir:class=demo.Swap");
    assert_eq!(reference.code, 0, "{reference:?}");
}

#[test]
fn unsigned_stored_version_pauses_delivery_until_another_instance_signs_it() {
    let (cosign, odd) = (Cosign::new(), artifacts::read("odd", Form::Component));
    let store = TempDir::new().unwrap();
    let home = || Home::new().set(&setting("gateway.state", store.path()));
    let strict = home().start();
    let _ = strict.register(CLASS, &odd).ok();
    strict.bind(TOPIC, "s", CLASS, &Value::Null, "withhold");
    let strict = cosign.trusted_by(strict.kill()).start();
    let open = home().start();
    let new = cosign.trusted_by(home()).try_listen().unwrap();
    wait_for_readiness(&new, "lacks the class demo.Swap");
    for weir in [&strict, &new] {
        wait_for(weir, "/weir/v1/extensions/demo.Swap", "not loaded: the artifact is not signed");
    }

    let mut client = Connection::open(strict.pulsar);
    assert_eq!(client.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    for n in 1..=3 {
        let text = n.to_string();
        assert_eq!(
            client.publish(1, n, &entry("p", n, &[("n", &text)], text.as_bytes())).kind,
            kind::SEND_RECEIPT
        );
    }
    assert_eq!(client.subscribe(TOPIC, "s", 1, 2).kind, kind::SUCCESS);
    client.send(kind::FLOW, Fields::new().int(1, 1).int(2, 10));
    wait_for(&strict, "/admin/v2/persistent/public/default/numbers/stats", "the artifact is not signed");
    assert_eq!(strict.backlog("public/default/numbers", "s"), 3);

    let (file, bundle) = cosign.sign_blob("odd.wasm", &odd, &[]);
    extension(&open, &["register", &file, "--class", CLASS, "--signature", &bundle]).unwrap();
    let delivered = [(); 2].map(|()| *client.read_kind(kind::MESSAGE).entry.last().unwrap());
    assert_eq!(&delivered, b"13");
    wait_for(&new, "/weir/v1/extensions/demo.Swap", "in-force");
    wait_for_readiness(&new, READY);

    let unsigned = open.register(CLASS, &version(1));
    assert!(unsigned.status == 504 && unsigned.reason().contains("(cannot load it)"), "{unsigned}");
    strict.wait_for_log("remains active");
    assert_eq!(strict.active_checksum(CLASS), Some(artifacts::crc32(&odd)));
}

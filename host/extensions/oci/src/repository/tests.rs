//! Tests of what the real registry of the integration tests does not do: the referrers API, redirects and faults.

use std::collections::HashMap;

use axum::Router;
use axum::http::{HeaderMap, Uri};
use axum::response::{IntoResponse as _, Redirect};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tokio::net::TcpListener;

use super::*;
use crate::manifest::WASM_LAYER_TYPE;
use crate::pull::pull;

const COMPONENT: &[u8] = b"\0asm\x0d\0\x01\0";

/// Responses by their path below `/v2/a/`.
type Content = HashMap<String, Vec<u8>>;

/// Serves a router until the test ends, and returns its address.
async fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(axum::serve(listener, router).into_future());
    address
}

fn respond(content: &Content, uri: &Uri) -> axum::response::Response {
    content.get(uri.path().trim_start_matches("/v2/a/")).cloned().ok_or(StatusCode::NOT_FOUND).into_response()
}

async fn pull_from(content: Content, suffix: &str, max_size: u64) -> Result<crate::Pulled, OciError> {
    let address = serve(Router::new().fallback(async move |uri: Uri| respond(&content, &uri))).await;
    pull(&Reference::parse(&format!("oci://{address}/a{suffix}")).unwrap(), None, max_size).await
}

/// Returns an image with one layer, under a tag or digest of choice.
fn image(target: &str, media_type: &str, layer: &[u8]) -> Content {
    let manifest = json!({ "layers": [Descriptor::of(media_type, layer)] }).to_string().into_bytes();
    Content::from([
        (format!("manifests/{}", Digest::of(&manifest)), manifest.clone()),
        (format!("manifests/{target}"), manifest),
        (format!("blobs/{}", Digest::of(layer)), layer.to_vec()),
    ])
}

#[tokio::test]
async fn signatures_are_found_through_the_referrers_api_and_attestations_are_left_out() {
    const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";
    let mut content = image("latest", WASM_LAYER_TYPE, COMPONENT);
    let subject = Digest::of(&content["manifests/latest"]);
    let (mut referrers, mut envelopes) = (Vec::new(), Vec::new());
    for predicate in ["https://sigstore.dev/cosign/sign/v1", "https://example.com/scan"] {
        let statement =
            json!({ "subject": [{ "digest": { "sha256": subject.hex() } }], "predicateType": predicate });
        let envelope = json!({ "dsseEnvelope": {
            "payload": STANDARD.encode(statement.to_string()),
            "payloadType": "application/vnd.in-toto+json",
            "signatures": [{ "sig": "AA==" }],
        } });
        content.extend(image("bundle", BUNDLE, envelope.to_string().as_bytes()));
        let referrer = Descriptor::of(MANIFEST_TYPE, &content["manifests/bundle"]);
        referrers.push(Descriptor { artifact_type: Some(BUNDLE.to_owned()), ..referrer });
        envelopes.push(envelope);
    }
    content.insert(format!("referrers/{subject}"), json!({ "manifests": referrers }).to_string().into());
    let evidence = pull_from(content, "", 100).await.unwrap().signature.unwrap();
    assert_eq!(serde_json::from_str::<Value>(&evidence).unwrap()["signatures"], json!([envelopes[0]]));
}

#[tokio::test]
async fn wrong_and_oversized_content_is_refused() {
    let good = || image("latest", WASM_LAYER_TYPE, COMPONENT);
    let replacing =
        |path: String, bytes: &[u8]| Content::from_iter(good().into_iter().chain([(path, bytes.to_vec())]));
    let (blob, other) = (format!("blobs/{}", Digest::of(COMPONENT)), Digest::of(b"other"));
    for (content, suffix, max_size, expected) in [
        (good(), String::new(), 7, "is larger than 7 bytes"),
        (replacing(blob.clone(), &[0; 9]), String::new(), 100, "is larger than 8 bytes"),
        (replacing(blob, &[0; 8]), String::new(), 100, "sent content with digest"),
        (
            image(&other.to_string(), WASM_LAYER_TYPE, COMPONENT),
            format!("@{other}"),
            100,
            "sent content with digest",
        ),
        (
            replacing("manifests/latest".into(), &vec![b' '; 5 << 20]),
            String::new(),
            100,
            "the manifest is larger",
        ),
        (replacing("manifests/latest".into(), b"<html>"), String::new(), 100, "the manifest is invalid"),
        (
            image("latest", WASM_LAYER_TYPE, b"\x7fELF\x02\x01\x01\0"),
            String::new(),
            100,
            "not a WebAssembly component",
        ),
    ] {
        let error = pull_from(content, &suffix, max_size).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn anonymous_token_is_not_sent_to_the_storage_service() {
    let storage = Router::new().fallback(async |headers: HeaderMap| match headers.get("authorization") {
        None => Ok(COMPONENT),
        Some(_) => Err(StatusCode::BAD_REQUEST),
    });
    let (storage, content) = (serve(storage).await, image("latest", WASM_LAYER_TYPE, COMPONENT));
    let registry = Router::new().fallback(async move |uri: Uri, headers: HeaderMap| {
        if uri == "/token?service=s&scope=repository%3Aa%3Apull" {
            return r#"{"access_token":"t"}"#.into_response();
        }
        if headers.get("authorization").is_none_or(|token| token != "Bearer t") {
            let challenge =
                format!(r#"Bearer realm="http://{}/token",service="s""#, headers["host"].to_str().unwrap());
            return (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, challenge)]).into_response();
        }
        match uri.path().contains("/blobs/") {
            true => Redirect::temporary(&format!("http://{storage}/blob")).into_response(),
            false => respond(&content, &uri),
        }
    });
    let reference = Reference::parse(&format!("oci://{}/a", serve(registry).await)).unwrap();
    let pulled = pull(&reference, None, 100).await.unwrap();
    assert_eq!((&*pulled.component, pulled.signature), (COMPONENT, None));
}

#[test]
fn plain_http_is_allowed_only_from_loopback_to_loopback() {
    for (url, is_registry_local, is_allowed) in [
        ("https://a.example/", false, true),
        ("http://localhost:1/", true, true),
        ("http://[::1]/", true, true),
        ("http://127.0.0.1/", false, false),
        ("http://a.example/", true, false),
        ("http://localhost.example/", true, false),
        ("file:///a", true, false),
    ] {
        assert_eq!(check_scheme(&Url::parse(url).unwrap(), is_registry_local).is_ok(), is_allowed, "{url}");
    }
}

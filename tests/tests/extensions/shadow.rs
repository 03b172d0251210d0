//! Candidates that shadow mode refuses.

pub(crate) mod with_clients;

use weir_tests::artifacts::{self, Form};
use weir_tests::http::HttpResponse;
use weir_tests::weir::{Home, Weir};

pub(crate) const SWAP: &str = "demo.Swap";

/// Returns the two versions of the class, or `None` if they or the stock client are missing.
pub(crate) fn versions() -> (Vec<u8>, Vec<u8>) {
    (artifacts::read("odd", Form::Component), artifacts::read("even", Form::Component))
}

/// Returns settings with no CPU throttling of candidates.
pub(crate) fn home() -> Home {
    Home::new().set("plugins.shadow-share=100%")
}

pub(crate) fn put_candidate(weir: &Weir, class: &str, artifact: &[u8]) -> HttpResponse {
    let headers = [("Content-Type", "application/wasm")];
    let path = format!("/weir/v1/extensions/{class}?shadow=true");
    weir.try_call("PUT", &path, &headers, artifact).unwrap()
}

#[test]
fn invalid_candidates_are_rejected() {
    let (odd, even) = versions();
    let native = artifacts::read("even", Form::Native);
    let weir = home().start();
    let without_active = put_candidate(&weir, SWAP, &even);
    assert_eq!(without_active.status, 409);
    assert!(
        without_active.reason().contains("a candidate is compared with the active version"),
        "{without_active}"
    );
    let _ = weir.register(SWAP, &odd).ok();
    let native = put_candidate(&weir, SWAP, &native);
    assert_eq!(native.status, 415, "{native}");
    assert!(native.reason().contains("the artifact is a native library"), "{native}");
    let lister = artifacts::read("any-lister", Form::Component);
    assert_eq!(put_candidate(&weir, SWAP, &lister).status, 409);
    for (method, path) in [("GET", "diff"), ("POST", "promote"), ("POST", "replay?topic=t")] {
        let response = weir.call(method, &format!("/weir/v1/extensions/{SWAP}/{path}"), b"");
        assert_eq!(response.status, 404, "{method} {path}: {response}");
        assert!(response.reason().contains("demo.Swap has no candidate"), "{response}");
    }
    let gone = weir.call("DELETE", &format!("/weir/v1/extensions/{SWAP}?shadow=true"), b"");
    assert_eq!(gone.status, 404);
    assert_eq!(weir.active_checksum(SWAP), Some(artifacts::crc32(&odd)));
}

//! A minimal OpenID Connect issuer, whose keys and tokens a test controls.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use weir_tests::security::jwt;

/// An OpenID Connect issuer on loopback. Its thread ends with the test process.
pub(super) struct Issuer {
    pub(super) url: String,
    pub(super) state: Arc<Mutex<IssuerState>>,
}

#[derive(Default)]
pub(super) struct IssuerState {
    keys: Vec<Value>,
    /// When the keys were requested.
    pub(super) fetches: Vec<Instant>,
    /// The token for any authorization code.
    pub(super) granted: String,
    /// The `Origin` header with which a code must be redeemed. The refusals are those of Entra ID.
    pub(super) origin: Option<&'static str>,
}

impl Issuer {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let issuer =
            Self { url: format!("http://{}", listener.local_addr().unwrap()), state: Arc::default() };
        let (url, state) = (issuer.url.clone(), issuer.state.clone());
        thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let body = match head.first().and_then(|line| line.split(' ').nth(1)) {
                    // Firewalls in front of issuers drop such requests.
                    _ if !head.iter().any(|line| line.to_lowercase().starts_with("user-agent: ")) => continue,
                    Some("/.well-known/openid-configuration") => {
                        json!({ "issuer": url, "jwks_uri": format!("{url}/keys"), "authorization_endpoint": format!("{url}/authorize"), "token_endpoint": format!("{url}/token") })
                    }
                    Some("/token") => {
                        let state = state.lock();
                        match head.iter().find_map(|line| line.strip_prefix("origin: ")) {
                            origin if origin == state.origin => json!({ "access_token": state.granted }),
                            Some(_) => json!({ "error_description": "AADSTS9002326" }),
                            None => json!({ "error_description": "AADSTS9002327" }),
                        }
                    }
                    Some("/keys" | "/openid/v1/jwks") => {
                        let mut state = state.lock();
                        state.fetches.push(Instant::now());
                        json!({ "keys": state.keys })
                    }
                    _ => continue,
                };
                let _ = write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
            }
        });
        issuer
    }

    /// Replaces the signing key, and returns a function that signs with the new one.
    pub(super) fn rotate(&self, id: &'static str) -> impl Fn(&Value) -> String + use<> {
        let random = SystemRandom::new();
        let private = EcdsaKeyPair::generate_pkcs8(&P256, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(&P256, private.as_ref(), &random).unwrap();
        let point = pair.public_key().as_ref();
        let [x, y] = [&point[1..33], &point[33..]].map(|part| URL_SAFE_NO_PAD.encode(part));
        let key =
            json!({ "kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": id, "x": x, "y": y });
        self.state.lock().keys = vec![json!({ "kty": "unknown", "kid": "other" }), key];
        move |claims| {
            let header = json!({ "alg": "ES256", "kid": id });
            jwt(&header, claims, |message| pair.sign(&random, message).unwrap().as_ref().to_vec())
        }
    }
}

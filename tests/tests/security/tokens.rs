//! Tokens: refusals, key files, expiry on open connections, OpenID Connect and the limit on failures.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;
pub(crate) mod with_tools;

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, Fields, Received, error, kind};
use weir_tests::security::{SUPERUSER, Secrets, jwt, setting};
use weir_tests::weir::{Home, Weir, binary, isolated};
use weir_tests::{http, wait};

use super::clients::{assert_fails, grant, printed};
use crate::issuer::Issuer;

pub(crate) const AUTH_CHALLENGE: u64 = 36;
const AUTH_RESPONSE: u64 = 37;

/// A route that only superusers may call.
const TENANTS: &str = "/admin/v2/tenants";

pub(crate) fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// Sends CONNECT with a token, and returns the response.
fn connect(weir: &Weir, token: &str, can_refresh: bool) -> (Connection, Received) {
    let mut connection = Connection::raw(weir.pulsar);
    let flags = Fields::new().int(1, can_refresh.into()).done();
    let body = Fields::new().bytes(1, "weir-tests").bytes(3, token).int(4, 21).bytes(5, "token");
    connection.send(kind::CONNECT, body.bytes(10, flags));
    let response = connection.read();
    (connection, response)
}

/// Asserts that both ports take a token for a superuser's.
#[track_caller]
pub(crate) fn assert_accepted(weir: &Weir, token: &str) {
    let _ = weir.call_as(token, "GET", TENANTS, b"").ok();
    let (mut connection, response) = connect(weir, token, true);
    assert_eq!(response.kind, kind::CONNECTED, "{response:?}");
    assert_eq!(connection.producer("persistent://public/default/t", 1, 1).kind, kind::PRODUCER_SUCCESS);
}

/// Asserts that both ports refuse a token, and that each logs `reason` and no part of the token.
#[track_caller]
pub(crate) fn assert_refused(weir: &Weir, token: &str, reason: &str) {
    let count = || weir.log().iter().filter(|line| line.contains(reason)).count();
    let before = count();
    let rest = weir.call_as(token, "GET", TENANTS, b"");
    assert_eq!(rest.status, 401, "{reason}: {rest}");
    let (mut connection, response) = connect(weir, token, true);
    assert_eq!((response.kind, response.body.int(2)), (kind::ERROR, Some(error::AUTHENTICATION)), "{reason}");
    assert_eq!(connection.until_closed(), []);
    wait::until(&format!("{reason:?} twice in the log"), || {
        (count() >= before + 2).then_some(()).ok_or(count())
    });
    let shown = format!("{rest} {} {}", response.body.text(3), weir.log().join("\n"));
    assert!(token.split('.').all(|part| part.is_empty() || !shown.contains(part)), "{shown}");
}

#[test]
fn bad_tokens_are_refused_on_both_ports_and_the_log_says_why() {
    let secrets = Secrets::new();
    let claims = json!({ "sub": SUPERUSER, "aud": "weir" });
    let with = |name: &str, value: Value| {
        let mut claims = claims.clone();
        claims[name] = value;
        secrets.sign(&claims)
    };
    let home = secrets.secure(Home::new()).acting_with(&secrets.sign(&claims));
    let weir = home.set("auth.audiences=[\"weir\"]").set("listen.token=the-admin-token").start();
    for (token, reason) in [
        (with("exp", json!(now() - 1)), "the token has expired"),
        (with("nbf", json!(now() + 3600)), "the token is not valid yet"),
        (jwt(&json!({ "alg": "none" }), &claims, |_| Vec::new()), "the token is not signed"),
        (Secrets::new().sign(&claims), "signature does not match the key"),
        (with("aud", json!("billing")), "audience is not in auth.audiences"),
        ("the-admin-tokem".to_owned(), "the token is not a JWT"),
    ] {
        assert_refused(&weir, &token, reason);
    }
    // The last expiry is beyond what a timer can hold.
    for token in [secrets.sign(&claims), "the-admin-token".to_owned(), with("exp", json!(i64::MAX - 2000))] {
        assert_accepted(&weir, &token);
    }
    let anonymous = http::call(weir.admin, "GET", TENANTS, &[], b"").unwrap();
    assert_eq!(anonymous.status, 401, "{anonymous}");
}

/// Runs `weir token` in the directory of `secrets`.
pub(crate) fn weir_token(secrets: &Secrets, line: &str) -> Output {
    isolated(binary()).current_dir(secrets.path("")).arg("token").args(line.split(' ')).output().unwrap()
}

/// Starts a server that has the secret key `own.key` and the public key `public.key`.
pub(crate) fn with_keys(secrets: &Secrets, settings: &[&str]) -> Weir {
    let home = secrets.secure(Home::new()).set("listen.token=for-the-harness").acting_with("for-the-harness");
    let home = home.set(&setting("auth.token-secret-key", &secrets.path("own.key")));
    let home = home.set(&setting("auth.token-public-key", &secrets.path("public.key")));
    settings.iter().fold(home, |home, setting| home.set(setting)).start()
}

#[test]
fn weir_token_creates_keys_and_tokens() {
    let secrets = Secrets::new();
    let run = |line: &str| weir_token(&secrets, line);
    printed(run("create-key --secret-key own.key"));
    printed(run("create-key --private-key private.key --public-key public.key"));
    let names = ["secret.key", "own.key", "private.key", "public.key"];
    let contents = || names.map(|name| fs::read(secrets.path(name)).unwrap());
    for name in &names[1..] {
        assert_eq!(fs::metadata(secrets.path(name)).unwrap().permissions().mode() & 0o777, 0o600, "{name}");
    }
    let before = contents();
    for (line, expected) in [
        ("create-key", "secret.key: it already exists"),
        ("create-key --private-key private.key --public-key new.key", "private.key: it already exists"),
        ("create-key --private-key new.key --public-key public.key", "public.key: it already exists"),
        ("create --role a --secret-key private.key", "pass it with --private-key"),
        ("create --role a --secret-key public.key", "must not be used as a secret"),
        ("create --role a --private-key own.key", "private key in PKCS #8"),
        ("create --role a --secret-key new.key", "cannot read the file"),
        ("create --role=", "a role must have"),
    ] {
        assert_fails(&run(line), &[expected]);
    }
    assert!(contents() == before && !secrets.path("new.key").exists());

    let weir = with_keys(&secrets, &["auth.audiences=[\"weir\"]"]);
    let create =
        |options: &str| printed(run(&format!("create --role {SUPERUSER} {options}"))).trim().to_owned();
    assert_accepted(&weir, &create("--secret-key own.key --audience weir"));
    assert_refused(&weir, &create("--private-key private.key --audience billing"), "audience is not in");
    assert_refused(&weir, &create("--audience weir"), "signature does not match the key");
    let start = now();
    let json = create("--private-key private.key --audience weir --expires-in 1h -o json");
    let token = serde_json::from_str::<Value>(&json).unwrap()["token"].as_str().unwrap().to_owned();
    assert_accepted(&weir, &token);
    let claims: Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap()).unwrap();
    assert!((start..=now()).contains(&(claims["exp"].as_u64().unwrap() - 3600)), "{claims}");
}

/// Connects as `shop` with a token that expires after `seconds`.
pub(crate) fn connect_expiring(
    weir: &Weir,
    secrets: &Secrets,
    seconds: u64,
    can_refresh: bool,
) -> Connection {
    // On a busy machine, the token can expire before it arrives.
    wait::until("a connection", || {
        match connect(weir, &secrets.sign(&json!({ "sub": "shop", "exp": now() + seconds })), can_refresh) {
            (connection, Received { kind: kind::CONNECTED, .. }) => Ok(connection),
            (_, refusal) => Err(format!("{refusal:?}")),
        }
    })
}

#[test]
fn expired_token_must_be_replaced_by_one_for_the_same_role() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    grant(&weir, "shop");
    let [mut refreshed, mut other_role, mut expired, mut unable] =
        [true, true, true, false].map(|can_refresh| connect_expiring(&weir, &secrets, 1, can_refresh));
    for (connection, token) in [
        (&mut refreshed, secrets.token("shop")),
        (&mut other_role, secrets.token(SUPERUSER)),
        (&mut expired, secrets.sign(&json!({ "sub": "shop", "exp": 1 }))),
    ] {
        let challenge = connection.read_kind(AUTH_CHALLENGE).body.message(2).unwrap();
        assert_eq!([challenge.text(1), challenge.text(2)], ["token", "PulsarAuthRefresh"]);
        connection.send(
            AUTH_RESPONSE,
            Fields::new().bytes(2, Fields::new().bytes(1, "token").bytes(2, token).done()),
        );
    }
    let refusal = expired.until_closed();
    assert_eq!(
        refusal.iter().map(|it| (it.kind, it.body.int(2))).collect::<Vec<_>>(),
        [(kind::ERROR, Some(error::AUTHENTICATION))]
    );
    for connection in [&mut other_role, &mut unable] {
        let rest = connection.until_closed();
        assert!(rest.iter().all(|command| command.kind == kind::ERROR), "{rest:?}");
    }
    assert_eq!(refreshed.producer("persistent://public/default/t", 1, 1).kind, kind::PRODUCER_SUCCESS);
}

#[test]
fn openid_connect_keys_are_fetched_and_rotated() {
    let (issuer, stranger) = (Issuer::start(), Issuer::start());
    let weir = Home::new()
        .set(&format!("auth.oidc-issuers=[\"{}\"]", issuer.url))
        .set("auth.audiences=[\"weir\"]")
        .set(&format!("auth.superuser-roles=[\"{SUPERUSER}\"]"))
        .start();
    let claims =
        |issuer: &Issuer| json!({ "iss": issuer.url, "sub": SUPERUSER, "aud": "weir", "exp": now() + 3600 });
    let (sign, forge) = (issuer.rotate("first"), stranger.rotate("first"));
    let first = sign(&claims(&issuer));
    assert_accepted(&weir, &first);
    let mut endless = claims(&issuer);
    endless.as_object_mut().unwrap().remove("exp");
    for (token, reason) in [
        (forge(&claims(&issuer)), "signature does not match the key"),
        (forge(&claims(&stranger)), "issuer is not in auth.oidc-issuers"),
        (Secrets::new().sign(&claims(&issuer)), "must not be signed with a shared secret"),
        (sign(&endless), "the token has no valid"),
    ] {
        assert_refused(&weir, &token, reason);
    }
    assert_eq!((issuer.state.lock().fetches.len(), stranger.state.lock().fetches.len()), (1, 0));

    // Each of these requests names an unknown key.
    let second = issuer.rotate("second")(&claims(&issuer));
    wait::until("the new key", || {
        let response = weir.call_as(&second, "GET", TENANTS, b"");
        if response.status == 200 { Ok(()) } else { Err(response) }
    });
    assert_accepted(&weir, &second);
    assert_refused(&weir, &first, "the issuer has no key with the token's ID");
    let fetches = issuer.state.lock().fetches.clone();
    assert!(fetches.windows(2).all(|pair| pair[1] - pair[0] >= Duration::from_secs(5)), "{fetches:?}");
}

#[test]
fn issuer_has_its_own_audience_claim_and_leeway_beside_existing_tokens() {
    let (issuer, secrets) = (Issuer::start(), Secrets::new());
    let weir = secrets
        .secure(Home::new())
        .set(&format!("auth.oidc-issuers=[\"{}\"]", issuer.url))
        .set("auth.oidc-audiences=[\"weir\"]")
        .set("auth.oidc-role-claim=realm_access.roles")
        .set("auth.clock-leeway=10m")
        .start();
    let sign = issuer.rotate("first");
    let claims = json!({ "iss": issuer.url, "sub": "f81d4fae", "aud": "weir", "nbf": now() + 300, "exp": now() + 3600, "realm_access": { "roles": [SUPERUSER] } });
    let with = |name: &str, value: Value| {
        let mut claims = claims.clone();
        claims[name] = value;
        sign(&claims)
    };
    for token in [secrets.token(SUPERUSER), sign(&claims), with("exp", json!(now() - 60))] {
        assert_accepted(&weir, &token);
    }
    assert_refused(&weir, &with("exp", json!(now() - 700)), "the token has expired");
    assert_refused(&weir, &with("aud", json!("billing")), "auth.oidc-audiences");
    assert_refused(&weir, &with("iss", json!(format!("{}/", issuer.url))), "must match exactly");
}

#[test]
fn sign_in_sends_the_origin_on_demand_and_takes_the_preferred_role() {
    let (issuer, secrets) = (Issuer::start(), Secrets::new());
    let sign = issuer.rotate("first");
    let token = |roles: &[&str]| {
        sign(
            &json!({ "iss": issuer.url, "aud": "console", "exp": now() + 3600, "realm_access": { "roles": roles } }),
        )
    };
    let granted = token(&["offline_access", "support", SUPERUSER, "uma_authorization"]);
    let weir = secrets
        .secure(Home::new())
        .set(&format!("auth.oidc-issuers=['{}']", issuer.url))
        .set("auth.oidc-audiences=['console']")
        .set("auth.console-client-id=console")
        .set("auth.oidc-role-claim=realm_access.roles")
        .start();
    let is_superuser = |weir: &Weir, token: &str| weir.call_as(token, "GET", TENANTS, b"").status == 200;
    assert!(!is_superuser(&weir, &granted));

    let weir = weir.kill().set(&format!("auth.oidc-preferred-roles=['{SUPERUSER}', 'support']")).start();
    issuer.state.lock().granted = granted;
    let grant = json!({ "code": "c", "code-verifier": "v", "redirect-uri": "https://weir.example:8443/" })
        .to_string();
    for origin in [None, Some("https://weir.example:8443"), None] {
        issuer.state.lock().origin = origin;
        let headers = [("Content-Type", "application/json")];
        let signed_in =
            http::call(weir.admin, "POST", "/weir/v1/sign-in", &headers, grant.as_bytes()).unwrap().ok();
        assert!(is_superuser(&weir, signed_in.json()["token"].as_str().unwrap()));
    }
    for other in [token(&["offline_access"]), secrets.sign(&json!({ "sub": ["other", SUPERUSER] }))] {
        assert!(!is_superuser(&weir, &other));
    }
}

#[test]
fn failures_limit_guesses_but_not_signed_tokens() {
    let secrets = Secrets::new();
    let weir = secrets
        .secure(Home::new())
        .set("auth.failures-per-minute=1")
        .set("listen.token=the-admin-token")
        .start();
    let (valid, stale) = (secrets.token(SUPERUSER), Secrets::new().token(SUPERUSER));
    assert_eq!([(); 2].map(|()| weir.call_as(&stale, "GET", TENANTS, b"").status), [401, 429]);
    assert_accepted(&weir, "the-admin-token");
    assert_eq!(weir.call_as("guess", "GET", TENANTS, b"").status, 401);
    assert_accepted(&weir, &valid);
    assert_eq!(weir.metric("weir_authentication_failures_total{reason=\"invalid\"}"), 2);

    // Otherwise a right guess would still succeed.
    let mut response = String::new();
    let mut stream =
        http::send_head(weir.admin, "GET", TENANTS, &[("Authorization", "Bearer the-admin-token")]).unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert!(
        response.starts_with("HTTP/1.1 429") && response.contains("auth.failures-per-minute"),
        "{response}"
    );
    let retry =
        response.lines().find_map(|line| line.to_lowercase().strip_prefix("retry-after: ")?.parse().ok());
    assert!(matches!(retry, Some(1..=60_u64)), "{response}");
    let (_, refusal) = connect(&weir, "the-admin-token", true);
    assert!(refusal.kind == kind::ERROR && refusal.body.text(3).contains("too many failed"), "{refusal:?}");
    let output = weir.command(&["extension", "list", "--token", "the-admin-token"]);
    assert_fails(&output, &["too many failed", "wait before trying again"]);
}

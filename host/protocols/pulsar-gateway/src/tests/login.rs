use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;
use tokio::time::timeout;
use weir_auth::keys::{SigningKey, generate_secret};
use weir_auth::{Authenticator, create_token};
use weir_net::KeyFile;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{
    AuthData, CommandAuthChallenge, CommandAuthResponse, CommandConnect, FeatureFlags,
};

use super::script::{Script, connect, receive};
use crate::OwnIdentity;
use crate::login::Refresh;

/// A gateway that verifies tokens. Its own is `own`.
struct Secured {
    script: Script,
    key: SigningKey,
    _files: TempDir,
}

impl Secured {
    async fn new(is_proxy: bool) -> Self {
        let files = TempDir::new().unwrap();
        let [secret, token] = ["secret", "token"].map(|name| files.path().join(name));
        std::fs::write(&secret, generate_secret().unwrap()).unwrap();
        std::fs::write(&token, "own\n").unwrap();
        let key = SigningKey::secret(&KeyFile::read("secret", &secret).unwrap().unwrap()).unwrap();
        let config = weir_auth::Config { token_secret_key: secret, ..Default::default() };
        let script = Script::with(|options| {
            options.authenticator = Arc::new(Authenticator::open(config, false).unwrap());
            options.cluster.identity =
                OwnIdentity { token_file: Some(token), has_certificate: false, is_proxy };
        });
        Self { script: script.await, key, _files: files }
    }

    fn token(&self, role: &str) -> String {
        create_token(&self.key, role, None, None).unwrap()
    }
}

pub(super) fn with_token(token: &str) -> CommandConnect {
    CommandConnect {
        auth_method_name: Some("token".into()),
        auth_data: Some(token.to_owned().into()),
        ..connect()
    }
}

pub(super) fn response(token: &str) -> CommandAuthResponse {
    let data = AuthData { auth_method_name: Some("token".into()), auth_data: Some(token.to_owned().into()) };
    CommandAuthResponse { response: Some(data), ..Default::default() }
}

#[tokio::test]
async fn without_authentication_the_broker_gets_the_clients_credentials() {
    let script = Script::new().await;
    let through = CommandConnect { proxy_to_broker_url: Some(script.broker_url()), ..with_token("anything") };
    assert_eq!(script.login(through).await.1, with_token("anything"));
}

#[tokio::test]
async fn refused_client_never_reaches_a_broker() {
    let secured = Secured::new(true).await;
    for connect in [connect(), with_token("forged"), with_token(&secured.token("weir-gateway"))] {
        let mut client = secured.script.dial(connect).await;
        assert_eq!(receive!(client, Error).error(), ServerError::AuthenticationError);
        assert_eq!(client.command().await, None);
    }
    assert!(secured.script.gateway.status().brokers.is_empty());
}

#[tokio::test]
async fn proxy_names_the_verified_role_whatever_the_client_claims() {
    let secured = Secured::new(true).await;
    let claim =
        CommandConnect { original_principal: Some("admin".into()), ..with_token(&secured.token("alice")) };
    let connect = secured.script.login(claim).await.1;
    assert_eq!((connect.auth_data(), connect.original_principal()), (&b"own"[..], "alice"));
}

#[tokio::test]
async fn broker_gets_a_new_token_only_when_it_has_asked_and_the_role_stays() {
    let secured = Secured::new(false).await;
    let [alice, bob] = ["alice", "bob"].map(|role| secured.token(role));
    let mut connection = secured.script.login(with_token(&alice)).await.0;
    connection.client.send(response(&alice)).await;
    // The first round shows that the gateway has read the response, and the second that it has dropped it.
    connection.assert_quiet().await;
    connection.assert_quiet().await;

    connection.broker.send(CommandAuthChallenge::default()).await;
    receive!(connection.client, AuthChallenge);
    connection.client.send(response(&alice)).await;
    assert_eq!(receive!(connection.broker, AuthResponse), response(&alice));

    connection.broker.send(CommandAuthChallenge::default()).await;
    receive!(connection.client, AuthChallenge);
    connection.client.send(response(&bob)).await;
    assert!(receive!(connection.client, Error).message.contains("the role cannot change"));
    assert_eq!(connection.broker.command().await, None);
}

#[tokio::test]
async fn client_has_a_minute_to_replace_its_token() {
    let secured = Secured::new(false).await;
    let (gateway, seconds) = (&secured.script.gateway, Duration::from_secs);
    let token = create_token(&secured.key, "alice", Some(SystemTime::now() + seconds(3600)), None).unwrap();
    let feature_flags = Some(FeatureFlags { supports_auth_refresh: Some(true), ..Default::default() });
    let connect = CommandConnect { feature_flags, ..with_token(&token) };
    tokio::time::pause();
    for answers in [true, false] {
        let login = gateway.logins.admit(&gateway.cluster, connect.clone(), None, [127, 0, 0, 1].into());
        let mut login = login.await.unwrap();
        assert!(matches!(login.next().await, Ok(Refresh::ToClient(_))));
        assert!(timeout(seconds(59), login.next()).await.is_err());
        if answers {
            login.receive(response(&secured.token("alice")));
        }
        let refusal = timeout(seconds(2), login.next()).await.ok().and_then(Result::err);
        assert_eq!(
            refusal.map(|error| error.text.contains("has not replaced it")),
            (!answers).then_some(true)
        );
    }
}

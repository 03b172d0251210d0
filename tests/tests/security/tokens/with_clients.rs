//! Stock clients that refresh their tokens.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use weir_tests::security::{Login, Secrets};
use weir_tests::wait;
use weir_tests::weir::Home;

use crate::driver::Driver;
use crate::security::clients::with_clients::STOCK_CLIENTS;
use crate::security::clients::{grant, printed, text};
use crate::security::tokens::{AUTH_CHALLENGE, connect_expiring, now};

/// Connects a client with a short-lived token, and then gives it one that never expires. Returns the client and the
/// expiry of its first token. If that expired before it was replaced, starts again with a longer-lived one.
///
/// `start` gets the token file and must not connect. `connect` gets its result and the expiry.
fn connect_with_expiring_token<S, C>(
    secrets: &Secrets,
    name: &str,
    start: impl Fn(&Path) -> S,
    connect: impl Fn(S, u64) -> Result<C, String>,
) -> (C, u64) {
    let file = format!("{name}.token");
    let mut lifetime_seconds = 2;
    wait::until("a connection within the life of its token", || {
        let started = start(&secrets.write(&file, secrets.token("shop")));
        let expiry = now() + lifetime_seconds;
        lifetime_seconds *= 2;
        secrets.write(&file, secrets.sign(&json!({ "sub": "shop", "exp": expiry })));
        let client = connect(started, expiry)?;
        secrets.write(&file, secrets.token("shop"));
        if now() <= expiry {
            Ok((client, expiry))
        } else {
            Err(format!("the token of {name} expired too soon"))
        }
    })
}

#[test]
fn clients_refresh_their_tokens_without_reconnecting() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).set("limits.keep-alive=1h").start();
    grant(&weir, "shop");
    let url = weir.tls_url("pulsar+ssl");
    let (mut drivers, mut expiries, mut before) = (Vec::new(), Vec::new(), Vec::new());
    for (index, client) in STOCK_CLIENTS.into_iter().enumerate() {
        let start = |token_file: &Path| {
            let login = Login { token_file: Some(token_file.to_owned()), ..secrets.anonymous() };
            let mut driver = Driver::start_as(client, &url, &login);
            // This opens no connection. Its reply shows that the driver has started.
            driver.run(&format!("connect\tas=unused\turl={url}"));
            driver
        };
        let produce = |mut driver: Driver, expiry: u64| -> Result<(Driver, Value), String> {
            let name = format!("client-{index}-until-{expiry}");
            let reply = driver.session.request(&format!("produce\tas=producer\ttopic=t\tname={name}"));
            reply.map_err(|error| format!("{error:?}"))?;
            let stats = weir.stats("public/default/t");
            let publisher =
                stats["publishers"].as_array().into_iter().flatten().find(|it| it["producerName"] == name);
            Ok((driver, publisher.ok_or_else(|| stats.to_string())?["address"].clone()))
        };
        let ((driver, address), expiry) =
            connect_with_expiring_token(&secrets, &format!("client-{index}"), start, produce);
        drivers.push(driver);
        expiries.push(expiry);
        before.push(address);
    }
    let count = drivers.len().to_string();
    let consume = |token_file: PathBuf, expiry: u64| -> Result<_, String> {
        // With its own subscription, an attempt does not find the consumer of an earlier one.
        let name = format!("until-{expiry}");
        let arguments = ["consume", "t", "-s", &name, "-n", &count, "--token-file", text(&token_file)];
        let consumer = weir.start_command(&arguments);
        let address = wait::until("the consumer, or the expiry of its token", || {
            let stats = weir.stats("public/default/t");
            let address = stats["subscriptions"][&name]["consumers"][0]["address"].clone();
            (address.is_string() || now() > expiry).then_some(address).ok_or(stats)
        });
        Ok((consumer, name, address))
    };
    let ((consumer, subscription, address), consumer_expiry) =
        connect_with_expiring_token(&secrets, "command", Path::to_owned, consume);
    before.push(address);

    // This token expires last, so by the time that its silent client is closed, the others would be too.
    let last_expiry = expiries.into_iter().fold(consumer_expiry, u64::max);
    let mut silent = connect_expiring(&weir, &secrets, last_expiry.saturating_sub(now()) + 1, true);
    assert_eq!(silent.until_closed()[0].kind, AUTH_CHALLENGE);
    let stats = weir.stats("public/default/t");
    let clients = [&stats["publishers"], &stats["subscriptions"][&subscription]["consumers"]];
    let after =
        Vec::from_iter(clients.into_iter().filter_map(Value::as_array).flatten().map(|it| &it["address"]));
    assert!(
        before.iter().all(|address| address.is_string() && after.contains(&address)),
        "{before:?}: {stats}"
    );
    drivers.iter_mut().for_each(|driver| driver.send("producer", &["still here"]));
    assert_eq!(printed(consumer.end()), "still here\n".repeat(drivers.len()));
}

//! Stock clients that refresh their tokens.

use std::thread;
use std::time::Duration;

use crossbeam_channel::RecvTimeoutError;
use serde_json::{Value, json};
use weir_tests::security::{Login, Secrets};
use weir_tests::wait;
use weir_tests::weir::Home;

use super::clients::STOCK_CLIENTS;
use crate::driver::Driver;
use crate::rust_only::security::clients::{grant, printed, text};
use crate::rust_only::security::tokens::{AUTH_CHALLENGE, connect_expiring, now};

#[test]
fn clients_refresh_their_tokens_without_reconnecting() {
    const LIFETIME_SECONDS: u64 = 3;
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).set("limits.handshake-timeout=5s").start();
    grant(&weir, "shop");
    let renew = || {
        secrets.write("shop.token", secrets.sign(&json!({ "sub": "shop", "exp": now() + LIFETIME_SECONDS })))
    };
    let token_file = renew();
    let login = Login { token_file: Some(token_file.clone()), ..secrets.anonymous() };
    thread::scope(|scope| {
        // Renews the token until the test ends, as a credentials agent would.
        let (_running, ended) = crossbeam_channel::bounded::<()>(0);
        scope.spawn(move || {
            while ended.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
                renew();
            }
        });
        let mut drivers: Vec<Driver> = STOCK_CLIENTS
            .iter()
            .map(|it| Driver::start_as(*it, &weir.tls_url("pulsar+ssl"), &login))
            .collect();
        for driver in &mut drivers {
            driver.run("produce\tas=producer\ttopic=t");
        }
        let count = drivers.len().to_string();
        let consumer =
            weir.start_command(&["consume", "t", "-s", "s", "-n", &count, "--token-file", text(&token_file)]);
        let addresses = || {
            let stats = weir.stats("public/default/t");
            let clients = [&stats["publishers"], &stats["subscriptions"]["s"]["consumers"]];
            let clients = clients.into_iter().filter_map(Value::as_array).flatten();
            let mut addresses: Vec<String> =
                clients.map(|it| it["address"].as_str().unwrap().to_owned()).collect();
            addresses.sort();
            (addresses.len() == drivers.len() + 1).then_some(addresses).ok_or(stats)
        };
        let before = wait::until("all clients", addresses);

        // This token expires last, so by the time that its silent client is closed, the others would be too.
        let mut silent = connect_expiring(&weir, &secrets, LIFETIME_SECONDS + 1, true);
        assert_eq!(silent.until_closed()[0].kind, AUTH_CHALLENGE);
        assert_eq!(addresses(), Ok(before));
        drivers.iter_mut().for_each(|driver| driver.send("producer", &["still here"]));
        assert_eq!(printed(consumer.end()), "still here\n".repeat(drivers.len()));
    });
}

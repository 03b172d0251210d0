//! weir's command line over TLS, with tokens and with certificates.

pub(crate) mod with_clients;

use std::fs;
use std::path::Path;
use std::process::Output;

use serde_json::Value;
use weir_tests::security::{SUPERUSER, Secrets};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

/// Lets a role produce and consume in `public/default`.
pub(crate) fn grant(weir: &Weir, role: &str) {
    let path = format!("/admin/v2/namespaces/public/default/permissions/{role}");
    let _ = weir.call("POST", &path, br#"["produce","consume"]"#).ok();
}

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Returns the output of a command that must succeed.
#[track_caller]
pub(crate) fn printed(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Asserts that a command failed with an error that has all these parts.
#[track_caller]
pub(super) fn assert_fails(output: &Output, parts: &[&str]) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && parts.iter().all(|part| error.contains(part)), "{output:?}");
}

/// Runs a command against the TLS listeners, without the harness's token. A word `@NAME` is a file of `secrets`.
fn over_tls(weir: &Weir, secrets: &Secrets, line: &str) -> Output {
    let (admin, pulsar, authority) =
        (weir.tls_url("https"), weir.tls_url("pulsar+ssl"), secrets.path("ca.pem"));
    let environment = [
        ("WEIR_URL", &*admin),
        ("WEIR_SERVICE_URL", &pulsar),
        ("WEIR_CLIENT_TLS_CA_FILE", text(&authority)),
        ("WEIR_TOKEN", ""),
    ];
    let resolve = |word: &str| match word.strip_prefix('@') {
        Some(name) => text(&secrets.path(name)).to_owned(),
        None => word.to_owned(),
    };
    let words: Vec<String> = line.split_whitespace().map(resolve).collect();
    weir.command_with_env(&environment, &words.iter().map(String::as_str).collect::<Vec<_>>())
}

/// One command for each port.
const ON_BOTH_PORTS: [&str; 2] = ["topic list public/default", "produce probe"];

#[test]
fn command_line_uses_tokens_and_certificates_over_tls() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let run = |line: &str| over_tls(&weir, &secrets, line);
    // As Notepad saves it.
    secrets.write("shop.token", format!("\u{feff}{}\r\n", secrets.token("shop")));
    secrets.issue("till");
    // The large message needs many TLS records, and more than the socket buffers.
    let lines = format!("small\n{}\n", "x".repeat(4 << 20));
    secrets.write("lines", &lines);
    for (role, login) in
        [("shop", "--token-file @shop.token"), ("till", "--tls-cert-file @till.pem --tls-key-file @till.key")]
    {
        for command in ON_BOTH_PORTS {
            assert_fails(&run(&format!("{command} {login}")), &["lacks a permission"]);
        }
        grant(&weir, role);
        printed(run(&format!("consume {role} -s s -n 0 {login}")));
        printed(run(&format!("produce {role} --file @lines {login}")));
        let consumed = printed(run(&format!("consume {role} -s s -n 2 {login}")));
        assert!(consumed == lines, "{consumed:.200}");
        assert!(printed(run(&format!("topic list public/default {login}"))).contains(role));
    }
    for command in ON_BOTH_PORTS {
        assert_fails(&run(command), &["--token-file"]);
    }
}

#[test]
fn command_line_explains_wrong_files_and_addresses() {
    let (secrets, other) = (Secrets::new(), Secrets::new());
    let weir = secrets.secure(Home::new()).start();
    secrets.issue("till");
    secrets.write("other.pem", fs::read(other.path("ca.pem")).unwrap());
    for (options, expected) in [
        ("--tls-ca-file @other.pem", &["not issued by a trusted authority", "--tls-ca-file"][..]),
        ("--tls-ca-file @missing", &["--tls-ca-file", "missing: cannot read the file"]),
        ("--tls-ca-file @server.key", &["server.key: expected an X.509 version 3 certificate"]),
        ("--tls-cert-file @till.pem", &["needs both"]),
        (
            "--tls-cert-file @till.pem --tls-key-file @till.pem",
            &["--tls-key-file", "expected an unencrypted"],
        ),
        ("--tls-cert-file @till.pem --tls-key-file @server.key", &["server.key: the key does not belong"]),
        ("--token-file @missing", &["--token-file", "missing: cannot read the file"]),
        ("--token-file @server.key", &["server.key: expected only a token"]),
    ] {
        for command in ON_BOTH_PORTS {
            assert_fails(&over_tls(&weir, &secrets, &format!("{command} {options}")), expected);
        }
    }
    let (admin, pulsar) = (weir.tls_address("https"), weir.tls_address("pulsar+ssl"));
    for (line, expected) in [
        (format!("extension list --url http://{admin}"), "https://"),
        (format!("extension list --url https://{}", weir.admin), "https://"),
        (format!("produce probe --service-url pulsar://{pulsar}"), "pulsar+ssl://"),
        (format!("produce probe --service-url pulsar+ssl://{}", weir.pulsar), "no TLS handshake"),
    ] {
        assert_fails(&over_tls(&weir, &secrets, &line), &[expected]);
    }
}

#[test]
fn host_name_is_verified() {
    let secrets = Secrets::new();
    let elsewhere = rcgen::generate_simple_self_signed(["elsewhere.example".to_owned()]).unwrap();
    secrets.write("server.key", elsewhere.signing_key.serialize_pem());
    secrets.write("server.pem", elsewhere.cert.pem());
    let weir = secrets.with_tls(Home::new()).start();
    for command in ON_BOTH_PORTS {
        let output = over_tls(&weir, &secrets, &format!("{command} --tls-ca-file @server.pem"));
        assert_fails(&output, &["not valid for name", "127.0.0.1", "elsewhere.example"]);
    }
}

#[test]
fn audit_lists_changes_by_role_target_and_time() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    secrets.issue(SUPERUSER);
    let audit = |options: &str| {
        let line = format!("audit --tls-cert-file @admin.pem --tls-key-file @admin.key {options}");
        printed(over_tls(&weir, &secrets, &line))
    };
    let records =
        |options: &str| serde_json::from_str::<Vec<Value>>(&audit(&format!("-o json {options}"))).unwrap();
    grant(&weir, "first");
    grant(&weir, "second");

    let all = records("");
    let [first, second] = &all[..] else { panic!("{all:?}") };
    assert!(first.to_string().contains("first") && second.to_string().contains("second"), "{all:?}");
    assert_eq!(
        records(&format!("--role {SUPERUSER} --target {} --since 1h", first["target"].as_str().unwrap())),
        all
    );
    assert_eq!(records("--limit 1"), all[1..]);
    for options in ["--role nobody", "--target nothing", "--since 2999-01-01"] {
        assert_eq!(records(options), all[..0], "{options}");
    }
    let table = audit("");
    let rows: Vec<Vec<&str>> = table.lines().map(|row| row.split_whitespace().collect()).collect();
    assert_eq!(rows[0], ["TIME", "ROLE", "SOURCE", "ACTION", "TARGET", "SHA256", "DETAIL"]);
    assert_eq!(
        (rows.len(), rows[1][1], Some(rows[1][3])),
        (3, SUPERUSER, first["action"].as_str()),
        "{table}"
    );
}

#[test]
fn plain_listeners_can_be_turned_off() {
    let secrets = Secrets::new();
    let plain = ["pulsar", "admin", "rocketmq-name-server", "rocketmq-broker"];
    let home =
        plain.iter().fold(secrets.secure(Home::new()), |home, key| home.set(&format!("listen.{key}=")));
    let weir = home.try_listen().unwrap();
    let _ = secrets.token_login(SUPERUSER);
    secrets.write("lines", "hello\n");
    let run = |line: &str| printed(over_tls(&weir, &secrets, &format!("{line} --token-file @admin.token")));
    run("topic create greetings");
    run("consume greetings -s s -n 0");
    run("produce greetings --file @lines");
    assert_eq!(run("consume greetings -s s -n 1"), "hello\n");

    let sockets = weir_tests::process::tcp_ports(weir.pid());
    let mut listening: Vec<u16> =
        sockets.iter().filter(|(_, remote)| *remote == 0).map(|(port, _)| *port).collect();
    listening
        .retain(|port| ["https", "pulsar+ssl"].iter().all(|scheme| weir.tls_address(scheme).port() != *port));
    assert!(listening.is_empty(), "{listening:?} in {}", weir.banner);
}

#[test]
fn replaced_certificate_is_served_and_an_invalid_one_is_not() {
    let (secrets, next) = (Secrets::new(), Secrets::new());
    let weir = secrets.with_tls(Home::new()).start();
    let replace = |name| secrets.write(name, fs::read(next.path(name)).unwrap());
    let is_served = |secrets| ON_BOTH_PORTS.map(|command| over_tls(&weir, secrets, command).status.success());
    assert_eq!((is_served(&secrets), is_served(&next)), ([true; 2], [false; 2]));

    // Halfway through a rotation, the certificate does not fit the key. Handshakes make weir read the files.
    replace("server.pem");
    wait::until("the files to be refused", || {
        assert_eq!(is_served(&secrets), [true; 2]);
        weir.log().into_iter().find(|line| line.contains("the key does not belong")).ok_or("no such line")
    });
    assert_eq!(is_served(&secrets), [true; 2]);

    replace("server.key");
    wait::until("the new certificate", || (is_served(&next) == [true; 2]).then_some(()).ok_or("the old one"));
    assert_eq!(is_served(&secrets), [false; 2]);
}

#[test]
fn untrusted_client_certificate_is_refused_and_logged() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let forged = Secrets::new();
    let (certificate, key) = forged.issue(SUPERUSER);
    let login = format!("--tls-cert-file {} --tls-key-file {}", text(&certificate), text(&key));
    let [admin, pulsar] =
        ON_BOTH_PORTS.map(|command| over_tls(&weir, &secrets, &format!("{command} {login}")));
    // The HTTP library does not always report the server's alert.
    assert_fails(&admin, &[]);
    assert_fails(&pulsar, &["the server refused the client certificate", "tls.client-ca-file"]);
    wait::until("both refusals in the log", || {
        let is_refusal = |line: &&String| {
            line.contains("TLS handshake failed") && line.contains("invalid peer certificate")
        };
        match weir.log().iter().filter(is_refusal).count() {
            2 => Ok(()),
            other => Err(other),
        }
    });
}

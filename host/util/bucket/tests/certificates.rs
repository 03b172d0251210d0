//! The options that decide which certificates of an object store are accepted.

#![cfg(test)]

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;

use rcgen::CertifiedKey;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use weir_bucket::Bucket;

/// Starts an HTTPS server that has no objects. Returns its URL and its self-signed certificate.
fn empty_store() -> (String, String) {
    let CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
    let config = ServerConfig::builder_with_provider(weir_tls::provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], signing_key.into());
    let (config, listener) = (Arc::new(config.unwrap()), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("https://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for tcp in listener.incoming() {
            let mut tls = StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), tcp.unwrap());
            if BufReader::new(&mut tls).lines().map_while(Result::ok).any(|line| line.is_empty()) {
                let body = "<Error><Code>NoSuchKey</Code></Error>";
                write!(
                    tls,
                    "HTTP/1.1 404 -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                )
                .unwrap();
            }
        }
    });
    (url, cert.pem())
}

#[test]
fn unknown_certificate_needs_an_option() {
    let (url, certificate) = empty_store();
    let read = |options: &[(&str, &str)]| {
        let store =
            [("AWS_ENDPOINT", &*url), ("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
        let variables = store.iter().chain(options).map(|&(name, value)| (name.to_owned(), value.to_owned()));
        Bucket::open(&"s3://bucket".parse().unwrap(), &Vec::from_iter(variables)).unwrap().read("object", 1)
    };
    let trusted = ("AWS_PROXY_CA_CERTIFICATE", &*certificate);
    assert_eq!(read(&[trusted]).unwrap(), None);
    assert_eq!(read(&[trusted, ("AWS_DISABLE_SYSTEM_CERTIFICATES", "true")]).unwrap(), None);
    assert_eq!(read(&[("AWS_ALLOW_INVALID_CERTIFICATES", "true")]).unwrap(), None);
    let error = read(&[]).unwrap_err().to_string();
    assert!(error.contains("UnknownIssuer"), "{error}");
}

//! Tests of each form of credentials against a mock of the service that issues them.
//!
//! The mock is also the proxy of every request, so that a mistake cannot reach a cloud or its metadata address.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;

use super::CloudBucket;
use crate::address::OffloadAddress;
use crate::variables::tests::variables;

const AWS_JSON: &str =
    r#"{"AccessKeyId":"issued","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;
const AWS_XML: &str = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
    <AccessKeyId>issued</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
    <Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult>\
    </AssumeRoleWithWebIdentityResponse>";
const AZURE_JSON: &str = r#"{"access_token":"issued","expires_on":"4102444800","expires_in":3600}"#;

/// Reads an object with these lines in the credentials file, and returns each request in lower case. The requests before
/// the last get the `responses`. `URL` stands for the mock.
fn requests(to: &str, file: &str, responses: &'static [&'static str]) -> Vec<String> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, received) = crossbeam_channel::unbounded();
    std::thread::spawn(move || {
        let missing = (404, "<Error><Code>NoSuchKey</Code></Error>");
        for (status, body) in responses.iter().map(|body| (200, *body)).chain([missing]) {
            let (stream, _) = listener.accept().unwrap();
            let (mut reader, mut request) = (BufReader::new(&stream), String::new());
            while !request.ends_with("\r\n\r\n") {
                assert!(reader.read_line(&mut request).unwrap() > 0);
            }
            let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            reader.take(length.unwrap_or(0)).read_to_string(&mut request).unwrap();
            sender.send(request.to_lowercase()).unwrap();
            let head = format!("HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}", body.len());
            (&stream).write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
        }
    });
    let environment = format!(
        "AWS_PROXY_URL={url} AZURE_PROXY_URL={url} GOOGLE_PROXY_URL={url} AWS_ENDPOINT={url} AZURE_ENDPOINT={url} \
         GOOGLE_BASE_URL={url} AZURE_STORAGE_ACCOUNT_NAME=account"
    );
    let address: OffloadAddress = to.parse().unwrap();
    let merged = address
        .variables(variables(&environment), Some(variables(&file.replace("URL/", &format!("{url}/")))));
    assert_eq!(
        CloudBucket::open(&address, &merged.unwrap()).unwrap().read("object", 1).unwrap(),
        None,
        "{file}"
    );
    received.try_iter().collect()
}

#[test]
fn each_form_of_credentials_authorizes_a_request() {
    const ENTRA: &str = "AZURE_AUTHORITY_HOST=URL/entra AZURE_TENANT_ID=tenant AZURE_CLIENT_ID=client";
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "from-file").unwrap();
    let token = token.path().display();
    let (signed, bearer) = ("credential=issued/", "authorization: bearer issued");
    for (to, file, responses, in_first, in_last) in [
        (
            "s3://b",
            &*format!("AWS_WEB_IDENTITY_TOKEN_FILE={token} AWS_ROLE_ARN=r AWS_ENDPOINT_URL_STS=URL/sts"),
            &[AWS_XML][..],
            "webidentitytoken=from-file",
            signed,
        ),
        (
            "s3://b",
            &format!(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI=URL/pod AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE={token}"
            ),
            &[AWS_JSON],
            "authorization: from-file",
            signed,
        ),
        (
            "s3://b",
            "AWS_METADATA_ENDPOINT=URL/machine",
            &["t", "role", AWS_JSON],
            "/machine/latest/api/token",
            signed,
        ),
        (
            "azure://c",
            "IDENTITY_ENDPOINT=URL/identity IDENTITY_HEADER=h",
            &[AZURE_JSON],
            "x-identity-header: h\r",
            bearer,
        ),
        ("azure://c", "IDENTITY_ENDPOINT=URL/identity", &[AZURE_JSON], "/identity?api-version=", bearer),
        (
            "azure://c",
            &format!("{ENTRA} AZURE_CLIENT_SECRET=s"),
            &[AZURE_JSON],
            "/entra/tenant/oauth2/",
            bearer,
        ),
        (
            "azure://c",
            &format!("{ENTRA} AZURE_FEDERATED_TOKEN_FILE={token}"),
            &[AZURE_JSON],
            "/entra/tenant/oauth2/",
            bearer,
        ),
        ("azure://c", "AZURE_STORAGE_SAS_TOKEN=sig=issued", &[], "/c/object", "sig=issued"),
        ("gs://b", "GOOGLE_BEARER_TOKEN=issued", &[], "/b/object", bearer),
    ] {
        let requests = requests(to, file, responses);
        let last = requests.last().unwrap();
        assert!(requests[0].contains(in_first) && last.contains(in_last), "{file}: {requests:#?}");
        assert!(!last.contains("x-identity-header"), "{last}");
        assert!(requests.iter().all(|request| request.contains("user-agent: weir/")), "{requests:#?}");
    }
}

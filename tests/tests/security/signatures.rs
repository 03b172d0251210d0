//! The files in `plugins.trusted-keys`.

pub(crate) mod with_tools;

use weir_tests::security::Secrets;
use weir_tests::weir::{Home, binary, isolated};

use crate::cli::saved_files::variants;

/// Written by `cosign generate-key-pair`.
const KEY: &str = "-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEMHJjO66aSPZ5pj8+SFKz2B+nsGeD
98Invb94tA7pBRjuQ8hzj4w3F8QmIoI0G2DG0if9pqUP8jAvUdU+An1EPw==
-----END PUBLIC KEY-----
";

pub(crate) fn text_of(output: &std::process::Output) -> Result<String, String> {
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
    if output.status.success() { Ok(stdout) } else { Err(stderr) }
}

#[test]
fn invalid_trusted_key_fails_the_check_and_the_startup() {
    let secrets = Secrets::new();
    let config = format!("[plugins]\ntrusted-keys = [{:?}]\n", secrets.path("server.key"));
    let failure = Home::new().config(&config).try_start().err().expect("weir does not start");
    let mut check = isolated(binary());
    check.args(["config", "check", "host.toml"]).current_dir(failure.home.directory());
    for error in [&failure.log, &text_of(&check.output().unwrap()).unwrap_err()] {
        assert!(error.contains("plugins.trusted-keys") && error.contains("no PUBLIC KEY block"), "{error}");
    }
}

#[test]
fn trusted_key_is_read_in_every_encoding() {
    let directory = tempfile::tempdir().unwrap();
    let key = directory.path().join("cosign.pub");
    std::fs::write(directory.path().join("host.toml"), format!("[plugins]\ntrusted-keys = [{key:?}]\n"))
        .unwrap();
    for bytes in variants(KEY) {
        std::fs::write(&key, bytes).unwrap();
        let mut check = isolated(binary());
        check.args(["config", "check", "host.toml"]).current_dir(directory.path());
        text_of(&check.output().unwrap()).unwrap();
    }
}

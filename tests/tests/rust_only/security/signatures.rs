//! Invalid keys in `plugins.trusted-keys`.

use weir_tests::security::Secrets;
use weir_tests::weir::{Home, binary, isolated};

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

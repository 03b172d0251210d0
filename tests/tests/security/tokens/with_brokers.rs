//! Keys and tokens that Pulsar's own tool makes and verifies.

use std::fs;
use std::process::Command;

use weir_tests::security::{SUPERUSER, Secrets};
use weir_tests::{require, target};

use crate::security::clients::printed;
use crate::security::tokens::{assert_accepted, weir_token, with_keys};

#[test]
fn keys_and_tokens_of_pulsar_and_weir_are_interchangeable() {
    let class_path = target().join("pulsar/broker/classpath");
    require(&class_path, "pulsar-broker");
    let (secrets, class_path) = (Secrets::new(), fs::read_to_string(class_path).unwrap());
    let pulsar_tokens = |line: &str| {
        let mut java = Command::new("java");
        java.current_dir(secrets.path("")).args([
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "-Xlog:disable",
            "-cp",
            class_path.trim(),
        ]);
        printed(
            java.arg("org.apache.pulsar.utils.auth.tokens.TokensCliUtils")
                .args(line.split(' '))
                .output()
                .unwrap(),
        )
    };
    pulsar_tokens("create-secret-key --output own.key");
    pulsar_tokens("create-key-pair --output-private-key private.key --output-public-key public.key");
    let weir = with_keys(&secrets, &[]);
    for key in ["--secret-key own.key", "--private-key private.key"] {
        assert_accepted(&weir, pulsar_tokens(&format!("create --subject {SUPERUSER} {key}")).trim());
        assert_accepted(
            &weir,
            printed(weir_token(&secrets, &format!("create --role {SUPERUSER} {key}"))).trim(),
        );
    }

    printed(weir_token(&secrets, "create-key --private-key ec.key --public-key ec.pub"));
    let token = printed(weir_token(&secrets, "create --role shop --private-key ec.key --expires-in 1h"));
    let claims = pulsar_tokens(&format!("validate -a ES256 --public-key ec.pub {}", token.trim()));
    assert!(claims.contains("sub=shop") && claims.contains("exp="), "{claims}");
}

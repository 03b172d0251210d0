//! Several weir processes with the same `gateway.state` on a real S3 server.

use std::fs;

use weir_tests::s3::{self, FaultProxy, S3};

use crate::extensions::shared_state::check_shared_state;

#[test]
fn instances_share_state_on_s3() {
    let root = tempfile::tempdir().unwrap();
    let server = S3::start(&root.path().join("s3"));
    let (proxy, credentials) = (FaultProxy::to(server.address), root.path().join("credentials"));
    fs::write(&credentials, format!("AWS_ACCESS_KEY_ID={}\nAWS_SECRET_ACCESS_KEY={}\n", s3::KEY, s3::SECRET))
        .unwrap();
    check_shared_state(
        |home| {
            home.set(&format!("gateway.state=s3://{}/weir", s3::BUCKET))
                .set(&format!("gateway.state-endpoint=http://{}", proxy.address))
                .set(&format!("gateway.state-credentials-file={}", credentials.display()))
        },
        |is_available| if is_available { proxy.open() } else { proxy.cut() },
    );
}

//! Tests of `rust_only` at a larger size. They are outside that directory, because `cargo test` runs all of it.

use crate::rust_only::extensions::races::check_shared_artifact;
use crate::rust_only::rocketmq::registering::check_repeated_uploads;

#[test]
fn a_thousand_pulsar_topics_share_one_artifact() {
    check_shared_artifact(1000);
}

#[test]
fn a_thousand_rocketmq_topics_share_one_upload() {
    check_repeated_uploads(1000);
}

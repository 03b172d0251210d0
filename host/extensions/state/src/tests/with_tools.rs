//! The tests that need a real S3 server. `make test-tools` runs them.

use std::time::SystemTime;

use tempfile::TempDir;
use weir_tests::s3::{self, FaultProxy, S3};

use super::records::check_records;
use super::{DAY, Store, check_concurrent_changes};

impl Store {
    fn on_s3() -> (Self, S3, FaultProxy) {
        let root = TempDir::new().unwrap();
        let server = S3::start(root.path());
        let proxy = FaultProxy::to(server.address);
        let endpoint = format!("http://{}", proxy.address);
        let variables = [
            ("AWS_ACCESS_KEY_ID", s3::KEY),
            ("AWS_SECRET_ACCESS_KEY", s3::SECRET),
            ("AWS_ENDPOINT_URL_S3", &endpoint),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        let store = Self { root, address: format!("s3://{}/a/b", s3::BUCKET), variables };
        store.init();
        (store, server, proxy)
    }
}

#[test]
#[ignore = "needs an S3 server; `make test-tools` runs it"]
fn s3_keeps_concurrent_changes_and_reports_outages() {
    let (store, _server, proxy) = Store::on_s3();
    check_concurrent_changes(&store);
    let (a, b) = (store.instance(), store.instance());
    a.bind("u").unwrap();
    assert!(b.poll().is_bound("u"));
    a.state.0.report().unwrap();
    assert!(b.state.0.survey().unwrap().iter().any(|peer| peer.instance.generation == Some(20)));
    a.state.0.clean_up(SystemTime::now() + 8 * DAY).unwrap();
    assert_eq!(["generations", "artifacts", "instances"].map(|folder| store.count(folder)), [16, 3, 1]);
    proxy.cut();
    assert!(a.unbind("u").unwrap_err().to_string().contains("cannot list generations"));
    assert!(b.poll().is_bound("u"));
    b.assert_error("cannot list generations");
    proxy.open();
    b.poll().assert_error("");
    let missing =
        Store { address: "s3://missing/a".to_owned(), variables: store.variables.clone(), ..Store::new() };
    assert!(
        missing.instance().state.unready_reason().unwrap().contains("the bucket or container does not exist")
    );
}

#[tokio::test]
#[ignore = "needs an S3 server; `make test-tools` runs it"]
async fn records_on_s3_are_shared_and_survive_an_outage() {
    let (store, _server, proxy) = Store::on_s3();
    check_records(&store, |is_available| if is_available { proxy.open() } else { proxy.cut() }).await;
}

//! The failure policy for messages that a stock client has encrypted.

use serde_json::json;
use weir_tests::{stock, wait};

use crate::extensions::failing::{CLASS, SHORT_TOPIC, TOPIC, start};

#[test]
fn messages_encrypted_by_stock_client_follow_failure_policy() {
    let weir = start();
    let mut client = stock::Client::Java("4.2.4").start(&weir.service_url());
    let mut request = |line: &str| client.request(line).unwrap().unwrap();
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    request(&format!("consume\tas=consumer\ttopic={TOPIC}\tsubscription=s\tencrypted=yes"));
    request(&format!("produce\tas=producer\ttopic={TOPIC}\tbatch=3\tcompression=lz4\tencrypted=yes"));
    for payload in ["a", "b", "c"] {
        request(&format!("send\tas=producer\tpayload={payload}\t.do=reject"));
    }
    request("flush\tas=producer");
    wait::until("the messages to be withheld", || {
        let stats = weir.stats(SHORT_TOPIC)["subscriptions"]["s"].clone();
        if stats["withheldMsgNow"] == 3 { Ok(()) } else { Err(stats) }
    });
    weir.bind(TOPIC, "s", CLASS, &json!({}), "deliver");
    for payload in ["a", "b", "c"] {
        assert_eq!(request("receive\tas=consumer\twithin=60000")["payload"], payload);
        request(&format!("acknowledge\tas=consumer\tpayload={payload}"));
    }
    weir.wait_for_backlog(SHORT_TOPIC, "s", 0);
}

//! Special characters in the paths that the Java admin client sends.

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, entry, kind};
use weir_tests::stock;
use weir_tests::weir::Home;

#[test]
fn java_admin_client_handles_special_characters_in_names() {
    let weir = Home::new().start();
    let mut admin = stock::admin(&format!("http://{}", weir.admin));
    let mut call = |line: String| -> Value {
        let response = admin.request(&line).unwrap_or_else(|error| panic!("{line}: {error:?}"));
        serde_json::from_str(&response.unwrap()["result"]).unwrap()
    };
    let mut client = Connection::open(weir.pulsar);
    for (id, name) in (0..).zip(["night job", "a+b", "app:one", "50%", "%41", "größe"]) {
        let (topic, subscription) = (format!("persistent://public/default/{name}"), format!("{name}/eu"));
        assert_eq!(client.producer(&topic, id, id).kind, kind::PRODUCER_SUCCESS);
        assert_eq!(client.publish(id, 0, &entry("p", 0, &[], b"first")).kind, kind::SEND_RECEIPT);
        assert!(call(format!("lookups.lookupTopic\t{topic}")).is_string());
        // Peeking creates the subscription.
        let peeked = call(format!("topics.peekMessages\t{topic}\t{subscription}\t1"));
        assert_eq!(peeked[0]["payload"], "first", "{name}");
        assert_eq!(call(format!("topics.getSubscriptions\t{topic}")), json!([subscription]));
        call(format!("topics.skipAllMessages\t{topic}\t{subscription}"));
        call(format!("namespaces.unsubscribeNamespace\tpublic/default\t{subscription}"));
        assert_eq!(call(format!("topics.getSubscriptions\t{topic}")), json!([]), "{name}");
        assert!(weir.command(&["topic", "stats", &topic]).status.success(), "{name}");
    }
}

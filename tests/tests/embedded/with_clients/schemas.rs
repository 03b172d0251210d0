//! Schemas with stock clients: registration, compatibility checks and lookup by version, including after a
//! restart.

use serde_json::{Value, json};
use weir_tests::stock::{self, DriverError, Session};
use weir_tests::wait;
use weir_tests::weir::Home;

const TOPIC: &str = "persistent://public/default/typed";

#[track_caller]
fn request(client: &mut Session, line: &str) -> String {
    let reply = client.request(line).unwrap_or_else(|error| panic!("{line:?}: {error:?}"));
    reply.expect("the driver replies")["said"].clone()
}

#[track_caller]
fn assert_incompatible(client: &mut Session, line: &str) {
    let error = DriverError::Error("IncompatibleSchemaException".to_owned());
    assert_eq!(client.request(line), Err(error), "{line:?}");
}

#[test]
fn consumer_decodes_each_message_with_its_schema_version() {
    let weir = Home::new().start();
    let mut client = stock::schemas(&weir.service_url());
    request(&mut client, &format!("send\t{TOPIC}\tnumber\t1"));
    request(&mut client, &format!("mixed\t{TOPIC}\t2"));
    assert_incompatible(&mut client, &format!("send\t{TOPIC}\ttext\t3"));
    assert_incompatible(&mut client, &format!("send\t{TOPIC}\tstring\t3"));
    assert_incompatible(&mut client, &format!("typed\t{TOPIC}\ttext"));
    request(&mut client, &format!("typed\t{TOPIC}\tnumber"));
    drop(client);

    let weir = weir.kill().start();
    let mut client = stock::schemas(&weir.service_url());
    // This producer fetches the topic's schema and writes with it.
    request(&mut client, &format!("bytes\t{TOPIC}\t4"));
    assert_incompatible(&mut client, &format!("send\t{TOPIC}\ttext\t5"));
    let read = request(&mut client, &format!("read\t{TOPIC}\t4"));
    let [first, second] = ["0000000000000000", "0000000000000001"];
    let expected = format!(
        "{first}:{{\"amount\":1}} {first}:{{\"amount\":2}} {second}:{{\"amount\":2,\"more\":\"more\"}} \
         {second}:{{\"amount\":4}}"
    );
    assert_eq!(read, expected);
}

#[test]
fn schemaless_cli_consumer_does_not_block_schema_registration() {
    let weir = Home::new().start();
    let mut client = stock::schemas(&weir.service_url());
    let cli_consumer = weir.start_command(&["consume", TOPIC, "-s", "s"]);
    wait::until("a consumer", || {
        let stats = weir.call("GET", &format!("/admin/v2/{}/stats", TOPIC.replace("://", "/")), b"");
        let stats = String::from_utf8_lossy(&stats.body).into_owned();
        if stats.contains("consumerName") { Ok(()) } else { Err(stats) }
    });
    request(&mut client, &format!("typed\t{TOPIC}\tnumber"));
    drop(cli_consumer);
}

#[test]
fn each_schema_type_round_trips() {
    let weir = Home::new().start();
    let mut client = stock::schemas(&weir.service_url());
    let version = "0000000000000000";
    for (kind, value) in [("avro", "{\"amount\":7}"), ("key-value", "key={\"amount\":7}"), ("string", "7")] {
        let topic = format!("{TOPIC}-{kind}");
        request(&mut client, &format!("send\t{topic}\t{kind}\t7"));
        assert_eq!(request(&mut client, &format!("read\t{topic}\t1")), format!("{version}:{value}"));
    }
}

#[test]
fn admin_client_uploads_compares_and_deletes_schemas() {
    let weir = Home::new().start();
    let mut admin = stock::admin(&format!("http://{}", weir.admin));
    let mut call = |line: &str| {
        let reply = admin.request(line).map(|reply| reply.expect("a call has a result")["result"].clone());
        reply.map(|result| serde_json::from_str::<Value>(&result).expect("the result is JSON"))
    };
    let record = |kind: &str| {
        let fields = json!([{ "name": "amount", "type": kind }]);
        let schema = json!({ "type": "record", "name": "R", "fields": fields }).to_string();
        json!({ "type": "JSON", "schema": schema, "properties": {} })
    };
    let (number, text) = (record("int"), record("string"));
    call(&format!("schemas.createSchema\t{TOPIC}\t{number}")).unwrap();
    let error = call(&format!("schemas.createSchema\t{TOPIC}\t{text}")).unwrap_err();
    assert!(matches!(&error, DriverError::Error(message) if message.starts_with("409 ")), "{error:?}");
    let compatibility =
        |reply: Value| (reply["compatibility"].clone(), reply["schemaCompatibilityStrategy"].clone());
    let compatible = call(&format!("schemas.testCompatibility\t{TOPIC}\t{number}")).unwrap();
    assert_eq!(compatibility(compatible), (json!(true), json!("FULL")));
    call("namespaces.setSchemaCompatibilityStrategy\tpublic/default\t\"ALWAYS_COMPATIBLE\"").unwrap();
    let set = call("namespaces.getSchemaCompatibilityStrategy\tpublic/default").unwrap();
    assert_eq!(set, json!("ALWAYS_COMPATIBLE"));
    call(&format!("schemas.createSchema\t{TOPIC}\t{text}")).unwrap();
    assert_eq!(call(&format!("schemas.getVersionBySchema\t{TOPIC}\t{text}")).unwrap(), json!(1));
    assert_eq!(call(&format!("schemas.getSchemaInfoWithVersion\t{TOPIC}")).unwrap()["version"], json!(1));
    let all = call(&format!("schemas.getAllSchemas\t{TOPIC}")).unwrap();
    assert_eq!(all.as_array().map(Vec::len), Some(2), "{all}");
    call(&format!("schemas.deleteSchema\t{TOPIC}")).unwrap();
    let not_found = DriverError::Error("404 Schema not found".to_owned());
    assert_eq!(call(&format!("schemas.getSchemaInfo\t{TOPIC}")).unwrap_err(), not_found);
}

fn check_bytes_schema(client: stock::Client, consumer_options: &str) {
    let weir = Home::new().start();
    let mut go = client.start(&weir.service_url());
    for line in [
        "produce\tas=p\ttopic=blobs\tschema=bytes\tbatch=10",
        "send\tas=p\tpayload=blob",
        "flush\tas=p",
        &format!("consume\tas=c\ttopic=blobs\tsubscription=s{consumer_options}"),
    ] {
        go.request(line).unwrap();
    }
    let received = go.request("receive\tas=c\twithin=20000\tdecode=yes").unwrap();
    assert_eq!(received.unwrap()["payload"], "blob");
}

#[test]
fn go_consumer_decodes_bytes_schema_messages() {
    // From 0.22, these messages have no schema version, so the consumer needs a schema of its own.
    check_bytes_schema(stock::Client::Go, "\tschema=bytes");
}

mod full {
    use super::*;

    /// Before 0.22, Go registers this schema, writes the version that it gets into messages, and looks it up.
    #[test]
    fn older_go_consumer_decodes_bytes_schema_messages() {
        check_bytes_schema(stock::Client::OlderGo, "");
    }
}

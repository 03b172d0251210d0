//! Schemas with stock clients: registration, compatibility checks and lookup by version, including after a
//! restart.

use serde_json::{Value, json};
use weir_tests::stock::{self, Refused, Session};
use weir_tests::wait;
use weir_tests::weir::Home;

const TOPIC: &str = "persistent://public/default/typed";

#[track_caller]
fn ask(client: &mut Session, line: &str) -> String {
    let answer = client.ask(line).unwrap_or_else(|refused| panic!("{line:?}: {refused:?}"));
    answer.expect("the driver replies")["said"].clone()
}

#[track_caller]
fn refuses(client: &mut Session, line: &str) {
    let refused = Refused::Error("IncompatibleSchemaException".to_owned());
    assert_eq!(client.ask(line), Err(refused), "{line:?}");
}

#[test]
fn consumer_decodes_each_message_with_its_schema_version() {
    let weir = Home::new().start();
    let Some(mut client) = stock::schemas(&weir.service_url()) else { return };
    ask(&mut client, &format!("send\t{TOPIC}\tnumber\t1"));
    ask(&mut client, &format!("mixed\t{TOPIC}\t2"));
    refuses(&mut client, &format!("send\t{TOPIC}\ttext\t3"));
    refuses(&mut client, &format!("send\t{TOPIC}\tstring\t3"));
    refuses(&mut client, &format!("typed\t{TOPIC}\ttext"));
    ask(&mut client, &format!("typed\t{TOPIC}\tnumber"));
    drop(client);

    let weir = weir.kill().start();
    let mut client = stock::schemas(&weir.service_url()).expect("the client started before");
    // This producer fetches the topic's schema and writes with it.
    ask(&mut client, &format!("bytes\t{TOPIC}\t4"));
    refuses(&mut client, &format!("send\t{TOPIC}\ttext\t5"));
    let read = ask(&mut client, &format!("read\t{TOPIC}\t4"));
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
    let Some(mut client) = stock::schemas(&weir.service_url()) else { return };
    let looking_on = weir.start_command(&["consume", TOPIC, "-s", "s"]);
    wait::until("a consumer", || {
        let stats = weir.call("GET", &format!("/admin/v2/{}/stats", TOPIC.replace("://", "/")), b"");
        let stats = String::from_utf8_lossy(&stats.body).into_owned();
        if stats.contains("consumerName") { Ok(()) } else { Err(stats) }
    });
    ask(&mut client, &format!("typed\t{TOPIC}\tnumber"));
    drop(looking_on);
}

#[test]
fn each_schema_type_round_trips() {
    let weir = Home::new().start();
    let Some(mut client) = stock::schemas(&weir.service_url()) else { return };
    let version = "0000000000000000";
    for (kind, value) in [("avro", "{\"amount\":7}"), ("key-value", "key={\"amount\":7}"), ("string", "7")] {
        let topic = format!("{TOPIC}-{kind}");
        ask(&mut client, &format!("send\t{topic}\t{kind}\t7"));
        assert_eq!(ask(&mut client, &format!("read\t{topic}\t1")), format!("{version}:{value}"));
    }
}

#[test]
fn admin_client_uploads_compares_and_deletes_schemas() {
    let weir = Home::new().start();
    let Some(mut admin) = stock::admin(&format!("http://{}", weir.admin)) else { return };
    let mut call = |line: &str| {
        let answer = admin.ask(line).map(|answer| answer.expect("a call has a result")["result"].clone());
        answer.map(|result| serde_json::from_str::<Value>(&result).expect("the result is JSON"))
    };
    let record = |kind: &str| {
        let fields = json!([{ "name": "amount", "type": kind }]);
        let schema = json!({ "type": "record", "name": "R", "fields": fields }).to_string();
        json!({ "type": "JSON", "schema": schema, "properties": {} })
    };
    let (number, text) = (record("int"), record("string"));
    call(&format!("schemas.createSchema\t{TOPIC}\t{number}")).unwrap();
    let refused = call(&format!("schemas.createSchema\t{TOPIC}\t{text}")).unwrap_err();
    assert!(matches!(&refused, Refused::Error(said) if said.starts_with("409 ")), "{refused:?}");
    let fits =
        |answer: Value| (answer["compatibility"].clone(), answer["schemaCompatibilityStrategy"].clone());
    let compatible = call(&format!("schemas.testCompatibility\t{TOPIC}\t{number}")).unwrap();
    assert_eq!(fits(compatible), (json!(true), json!("FULL")));
    call("namespaces.setSchemaCompatibilityStrategy\tpublic/default\t\"ALWAYS_COMPATIBLE\"").unwrap();
    let set = call("namespaces.getSchemaCompatibilityStrategy\tpublic/default").unwrap();
    assert_eq!(set, json!("ALWAYS_COMPATIBLE"));
    call(&format!("schemas.createSchema\t{TOPIC}\t{text}")).unwrap();
    assert_eq!(call(&format!("schemas.getVersionBySchema\t{TOPIC}\t{text}")).unwrap(), json!(1));
    assert_eq!(call(&format!("schemas.getSchemaInfoWithVersion\t{TOPIC}")).unwrap()["version"], json!(1));
    let all = call(&format!("schemas.getAllSchemas\t{TOPIC}")).unwrap();
    assert_eq!(all.as_array().map(Vec::len), Some(2), "{all}");
    call(&format!("schemas.deleteSchema\t{TOPIC}")).unwrap();
    let gone = Refused::Error("404 Schema not found".to_owned());
    assert_eq!(call(&format!("schemas.getSchemaInfo\t{TOPIC}")).unwrap_err(), gone);
}

#[test]
fn go_consumer_decodes_bytes_schema_messages() {
    let weir = Home::new().start();
    let Some(mut go) = stock::Client::Go.start(&weir.service_url()) else { return };
    for line in [
        "produce\tas=p\ttopic=blobs\tschema=bytes\tbatch=10",
        "send\tas=p\tpayload=blob",
        "flush\tas=p",
        "consume\tas=c\ttopic=blobs\tsubscription=s",
    ] {
        go.ask(line).unwrap();
    }
    let received = go.ask("receive\tas=c\twithin=20000\tdecode=yes").unwrap();
    assert_eq!(received.unwrap()["payload"], "blob");
}

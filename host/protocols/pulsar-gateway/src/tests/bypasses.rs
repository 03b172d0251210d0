use std::time::Duration;

use weir_filter::OnFailure;
use weir_wire::pulsar::Frame;
use weir_wire::pulsar::command::{
    CommandConnect, CommandLookupTopic, CommandLookupTopicResponse, LookupType,
};
use weir_wire::pulsar::frame::{Layout, layout_in};

use super::script::{BY_KEY, Connection, Script, TOPIC, connect, found, receive, soon, target};

/// Returns a command whose body has only the id 7. `number` is from 16 to 127.
fn frame(number: u8) -> Vec<u8> {
    frame_with(number, &[])
}

/// Like [`frame`], with further fields of at most 100 bytes.
fn frame_with(number: u8, fields: &[u8]) -> Vec<u8> {
    let more = fields.len() as u8;
    let head =
        [0, 0, 0, 11 + more, 0, 0, 0, 7 + more, 8, number, number << 3 | 0x82, number >> 4, 2 + more, 8, 7];
    [&head[..], fields].concat()
}

fn field(tag: u8, value: &[u8]) -> Vec<u8> {
    [&[tag << 3 | 2, value.len() as u8][..], value].concat()
}

#[tokio::test]
async fn unclassified_commands_pass_with_one_warning() {
    let script = Script::new().await;
    let mut connection = script.connect().await;
    connection.client.write(&frame(79)).await;
    assert_eq!(connection.broker.frame().await, Some(Frame::Unknown(79)));
    assert!(script.gateway.bypasses.warnings().is_empty());

    connection.client.write(&frame(120)).await;
    assert_eq!(connection.broker.frame().await, Some(Frame::Unknown(120)));
    connection.broker.write(&frame(121)).await;
    assert_eq!(connection.client.frame().await, Some(Frame::Unknown(121)));
    let warnings = script.gateway.bypasses.warnings();
    assert!(matches!(&warnings[..], [only] if only.contains("(types: 120, 121)")), "{warnings:?}");
}

#[tokio::test]
async fn scalable_topics_reach_neither_peer() {
    let script = Script::new().await;
    let mut connection = script.connect().await;
    for (request, topic, response) in
        [(70, "topic://a/b/c", 71), (70, "segment://a/b/c/0", 71), (73, TOPIC, 74), (76, "a/b", 77)]
    {
        connection.client.write(&frame_with(request, &field(2, topic.as_bytes()))).await;
        assert_eq!(connection.client.frame().await, Some(Frame::Unknown(response)));
        connection.assert_quiet().await;
    }
    for response in [74, 75, 77] {
        connection.broker.write(&frame(response)).await;
        connection.assert_quiet().await;
    }
}

#[tokio::test]
async fn layout_passes_only_while_its_topic_is_ordinary() {
    let script = Script::new().await;
    let mut connection = script.connect().await;
    connection.client.write(&frame_with(70, &field(2, TOPIC.as_bytes()))).await;
    assert_eq!(connection.broker.frame().await, Some(Frame::Unknown(70)));

    let partition = field(2, &field(11, TOPIC.as_bytes()));
    let ordinary = frame_with(71, &field(2, &partition));
    connection.broker.write(&ordinary).await;
    assert_eq!(connection.client.raw_frame().await, ordinary);

    let migrated = [partition, field(2, &[8, 1]), field(4, b"pulsar://broker")].concat();
    connection.broker.write(&frame_with(71, &field(2, &migrated))).await;
    let refusal = connection.client.raw_frame().await;
    assert_eq!(layout_in(&refusal), Some(Layout::Absent));
    assert!(String::from_utf8_lossy(&refusal).contains("refuses scalable topics"));
}

async fn look_up(script: &Script, connection: &mut Connection, topic: &str) -> CommandLookupTopicResponse {
    connection.client.send(CommandLookupTopic { topic: topic.into(), ..Default::default() }).await;
    receive!(connection.broker, LookupTopic);
    connection.broker.send(found(0, LookupType::Connect, &script.broker_url())).await;
    receive!(connection.client, LookupTopicResponse)
}

async fn await_warnings(script: &Script, count: usize) {
    soon(async {
        while script.gateway.bypasses.warnings().len() != count {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn lookup_of_pulsar_flex_is_reported_while_the_topic_has_a_binding() {
    let script = Script::new().await;
    script.bind(BY_KEY, OnFailure::Withhold);
    let usual = look_up(&script, &mut script.connect().await, TOPIC).await;
    let flex = CommandConnect { client_version: "Pulsar-Flex Nodejs Client v0.0.0".into(), ..connect() };
    let mut connection = script.login(flex).await.0;
    look_up(&script, &mut connection, "unbound").await;
    assert!(script.gateway.bypasses.warnings().is_empty());

    for partition in 0..2 {
        assert_eq!(look_up(&script, &mut connection, &format!("{TOPIC}-partition-{partition}")).await, usual);
    }
    for number in 0..120 {
        look_up(&script, &mut connection, &format!("unbound-{number}")).await;
    }
    let warnings = script.gateway.bypasses.warnings();
    assert!(matches!(&warnings[..], [only] if only.contains(&format!("{TOPIC},"))), "{warnings:?}");

    script.gateway.bindings.remove(&target(), None).unwrap();
    await_warnings(&script, 0).await;
    script.bind(BY_KEY, OnFailure::Withhold);
    await_warnings(&script, 1).await;
}

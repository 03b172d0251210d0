//! Golden tests with frames recorded from RocketMQ 4.2.0 (Java).
//!
//! Each frame is decoded, re-encoded, and compared byte for byte with the recording, except for the unused
//! member `serializeTypeCurrentRPC`.

use bytes::BytesMut;

use super::frame::{Decoder, Encoding, Frame, encode};
use super::header::{
    Group, Header, PullMessage, PullResult, RegisterFilterClass, RegisterFilterServer, RouteRequest,
    SendBack, SendMessage, UpdateConsumerOffset,
};
use super::{Fields, Message, RequestCode, ResponseCode, batch, properties};

/// A filter server's pull response with one message.
const FILTERED_PULL: &str = "\
    0000019e000000bf7b22636f6465223a302c226578744669656c6473223a7b2273756767657374576869636842726f6b6572\
    4964223a2230222c226e657874426567696e4f6666736574223a2233222c226d61784f6666736574223a2233222c226d696e\
    4f6666736574223a2230227d2c22666c6167223a312c226c616e6775616765223a224a415641222c226f7061717565223a34\
    382c2273657269616c697a655479706543757272656e74525043223a224a534f4e222c2276657273696f6e223a3235327d00\
    0000dbdaa320a720e809f100000002000000000000000000000000000000000000000000000000000001a22964f9297f0000\
    0100008d02000001a22964f9717f000001000051af0000000000000000000000000000000768656c6c6f20300c546f706963\
    46696c74657237006d4d494e5f4f46465345540130024d41585f4f46465345540133024b455953016b3002554e49515f4b45\
    5901433030303032303235413833354646443242323739344644313132393030303002574149540174727565025441475301\
    546167410253657175656e63654964013002";

/// A filter server's registration with its broker.
const REGISTER: &str = "\
    00000098000000947b22636f6465223a3330312c226578744669656c6473223a7b2266696c74657253657276657241646472\
    223a223132372e302e302e313a3431313435227d2c22666c6167223a302c226c616e6775616765223a224a415641222c226f\
    7061717565223a352c2273657269616c697a655479706543757272656e74525043223a224a534f4e222c2276657273696f6e\
    223a3235327d";

/// A send request with one message.
const SEND: &str = "\
    00000183000001787b22636f6465223a3331302c226578744669656c6473223a7b2261223a225047222c2262223a22546f70\
    696346696c74657237222c2263223a22544257313032222c2264223a2234222c2265223a2232222c2266223a2230222c2267\
    223a2231373935393930383132393639222c2268223a2230222c2269223a224b4559535c75303030316b305c753030303255\
    4e49515f4b45595c753030303143303030303230323541383335464644324232373934464431313239303030305c75303030\
    32574149545c7530303031747275655c7530303032544147535c7530303031546167415c753030303253657175656e636549\
    645c7530303031305c7530303032222c226a223a2230222c226b223a2266616c7365222c226d223a2266616c7365227d2c22\
    666c6167223a302c226c616e6775616765223a224a415641222c226f7061717565223a362c2273657269616c697a65547970\
    6543757272656e74525043223a224a534f4e222c2276657273696f6e223a3235327d68656c6c6f2030";

/// A batch send request with three messages.
const SEND_BATCH: &str = "\
    00000261000001077b22636f6465223a3332302c226578744669656c6473223a7b2261223a225047222c2262223a22546f70\
    696346696c74657237222c2263223a22544257313032222c2264223a2234222c2265223a2230222c2266223a2230222c2267\
    223a2231373935393930383133313432222c2268223a2230222c2269223a22574149545c7530303031747275655c75303030\
    32222c226a223a2230222c226b223a2266616c7365222c226d223a2274727565227d2c22666c6167223a302c226c616e6775\
    616765223a224a415641222c226f7061717565223a32382c2273657269616c697a655479706543757272656e74525043223a\
    224a534f4e222c2276657273696f6e223a3235327d0000007200000000000000000000000000000007626174636820300055\
    4b45595301623002554e49515f4b455901433030303032303235413833354646443242323739344644313144363030304102\
    574149540174727565025441475301546167420253657175656e636549640131303002000000720000000000000000000000\
    00000000076261746368203100554b45595301623102554e49515f4b45590143303030303230323541383335464644324232\
    3739344644313144363030304202574149540174727565025441475301546167420253657175656e63654964013130310200\
    000072000000000000000000000000000000076261746368203200554b45595301623202554e49515f4b4559014330303030\
    3230323541383335464644324232373934464431314436303030430257414954017472756502544147530154616742025365\
    7175656e636549640131303202";

/// A broker's notification that the members of a group have changed.
const NOTIFY: &str = "\
    00000097000000937b22636f6465223a34302c226578744669656c6473223a7b22636f6e73756d657247726f7570223a2246\
    494c5445525352565f434f4e53554d4552227d2c22666c6167223a322c226c616e6775616765223a224a415641222c226f70\
    61717565223a372c2273657269616c697a655479706543757272656e74525043223a224a534f4e222c2276657273696f6e22\
    3a3235327d";

/// A consumer's offset commit.
const UPDATE_OFFSET: &str = "\
    000000c1000000bd7b22636f6465223a31352c226578744669656c6473223a7b2271756575654964223a2230222c22636f6d\
    6d69744f6666736574223a2235222c22746f706963223a22546f70696346696c74657237222c22636f6e73756d657247726f\
    7570223a22434731227d2c22666c6167223a322c226c616e6775616765223a224a415641222c226f7061717565223a36302c\
    2273657269616c697a655479706543757272656e74525043223a224a534f4e222c2276657273696f6e223a3235327d";

/// A route request in the binary encoding.
const ROUTE: &str = "\
    000000250100002100690000000000000900000000000000000000000c0005746f7069630000000154";

fn bytes(hex: &str) -> Vec<u8> {
    hex.as_bytes()
        .chunks(2)
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect()
}

#[track_caller]
fn decode(hex: &str) -> Frame {
    let mut stream = BytesMut::from(&bytes(hex)[..]);
    let frame = Decoder::default().decode(&mut stream).unwrap().expect("the frame is complete");
    assert!(stream.is_empty());
    frame
}

/// Asserts that the frame encodes to the recording. The fields are first put in the recorded order, which
/// comes from a Java map.
#[track_caller]
fn check_written(hex: &str, fields: &Fields, order: &[&'static str]) {
    let read = decode(hex);
    assert_eq!(fields.len(), order.len());
    let mut ordered = Fields::new();
    order.iter().for_each(|name| ordered.push(name, fields.get(name).expect("the field is present")));
    let mut written = BytesMut::new();
    encode(&Frame { fields: ordered, ..read }, &mut written).unwrap();
    let mut recorded = bytes(hex);
    let extra = b"\"serializeTypeCurrentRPC\":\"JSON\",";
    if let Some(at) = recorded.windows(extra.len()).position(|window| window == extra) {
        recorded.drain(at..at + extra.len());
        recorded[3] = recorded[3].wrapping_sub(extra.len() as u8);
        let borrow = recorded[3] as usize + extra.len() > 0xff;
        recorded[2] -= u8::from(borrow);
        let borrow = (recorded[7] as usize) < extra.len();
        recorded[7] = recorded[7].wrapping_sub(extra.len() as u8);
        recorded[6] -= u8::from(borrow);
    }
    assert_eq!(written, recorded);
}

#[test]
fn filtered_pull_response_round_trips() {
    let frame = decode(FILTERED_PULL);
    assert_eq!((frame.code, frame.opaque, frame.is_response()), (ResponseCode::Success.number(), 48, true));
    assert_eq!((frame.version, frame.encoding), (252, Encoding::Json));
    let result =
        PullResult { suggest_which_broker_id: 0, next_begin_offset: 3, min_offset: 0, max_offset: 3 };
    assert_eq!(PullResult::read(&frame.fields).as_ref(), Ok(&result));
    let mut rest = &frame.body[..];
    let message = Message::decode(&mut rest).unwrap();
    assert!(rest.is_empty(), "expected one message");
    assert_eq!((message.topic, message.queue_id, message.queue_offset), ("TopicFilter7", 2, 0));
    assert_eq!(message.body, b"hello 0");
    assert_eq!(message.store_host, "127.0.0.1:20911".parse().unwrap());
    assert_eq!(message.born_host, "127.0.0.1:36098".parse().unwrap());
    let pairs: Vec<_> = properties::pairs(message.properties).collect();
    assert_eq!(pairs.len(), 7);
    assert_eq!(properties::get(message.properties, properties::TAGS), Some("TagA"));
    let mut reencoded = BytesMut::new();
    message.encode(&mut reencoded).unwrap();
    assert_eq!(reencoded, frame.body);
    let order = ["suggestWhichBrokerId", "nextBeginOffset", "maxOffset", "minOffset"];
    check_written(FILTERED_PULL, &result.write(), &order);
}

#[test]
fn filter_server_registration_round_trips() {
    let frame = decode(REGISTER);
    assert_eq!(RequestCode::of(frame.code), Some(RequestCode::RegisterFilterServer));
    let header = RegisterFilterServer { filter_server_addr: "127.0.0.1:41145".into() };
    assert_eq!(RegisterFilterServer::read(&frame.fields).as_ref(), Ok(&header));
    check_written(REGISTER, &header.write(), &["filterServerAddr"]);
}

#[test]
fn send_request_round_trips() {
    let frame = decode(SEND);
    assert_eq!(RequestCode::of(frame.code), Some(RequestCode::SendMessageV2));
    let header = SendMessage::parse(RequestCode::SendMessageV2, &frame.fields).unwrap();
    assert_eq!((header.topic.as_str(), header.producer_group.as_str()), ("TopicFilter7", "PG"));
    assert_eq!((header.queue_id, header.default_topic_queue_nums), (2, 4));
    assert_eq!((header.born_timestamp, header.batch), (1_795_990_812_969, Some(false)));
    let text = header.properties.as_deref().unwrap();
    assert_eq!(properties::get(text, properties::UNIQUE_KEY), Some("C00002025A835FFD2B2794FD11290000"));
    assert_eq!(&frame.body[..], b"hello 0");
    let order = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "m"];
    check_written(SEND, &header.write_short_names(), &order);
}

#[test]
fn batch_send_request_round_trips() {
    let frame = decode(SEND_BATCH);
    assert_eq!(RequestCode::of(frame.code), Some(RequestCode::SendBatchMessage));
    let header = SendMessage::parse(RequestCode::SendBatchMessage, &frame.fields).unwrap();
    assert_eq!((header.batch, header.queue_id), (Some(true), 0));
    let records: Vec<_> = batch::records(&frame.body).map(Result::unwrap).collect();
    let bodies: Vec<_> = records.iter().map(|record| record.body).collect();
    assert_eq!(bodies, [b"batch 0", b"batch 1", b"batch 2"]);
    assert_eq!(properties::get(records[2].properties, "SequenceId"), Some("102"));
    let mut reencoded = BytesMut::new();
    records.iter().for_each(|record| batch::tests::encode(record, &mut reencoded));
    assert_eq!(reencoded, frame.body);
}

#[test]
fn one_way_requests_round_trip() {
    let frame = decode(NOTIFY);
    assert!(frame.is_one_way() && !frame.is_response());
    assert_eq!(RequestCode::of(frame.code), Some(RequestCode::NotifyConsumerIdsChanged));
    let header = Group { consumer_group: "FILTERSRV_CONSUMER".into() };
    assert_eq!(Group::read(&frame.fields).as_ref(), Ok(&header));
    check_written(NOTIFY, &header.write(), &["consumerGroup"]);
    let frame = decode(UPDATE_OFFSET);
    let header = UpdateConsumerOffset::read(&frame.fields).unwrap();
    assert_eq!((header.queue_id, header.commit_offset), (0, 5));
    check_written(UPDATE_OFFSET, &header.write(), &["queueId", "commitOffset", "topic", "consumerGroup"]);
}

#[test]
fn binary_request_round_trips() {
    let frame = decode(ROUTE);
    assert_eq!((frame.encoding, frame.code, frame.opaque, frame.version), (Encoding::Binary, 105, 9, 0));
    let header = RouteRequest::read(&frame.fields).unwrap();
    assert_eq!(header.topic, "T");
    check_written(ROUTE, &header.write(), &["topic"]);
}

#[track_caller]
fn frame_of(header: &str, body: &[u8]) -> Frame {
    let mut stream = ((4 + header.len() + body.len()) as u32).to_be_bytes().to_vec();
    stream.extend((header.len() as u32).to_be_bytes());
    stream.extend(header.as_bytes());
    stream.extend(body);
    Decoder::default().decode(&mut BytesMut::from(&stream[..])).unwrap().unwrap()
}

#[track_caller]
fn fields_of(header: &str) -> Fields {
    frame_of(header, b"").fields
}

#[test]
fn decodes_pulls_of_consumers_and_filter_servers() {
    let consumer = fields_of(
        r#"{"code":11,"extFields":{"queueId":"0","maxMsgNums":"32","sysFlag":"10","suspendTimeoutMillis":"15000","commitOffset":"0","topic":"TopicFilter7","queueOffset":"0","subVersion":"1795990844044","consumerGroup":"CG1"},"flag":0,"language":"JAVA","opaque":28,"serializeTypeCurrentRPC":"JSON","version":252}"#,
    );
    let pull = PullMessage::read(&consumer).unwrap();
    assert!(pull.has(PullMessage::CLASS_FILTER) && pull.has(PullMessage::SUSPEND));
    assert!(!pull.has(PullMessage::COMMIT_OFFSET) && !pull.has(PullMessage::SUBSCRIPTION));
    assert_eq!((pull.subscription, pull.expression_type), (None, None));
    let filter_server = fields_of(
        r#"{"code":11,"extFields":{"queueId":"2","maxMsgNums":"32","sysFlag":"6","suspendTimeoutMillis":"19000","commitOffset":"0","topic":"TopicFilter7","queueOffset":"0","expressionType":"TAG","subscription":"*","subVersion":"0","consumerGroup":"FILTERSRV_CONSUMER"},"flag":0,"language":"JAVA","opaque":31,"serializeTypeCurrentRPC":"JSON","version":252}"#,
    );
    let pull = PullMessage::read(&filter_server).unwrap();
    assert!(pull.has(PullMessage::SUBSCRIPTION));
    assert_eq!(pull.subscription.as_deref(), Some("*"));
}

#[test]
fn decodes_send_back_request() {
    let fields = fields_of(
        r#"{"code":36,"extFields":{"maxReconsumeTimes":"16","offset":"2320","delayLevel":"0","originTopic":"TopicFilter7","originMsgId":"C00002025A835FFD2B2794FD11D6000C","unitMode":"false","group":"CG2"},"flag":0,"language":"JAVA","opaque":81,"serializeTypeCurrentRPC":"JSON","version":252}"#,
    );
    let header = SendBack::read(&fields).unwrap();
    assert_eq!((header.offset, header.delay_level, header.max_reconsume_times), (2320, 0, Some(16)));
}

#[test]
fn decodes_filter_class_registration() {
    let frame = frame_of(
        r#"{"code":302,"extFields":{"topic":"TopicFilter7","classCRC":"1419689","className":"org.apache.rocketmq.example.filter.MessageFilterImpl","consumerGroup":"CG1"},"flag":0,"language":"JAVA","opaque":16,"serializeTypeCurrentRPC":"JSON","version":252}"#,
        b"package org.apache.rocketmq.example.filter;",
    );
    assert_eq!(RequestCode::of(frame.code), Some(RequestCode::RegisterMessageFilterClass));
    assert_eq!((frame.opaque, &frame.body[..7]), (16, &b"package"[..]));
    let header = RegisterFilterClass::read(&frame.fields).unwrap();
    assert_eq!((header.topic.as_str(), header.consumer_group.as_str()), ("TopicFilter7", "CG1"));
    assert_eq!(header.class_name, "org.apache.rocketmq.example.filter.MessageFilterImpl");
    assert_eq!(header.class_crc, 1_419_689);
}

use std::collections::BTreeMap;

use serde_json::json;

use super::*;
use crate::acl::accounts::parse;
use crate::testing::request;

const ACCOUNTS: &str = r#"
[[accounts]]
access-key = "operator"
secret-key = "secret"
admin = true

[[accounts]]
access-key = "shop"
secret-key = "secret"
topic-perms = { out = "PUB", in = "SUB" }
group-perms = { G = "SUB" }
"#;

/// Returns the text for a rule in the manual's table.
fn describe(rule: Rule) -> &'static str {
    match rule {
        Rule::Open => "Nothing",
        Rule::Fields([]) => "Any account",
        Rule::Fields([(Right::Publish, _)]) => "`PUB` on the topic",
        Rule::Fields([(Right::Subscribe, _)]) => "`SUB` on the topic",
        Rule::Fields([(Right::Inspect, _)]) => "`PUB` or `SUB` on the topic",
        Rule::Fields([(Right::Join, _)]) => "`SUB` on the group",
        Rule::Fields([(Right::Subscribe, _), (Right::Join, _)]) => "`SUB` on the topic and the group",
        Rule::Fields(other) => panic!("{other:?} has no description"),
        Rule::OptionalGroup | Rule::Heartbeat | Rule::Locks | Rule::Expression => {
            "`SUB` on every topic and consumer group in the request"
        }
        Rule::Admin => "`admin`",
    }
}

#[test]
fn manual_lists_every_known_request_with_its_rule() {
    let manual = include_str!("../../../../../../docs/rocketmq.md");
    let rows = manual.lines().skip_while(|line| *line != "| Needs | Requests | Codes |").skip(2);
    let mut documented = BTreeMap::new();
    for row in rows.take_while(|line| line.starts_with('|')) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        documented.extend(cells[3].split(", ").map(|code| (code.parse::<i32>().unwrap(), cells[1])));
    }
    let known = (0..=300_000).filter(|code| RequestCode::of(*code).is_some());
    assert_eq!(documented, known.map(|code| (code, describe(rule(code)))).collect());
}

#[test]
fn requests_need_rights_on_everything_that_they_name() {
    let accounts = parse(ACCOUNTS).unwrap();
    let fields = |code, fields: &[(&str, &str)]| request(code, fields, "");
    let pull = |code, topic, group| fields(code, &[("topic", topic), ("consumerGroup", group)]);
    let body = |code, body: serde_json::Value| request(code, &[], &body.to_string());
    let heartbeat = |group: &str, topic: &str| {
        let own = json!({ "groupName": "G", "subscriptionDataSet": [{ "topic": "%RETRY%G" }] });
        let other =
            json!({ "groupName": group, "subscriptionDataSet": [{ "topic": "in" }, { "topic": topic }] });
        body(34, json!({ "clientID": "c", "consumerDataSet": [own, other] }))
    };
    let locks = |code, group: &str, topic: &str| {
        let queues = ["in", topic].map(|topic| json!({ "topic": topic, "brokerName": "b", "queueId": 0 }));
        body(code, json!({ "consumerGroup": group, "clientId": "c", "mqSet": queues }))
    };
    let expression = |topic: &str| {
        body(46, json!({ "clientId": "c", "group": "G", "subscriptionData": { "topic": topic } }))
    };
    for (request, reason) in [
        (fields(10, &[("topic", "out")]), ""),
        (fields(10, &[("topic", "in"), ("b", "out")]), "PUB on topic in"),
        (fields(310, &[("b", "in"), ("topic", "out")]), "PUB on topic in"),
        (fields(320, &[("b", "out")]), ""),
        (fields(320, &[("b", "out"), ("b", "in")]), "PUB on topic in"),
        (fields(320, &[("topic", "out")]), "header field b is missing"),
        (fields(310, &[("b", "%RETRY%G")]), ""),
        (fields(310, &[("b", "%RETRY%H")]), "SUB on group H"),
        (pull(11, "in", "G"), ""),
        (pull(11, "%DLQ%G", "G"), ""),
        (pull(11, "%DLQ%H", "G"), "SUB on group H"),
        (pull(361, "out", "G"), "SUB on topic out"),
        (pull(15, "in", "H"), "SUB on group H"),
        (pull(302, "out", "G"), "SUB on topic out"),
        (pull(302, "in", "H"), "SUB on group H"),
        (fields(30, &[("topic", "out")]), ""),
        (fields(30, &[("topic", "other")]), "PUB or SUB on topic other"),
        (fields(36, &[("group", "H"), ("consumerGroup", "G")]), "SUB on group H"),
        (fields(35, &[("producerGroup", "H"), ("consumerGroup", "")]), ""),
        (fields(35, &[("consumerGroup", "H")]), "SUB on group H"),
        (body(34, json!({ "clientID": "c", "producerDataSet": [{ "groupName": "H" }] })), ""),
        (heartbeat("G", "in"), ""),
        (heartbeat("H", "in"), "SUB on group H"),
        (heartbeat("G", "out"), "SUB on topic out"),
        (heartbeat("G", "%RETRY%H"), "SUB on group H"),
        (body(34, json!({})), "missing field `clientID`"),
        (locks(41, "G", "in"), ""),
        (locks(41, "G", "out"), "SUB on topic out"),
        (locks(42, "H", "in"), "SUB on group H"),
        (expression("in"), ""),
        (expression("out"), "SUB on topic out"),
        (fields(33, &[("topic", "in")]), "only an admin may send this request"),
        (pull(200_050, "in", "G"), "only an admin may send this request"),
    ] {
        let check = |account: &str| rule(request.code).check(&accounts[account], &request);
        let found = check("shop").err().unwrap_or_default();
        assert!(found.ends_with(reason) && found.is_empty() == reason.is_empty(), "{request:?}: {found}");
        assert_eq!(check("operator"), Ok(()));
    }
}

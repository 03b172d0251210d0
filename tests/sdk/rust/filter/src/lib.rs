//! The conformance filter. `tests/sdk/README.md` specifies it.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use weir_plugin_api::{Config, Error, Field, Fields, Message, MessageFilter, Table, Verdict, export, log};

#[derive(Config)]
struct Settings {
    #[config(default = "none")]
    label: String,
    #[config(default = 5)]
    limit: i64,
}

struct Filter {
    label: String,
    limit: i64,
    plans: Option<Table>,
    cache: Vec<Vec<u8>>,
}

#[inline(never)]
fn spin(number: i64) {
    while std::hint::black_box(number) != 0 {}
}

fn look_up(plans: &Table, name: &str, message: &Message<'_>) -> Result<String, Error> {
    let missing = || Error::new("the key is missing");
    Ok(match (name, message.property("text").ok_or_else(missing)) {
        ("table-has", key) => u8::from(plans.contains(key?)?).to_string(),
        ("table-row", key) => {
            show(plans.row::<BTreeMap<String, String>>(key?)?.and_then(|mut row| row.remove("tier")))
        }
        _ => show(plans.get(message.number("number").ok_or_else(missing)?, "tier")?),
    })
}

fn show(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "missing".to_owned(), |value| value.to_string())
}

fn checksum(bytes: &[u8]) -> String {
    format!("{}:{}", bytes.len(), bytes.iter().copied().map(u64::from).sum::<u64>())
}

fn pairs(all: &BTreeMap<String, String>) -> String {
    let shown = all.iter().filter(|(name, _)| !["do", "want"].contains(&name.as_str()));
    Vec::from_iter(shown.map(|(name, value)| format!("{name}={value}"))).join(",")
}

impl Filter {
    fn check(&self, name: &str, message: &Message<'_>) -> Result<Verdict, Error> {
        let rendered = match name {
            "label" => self.label.clone(),
            "limit" => self.limit.to_string(),
            "text" | "größe" => show(message.property(name)),
            "number" => show(message.number(name)),
            "tier" => show(message.subscription_property(name)),
            "zone" => show(message.consumer_property(name)),
            "key" => show(message.key()),
            "ordering-key" => show(message.ordering_key().map(checksum)),
            "topic" => show(message.topic()),
            "producer" => show(message.producer()),
            "publish-time" => show(message.publish_time()),
            "event-time" => show(message.event_time()),
            "sequence-id" => show(message.sequence_id()),
            "payload" => checksum(&message.payload()?),
            "subscription" => show(message.subscription()),
            "consumer" => show(message.consumer()),
            "role" => show(message.role()),
            "redelivery-count" => show(message.redelivery_count()),
            "schema-type" => show(message.schema().map(|schema| schema.kind)),
            "schema-definition" => show(message.schema().map(|schema| checksum(schema.definition))),
            "schema-version" => show(message.schema().and_then(|schema| schema.version)),
            "path-text" => show(message.payload_text("a.text")),
            "path-number" => show(message.payload_number(r#"a["the number"]"#)),
            "path-float" => show(message.payload_float("float").map(|number| number * 4.0)),
            "path-bool" => show(message.payload_bool("flag").map(u8::from)),
            "path-value" => show(message.payload_value::<i64>("value")?),
            "decoded-payload" => show(message.decoded_payload::<Option<i64>>()?),
            "decoded-key" => show(message.decoded_key::<Option<i64>>()?),
            "properties" => pairs(&message.all_properties()),
            "subscription-properties" => pairs(&message.all_subscription_properties()),
            "consumer-properties" => show(message.all_consumer_properties().as_ref().map(pairs)),
            "rocketmq-message-id" => show(message.rocketmq().map(|it| it.id)),
            "rocketmq-queue" => show(message.rocketmq().map(|it| it.queue)),
            "rocketmq-offset" => show(message.rocketmq().map(|it| it.offset)),
            "replicated-from" => show(message.replicated_from()),
            "deliver-at-time" => show(message.deliver_at_time()),
            _ => match &self.plans {
                Some(plans) => look_up(plans, name, message)?,
                None => return Ok(Verdict::Reject),
            },
        };
        if message.property("want") != Some(&rendered) {
            return Err(Error::new(format_args!("got {rendered}")));
        }
        Ok(Verdict::Accept)
    }
}

impl MessageFilter for Filter {
    type Config = Settings;
    const CLASS: &'static str = "conformance.Filter";
    const READS: Fields = Fields::property("do")
        .and_property("want")
        .and_property("text")
        .and_property("größe")
        .and_number("number")
        .and(Field::SubscriptionProperty("tier"))
        .and(Field::ConsumerProperty("zone"))
        .and(Field::Key)
        .and(Field::OrderingKey)
        .and(Field::Topic)
        .and(Field::Producer)
        .and(Field::PublishTime)
        .and(Field::EventTime)
        .and(Field::SequenceId)
        .and(Field::Payload)
        .and(Field::Subscription)
        .and(Field::Consumer)
        .and(Field::RedeliveryCount)
        .and_role()
        .and_schema()
        .and_all_properties()
        .and_all_subscription_properties()
        .and_all_consumer_properties()
        .and_rocketmq()
        .and_replicated_from()
        .and_deliver_at_time();

    fn new(Settings { label, limit }: Settings) -> Result<Self, Error> {
        if limit < 0 {
            return Err(Error::new("limit must not be negative"));
        }
        let plans = (label == "table").then(|| Table::declare("plans", &["tier"])).transpose()?;
        Ok(Self { label, limit, plans, cache: Vec::new() })
    }

    fn reads(&self) -> Fields {
        if self.label == "decoded" {
            Self::READS.and_decoded_payload().and_decoded_key()
        } else if self.label == "paths" {
            let reads =
                Self::READS.and_payload_text("a.text").and_payload_float("float").and_payload_bool("flag");
            let number = r#"a["the number"]"#;
            let reads = reads.and_configured_payload_number(number).and_configured_payload_value("value");
            ["a.text", "flag", number, "value"].into_iter().fold(reads, Fields::optional)
        } else {
            Self::READS
        }
    }

    #[expect(clippy::print_stdout, reason = "the suite checks where printed text goes")]
    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let text = message.property("text").unwrap_or_default();
        match message.property("do").unwrap_or_default() {
            "accept" => {}
            "reschedule" => {
                let millis = message.number("number").unwrap_or_default().try_into()?;
                return Ok(Verdict::Reschedule(Duration::from_millis(millis)));
            }
            "cache" => self.cache.push(vec![0; message.number("number").unwrap_or_default().try_into()?]),
            "spin" => spin(message.number("number").unwrap_or_default()),
            "throw" => return Err(Error::new("thrown on purpose")),
            "log" => {
                log::info(&format!("info: {text}"));
                log::warn(&format!("warn: {text}"));
                log::error(&format!("error: {text}"));
            }
            "print" => println!("printed: {text}"),
            "clock" => {
                let start = Duration::from_secs(message.number("number").unwrap_or_default().try_into()?);
                let elapsed = (UNIX_EPOCH + start).elapsed();
                return Ok(Verdict::accept_if(elapsed.is_ok_and(|elapsed| elapsed.as_secs() < 3600)));
            }
            // The standard library has no zones. A crate that does not embed them starts with this file.
            "local-hour" => {
                return Ok(Verdict::accept_if(fs::read(format!("/usr/share/zoneinfo/{text}")).is_ok()));
            }
            name => return self.check(name, message),
        }
        Ok(Verdict::Accept)
    }
}

export!(Filter);

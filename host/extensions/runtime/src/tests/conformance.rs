//! Conformance tests: a native library, a component and a reference function with the same logic return the
//! same verdicts.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use weir_guests::guest;
use weir_types::testing::evaluate;
use weir_types::{Delay, DeliveryContext, Field, Messages, Verdict};

use super::{LoaderFixture, filter};
use crate::limits::Limits;

/// The fields of one test message, including edge-case values.
#[derive(Clone)]
struct Sample {
    a: Option<String>,
    b: Option<String>,
    count: Option<String>,
    also: Option<String>,
    key: Option<String>,
    ordering_key: Option<Vec<u8>>,
    producer: Option<String>,
    publish_time: Option<i64>,
    event_time: Option<i64>,
    sequence_id: Option<i64>,
    payload: Option<Bytes>,
    /// The subscription's and the consumer's properties, each with an optional `a`.
    context_properties: [BTreeMap<String, String>; 2],
    role: Option<String>,
    redelivery_count: u32,
}

const TOPIC: &str = "persistent://public/default/grüße";
const CONSUMER: &str = "c-7";

/// Xorshift generator, so that every run uses the same messages.
struct Rng(u64);

impl Rng {
    fn below(&mut self, n: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % n
    }

    fn text(&mut self) -> Option<String> {
        Some(match self.below(8) {
            0 => return None,
            1 => String::new(),
            2 => "ünïcödé \u{1f980}\0\n".into(),
            3 => "x".repeat(self.below(5000) as usize),
            _ => "0123456789abcdefghijklmnop"[..self.below(27) as usize].into(),
        })
    }

    fn number(&mut self) -> Option<i64> {
        match self.below(4) {
            0 => None,
            1 => Some([i64::MIN, i64::MAX, 0, -1][self.below(4) as usize]),
            _ => Some(self.below(1 << 50) as i64),
        }
    }

    /// Returns a number as text, or a near miss.
    fn count(&mut self) -> Option<String> {
        Some(match self.below(6) {
            0 => return None,
            1 => ["", "-", "+7", "007", " 1", "9223372036854775808", "1.5"][self.below(7) as usize].into(),
            2 => self.number().unwrap_or(0).to_string(),
            _ => self.below(200).to_string(),
        })
    }

    fn bytes(&mut self) -> Option<Vec<u8>> {
        match self.below(5) {
            0 => None,
            1 => Some(Vec::new()),
            2 => Some(vec![0xff; 4096 + self.below(3) as usize - 1]),
            3 => Some(vec![0xfe; 100_000]),
            _ => Some(vec![self.below(256) as u8; self.below(50) as usize]),
        }
    }

    fn sample(&mut self) -> Sample {
        Sample {
            a: self.text(),
            b: self.text(),
            count: self.count(),
            also: self.text(),
            key: self.text(),
            ordering_key: self.bytes(),
            producer: self.text(),
            publish_time: self.number(),
            event_time: self.number(),
            sequence_id: self.number(),
            payload: self.bytes().map(Bytes::from),
            context_properties: [(); 2]
                .map(|()| self.text().map(|text| ("a".to_owned(), text)).into_iter().collect()),
            role: self.text(),
            redelivery_count: self.below(3) as u32,
        }
    }
}

fn samples(n: usize) -> Vec<Sample> {
    let mut rng = Rng(0x9e37_79b9_7f4a_7c15);
    (0..n).map(|_| rng.sample()).collect()
}

fn view<'a>(fields: &Arc<[Field]>, samples: &'a [Sample]) -> Messages<'a> {
    filled(Messages::new(fields.clone()), samples)
}

fn filled<'a>(mut messages: Messages<'a>, samples: &'a [Sample]) -> Messages<'a> {
    for sample in samples {
        let mut row = messages.row();
        row.property("unread", "x");
        let properties =
            [("b", &sample.b), ("a", &sample.a), ("count", &sample.count), ("also", &sample.also)];
        for (name, value) in properties {
            if let Some(value) = value {
                row.property(name, value);
            }
        }
        for (field, value) in [(Field::Key, &sample.key), (Field::Producer, &sample.producer)] {
            if let Some(value) = value {
                row.text(&field, value);
            }
        }
        if let Some(value) = &sample.ordering_key {
            row.bytes(&Field::OrderingKey, value);
        }
        let numbers = [
            (Field::PublishTime, sample.publish_time),
            (Field::EventTime, sample.event_time),
            (Field::SequenceId, sample.sequence_id),
        ];
        for (field, value) in numbers {
            if let Some(value) = value {
                row.number(&field, value);
            }
        }
        if let Some(payload) = &sample.payload {
            row.payload(payload);
        }
        let [properties, consumer] = &sample.context_properties;
        let (consumer, redelivery_count) = (Some((CONSUMER, consumer)), sample.redelivery_count);
        let role = sample.role.as_deref();
        let context =
            DeliveryContext { subscription: Some("s"), properties, consumer, role, redelivery_count };
        messages.fill_delivery_context(messages.len() - 1..messages.len(), &context);
    }
    messages.fill_text(&Field::Topic, 0, TOPIC);
    messages
}

/// Reference implementation of the `fingerprint` guest. `also` is whether that property is configured and in
/// the batch.
fn reference_verdict(sample: &Sample, also: bool) -> Verdict {
    let Some(payload) = &sample.payload else { return Verdict::Failed };
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut byte = |byte: u8| hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    let mut value = |value: Option<&[u8]>| {
        byte(u8::from(value.is_some()));
        let value = value.unwrap_or_default();
        (value.len() as u64).to_le_bytes().iter().chain(value).for_each(|b| byte(*b));
    };
    let also = also.then_some(sample.also.as_ref()).flatten();
    value(sample.a.as_ref().map(String::as_bytes));
    value(sample.b.as_ref().map(String::as_bytes));
    value(also.map(String::as_bytes));
    value(sample.key.as_ref().map(String::as_bytes));
    value(sample.ordering_key.as_deref());
    value(Some(TOPIC.as_bytes()));
    value(sample.producer.as_ref().map(String::as_bytes));
    let count = sample.count.as_ref().and_then(|text| text.parse().ok());
    for number in [count, sample.publish_time, sample.event_time, sample.sequence_id] {
        value(number.map(i64::to_le_bytes).as_ref().map(<[u8; 8]>::as_slice));
    }
    let [subscription, consumer] =
        sample.context_properties.each_ref().map(|properties| properties.get("a").map(String::as_bytes));
    value(Some(b"s"));
    value(subscription);
    value(Some(CONSUMER.as_bytes()));
    value(consumer);
    value(Some(&i64::from(sample.redelivery_count).to_le_bytes()));
    value(sample.role.as_ref().map(String::as_bytes));
    value(Some(payload));
    match hash % 4 {
        0 => Verdict::Accept,
        1 => Verdict::Reject,
        2 => Verdict::Reschedule(Delay::from_millis((hash >> 40) as u32)),
        _ => Verdict::Failed,
    }
}

const CONFIG: &str = r#"{"also":["also"],"offer":true,"role":true}"#;

#[test]
fn both_forms_match_the_reference_function() {
    let fixture = LoaderFixture::new();
    for (form, loaded) in fixture.load_both_forms("fingerprint") {
        let (mut filter, fields) = filter(&*loaded, CONFIG).unwrap();
        for n in [1, 16, 256, 3] {
            let samples = samples(n);
            let expected: Vec<Verdict> =
                samples.iter().map(|sample| reference_verdict(sample, true)).collect();
            assert_eq!(evaluate(&mut *filter, &view(&fields, &samples)).unwrap(), expected, "{form}, {n}");
            let copied = filled(Messages::for_components(fields.clone()), &samples);
            assert_eq!(evaluate(&mut *filter, &copied).unwrap(), expected, "{form}, {n}, copied");
        }
    }
}

#[test]
fn both_forms_evaluate_a_row_subset_of_a_wider_view() {
    let fixture = LoaderFixture::new();
    let samples = samples(100);
    let rows: Vec<u32> = (0..100).filter(|row| row % 3 == 1).collect();
    let expected: Vec<Verdict> =
        rows.iter().map(|row| reference_verdict(&samples[*row as usize], true)).collect();
    for (form, loaded) in fixture.load_both_forms("fingerprint") {
        let (mut filter, fields) = filter(&*loaded, CONFIG).unwrap();
        // Add a field that another filter of the chain reads, and reverse the order.
        let mut wider = vec![Field::Property("unread".into())];
        wider.extend(fields.iter().rev().cloned());
        let wider: Arc<[Field]> = wider.into();
        for messages in [Messages::new(wider.clone()), Messages::for_components(wider)] {
            let messages = filled(messages, &samples);
            let mut verdicts = Vec::new();
            filter.evaluate(&messages, &rows, &mut verdicts).unwrap();
            assert_eq!(verdicts, expected, "{form}");
        }
    }
}

#[test]
fn both_forms_treat_absent_fields_as_missing() {
    let fixture = LoaderFixture::new();
    let samples = samples(50);
    let expected: Vec<Verdict> = samples
        .iter()
        .map(|sample| reference_verdict(&Sample { also: None, ..sample.clone() }, true))
        .collect();
    for (form, loaded) in fixture.load_both_forms("fingerprint") {
        let (mut filter, fields) = filter(&*loaded, CONFIG).unwrap();
        let fewer: Vec<Field> =
            fields.iter().filter(|field| **field != Field::Property("also".into())).cloned().collect();
        let messages = view(&fewer.into(), &samples);
        assert_eq!(evaluate(&mut *filter, &messages).unwrap(), expected, "{form}");
    }
}

#[test]
fn both_forms_have_the_same_description() {
    let fixture = LoaderFixture::new();
    for name in ["late-flights", "even", "misbehaving", "any-lister", "tenant-lister"] {
        let [native, component] =
            fixture.load_both_forms(name).map(|(_, loaded)| format!("{:?}", loaded.description()));
        assert_eq!(native, component);
    }
}

#[test]
fn empty_batch_returns_no_verdicts() {
    let fixture = LoaderFixture::new();
    for (_, loaded) in fixture.load_both_forms("even") {
        let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
        assert_eq!(evaluate(&mut *filter, &Messages::new(fields)).unwrap(), []);
    }
}

#[test]
fn next_minor_component_runs_until_it_calls_a_new_import() {
    let fixture = LoaderFixture::new();
    let relaxed_limits = Limits { deadline: std::time::Duration::from_secs(60), ..Limits::default() };
    let loaded = fixture.component(&guest("next-minor.wasm"), relaxed_limits).unwrap();
    assert_eq!(loaded.description().contract, "1.1");
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    for what in ["accept", "reject", "batches"] {
        messages.row().property("do", what);
    }
    let mut verdicts = Vec::new();
    filter.evaluate(&messages, &[0, 1], &mut verdicts).unwrap();
    assert_eq!(verdicts, [Verdict::Accept, Verdict::Reject]);
    let failure = filter.evaluate(&messages, &[2], &mut verdicts).unwrap_err();
    assert!(failure.reason.contains("batches"), "{failure}");
}

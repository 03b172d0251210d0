//! Tests of the extension's side of the native ABI, called in the same way as by the host.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]
#![cfg(not(target_family = "wasm"))]

use std::cell::RefCell;
use std::time::Duration;

use weir_plugin_api::native::{self, Batch, Failure, Payloads, Slot, TopicSets, v1_0};
use weir_plugin_api::private::abi_stable::sabi_trait::TD_Opaque;
use weir_plugin_api::private::abi_stable::sabi_types::RRef;
use weir_plugin_api::private::abi_stable::std_types::{RResult, RSlice, RSliceMut, RStr, RString, RVec};
use weir_plugin_api::{
    Config, Error, Field, Fields, Message, MessageFilter, Request, Set, TopicLister, Topics, Verdict,
};

/// Filter whose behaviour is selected by the property `do`.
#[derive(Config)]
struct Told {
    #[config(default)]
    property: String,
    #[config(default)]
    panic_in_drop: bool,
}

impl MessageFilter for Told {
    type Config = Self;
    const CLASS: &'static str = "test.Told";
    const READS: Fields = Fields::property("do").and(Field::EventTime).and(Field::Payload);

    fn new(config: Self) -> Result<Self, Error> {
        match config.property.as_str() {
            "error" => Err(Error::new("refused")),
            "panic" => panic!("in new"),
            _ => Ok(config),
        }
    }

    fn reads(&self) -> Fields {
        if self.property.is_empty() {
            Self::READS
        } else {
            Self::READS.and_configured(self.property.as_str())
        }
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        match message.property("do") {
            None => Ok(Verdict::Accept),
            Some("late") => Ok(Verdict::accept_if(message.event_time().is_some_and(|time| time > 5))),
            Some("payload") => Ok(Verdict::accept_if(&*message.payload()? == b"yes")),
            Some("configured") => Ok(Verdict::accept_if(message.property(&self.property) == Some("x"))),
            Some("undeclared") => Ok(Verdict::accept_if(message.key().is_some())),
            Some("later") => Ok(Verdict::Reschedule(Duration::from_millis(1500))),
            Some("never") => Ok(Verdict::Reschedule(Duration::MAX)),
            Some("panic") => panic!("in judge"),
            Some(_) => Err(Error::new("what?")),
        }
    }
}

impl Drop for Told {
    fn drop(&mut self) {
        assert!(!self.panic_in_drop, "in drop");
    }
}

/// Payload source that returns `yes` for every row except row 1, for which it fails.
struct Held;

impl Payloads for Held {
    fn payload(&self, row: u32) -> RResult<RSlice<'_, u8>, RString> {
        if row == 1 { RResult::RErr("it is gone".into()) } else { RResult::ROk(RSlice::from_slice(b"yes")) }
    }
}

fn new_filter(config: &str) -> Result<native::FilterBox, Failure> {
    native::constructed();
    native::filter::<Told>(config.into()).into_result()
}

/// Evaluates `rows` of a view with the given columns.
fn evaluate(
    filter: &mut native::FilterBox,
    columns: &[&[Slot<'_>]],
    rows: &[u32],
    verdicts: &mut [u64],
) -> Option<String> {
    let columns: Vec<RSlice<'_, Slot<'_>>> = columns.iter().map(|slots| RSlice::from_slice(slots)).collect();
    let panicked = filter.judge(Batch::new(&columns, rows, &Held), RSliceMut::from_mut_slice(verdicts));
    panicked.into_option().map(RString::into_string)
}

/// Evaluates the last of three rows and checks its verdict.
#[track_caller]
fn check(action: &str, event_time: Option<i64>, expected: u64) {
    let event_time = event_time.map_or(Slot::MISSING, Slot::number);
    let action = [Slot::text("reject"), Slot::text("?"), Slot::text(action)];
    let payload = [Slot::MISSING, Slot::MISSING, Slot::bytes(b"yes")];
    let mut verdicts = [u64::MAX; 1];
    let columns: [&[_]; 3] = [&action, &[Slot::MISSING, Slot::MISSING, event_time], &payload];
    assert_eq!(evaluate(&mut new_filter("{}").unwrap(), &columns, &[2], &mut verdicts), None);
    assert_eq!(verdicts, [expected]);
}

#[test]
fn verdicts_are_encoded_as_words() {
    check("late", Some(6), 0);
    check("late", Some(5), 1);
    check("late", None, 1);
    check("later", None, 2 | 1500 << 32);
    check("never", None, 2 | u64::from(u32::MAX) << 32);
    check("?", None, 3);
    check("payload", None, 0);
}

#[test]
fn only_requested_rows_are_evaluated_in_order() {
    let action = [Slot::text("later"), Slot::MISSING, Slot::text("?")];
    let mut verdicts = [9; 2];
    let columns: [&[_]; 3] = [&action, &[Slot::MISSING; 3], &[Slot::MISSING; 3]];
    assert_eq!(evaluate(&mut new_filter("{}").unwrap(), &columns, &[1, 2], &mut verdicts), None);
    assert_eq!(verdicts, [0, 3]);
}

#[test]
fn payload_missing_from_the_view_is_fetched() {
    let columns: [&[_]; 3] = [&[Slot::text("payload"); 3], &[Slot::MISSING; 3], &[Slot::MISSING; 3]];
    let mut verdicts = [9; 2];
    assert_eq!(evaluate(&mut new_filter("{}").unwrap(), &columns, &[1, 2], &mut verdicts), None);
    assert_eq!(verdicts, [3, 0], "fetching the payload of row 1 must fail");
}

#[test]
fn configured_property_is_read() {
    let mut filter = new_filter(r#"{"property": "p"}"#).unwrap();
    let reads = r#"[{"property":"do"},{"field":"event-time"},{"field":"payload"},{"property":"p"}]"#;
    assert_eq!(filter.reads(), reads);
    let columns: [&[_]; 4] =
        [&[Slot::text("configured")], &[Slot::MISSING], &[Slot::MISSING], &[Slot::text("x")]];
    let mut verdicts = [9];
    assert_eq!(evaluate(&mut filter, &columns, &[0], &mut verdicts), None);
    assert_eq!(verdicts, [0]);
}

#[test]
fn panic_is_caught_with_its_message_and_location() {
    for (action, expected) in [("panic", "in judge"), ("undeclared", "Field::Key is not among the fields")] {
        let columns: [&[_]; 3] = [&[Slot::text(action)], &[Slot::MISSING], &[Slot::MISSING]];
        let text = evaluate(&mut new_filter("{}").unwrap(), &columns, &[0], &mut [0]).unwrap();
        assert!(text.contains(expected) && text.contains(file!()), "{text}");
    }
}

#[test]
fn configuration_errors_and_panics_are_reported() {
    let error = |config| new_filter(config).map(drop).unwrap_err();
    assert_eq!(error(r#"{"property": "error"}"#), Failure::Error("refused".into()));
    assert!(matches!(error("{"), Failure::Error(text) if text.contains("EOF")));
    assert!(matches!(error(r#"{"property": "panic"}"#), Failure::Panic(text) if text.contains("in new")));
}

#[test]
fn panic_in_drop_is_caught() {
    drop(new_filter(r#"{"panic_in_drop": true}"#).unwrap());
}

#[test]
#[should_panic(expected = "out of range for a batch of 3 rows")]
fn out_of_range_row_panics_in_the_host() {
    let slots = [Slot::MISSING; 3];
    Batch::new(&[RSlice::from_slice(&slots)], &[0, 3], &Held);
}

#[test]
fn describe_returns_the_extensions_metadata() {
    let text = native::describe_filter::<Told>("0.3.0", "1.0");
    let read: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(read["class"], "test.Told");
    assert_eq!(read["kinds"], serde_json::json!(["filter"]));
    assert_eq!((&read["version"], &read["contract"]), (&"0.3.0".into(), &"1.0".into()));
    assert_eq!(read["schema"]["properties"]["property"]["type"], "string");
    assert!(native::no_lister("{}".into()).is_err());
}

/// Lister that returns the topics with `key=value`, minus two fixed topics.
struct Seen;

impl TopicLister for Seen {
    type Config = ();
    const CLASS: &'static str = "test.Seen";

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn answer<'t>(&mut self, request: &Request, topics: &Topics<'t>) -> Result<Set<'t>, Error> {
        let key = request.properties.get("key").ok_or_else(|| Error::new("no key"))?;
        if key == "panic" {
            panic!("in answer");
        }
        let own = topics.named(&["persistent://a/b/x", "persistent://a/b/y"])?;
        assert_eq!(own.names(0, 10), ["persistent://a/b/x", "persistent://a/b/y"]);
        topics.with_property(key, "value").difference(&own)
    }
}

/// Mock topic sets that record each operation and return a new handle for it.
#[derive(Default)]
struct Noted(RefCell<Vec<String>>);

impl Noted {
    fn note(&self, operation: String) -> u32 {
        let mut notes = self.0.borrow_mut();
        notes.push(operation);
        u32::try_from(notes.len()).unwrap()
    }
}

impl TopicSets for Noted {
    fn all(&self) -> u32 {
        self.note("all".into())
    }
    fn with_property(&self, key: RStr<'_>, value: RStr<'_>) -> u32 {
        self.note(format!("{key}={value}"))
    }
    fn matching(&self, pattern: RStr<'_>) -> RResult<u32, RString> {
        RResult::ROk(self.note(format!("matching {pattern}")))
    }
    fn named(&self, names: RStr<'_>) -> RResult<u32, RString> {
        RResult::ROk(self.note(format!("named {names:?}")))
    }
    fn names(&self, of: u32, _start: u32, _limit: u32) -> RVec<u8> {
        self.note(format!("names of {of}"));
        RVec::from(&b"persistent://a/b/x\npersistent://a/b/y"[..])
    }
    fn intersect(&self, one: u32, other: u32) -> RResult<u32, RString> {
        RResult::ROk(self.note(format!("{one} and {other}")))
    }
    fn unite(&self, one: u32, other: u32) -> RResult<u32, RString> {
        RResult::ROk(self.note(format!("{one} or {other}")))
    }
    fn without(&self, one: u32, other: u32) -> RResult<u32, RString> {
        RResult::ROk(self.note(format!("{one} minus {other}")))
    }
    fn forget(&self, set: u32) {
        self.note(format!("forget {set}"));
    }
}

fn answer(key: &str, sets: &Noted) -> Result<u32, Failure> {
    native::constructed();
    let request = format!(r#"{{"namespace":"a/b","mode":"ALL","properties":{{"key":"{key}"}},"later":1}}"#);
    let topics = v1_0::TopicSets_TO::from_ptr(RRef::new(sets), TD_Opaque);
    let mut lister = native::lister::<Seen>("{}".into()).unwrap();
    lister.answer(request.as_str().into(), topics).into_result()
}

#[test]
fn lister_returns_one_set_and_releases_the_others() {
    let sets = Noted::default();
    assert_eq!(answer("team", &sets), Ok(4));
    let expected = [
        r#"named "persistent://a/b/x\npersistent://a/b/y""#,
        "names of 1",
        "team=value",
        "3 minus 1",
        "forget 3",
        "forget 1",
    ];
    assert_eq!(*sets.0.borrow(), expected);
}

#[test]
fn lister_panic_is_caught() {
    let failure = answer("panic", &Noted::default()).unwrap_err();
    assert!(matches!(failure, Failure::Panic(text) if text.contains("in answer")));
}

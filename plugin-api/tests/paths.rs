//! The test kit reads payload paths as the host does.

use serde_json::Value;
use weir_plugin_api::testing::TestMessage;
use weir_plugin_api::{Error, Fields, Message, MessageFilter, Verdict};

/// Keeps the value of one path.
struct Reader {
    path: &'static str,
    kind: &'static str,
    value: Option<String>,
}

impl MessageFilter for Reader {
    type Config = ();
    const CLASS: &'static str = "test.Reader";
    const READS: Fields = Fields::NONE;

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self { path: "a", kind: "text", value: None })
    }

    fn reads(&self) -> Fields {
        match self.kind {
            "text" => Self::READS.and_configured_payload_text(self.path),
            "i64" => Self::READS.and_configured_payload_number(self.path),
            "f64" => Self::READS.and_configured_payload_float(self.path),
            "bool" => Self::READS.and_configured_payload_bool(self.path),
            _ => Self::READS.and_configured_payload_value(self.path),
        }
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        self.value = match self.kind {
            "text" => message.payload_text(self.path).map(str::to_owned),
            "i64" => message.payload_number(self.path).map(|number| number.to_string()),
            "f64" => message.payload_float(self.path).map(|number| number.to_string()),
            "bool" => message.payload_bool(self.path).map(|flag| flag.to_string()),
            _ => message.payload_value::<Value>(self.path)?.map(|value| value.to_string()),
        };
        Ok(Verdict::Accept)
    }
}

#[test]
fn shared_cases_have_their_results() {
    for line in include_str!("../../tests/sdk/paths.tsv").lines().filter(|line| !line.starts_with('#')) {
        let [path, kind, payload, expected] = Vec::from_iter(line.split('\t')).try_into().unwrap();
        let expected = match (kind, expected.strip_prefix('=')) {
            ("f64", Some(number)) => format!("={}", number.parse::<f64>().unwrap()),
            ("json", Some(value)) => format!("={}", value.parse::<Value>().unwrap()),
            _ => expected.to_owned(),
        };
        let mut reader = Reader { path, kind, value: None };
        let result = match TestMessage::new().payload(payload).evaluate(&mut reader) {
            Ok(_) => reader.value.map_or("missing".to_owned(), |value| format!("={value}")),
            Err(error) if error.message().starts_with("invalid path") => "invalid".to_owned(),
            Err(_) => "fail".to_owned(),
        };
        assert_eq!(result, expected, "{line}");
    }
}

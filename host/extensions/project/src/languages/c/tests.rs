//! Tests of the C SDK's parsers, which run natively under the sanitizers.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use serde::Deserialize;
use serde_json::{Value, json};

use super::*;

/// The options of `driver.c`.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Options {
    needed: bool,
    flag: bool,
    count: i64,
    ratio: f64,
    text: String,
    list: Vec<String>,
}

struct Driver {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Driver {
    fn start(dir: &Path) -> Self {
        let sdk = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../plugin-api/c");
        let program = dir.join("driver");
        let mut cc = Command::new("cc");
        cc.args([STANDARD, "-fsanitize=address,undefined", "-fno-sanitize-recover=all", "-I."]);
        cc.args(sources(&sdk).unwrap()).args(["tests/driver.c", "-o"]).arg(&program);
        assert!(cc.current_dir(sdk).status().unwrap().success());
        let mut child = Command::new(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Self { output: BufReader::new(child.stdout.take().unwrap()), child }
    }

    fn ask(&mut self, command: u8, input: &[u8]) -> Vec<u8> {
        self.child.stdin.as_ref().unwrap().write_all(&[&[command], input, &[0]].concat()).unwrap();
        let mut answer = Vec::new();
        self.output.read_until(0, &mut answer).unwrap();
        assert_eq!(answer.pop(), Some(0), "the driver crashed");
        answer
    }

    fn finish(mut self) {
        assert!(self.child.wait().unwrap().success(), "the driver leaked memory");
    }

    fn parse(&mut self, config: &str) -> Result<Options, String> {
        let answer = self.ask(b'c', config.as_bytes());
        if let Some(error) = answer.strip_prefix(b"error: ") {
            return Err(String::from_utf8_lossy(error).into_owned());
        }
        let schema = &serde_json::from_slice::<Value>(&answer).unwrap()["schema"];
        assert_eq!(schema["required"], json!(["needed"]));
        let properties = schema["properties"].as_object().unwrap().iter();
        let values = properties.filter_map(|(key, option)| Some((key, option.get("default")?.clone())));
        Ok(serde_json::from_value(values.collect()).unwrap())
    }
}

/// Parses with serde_json, under the SDK's additional rules.
fn reference(config: &str) -> Option<Options> {
    serde_json::from_str::<Value>(config).ok()?.get("needed")?;
    let options: Options = serde_json::from_str(config).ok()?;
    let has_null = options.list.iter().chain([&options.text]).any(|text| text.contains('\0'));
    // The driver does not print a required option.
    (!has_null).then_some(Options { needed: false, ..options })
}

const VALID: [&str; 5] = [
    r#"{"needed":true}"#,
    r#" { "needed" : false , "flag" : true , "list" : [ ] , "count" : 9223372036854775807 } "#,
    r#"{"needed":true,"count":-9223372036854775808,"ratio":-12.5e+3}"#,
    r#"{"needed":true,"t\u0065xt":"größe \"\\\/\b\f\n\r\t\u00e9\u20AC\ud83d\ude00"}"#,
    r#"{"needed":true,"list":["a","","b,]","\u0041"],"ratio":0.1}"#,
];

const INVALID: [(&str, &str); 10] = [
    ("{}", "needed: the key is required"),
    (r#"{"needed":true,}"#, "the configuration is not a valid JSON object"),
    (r#"{"other":1}"#, "other: unknown key"),
    (r#"{"flag":true,"flag":true}"#, "flag: duplicate key"),
    (r#"{"count":9223372036854775808}"#, "count: expected a 64-bit integer"),
    (r#"{"count":1e3}"#, "count: expected a 64-bit integer"),
    (r#"{"ratio":1e999}"#, "ratio: expected a finite number"),
    (r#"{"text":"\u0000"}"#, "text: expected a string without null characters"),
    (r#"{"text":"\ud83d"}"#, "text: expected a string"),
    (r#"{"list":["a",]}"#, "list: expected a list of strings"),
];

#[test]
fn fuzz_configuration_parser_against_serde_json() {
    let dir = tempfile::tempdir().unwrap();
    let mut driver = Driver::start(dir.path());
    for config in VALID {
        driver.parse(config).unwrap();
    }
    for (config, expected) in INVALID {
        let error = driver.parse(config).unwrap_err();
        assert!(error.starts_with(expected), "{config}: {error}");
    }
    weir_fuzz::fuzz(&VALID.map(Vec::from), |bytes, _| {
        // The host passes UTF-8 without null bytes. serde_json does not take `-0` for an integer.
        let config = String::from_utf8_lossy(bytes).replace('\0', " ").replace("-0", "-1");
        match (driver.parse(&config), reference(&config)) {
            (Ok(found), Some(expected)) => {
                // serde_json does not always round to the nearest number.
                let tolerance = expected.ratio.abs() * 1e-14 + f64::MIN_POSITIVE;
                assert!((found.ratio - expected.ratio).abs() <= tolerance, "{config}: {found:?}");
                assert_eq!(Options { ratio: expected.ratio, ..found }, expected, "{config}");
            }
            (found, expected) => assert_eq!(found.ok(), expected, "{config}"),
        }
    });
    driver.finish();
}

#[test]
fn fuzz_utf8_repair_against_the_standard_library() {
    let dir = tempfile::tempdir().unwrap();
    let mut driver = Driver::start(dir.path());
    let valid = "\x7f\u{80}\u{7ff}\u{800}\u{d7ff}\u{e000}\u{ffff}\u{10000}\u{10ffff}";
    let invalid = b"\xc1\xbf\xe0\x9f\xbf\xed\xa0\x80\xf4\x90\x80\x80\xf0\x9f";
    weir_fuzz::fuzz(&[valid.into(), invalid.into()], |bytes, _| {
        let bytes = Vec::from_iter(bytes.iter().copied().filter(|byte| *byte != 0));
        let chunks =
            bytes.utf8_chunks().map(|chunk| chunk.valid().to_owned() + &"?".repeat(chunk.invalid().len()));
        assert_eq!(driver.ask(b'u', &bytes), String::from_iter(chunks).as_bytes());
    });
    driver.finish();
}

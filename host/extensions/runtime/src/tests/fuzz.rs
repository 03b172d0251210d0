//! Fuzz tests for untrusted bytes: file type detection, artifact descriptions, the batch that a guest decodes
//! and the response that the host decodes. All of it is safe code, and the batch is decoded inside the
//! sandbox.

use std::time::Duration;

use weir_fuzz::fuzz;
use weir_guests::guest;
use weir_types::testing::evaluate;
use weir_types::{Delay, Form, Messages, Verdict};

use super::{LoaderFixture, filter, wat_component};
use crate::artifact::{Description, parse_fields, sniff};
use crate::component::fuzzing;
use crate::limits::Limits;

/// Returns the start of a file, which is all that file type detection needs.
fn head(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.truncate(16 << 10);
    bytes
}

#[test]
fn fuzz_file_type_detection() {
    let page = b"<!DOCTYPE html><html></html>".to_vec();
    let whole = wat_component("accepts-everything");
    let seeds = [whole, wat_component("core-module"), head(guest("even.wasm")), head(guest("even.so")), page];
    fuzz(&seeds, |bytes, _| match sniff(bytes) {
        Ok(Form::Component) => assert!(bytes.starts_with(b"\0asm\x0d\0\x01\0")),
        Ok(Form::Native) => assert!(bytes.starts_with(b"\x7fELF") && bytes.len() >= 64),
        Ok(form @ (Form::BuiltIn | Form::Reference)) => panic!("detection must not return {form:?}"),
        Err(error) => {
            let message = error.to_string();
            assert!(message.len() < 300 && !message.contains('\n'), "{message}");
        }
    });
}

#[test]
fn fuzz_descriptions_and_field_lists() {
    let seeds = [
        br#"{"class":"demo.A","kinds":["filter"],"version":"1","contract":"1.0","schema":{"type":"object"}}"#
            .to_vec(),
        br#"[{"property":"a"},{"field":"payload"},{"field":"publish-time"}]"#.to_vec(),
    ];
    fuzz(&seeds, |bytes, _| {
        let text = String::from_utf8_lossy(bytes);
        match Description::parse(&text) {
            Ok(description) => {
                assert!(description.contract.starts_with('1') && !description.kinds.is_empty());
            }
            Err(error) => assert!(error.to_string().len() < 2000, "{error}"),
        }
        if let Err(failure) = parse_fields(&text) {
            assert!(failure.reason.len() < 2000, "{failure}");
        }
    });
}

/// Reference decoder, written directly from the contract.
fn reference_decode(response: &[u8], n: usize) -> Option<Vec<Verdict>> {
    let codes = response.get(..n)?;
    let mut delays = response[n..].chunks(4);
    let mut verdicts = Vec::new();
    for code in codes {
        verdicts.push(match code {
            0 => Verdict::Accept,
            1 => Verdict::Reject,
            2 => {
                let millis = u32::from_le_bytes(delays.next()?.try_into().ok()?);
                Verdict::Reschedule(Delay::from_millis(millis))
            }
            3 => Verdict::Failed,
            _ => return None,
        });
    }
    delays.next().is_none().then_some(verdicts)
}

#[test]
fn fuzz_responses_match_the_reference_decoder() {
    let mut seeds = vec![Vec::new(), vec![0; 256], vec![1; 7], vec![2, 0, 1, 0, 0, 0]];
    seeds.push([&[0, 1, 2, 3, 2][..], &[7; 8]].concat());
    fuzz(&seeds, |response, rng| {
        for n in [response.len(), 5, rng.below(response.len() + 2)] {
            let mut verdicts = vec![Verdict::Failed];
            match (fuzzing::verdicts(response, n, &mut verdicts), reference_decode(response, n)) {
                (Ok(()), Some(expected)) => assert_eq!(verdicts[1..], expected),
                (Err(failure), None) => {
                    assert_eq!(verdicts, [Verdict::Failed], "verdicts are unchanged on error");
                    assert!(failure.reason.len() < 300, "{failure}");
                }
                (read, expected) => panic!("{read:?}, expected {expected:?}"),
            }
        }
    });
}

/// The guest's decoder trusts the host. On invalid input it may trap or misread, but it cannot affect
/// anything outside its sandbox, including the next instance.
#[test]
fn fuzz_invalid_batches_affect_only_the_guest() {
    let fixture = LoaderFixture::new();
    let relaxed_limits = Limits { deadline: Duration::from_secs(60), ..Limits::default() };
    let loaded = fixture.component(&guest("fingerprint.wasm"), relaxed_limits).unwrap();
    let fields = loaded.configure("{}").unwrap();
    let mut messages = Messages::new(fields.clone().into());
    for value in ["", "a", "some value"] {
        let mut row = messages.row();
        row.property("a", value);
        row.property("b", "b");
    }
    let seeds = [fuzzing::batch(&fields, &messages)];
    let mut raw = fuzzing::RawGuest::new(&guest("fingerprint.wasm"));
    assert!(raw.evaluate(&seeds[0]), "a valid batch is evaluated");
    fuzz(&seeds, |batch, _| {
        raw.evaluate(batch);
    });
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    messages.row();
    assert_eq!(evaluate(&mut *filter, &messages).unwrap().len(), 1);
}

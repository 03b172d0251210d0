//! Decoding of a transform's response, which has the same format for both forms. See `transform.apply` in
//! `wit/weir.wit`.

use bytes::{Buf as _, Bytes};
use weir_types::{CallFailure, Rewrite};

use super::calls::invalid_response;

const FAILED: u8 = 1;
const HAS_PAYLOAD: u8 = 2;
const CLEARS_PROPERTIES: u8 = 4;
/// The length in place of the value of a property that is removed.
const REMOVED: u32 = u32::MAX;
/// Maximum number of properties that are set or removed in one message.
const MAX_PROPERTIES: u32 = 1000;

/// Decodes the response for `n` messages.
pub(crate) fn read(response: Vec<u8>, n: usize) -> Result<Vec<Option<Rewrite>>, CallFailure> {
    let invalid = |detail| invalid_response(format!("the transform returned {detail}"));
    let mut rest = Bytes::from(response);
    let records = (0..n).map(|_| record(&mut rest)).collect::<Result<_, _>>().map_err(invalid)?;
    if rest.is_empty() { Ok(records) } else { Err(invalid("more than one record for each message")) }
}

fn record(rest: &mut Bytes) -> Result<Option<Rewrite>, &'static str> {
    let flags = match rest.try_get_u8().map_err(|_short| "fewer records than messages")? {
        FAILED => return Ok(None),
        flags if flags & !(HAS_PAYLOAD | CLEARS_PROPERTIES) == 0 => flags,
        _ => return Err("unknown flags"),
    };
    let payload = (flags & HAS_PAYLOAD != 0).then(|| number(rest).and_then(|length| take(rest, length)));
    let mut rewrite = Rewrite {
        payload: payload.transpose()?,
        clears_properties: flags & CLEARS_PROPERTIES != 0,
        properties: Vec::new(),
        hidden_paths: Vec::new(),
    };
    let count = number(rest)?;
    if count > MAX_PROPERTIES {
        return Err("more than 1000 properties for one message");
    }
    for _ in 0..count {
        let name = number(rest).and_then(|length| text(rest, length))?;
        let value = Some(number(rest)?).filter(|length| *length != REMOVED).map(|length| text(rest, length));
        rewrite.properties.push((name, value.transpose()?));
    }
    Ok(Some(rewrite))
}

fn number(rest: &mut Bytes) -> Result<u32, &'static str> {
    rest.try_get_u32_le().map_err(|_short| "a truncated record")
}

fn take(rest: &mut Bytes, length: u32) -> Result<Bytes, &'static str> {
    (length as usize <= rest.len()).then(|| rest.split_to(length as usize)).ok_or("a truncated record")
}

fn text(rest: &mut Bytes, length: u32) -> Result<String, &'static str> {
    String::from_utf8(take(rest, length)?.to_vec()).map_err(|_invalid| "a property that is not UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: &[u8] = b"\x06\x02\0\0\0hi\x02\0\0\0\x01\0\0\0a\x01\0\0\0b\x01\0\0\0c\xff\xff\xff\xff";

    #[test]
    fn reads_changes_and_failures() {
        let properties = vec![("a".to_owned(), Some("b".to_owned())), ("c".to_owned(), None)];
        let rewrite =
            Rewrite { payload: Some("hi".into()), clears_properties: true, properties, ..Rewrite::default() };
        let response = [RECORD, &[FAILED], &[0; 5]].concat();
        assert_eq!(read(response, 3), Ok(vec![Some(rewrite), None, Some(Rewrite::default())]));
    }

    #[test]
    fn refuses_a_response_that_does_not_cover_exactly_the_messages() {
        for length in 0..RECORD.len() {
            read(RECORD[..length].to_vec(), 1).unwrap_err();
        }
        read(RECORD.repeat(2), 1).unwrap_err();
        read(vec![8, 0, 0, 0, 0], 1).unwrap_err();
    }

    #[test]
    fn fuzz_responses() {
        weir_fuzz::fuzz(&[RECORD.repeat(2)], |response, _| {
            assert!(read(response.to_vec(), 2).ok().is_none_or(|records| records.len() == 2));
        });
    }
}

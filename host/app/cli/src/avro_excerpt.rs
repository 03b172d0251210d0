//! The start of an Avro value as text. A few bytes can describe a huge value, so decoding stops when the text is full.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use weir_schema::AvroDecoder;

/// Length in bytes after which nothing more is decoded.
const MAX_BYTES: usize = 400;

/// Returns the value in a notation like JSON, or `None` if it does not fit the schema.
pub(super) fn excerpt(definition: &[u8], data: &[u8]) -> Option<String> {
    let mut text = String::new();
    let decoded = AvroDecoder::new(definition).ok()?.decode(data, Writer(&mut text, ""));
    (decoded.is_ok() || text.len() > MAX_BYTES).then_some(text)
}

/// Appends a separator and one value.
struct Writer<'a>(&'a mut String, &'static str);

impl<'de> DeserializeSeed<'de> for Writer<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        if self.0.len() > MAX_BYTES {
            return Err(Error::custom("the excerpt is full"));
        }
        self.0.push_str(self.1);
        deserializer.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($method:ident $kind:ty),*) => {$(
        fn $method<E>(self, value: $kind) -> Result<(), E> {
            self.0.push_str(&format!("{value:?}"));
            Ok(())
        }
    )*};
}

impl<'de> Visitor<'de> for Writer<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    scalars!(visit_bool bool, visit_i64 i64, visit_f64 f64, visit_str &str, visit_bytes &[u8]);

    fn visit_unit<E>(self) -> Result<(), E> {
        self.0.push_str("null");
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        self.0.push('[');
        let mut separator = "";
        while items.next_element_seed(Writer(self.0, separator))?.is_some() {
            separator = ", ";
        }
        self.0.push(']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        self.0.push('{');
        let mut separator = "";
        while entries.next_key_seed(Writer(self.0, separator))?.is_some() {
            entries.next_value_seed(Writer(self.0, ": "))?;
            separator = ", ";
        }
        self.0.push('}');
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excerpt_is_bounded_and_needs_valid_data() {
        let nulls = br#"{"type": "array", "items": "null"}"#;
        assert_eq!(excerpt(nulls, &[4, 0]).unwrap(), "[null, null]");
        assert!(excerpt(nulls, &[0xfe, 0x7f, 0]).unwrap().len() < 2 * MAX_BYTES);
        assert_eq!(excerpt(nulls, &[4]), None);
    }
}

//! The serde visitors that build CEL values from JSON and Avro, and pay for them.
//!
//! They accept every type, because serde's error for an unexpected one would quote the value.

use std::collections::HashMap;
use std::fmt;

use cel::common::types::{
    CelBool, CelBytes, CelDouble, CelInt, CelList, CelMap, CelMapKey, CelNull, CelString, CelUInt,
};
use cel::common::value::Val;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::{Decoded, Selection, position};
use crate::budget;

impl<'de> DeserializeSeed<'de> for &Selection {
    type Value = Decoded<'de>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl Selection {
    /// Keeps a value that has no fields, if it is selected.
    fn keep<'de, E: Error>(&self, value: impl Val + 'de) -> Result<Decoded<'de>, E> {
        budget::charge(budget::own_cost(&value)).map_err(E::custom)?;
        Ok(match self {
            Self::Whole => Decoded::Whole(Box::new(value)),
            Self::Fields(_) => Decoded::Fields(Vec::new()),
        })
    }
}

impl<'de> Visitor<'de> for &Selection {
    type Value = Decoded<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Selection::Whole.keep(CelNull)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        self.keep(CelBool::from(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        self.keep(CelInt::from(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        i64::try_from(value).map_or_else(|_| self.keep(CelUInt::from(value)), |value| self.visit_i64(value))
    }

    fn visit_f32<E: Error>(self, value: f32) -> Result<Self::Value, E> {
        // Plain widening would make the float 0.1 greater than the literal 0.1.
        self.visit_f64(value.to_string().parse().unwrap_or(f64::from(value)))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Self::Value, E> {
        self.keep(CelDouble::from(value))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Self::Value, E> {
        self.keep(CelString::from(value.to_owned()))
    }

    fn visit_borrowed_str<E: Error>(self, value: &'de str) -> Result<Self::Value, E> {
        self.keep(CelString::from(value))
    }

    fn visit_borrowed_bytes<E: Error>(self, value: &'de [u8]) -> Result<Self::Value, E> {
        self.keep(CelBytes::from(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        if let Selection::Fields(_) = self {
            return IgnoredAny.visit_seq(items).map(|_| Decoded::Fields(Vec::new()));
        }
        let mut list = Vec::new();
        while let Some(Decoded::Whole(item)) = items.next_element_seed(self)? {
            list.push(item);
        }
        self.keep(CelList::from(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let Selection::Fields(fields) = self else { return whole_map(entries) };
        budget::charge(fields.len()).map_err(Error::custom)?;
        let mut values: Vec<_> = fields.iter().map(|_| Decoded::Missing).collect();
        while let Some(index) = entries.next_key_seed(FieldIndex(fields))? {
            match index {
                Some(index) => values[index] = entries.next_value_seed(&fields[index].1)?,
                None => _ = entries.next_value::<IgnoredAny>()?,
            }
        }
        Ok(Decoded::Fields(values))
    }
}

fn whole_map<'de, A: MapAccess<'de>>(mut entries: A) -> Result<Decoded<'de>, A::Error> {
    let (whole, mut map) = (&Selection::Whole, HashMap::new());
    while let Some((Decoded::Whole(key), Decoded::Whole(value))) = entries.next_entry_seed(whole, whole)? {
        map.insert(CelMapKey::try_from(key).map_err(Error::custom)?, value);
    }
    whole.keep(CelMap::from(map))
}

/// Looks a field name up in a selection, without copying it.
struct FieldIndex<'a>(&'a [(String, Selection)]);

impl<'de> DeserializeSeed<'de> for FieldIndex<'_> {
    type Value = Option<usize>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for FieldIndex<'_> {
    type Value = Option<usize>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        Ok(position(self.0, name).ok())
    }
}

//! Fields whose text is built for a batch, such as a consumer's properties as JSON.

use std::sync::Arc;

use hashbrown::HashMap;
use serde::Serializer as _;

use super::{Column, Field, Messages};

impl Messages<'_> {
    /// Sets such a field in the rows from `first` on, one value per row. `values` is not run unless a filter reads
    /// the field.
    pub fn fill_built(
        &mut self,
        field: &Field,
        first: usize,
        values: impl Iterator<Item = Option<Arc<str>>>,
    ) {
        debug_assert!(field.is_built(), "{field:?} is borrowed from the message");
        let column = self.projection.dense.iter().find(|(other, _)| other == field);
        if let Some(Column::Built(cells)) = column.map(|(_, column)| &mut self.columns[*column]) {
            cells[first..].iter_mut().zip(values).for_each(|(cell, value)| *cell = value);
        }
    }
}

/// Returns properties as a JSON object, in their order. As for a consumer, the last value for a name wins.
pub(super) fn to_json<'p>(properties: impl Iterator<Item = (&'p str, &'p str)>) -> Arc<str> {
    let (mut distinct, mut indexes) = (Vec::new(), HashMap::new());
    for (name, value) in properties {
        match *indexes.entry(name).or_insert(distinct.len()) {
            index if index < distinct.len() => distinct[index] = (name, value),
            _ => distinct.push((name, value)),
        }
    }
    let mut json = Vec::new();
    serde_json::Serializer::new(&mut json).collect_map(distinct).expect("strings can be written to memory");
    String::from_utf8_lossy(&json).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_keep_their_order_and_their_last_value() {
        let json = to_json([("b", "1"), ("a\"", "é\n"), ("b", "2")].into_iter());
        assert_eq!(&*json, r#"{"b":"2","a\"":"é\n"}"#);
    }
}

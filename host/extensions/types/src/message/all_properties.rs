//! The column of [`Field::Properties`]. weir's own code reads the pairs, so their JSON is written only for an extension.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use super::built::to_json;
use super::{Column, Field, Messages};

/// All properties of each message.
#[derive(Default)]
pub struct PropertiesColumn<'a> {
    pairs: Vec<(&'a str, &'a str)>,
    pub(super) cells: Vec<Option<PropertiesCell>>,
}

#[derive(Clone)]
pub(super) struct PropertiesCell {
    pairs: Range<usize>,
    json: OnceLock<Arc<str>>,
}

impl<'a> PropertiesColumn<'a> {
    /// Sets the cell of an existing row.
    pub(super) fn set(&mut self, row: usize, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) {
        let start = self.pairs.len();
        self.pairs.extend(pairs);
        self.cells[row] = Some(PropertiesCell { pairs: start..self.pairs.len(), json: OnceLock::new() });
    }

    pub(super) fn pairs(&self, row: usize) -> Option<&[(&'a str, &'a str)]> {
        Some(&self.pairs[self.cells.get(row)?.as_ref()?.pairs.clone()])
    }

    /// Returns the cell of a row, which is written on first use.
    pub fn json(&self, row: usize) -> Option<&str> {
        let PropertiesCell { pairs, json } = self.cells.get(row)?.as_ref()?;
        Some(json.get_or_init(|| to_json(self.pairs[pairs.clone()].iter().copied())))
    }
}

impl<'a> Messages<'a> {
    /// Sets [`Field::Properties`] in the rows from `first` on, one list per row.
    pub fn fill_all_properties<L>(&mut self, first: usize, lists: impl Iterator<Item = L>)
    where
        L: Iterator<Item = (&'a str, &'a str)>,
    {
        let index = self.projection.dense.iter().find(|(field, _)| *field == Field::Properties);
        if let Some(Column::Properties(column)) = index.map(|(_, index)| &mut self.columns[*index]) {
            (first..self.rows).zip(lists).for_each(|(row, list)| column.set(row, list));
        }
    }

    /// Returns the properties of a row, if [`Field::Properties`] is read. The last value of a repeated name counts.
    pub fn all_properties(&self, row: u32) -> Option<&[(&'a str, &'a str)]> {
        let (_, index) = self.projection.dense.iter().find(|(field, _)| *field == Field::Properties)?;
        let Column::Properties(column) = &self.columns[*index] else { return None };
        column.pairs(row as usize)
    }
}

//! Views of messages as transforms have changed them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use weir_plugin_api::native::Slot;
use weir_schema::decode::{RawMessage, Undecodable};

use super::column::number_slot;
use super::{Cell, Column, Field, Messages, PropertiesColumn};
use crate::Rewrite;

impl<'a> Cell<'a> {
    /// Returns the value in the form that native libraries read.
    pub fn slot(self) -> Slot<'a> {
        match self {
            Self::Missing => Slot::MISSING,
            Self::Bytes(bytes) => Slot::bytes(bytes),
            Self::Text(text) => Slot::text(text),
            Self::Number(number) => Slot::number(number),
        }
    }
}

impl Messages<'_> {
    /// Returns a view of these rows, each with its changes.
    pub fn rewritten<'b>(
        &'b self,
        rows: impl IntoIterator<Item = (u32, &'b Rewrite), IntoIter: Clone>,
    ) -> Messages<'b> {
        self.rewritten_with(&self.fields, rows)
    }

    /// Like [`rewritten`](Self::rewritten), with other fields. One that this view lacks is missing, unless it is a
    /// property that the changes set.
    pub fn rewritten_with<'b>(
        &'b self,
        fields: &Arc<[Field]>,
        rows: impl IntoIterator<Item = (u32, &'b Rewrite), IntoIter: Clone>,
    ) -> Messages<'b> {
        let rows = rows.into_iter();
        let mut view = Messages::new(Arc::clone(fields));
        view.append(rows.clone().count());
        for (new, (row, rewrite)) in rows.clone().enumerate() {
            if let Some(payload) = view.payloads.get_mut(new) {
                *payload = rewrite.payload.as_ref().or(self.payload(row)).cloned();
            }
            if let Some(encoding) = view.encodings.get_mut(new) {
                *encoding = self.encodings[row as usize];
                encoding.is_null &= rewrite.payload.as_ref().is_none_or(Bytes::is_empty);
            }
        }
        for (index, (column, field)) in view.columns.iter_mut().zip(&**fields).enumerate() {
            if let Column::Properties(all) = column {
                *all = self.rewritten_properties(rows.clone());
                continue;
            }
            let is_same = self.fields.get(index) == Some(field);
            let source = if is_same { Some(index) } else { self.fields.iter().position(|own| own == field) };
            let cell =
                |row: u32| source.map_or(Cell::Missing, |source| self.columns[source].cell(row as usize));
            *column =
                Column::Slots(rows.clone().map(|(row, rewrite)| slot(field, cell(row), rewrite)).collect());
        }
        view
    }

    /// Returns why the new payload of a row is no value of its schema, unless the old one is none either.
    pub fn misfit_after(&self, row: u32, rewrite: &Rewrite) -> Option<Undecodable> {
        let (payload, (format, before)) = (rewrite.payload.as_ref()?, self.encoded(row).ok()?);
        let stays_null = before.payload.is_none() && payload.is_empty();
        let misfit = format.misfit(&RawMessage { payload: (!stays_null).then_some(payload), ..before })?;
        format.misfit(&before).is_none().then_some(misfit)
    }

    /// Returns whether two sets of changes give a row the same payload and properties.
    pub fn has_same_result(&self, row: u32, rewrites: [&Rewrite; 2]) -> bool {
        let properties = self.all_properties(row).unwrap_or_default();
        let [one, other] = rewrites.map(|rewrite| {
            let properties = BTreeSet::from_iter(rewrite.all_properties(properties.iter().copied()));
            (rewrite.payload.as_ref().or(self.payload(row)), properties)
        });
        one == other
    }

    fn rewritten_properties<'b>(
        &'b self,
        rows: impl Iterator<Item = (u32, &'b Rewrite)>,
    ) -> PropertiesColumn<'b> {
        let mut column = PropertiesColumn::default();
        for (new, (row, rewrite)) in rows.enumerate() {
            column.cells.push(None);
            let Some(before) = self.all_properties(row).map(|pairs| pairs.iter().copied()) else { continue };
            if rewrite.changes_properties() {
                column.set(new, rewrite.all_properties(before.collect::<BTreeMap<_, _>>()));
            } else {
                column.set(new, before);
            }
        }
        column
    }
}

fn slot<'a>(field: &Field, before: Cell<'a>, rewrite: &'a Rewrite) -> Slot<'a> {
    let is_changed =
        |name: &str| rewrite.clears(name.as_bytes()) || rewrite.properties.iter().any(|it| it.0 == name);
    match field {
        Field::Property(name) if is_changed(name) => {
            rewrite.property(name, None).map_or(Slot::MISSING, Slot::text)
        }
        Field::Number(name) if is_changed(name) => {
            rewrite.property(name, None).map_or(Slot::MISSING, number_slot)
        }
        _ => before.slot(),
    }
}

//! Column lookup for built-in filters: maps the fields that a filter reads to the columns of a batch.

use std::sync::Arc;

use weir_extension::{Broke, BrokeKind, Field, Messages};

/// Cached column indexes of a filter's fields. Recomputed when a batch has a different field list.
pub(crate) struct Column {
    fields: Box<[Field]>,
    /// The field list that `indexes` was computed for. Retained so that its address cannot be reused.
    batch: Option<Arc<[Field]>>,
    found: Box<[usize]>,
}

/// The columns of a batch that a filter reads.
pub(crate) struct Columns<'c, 'm, 'a> {
    messages: &'m Messages<'a>,
    found: &'c [usize],
}

impl Column {
    pub(crate) fn new(fields: impl IntoIterator<Item = Field>) -> Self {
        Self { fields: fields.into_iter().collect(), batch: None, found: Box::default() }
    }

    /// Returns the filter's columns in this batch.
    pub(crate) fn of<'m, 'a>(&mut self, messages: &'m Messages<'a>) -> Result<Columns<'_, 'm, 'a>, Broke> {
        let known = self.batch.as_ref().is_some_and(|batch| Arc::ptr_eq(batch, messages.fields()));
        if !known {
            let find = |field: &Field| {
                let found = messages.fields().iter().position(|other| other == field);
                let reason = || format!("the batch lacks the field {field:?}, which this filter reads");
                found.ok_or_else(|| Broke { kind: BrokeKind::Error, reason: reason() })
            };
            self.found = self.fields.iter().map(find).collect::<Result<_, _>>()?;
            self.batch = Some(Arc::clone(messages.fields()));
        }
        Ok(Columns { messages, found: &self.found })
    }
}

impl<'m> Columns<'_, 'm, '_> {
    /// Returns the text of a message's field, given by its index among the filter's fields, or `None` if it
    /// is absent.
    #[inline]
    pub(crate) fn text(&self, row: u32, field: usize) -> Option<&'m str> {
        self.messages.text(row, self.found[field])
    }
}

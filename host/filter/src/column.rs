//! The columns of a batch: which fields it needs, and where a built-in filter finds those that it reads.

use std::sync::Arc;

use weir_types::{CallFailure, CallFailureKind, Field, Messages};

/// Cached column indexes of a filter's fields. Recomputed when a batch has a different field list.
pub(crate) struct ColumnMap {
    fields: Box<[Field]>,
    /// The field list that `indexes` was computed for. Retained so that its address cannot be reused.
    batch_fields: Option<Arc<[Field]>>,
    indexes: Box<[usize]>,
}

/// The columns of a batch that a filter reads.
pub(crate) struct Columns<'c, 'm, 'a> {
    messages: &'m Messages<'a>,
    indexes: &'c [usize],
}

impl ColumnMap {
    pub(crate) fn new(fields: impl IntoIterator<Item = Field>) -> Self {
        Self { fields: fields.into_iter().collect(), batch_fields: None, indexes: Box::default() }
    }

    /// Returns the filter's columns in this batch.
    pub(crate) fn resolve<'m, 'a>(
        &mut self,
        messages: &'m Messages<'a>,
    ) -> Result<Columns<'_, 'm, 'a>, CallFailure> {
        let is_cached = self
            .batch_fields
            .as_ref()
            .is_some_and(|batch_fields| Arc::ptr_eq(batch_fields, messages.fields()));
        if !is_cached {
            let find = |field: &Field| {
                let index = messages.fields().iter().position(|other| other == field);
                let reason = || format!("the batch lacks the field {field:?}, which this filter reads");
                index.ok_or_else(|| CallFailure { kind: CallFailureKind::Error, reason: reason() })
            };
            self.indexes = self.fields.iter().map(find).collect::<Result<_, _>>()?;
            self.batch_fields = Some(Arc::clone(messages.fields()));
        }
        Ok(Columns { messages, indexes: &self.indexes })
    }
}

impl<'m> Columns<'_, 'm, '_> {
    /// Returns the text of a message's field, given by its index among the filter's fields, or `None` if it
    /// is absent.
    #[inline]
    pub(crate) fn text(&self, row: u32, field: usize) -> Option<&'m str> {
        self.messages.text(row, self.indexes[field])
    }
}

/// Returns the distinct fields, in order of first use.
pub(crate) fn union<'a>(filters: impl Iterator<Item = &'a [Field]>) -> Arc<[Field]> {
    let mut fields: Vec<Field> = Vec::new();
    for field in filters.flatten() {
        if !fields.contains(field) {
            fields.push(field.clone());
        }
    }
    fields.into()
}

//! Mapping from a filter's fields to the columns of a batch.

use std::sync::Arc;

use super::Field;

/// The batch column of each filter field. It is computed once and reused while batches have the same fields.
pub struct ColumnMapping {
    /// Retained so that its address, which identifies the field list, cannot be reused.
    batch: Arc<[Field]>,
    columns: Vec<Option<usize>>,
}

impl ColumnMapping {
    /// Returns the mapping for a batch, and recomputes it only if the fields differ from those of the
    /// previous batch.
    #[inline]
    pub fn of<'s>(slot: &'s mut Option<Self>, filter: &[Field], batch: &Arc<[Field]>) -> &'s Self {
        slot.take_if(|mapping| !Arc::ptr_eq(&mapping.batch, batch));
        slot.get_or_insert_with(|| Self::new(filter, batch))
    }

    fn new(filter: &[Field], batch: &Arc<[Field]>) -> Self {
        let find = |field: &Field| batch.iter().position(|other| other == field);
        Self { batch: batch.clone(), columns: filter.iter().map(find).collect() }
    }

    /// Returns the batch column of the filter field at `index`, if the batch has one.
    #[inline]
    pub fn column(&self, index: usize) -> Option<usize> {
        self.columns[index]
    }

    /// Returns the batch column of each filter field, if the batch has one.
    #[inline]
    pub fn columns(&self) -> impl ExactSizeIterator<Item = Option<usize>> + '_ {
        self.columns.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(names: &[&str]) -> Arc<[Field]> {
        names.iter().map(|name| Field::Property((*name).into())).collect()
    }

    #[test]
    fn maps_filter_fields_to_batch_columns() {
        let found = |filter: &[&str], batch: &[&str]| {
            ColumnMapping::new(&fields(filter), &fields(batch)).columns().collect::<Vec<_>>()
        };
        assert_eq!(found(&["b", "a", "b"], &["a", "b"]), [Some(1), Some(0), Some(1)]);
        assert_eq!(found(&["c", "b", "a"], &["a", "b"]), [None, Some(1), Some(0)]);
    }
}

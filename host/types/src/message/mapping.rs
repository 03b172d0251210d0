//! Mapping from a filter's fields to the columns of a batch.

use std::sync::Arc;

use super::Field;

/// Marks a field that the batch does not have.
const NO_COLUMN: u16 = u16::MAX;

/// The batch column of each filter field. It is computed once and reused while batches have the same fields.
pub struct ColumnMapping {
    /// Retained so that its address, which identifies the field list, cannot be reused.
    batch: Arc<[Field]>,
    /// The batch column of each filter field, or [`NO_COLUMN`].
    columns: Vec<u16>,
}

impl ColumnMapping {
    /// Returns the mapping for a batch, and recomputes it only if the fields differ from those of the
    /// previous batch.
    #[inline]
    pub fn of<'s>(slot: &'s mut Option<Self>, filter: &[Field], batch: &Arc<[Field]>) -> &'s Self {
        match slot {
            Some(mapping) if Arc::ptr_eq(&mapping.batch, batch) => {}
            _ => *slot = Some(Self::new(filter, batch)),
        }
        slot.as_ref().expect("the mapping was just set")
    }

    fn new(filter: &[Field], batch: &Arc<[Field]>) -> Self {
        let find = |field: &Field| batch.iter().position(|other| other == field);
        let columns: Vec<u16> = filter
            .iter()
            .map(|field| find(field).and_then(|column| u16::try_from(column).ok()).unwrap_or(NO_COLUMN))
            .collect();
        Self { batch: batch.clone(), columns }
    }

    /// Returns the batch column of each filter field, if the batch has one.
    #[inline]
    pub fn columns(&self) -> impl ExactSizeIterator<Item = Option<usize>> + '_ {
        self.columns.iter().map(|column| (*column != NO_COLUMN).then_some(usize::from(*column)))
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

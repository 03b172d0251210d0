//! The store as the place of the bindings and the lister.

use std::io;

use serde_json::Value;
use weir_commit::{Row, Storage};
use weir_store::Records;

pub(super) struct InStore(pub(super) Records);

impl Storage for InStore {
    fn scan(&self, table: &str, prefix: &str) -> io::Result<Vec<Value>> {
        Ok(self
            .0
            .scan(table, prefix)
            .map_err(io::Error::other)?
            .into_iter()
            .map(|(_, value)| value)
            .collect())
    }

    fn write(&self, rows: &[Row]) -> io::Result<()> {
        self.0
            .change_all(rows.iter().map(|row| (&*row.table, row.key.clone(), row.value.as_ref())))
            .map_err(io::Error::other)
    }
}

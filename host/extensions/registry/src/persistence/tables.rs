//! The files of lookup tables. Their directories are created with the first table.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::PathBuf;

use tracing::warn;
use weir_files::{Readers, if_found, sync_directory};
use weir_table::TableName;

use super::{RegistryStore, read_all, remove};
use crate::checksums::digest_of;
use crate::lookup::record::TableRecord;

pub(super) const RECORDS: &str = "tables";
pub(super) const CONTENTS: &str = "table-contents";

impl RegistryStore {
    /// Reads the records, and deletes the contents that none of them names.
    pub(super) fn open_tables(&self) -> io::Result<Vec<TableRecord>> {
        let records: Vec<TableRecord> =
            if_found(read_all(&self.directory.join(RECORDS)))?.unwrap_or_default();
        records.iter().try_for_each(TableRecord::check).map_err(io::Error::other)?;
        let named: HashSet<&str> = records.iter().flat_map(TableRecord::ids).collect();
        for entry in if_found(fs::read_dir(self.directory.join(CONTENTS)))?.into_iter().flatten() {
            let entry = entry?;
            if !entry.file_name().to_str().is_some_and(|name| named.contains(name)) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(records)
    }

    fn created(&self, name: &str) -> io::Result<PathBuf> {
        let directory = self.directory.join(name);
        if !directory.try_exists()? {
            fs::create_dir_all(&directory)?;
            sync_directory(&self.directory)?;
        }
        Ok(directory)
    }

    pub(super) fn set_table(&self, name: &TableName, record: Option<&TableRecord>) -> io::Result<()> {
        let directory = self.created(RECORDS)?;
        let path = directory.join(format!("{}.json", digest_of(name.as_str().as_bytes())));
        record.map_or_else(|| remove(&directory, &path), |record| self.write(&path, record))
    }

    pub(crate) fn write_table_content(&self, id: &str, content: &[u8]) -> io::Result<()> {
        weir_files::replace(&self.created(CONTENTS)?.join(id), content, Readers::Owner)
    }

    pub(crate) fn has_table_content(&self, id: &str) -> bool {
        self.directory.join(CONTENTS).join(id).exists()
    }

    pub(crate) fn table_content(&self, id: &str) -> io::Result<Vec<u8>> {
        fs::read(self.directory.join(CONTENTS).join(id))
    }

    /// If this fails, the next startup deletes the file.
    pub(crate) fn delete_table_content(&self, id: &str) {
        if let Err(error) = if_found(fs::remove_file(self.directory.join(CONTENTS).join(id))) {
            warn!(id, %error, "failed to delete the content of a table's old version");
        }
    }
}

//! The lookup tables of a manifest. Other programs may put a table's rows, so a manifest need not have a file for it, and
//! pruning removes only the tables whose rows a manifest has put.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weir_commit::Proposal;
use weir_model::{AuditRecord, ManifestTable, TableVersion, build_label};
use weir_registry::NewTable;
use weir_table::{TableName, column_name};

use super::difference::Differ;
use super::options::Options;
use super::table_item::WantedTable;
use crate::context::Instance;
use crate::tables::{record, tenant_of};

/// What happens to a table, with the item of the manifest that causes it.
pub(super) struct TableChange {
    pub(super) name: TableName,
    pub(super) item: String,
    /// The rows to put, and the maximum age afterwards. `None` removes the table.
    after: Option<(Option<NewTable>, Option<u64>)>,
}

pub(super) fn export(instance: &Instance, options: &Options) -> Vec<ManifestTable> {
    let (all, records) = (instance.extensions.tables().into_iter(), instance.extensions.shared_tables());
    let own = all.filter(|table| options.covers(tenant_of(&table.name).as_deref())).map(|table| {
        let mut entry = ManifestTable::default();
        (entry.has_file, entry.max_age) = (records.is_from_manifest(&table.name), table.max_age);
        (entry.name, entry.key) = (table.name, table.active.columns.into_iter().next());
        entry
    });
    own.collect()
}

fn label(version: &TableVersion, max_age: Option<u64>) -> Value {
    let limit = max_age.map(|seconds| {
        format!(", maximum age {}", humantime::format_duration(std::time::Duration::from_secs(seconds)))
    });
    let noun = if version.rows == 1 { "row" } else { "rows" };
    json!(format!(
        "{}, {} {noun}{}",
        build_label("", &version.sha256),
        version.rows,
        limit.unwrap_or_default()
    ))
}

impl Differ<'_> {
    /// Returns the tables that change.
    pub(super) fn tables(&mut self, wanted: Vec<WantedTable>) -> Vec<TableChange> {
        let (mut seen, mut changes) = (BTreeSet::new(), Vec::new());
        for (i, wanted) in wanted.into_iter().enumerate() {
            let item = format!("tables[{i}]");
            let change = match seen.insert(wanted.name.clone()) {
                true => self.table(wanted, &item),
                false => Err(format!("{} is listed twice", wanted.name)),
            };
            match change {
                Ok(change) => changes.extend(change),
                Err(reason) => self.problems.add(&item, reason),
            }
        }
        let managed = export(self.instance, self.options)
            .into_iter()
            .filter(|it| it.has_file && !seen.contains(it.name.as_str()));
        for name in managed.filter_map(|table| TableName::new(&table.name).ok()) {
            if let Some(old) = self.instance.extensions.table(name.as_str())
                && self.prunes(format!("the table {name}"))
            {
                self.add("table", name.as_str(), label(&old.active, old.max_age), Value::Null);
                changes.push(TableChange { item: format!("removing the table {name}"), name, after: None });
            }
        }
        changes
    }

    fn table(
        &mut self,
        WantedTable { name, key, mut rows, is_packed, warnings, max_age }: WantedTable,
        item: &str,
    ) -> Result<Option<TableChange>, String> {
        self.plan.warnings.extend(warnings.iter().map(|warning| format!("the table {name}, {warning}")));
        let old = self.instance.extensions.table(name.as_str());
        if let Some(rows) = &mut rows {
            // A new table may be empty on purpose.
            rows.force |= is_packed && old.is_none();
        }
        let Some(version) =
            rows.as_ref().map(NewTable::details).or_else(|| Some(old.as_ref()?.active.clone()))
        else {
            return Err(format!(
                "the table {name} does not exist, and the manifest has no file; run `weir table put` first"
            ));
        };
        if let Some(key) = key.filter(|key| column_name(key) != version.columns[0]) {
            return Err(format!("the key column of {name} is {:?}, not {key:?}", version.columns[0]));
        }
        let old_age = old.as_ref().and_then(|old| old.max_age);
        let max_age = match max_age {
            None if old_age.is_some() && !self.prunes(format!("the maximum age of the table {name}")) => {
                old_age
            }
            wanted => wanted.filter(|seconds| *seconds > 0),
        };
        let is_changed = max_age != old_age
            || old.as_ref().is_none_or(|old| {
                rows.is_some() && (old.active.sha256 != version.sha256 || old.problem.is_some())
            });
        if is_changed {
            let before = old.map_or(Value::Null, |old| label(&old.active, old_age));
            self.add("table", name.as_str(), before, label(&version, max_age));
        } else if rows.is_none()
            || (max_age.is_none() && self.instance.extensions.shared_tables().is_from_manifest(name.as_str()))
        {
            // Otherwise the same rows renew the table, or make it the manifest's.
            return Ok(None);
        }
        Ok(Some(TableChange { name, item: item.to_owned(), after: Some((rows, max_age)) }))
    }
}

impl TableChange {
    /// Makes the change, and returns its audit record. Blocks.
    pub(super) fn make(&self, proposal: &mut Proposal) -> Result<AuditRecord, String> {
        let (name, classes) = (&self.name, &mut proposal.classes);
        let made = match &self.after {
            None => classes.remove_table(name).map(|()| "table.remove"),
            Some((rows, max_age)) => {
                (rows.iter().try_for_each(|rows| classes.put_table(name, rows).map(drop)))
                    .and_then(|()| classes.set_table_max_age(name, *max_age))
                    .map(|()| "table.put")
            }
        };
        made.map(|action| record(action, name, proposal)).map_err(|error| error.to_string())
    }
}

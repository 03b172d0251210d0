//! Metrics of lookup tables. Their number is limited.

use std::time::SystemTime;

use prometheus_client::registry::Registry;
use weir_model::{TableDetails, timestamp};

use super::series::Series;

pub(super) fn register(tables: &[TableDetails], registry: &mut Registry) {
    let labelled = tables.iter().map(|table| (vec![("table", table.name.to_string())], table));
    let mut series = Series::new(registry, labelled);
    series
        .gauge("weir_table_rows", "Rows of the active version of a lookup table", |table| table.active.rows);
    series.gauge("weir_table_memory_bytes", "Memory used by that version and its indexes", |table| {
        table.memory
    });
    series.gauge("weir_table_age_seconds", "Time since the table was last put or rolled back", |table| {
        timestamp(SystemTime::now()).saturating_sub(table.renewed_at) / 1000
    });
    series.counter("weir_table_hits", "Lookups of filters and transforms that found a row", |table| {
        table.lookups.hits
    });
    series.counter("weir_table_misses", "Lookups of filters and transforms that found no row", |table| {
        table.lookups.misses
    });
    let help = "1 while the table has exceeded its maximum age or this instance lacks it, 0 otherwise";
    series.gauge("weir_table_unusable", help, |table| table.problem.is_some().into());
}

//! The host's functions through which a native library reads lookup tables.

use abi_stable::std_types::{RResult, RStr, RString};
use weir_plugin_api::native::v1_3::{Found, Tables};

use crate::artifact::calls;

pub(super) const FUNCTIONS: Tables = Tables { declare, row, cell, topics };

extern "C" fn declare(table: RStr<'_>, columns: RStr<'_>) -> RResult<(), RString> {
    calls::declare_table(&table, &columns).map_err(RString::from).into()
}

extern "C" fn row(table: RStr<'_>, key: RStr<'_>) -> Found {
    found(calls::table_row(&table, &key))
}

extern "C" fn cell(table: RStr<'_>, key: RStr<'_>, column: RStr<'_>) -> Found {
    found(weir_table::scope::cell(&table, &key, &column))
}

extern "C" fn topics(
    table: RStr<'_>,
    column: RStr<'_>,
    value: RStr<'_>,
    topic_column: RStr<'_>,
) -> RResult<u32, RString> {
    super::lister::in_table([&table, &column, &value, &topic_column]).into()
}

fn found(result: Result<Option<String>, String>) -> Found {
    result.map(|text| text.map(RString::from).into()).map_err(RString::from).into()
}

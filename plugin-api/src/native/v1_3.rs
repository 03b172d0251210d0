//! Version 1.3 of the native ABI, which adds lookup tables to 1.2. It is frozen like that.

use abi_stable::StableAbi;
use abi_stable::library::RootModule;
use abi_stable::sabi_types::VersionStrings;
use abi_stable::std_types::{ROption, RResult, RStr, RString};

use super::v1_0::{Failure, FilterBox, Host, ListerBox};
use super::v1_2::TransformBox;

/// [`v1_2::Root`](super::v1_2::Root) with one additional function.
#[repr(C)]
#[derive(StableAbi)]
#[sabi(kind(Prefix(prefix_ref = RootRef)))]
#[sabi(missing_field(panic))]
pub struct Root {
    /// As in 1.0.
    pub start: extern "C" fn(host: Host),
    /// As in 1.0.
    pub describe: extern "C" fn() -> RString,
    /// As in 1.0.
    pub filter: extern "C" fn(config: RStr<'_>) -> RResult<FilterBox, Failure>,
    /// As in 1.0.
    #[sabi(last_prefix_field)]
    pub lister: extern "C" fn(config: RStr<'_>) -> RResult<ListerBox, Failure>,
    /// As in 1.2.
    #[sabi(missing_field(option))]
    pub transform: extern "C" fn(config: RStr<'_>) -> RResult<TransformBox, Failure>,
    /// Passes the host's functions for lookup tables to the library. Called once, after `start`.
    #[sabi(missing_field(option))]
    pub start_tables: extern "C" fn(tables: Tables),
}

impl RootModule for RootRef {
    abi_stable::declare_root_module_statics! {RootRef}
    const BASE_NAME: &'static str = "weir";
    const NAME: &'static str = "weir";
    const VERSION_STRINGS: VersionStrings = VersionStrings::new("1.3.0");
}

/// The result of a lookup.
pub type Found = RResult<ROption<RString>, RString>;

/// The host's functions for lookup tables, as in `wit/weir.wit`. They work only on a thread on which the host is calling
/// the library.
#[repr(C)]
#[derive(StableAbi, Clone, Copy)]
pub struct Tables {
    /// `host.declare-table`.
    pub declare: extern "C" fn(table: RStr<'_>, columns: RStr<'_>) -> RResult<(), RString>,
    /// `host.table-row`.
    pub row: extern "C" fn(table: RStr<'_>, key: RStr<'_>) -> Found,
    /// `host.table-cell`.
    pub cell: extern "C" fn(table: RStr<'_>, key: RStr<'_>, column: RStr<'_>) -> Found,
    /// `topics.in-table`. Returns the handle of a set of the current listing.
    pub topics: extern "C" fn(
        table: RStr<'_>,
        column: RStr<'_>,
        value: RStr<'_>,
        topic_column: RStr<'_>,
    ) -> RResult<u32, RString>,
}

//! Test-only version 1.1 of the native ABI, which adds one function to 1.0. It verifies
//! that a host loads a library with a function that it does not know.

use abi_stable::StableAbi;
use abi_stable::library::RootModule;
use abi_stable::sabi_types::VersionStrings;
use abi_stable::std_types::{RResult, RStr, RString};

use super::v1_0::{Failure, FilterBox, Host, ListerBox};

/// [`v1_0::Root`](super::v1_0::Root) with one additional function.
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
    /// Returns the extension's authors.
    #[sabi(missing_field(option))]
    pub authors: extern "C" fn() -> RString,
}

impl RootModule for RootRef {
    abi_stable::declare_root_module_statics! {RootRef}
    const BASE_NAME: &'static str = "weir";
    const NAME: &'static str = "weir";
    const VERSION_STRINGS: VersionStrings = VersionStrings::new("1.1.0");
}

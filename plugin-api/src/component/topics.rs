//! Bindings for the `topics` interface, in which a topic set is a handle to a host resource.

use super::arena;
use super::imports::Returned;
use crate::verdict::Error;

#[link(wasm_import_module = "weir:extension/topics@1.0.0")]
unsafe extern "C" {
    #[link_name = "all"]
    fn import_all() -> u32;
    #[link_name = "with-property"]
    fn import_with_property(key: *const u8, key_len: usize, value: *const u8, value_len: usize) -> u32;
    #[link_name = "matching"]
    fn import_matching(pattern: *const u8, len: usize, result: *mut u32);
    #[link_name = "named"]
    fn import_named(names: *const u8, len: usize, result: *mut u32);
    #[link_name = "names"]
    fn import_names(of: u32, start: u32, limit: u32, result: *mut u32);
    #[link_name = "in-table"]
    fn import_in_table(
        table: *const u8,
        table_len: usize,
        column: *const u8,
        column_len: usize,
        value: *const u8,
        value_len: usize,
        topic_column: *const u8,
        topic_column_len: usize,
        result: *mut u32,
    );
    #[link_name = "[method]set.intersect"]
    fn import_intersect(one: u32, other: u32, result: *mut u32);
    #[link_name = "[method]set.unite"]
    fn import_unite(one: u32, other: u32, result: *mut u32);
    #[link_name = "[method]set.without"]
    fn import_without(one: u32, other: u32, result: *mut u32);
    #[link_name = "[resource-drop]set"]
    fn import_drop(set: u32);
}

/// The host's topic set operations.
pub(super) struct Sets;

impl crate::lister::Host for Sets {
    fn all(&self) -> u32 {
        // SAFETY: the import has no arguments and returns a handle.
        unsafe { import_all() }
    }
    fn with_property(&self, key: &str, value: &str) -> u32 {
        // SAFETY: the host reads both strings only during the call.
        unsafe { import_with_property(key.as_ptr(), key.len(), value.as_ptr(), value.len()) }
    }
    fn matching(&self, pattern: &str) -> Result<u32, Error> {
        // SAFETY: the host reads the string only during the call, and `result` has space for the result.
        set(|result| unsafe { import_matching(pattern.as_ptr(), pattern.len(), result) })
    }
    fn named(&self, names: &str) -> Result<u32, Error> {
        // SAFETY: as in `matching`.
        set(|result| unsafe { import_named(names.as_ptr(), names.len(), result) })
    }
    fn names(&self, of: u32, start: u32, limit: u32) -> String {
        let mark = arena::mark();
        let mut words = [0_u32; 2];
        // SAFETY: this instance owns the handle, and `words` has space for an address and a length.
        unsafe { import_names(of, start, limit, words.as_mut_ptr()) };
        let [address, len] = words;
        // SAFETY: the host has written a list of that length at that address, allocated through
        // `cabi_realloc`.
        let bytes = unsafe { std::slice::from_raw_parts(address as *const u8, len as usize) }.to_vec();
        // SAFETY: the list has been copied.
        unsafe { arena::rewind(&mark) };
        Returned { tag: 0, bytes }.text()
    }
    fn intersect(&self, one: u32, other: u32) -> Result<u32, Error> {
        // SAFETY: this instance owns both handles, and `result` has space for the result.
        set(|result| unsafe { import_intersect(one, other, result) })
    }
    fn unite(&self, one: u32, other: u32) -> Result<u32, Error> {
        // SAFETY: as in `intersect`.
        set(|result| unsafe { import_unite(one, other, result) })
    }
    fn without(&self, one: u32, other: u32) -> Result<u32, Error> {
        // SAFETY: as in `intersect`.
        set(|result| unsafe { import_without(one, other, result) })
    }
    fn forget(&self, set: u32) {
        // SAFETY: this instance owns the handle and does not use it again.
        unsafe { import_drop(set) };
    }
}

pub(crate) fn in_table(table: &str, column: &str, value: &str, topics: &str) -> Result<u32, Error> {
    let [(a, a_len), (b, b_len), (c, c_len), (d, d_len)] =
        [table, column, value, topics].map(|it| (it.as_ptr(), it.len()));
    // SAFETY: the host reads the strings only during the call, and `result` has space for the result.
    set(|result| unsafe { import_in_table(a, a_len, b, b_len, c, c_len, d, d_len, result) })
}

/// Calls an import that returns `result<set, string>`: a discriminant followed by a handle or a string.
fn set(import: impl FnOnce(*mut u32)) -> Result<u32, Error> {
    let mark = arena::mark();
    let mut words = [0_u32; 3];
    import(words.as_mut_ptr());
    let [tag, handle_or_address, len] = words;
    if tag & 0xff == 0 {
        return Ok(handle_or_address);
    }
    // SAFETY: the host has written a string of that length at that address, allocated through `cabi_realloc`.
    let text = unsafe { std::slice::from_raw_parts(handle_or_address as *const u8, len as usize) }.to_vec();
    // SAFETY: the string has been copied.
    unsafe { arena::rewind(&mark) };
    Err(Error::new(Returned { tag: 1, bytes: text }.text()))
}

//! Bindings for the lookup tables of the `host` interface. The linker drops those that an extension does not call.

use super::arena;
use crate::verdict::Error;

#[link(wasm_import_module = "weir:extension/host@1.0.0")]
unsafe extern "C" {
    #[link_name = "declare-table"]
    fn import_declare(table: *const u8, table_len: usize, columns: *const u8, len: usize, result: *mut u32);
    #[link_name = "table-row"]
    fn import_row(table: *const u8, table_len: usize, key: *const u8, key_len: usize, result: *mut u32);
    #[link_name = "table-cell"]
    fn import_cell(
        table: *const u8,
        table_len: usize,
        key: *const u8,
        key_len: usize,
        column: *const u8,
        column_len: usize,
        result: *mut u32,
    );
}

pub(crate) fn declare(table: &str, columns: &str) -> Result<(), Error> {
    // SAFETY: the host reads the strings only during the call, and `result` has space for the result.
    call(|result| unsafe {
        import_declare(table.as_ptr(), table.len(), columns.as_ptr(), columns.len(), result)
    })
    .map(drop)
}

pub(crate) fn row(table: &str, key: &str) -> Result<Option<String>, Error> {
    // SAFETY: as in `declare`.
    call(|result| unsafe { import_row(table.as_ptr(), table.len(), key.as_ptr(), key.len(), result) })
}

pub(crate) fn cell(table: &str, key: &str, column: &str) -> Result<Option<String>, Error> {
    let [(a, a_len), (b, b_len), (c, c_len)] = [table, key, column].map(|it| (it.as_ptr(), it.len()));
    // SAFETY: as in `declare`.
    call(|result| unsafe { import_cell(a, a_len, b, b_len, c, c_len, result) })
}

/// Calls an import that returns `result<option<string>, string>`, or `result<_, string>`, which leaves the second
/// word zero. Each discriminant is one byte.
fn call(import: impl FnOnce(*mut u32)) -> Result<Option<String>, Error> {
    let text = |address: u32, len: u32| {
        // SAFETY: the host has written a string of that length at that address, allocated through `cabi_realloc`.
        String::from_utf8_lossy(unsafe { std::slice::from_raw_parts(address as *const u8, len as usize) })
            .into_owned()
    };
    let (mark, mut words) = (arena::mark(), [0_u32; 4]);
    import(words.as_mut_ptr());
    let result = match words {
        [tag, address, len, _] if tag & 0xff != 0 => Err(Error::new(text(address, len))),
        [_, is_some, address, len] => Ok((is_some & 0xff != 0).then(|| text(address, len))),
    };
    // SAFETY: the string has been copied.
    unsafe { arena::rewind(&mark) };
    result
}

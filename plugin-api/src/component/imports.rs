//! The functions that a component imports from the host.

use super::Global;
use super::arena;
use crate::verdict::Error;

/// The host's functions, in the minor version that the extension was built for.
#[derive(Clone, Copy)]
pub struct Imports {
    /// `host.log`.
    pub log: unsafe extern "C" fn(level: u32, text: *const u8, len: usize),
    /// `host.payload`. `result` points to three words.
    pub payload: unsafe extern "C" fn(index: u32, result: *mut u32),
}

/// The imports that `export!` selected. Set before the first call into the author's code.
static IMPORTS: Global<Option<Imports>> = Global::new(None);

macro_rules! host {
    ($module:literal) => {
        #[link(wasm_import_module = $module)]
        unsafe extern "C" {
            fn log(level: u32, text: *const u8, len: usize);
            fn payload(index: u32, result: *mut u32);
        }
        /// The host's functions in this minor version.
        pub const IMPORTS: super::Imports = super::Imports { log, payload };
    };
}

/// Imports of contract version 1.0.
pub mod v1_0 {
    host!("weir:extension/host@1.0.0");
}

/// Imports of the test-only version 1.1, which adds one function.
#[cfg(feature = "next-minor")]
pub mod v1_1 {
    host!("weir:extension/host@1.1.0");

    #[link(wasm_import_module = "weir:extension/host@1.1.0")]
    unsafe extern "C" {
        #[link_name = "batches"]
        fn import_batches() -> u64;
    }

    /// Returns the number of batches that this instance has received, including the current one.
    pub fn batches() -> u64 {
        // SAFETY: the import has no arguments and returns a plain number.
        unsafe { import_batches() }
    }
}

/// Sets the host's functions.
pub(super) fn set(imports: Imports) {
    // SAFETY: called at the start of an export, when nothing else runs.
    unsafe { *IMPORTS.get() = Some(imports) };
}

fn imports() -> Option<Imports> {
    // SAFETY: the value is copied immediately.
    unsafe { *IMPORTS.get() }
}

/// Writes to the host's log.
pub(crate) fn log(level: u8, text: &str) {
    if let Some(imports) = imports() {
        // SAFETY: the host reads the text during the call.
        unsafe { (imports.log)(level.into(), text.as_ptr(), text.len()) };
    }
}

/// Fetches the payload of a message in the current batch.
pub(crate) fn payload(index: u32) -> Result<Vec<u8>, Error> {
    let imports = imports().expect("`configure` sets the imports before the first batch");
    // SAFETY: `result` has space for the three words that the function writes: a discriminant, an address and
    // a length.
    let result = returned(|result| unsafe { (imports.payload)(index, result) });
    if result.tag == 0 { Ok(result.bytes) } else { Err(Error::new(result.text())) }
}

/// The result of an import, copied out of the arena.
pub(super) struct Returned {
    /// The discriminant: 0 for `ok`.
    pub(super) tag: u32,
    /// The result's list or string.
    pub(super) bytes: Vec<u8>,
}

impl Returned {
    /// Converts the bytes to text. The host lowers only valid strings.
    pub(super) fn text(self) -> String {
        String::from_utf8_lossy(&self.bytes).into_owned()
    }
}

/// Calls an import that returns `result<list<u8>, string>`. Frees the arena memory immediately, because a
/// filter may fetch every payload of a batch.
pub(super) fn returned(import: impl FnOnce(*mut u32)) -> Returned {
    let mark = arena::mark();
    let mut words = [0_u32; 3];
    import(words.as_mut_ptr());
    let [tag, address, len] = words;
    // SAFETY: the host has written a list of that length at that address, allocated through `cabi_realloc`.
    let bytes = unsafe { std::slice::from_raw_parts(address as *const u8, len as usize) }.to_vec();
    // SAFETY: the list has been copied.
    unsafe { arena::rewind(&mark) };
    // The discriminant is one byte; the host does not write the rest of the word.
    Returned { tag: tag & 0xff, bytes }
}

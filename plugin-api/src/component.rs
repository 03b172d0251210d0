//! WebAssembly component support: a hand-written implementation of the canonical ABI for `wit/weir.wit`.
//!
//! Generated guest bindings cost twice as much per message, because they copy data and repeat checks that the
//! host guarantees. The hand-written code is small: three exports, a few imports, and one byte list in each
//! direction.

#![expect(unsafe_code, reason = "the canonical ABI passes raw pointers")]

mod batch;

#[cfg(target_family = "wasm")]
mod arena;
#[cfg(target_family = "wasm")]
mod exports;
#[cfg(target_family = "wasm")]
mod imports;
#[cfg(target_family = "wasm")]
pub(crate) mod tables;
#[cfg(target_family = "wasm")]
mod topics;

#[cfg(target_family = "wasm")]
pub(crate) use batch::Row;
#[cfg(target_family = "wasm")]
pub use exports::{Filter, Lister, Transform, describe_filter, describe_lister, describe_transform};
#[cfg(target_family = "wasm")]
pub(crate) use imports::log;
#[cfg(all(target_family = "wasm", feature = "next-minor"))]
pub use imports::v1_1;
#[cfg(target_family = "wasm")]
pub use imports::{Imports, v1_0};
#[cfg(target_family = "wasm")]
pub(crate) use topics::in_table;

/// The component type of a filter, as encoded by `wit-component`. The linker uses it to build the component.
#[cfg(any(target_family = "wasm", test))]
pub const FILTER_GUEST: &[u8] = include_bytes!("component/filter-guest.bin");
/// The component type of a lister.
#[cfg(any(target_family = "wasm", test))]
pub const LISTER_GUEST: &[u8] = include_bytes!("component/lister-guest.bin");
/// The component type of a transform.
#[cfg(any(target_family = "wasm", test))]
pub const TRANSFORM_GUEST: &[u8] = include_bytes!("component/transform-guest.bin");
/// The component type of a filter for the test-only next minor version.
#[cfg(all(any(target_family = "wasm", test), feature = "next-minor"))]
pub const NEXT_FILTER_GUEST: &[u8] = include_bytes!("component/next-filter-guest.bin");

/// A mutable static for a component's state, arguments and results. Statics are needed because exports in the
/// canonical ABI have no receiver.
///
/// A component instance runs one call at a time, on one thread.
#[cfg(target_family = "wasm")]
pub struct Global<T>(std::cell::UnsafeCell<T>);

#[cfg(target_family = "wasm")]
#[cfg(not(target_feature = "atomics"))]
// SAFETY: a module without atomics has no threads.
unsafe impl<T> Sync for Global<T> {}

#[cfg(target_family = "wasm")]
impl<T> Global<T> {
    /// Wraps `value`.
    pub const fn new(value: T) -> Self {
        Self(std::cell::UnsafeCell::new(value))
    }

    /// Returns a mutable reference to the value.
    ///
    /// # Safety
    /// No other reference returned by this method may be in use.
    #[expect(clippy::mut_from_ref, reason = "interior mutability; the caller guarantees exclusive access")]
    pub(crate) unsafe fn get(&self) -> &mut T {
        // SAFETY: the caller guarantees exclusive access.
        unsafe { &mut *self.0.get() }
    }
}

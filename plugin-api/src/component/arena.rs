//! Bump allocator for the data that the host passes in. Its block is reused for every call.
//!
//! The canonical ABI makes the host allocate through `cabi_realloc`. A general allocator would cost as much
//! as evaluating several messages. Here, an allocation advances an offset and the end of a call resets it.
//!
//! The block grows to the next power of two above the largest call so far and never shrinks, since an
//! instance's memory cannot shrink anyway. Blocks that a call has outgrown are freed when it ends.

use std::alloc::{Layout, alloc, dealloc};

use super::Global;

const ALIGN: usize = 16;
const SMALLEST: usize = 16 * 1024;

struct Arena {
    block: *mut u8,
    size: usize,
    used: usize,
    /// Blocks that the current call has outgrown.
    full: Vec<(*mut u8, usize)>,
}

static ARENA: Global<Arena> =
    Global::new(Arena { block: std::ptr::null_mut(), size: 0, used: 0, full: Vec::new() });

/// A position in the arena to rewind to.
pub(super) struct Mark {
    block: *mut u8,
    used: usize,
}

/// Allocates memory on behalf of the host.
///
/// # Safety
/// Only the canonical ABI may call this. `old` must be null or the most recent allocation.
#[unsafe(no_mangle)]
unsafe extern "C" fn cabi_realloc(old: *mut u8, old_len: usize, align: usize, len: usize) -> *mut u8 {
    if len == 0 {
        return std::ptr::without_provenance_mut(align);
    }
    // SAFETY: no other reference to the arena is held across an import or export.
    let arena = unsafe { ARENA.get() };
    let at = arena.used.next_multiple_of(ALIGN);
    if old_len == 0 && at.checked_add(len).is_some_and(|end| end <= arena.size) {
        arena.used = at + len;
        // SAFETY: the range was just checked to be within the block.
        return unsafe { arena.block.add(at) };
    }
    // SAFETY: `old` holds `old_len` bytes.
    unsafe { arena.grow(old, old_len, len) }
}

impl Arena {
    #[cold]
    #[inline(never)]
    unsafe fn grow(&mut self, old: *const u8, old_len: usize, len: usize) -> *mut u8 {
        let wanted = self.used.saturating_add(len).checked_next_power_of_two().unwrap_or(usize::MAX);
        let Ok(layout) = Layout::from_size_align(wanted.max(SMALLEST), ALIGN) else {
            core::arch::wasm32::unreachable()
        };
        // SAFETY: the size is not zero.
        let block = unsafe { alloc(layout) };
        if block.is_null() {
            // The host reports a trap at the memory limit as a memory failure.
            core::arch::wasm32::unreachable()
        }
        // SAFETY: the new block holds at least `len` bytes.
        unsafe { std::ptr::copy_nonoverlapping(old, block, old_len.min(len)) };
        if self.size > 0 {
            self.full.push((self.block, self.size));
        }
        (self.block, self.size, self.used) = (block, layout.size(), len);
        block
    }

    fn free_full(&mut self) {
        for (block, size) in self.full.drain(..) {
            // SAFETY: `grow` allocated the block with this layout.
            unsafe { dealloc(block, Layout::from_size_align_unchecked(size, ALIGN)) };
        }
    }
}

/// Frees all of the host's allocations.
///
/// # Safety
/// None of them may be used afterwards.
#[inline(always)]
pub(super) unsafe fn reset() {
    // SAFETY: as in `cabi_realloc`.
    let arena = unsafe { ARENA.get() };
    arena.used = 0;
    if !arena.full.is_empty() {
        arena.free_full();
    }
}

/// Returns the arena's current position.
pub(super) fn mark() -> Mark {
    // SAFETY: as in `cabi_realloc`.
    let arena = unsafe { ARENA.get() };
    Mark { block: arena.block, used: arena.used }
}

/// Frees the host's allocations since `mark`.
///
/// # Safety
/// None of them may be used afterwards.
pub(super) unsafe fn rewind(mark: &Mark) {
    // SAFETY: as in `cabi_realloc`.
    let arena = unsafe { ARENA.get() };
    // A block that is newer than the mark holds only allocations made after it.
    arena.used = if arena.block == mark.block { mark.used } else { 0 };
}

//! Resource limits of a component instance: total memory, tables, handles and bytes per host call.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use wasmtime::ResourceLimiter;
use wasmtime::component::Component;

use weir_text::{Reason, Remedy, reason};

use super::shared_memory::MemoryAccount;
use crate::artifact::ComponentCost;
use crate::limits::Limits;

/// Maximum number of core instances per component. Guests in scripting languages have about ten.
const MAX_INSTANCES: usize = 64;

/// Maximum number of memories per component. Even a small one reserves address space.
const MAX_MEMORIES: usize = 16;

/// Maximum number of tables per component.
const MAX_TABLES: usize = 64;

/// Maximum number of elements in all tables, at 8 to 16 bytes each. Large Rust guests have a few thousand.
const MAX_TABLE_ELEMENTS: usize = 100_000;

/// Maximum number of live resource handles (topic sets and streams).
pub(super) const MAX_HANDLES: usize = 10_000;

/// Maximum bytes that the host allocates for one call from the guest, such as a log line, a pattern or topic
/// names. Also bounds a response, which has one byte per message plus delays.
pub(super) const MAX_HOST_CALL_BYTES: usize = 16 << 20;

/// A lister's topic sets use more host memory than its own memory limit.
#[derive(Debug, thiserror::Error)]
#[error("the lister's topic sets use more than {limit} bytes")]
pub(super) struct TooManySets {
    pub(super) limit: usize,
}

const PAGE_BYTES: u64 = 64 << 10;

/// Enforces limits on an instance's total resource use. wasmtime's built-in limits apply to each memory
/// separately.
pub(super) struct Limiter {
    /// Totals for all instances of the component.
    cost: Arc<ComponentCost>,
    /// Is charged with `memory.used`.
    account: MemoryAccount,
    memory: Budget,
    tables: Budget,
    /// What was denied since the last call ended.
    denied: Option<Denial>,
    /// What was denied during the last call.
    denied_in_last_call: Option<Denial>,
}

/// The growth requests that were denied in one call.
struct Denial {
    /// The cause of the latest.
    cause: Cause,
    /// The size in bytes of the memory that could not grow. `None` for a table, or if the sizes differed.
    size: Option<usize>,
}

enum Cause {
    InstanceLimit,
    /// A limit that components share, the guest's own maximum, or the operating system.
    Other(Reason),
}

/// Usage never decreases, because wasmtime also reports failed growths that it never asked the limiter about.
struct Budget {
    limit: usize,
    used: usize,
}

impl Budget {
    fn fits(&self, more: usize) -> bool {
        self.limit - self.used >= more
    }
}

impl Limiter {
    pub(super) fn new(memory: usize, account: MemoryAccount, cost: Arc<ComponentCost>) -> Self {
        let [memory, tables] = [memory, MAX_TABLE_ELEMENTS].map(|limit| Budget { limit, used: 0 });
        Self { cost, account, memory, tables, denied: None, denied_in_last_call: None }
    }

    /// Returns why a growth request was denied in the call that just ended, if one was. The guest may have
    /// recovered; if the call failed, this is the cause.
    #[inline]
    pub(super) fn denial(&self) -> Option<Reason> {
        Some(match &self.denied.as_ref().or(self.denied_in_last_call.as_ref())?.cause {
            Cause::InstanceLimit => reason!(
                "the component exceeded its memory limit of {} bytes{}",
                self.limit(),
                Remedy::ServerNote("extensions.CLASS.memory")
            ),
            Cause::Other(reason) => reason.clone(),
        })
    }

    /// Returns whether the call that just ended was denied nothing but the growth of a memory of this size.
    pub(super) fn has_denied_only(&self, size: usize) -> bool {
        self.denied_in_last_call.as_ref().is_some_and(|denial| denial.size == Some(size))
    }

    /// Records a denial and returns the answer for wasmtime.
    fn deny(&mut self, cause: Cause, size: Option<usize>) -> bool {
        let is_same_memory = self.denied.as_ref().is_none_or(|earlier| earlier.size == size);
        self.denied = Some(Denial { cause, size: size.filter(|_| is_same_memory) });
        false
    }

    /// Resets the denial, so that one that the guest recovered from is not blamed for a later failure.
    #[inline]
    pub(super) fn end_of_call(&mut self) {
        self.denied_in_last_call = self.denied.take();
    }

    pub(super) fn limit(&self) -> usize {
        self.memory.limit
    }
}

impl Drop for Limiter {
    fn drop(&mut self) {
        self.account.release(self.memory.used);
        self.cost.memory.fetch_sub(self.memory.used as u64, Ordering::Relaxed);
    }
}

impl ResourceLimiter for Limiter {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        own_maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        if let Some(maximum) = own_maximum.filter(|maximum| desired > *maximum) {
            let reason = reason!(
                "the component exceeded the maximum of {maximum} bytes that it declares for its memory"
            );
            return Ok(self.deny(Cause::Other(reason), Some(current)));
        }
        let more = desired.saturating_sub(current);
        if !self.memory.fits(more) {
            return Ok(self.deny(Cause::InstanceLimit, Some(current)));
        }
        if let Err(reason) = self.account.charge(more) {
            return Ok(self.deny(Cause::Other(reason), Some(current)));
        }
        self.memory.used += more;
        self.cost.memory.fetch_add(more as u64, Ordering::Relaxed);
        Ok(true)
    }

    /// The address space of the guest, or the memory of the machine, is exhausted.
    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        self.deny(Cause::Other(reason!("the component's memory could not grow: {error:#}")), None);
        Ok(())
    }

    fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        own_maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        if own_maximum.is_some_and(|max| desired > max) {
            return Ok(false);
        }
        let more = desired.saturating_sub(current);
        if !self.tables.fits(more) {
            return Ok(self.deny(Cause::InstanceLimit, None));
        }
        self.tables.used += more;
        Ok(true)
    }

    fn instances(&self) -> usize {
        MAX_INSTANCES
    }

    fn tables(&self) -> usize {
        MAX_TABLES
    }

    fn memories(&self) -> usize {
        MAX_MEMORIES
    }
}

/// Rejects a component whose initial resource requirements exceed its limits.
pub(super) fn check(component: &Component, limits: &Limits) -> Result<(), String> {
    let needs = component
        .resources_required()
        .ok_or("the component imports core modules, which weir does not provide")?;
    let reject = |detail: String| Err(format!("the component exceeds its resource limits: {detail}"));
    if needs.num_memories as usize > MAX_MEMORIES {
        return reject(format!("{} memories; the limit is {MAX_MEMORIES}", needs.num_memories));
    }
    if needs.num_tables as usize > MAX_TABLES {
        return reject(format!("{} tables; the limit is {MAX_TABLES}", needs.num_tables));
    }
    let memory = needs.max_initial_memory_size.unwrap_or(0).saturating_mul(PAGE_BYTES);
    if memory > limits.memory as u64 {
        return reject(format!("an initial memory of {memory} bytes; the limit is {}", limits.memory));
    }
    Ok(())
}

/// Returns whether a wasmtime error reports one of these limits. Such errors have no type of their own, so
/// the text is matched.
pub(super) fn is_limit(reason: &str) -> bool {
    [
        "handle limit",
        "handle table",
        "resource limit exceeded",
        "exceeds memory limits",
        "exceeds table limits",
    ]
    .iter()
    .any(|word| reason.contains(word))
}

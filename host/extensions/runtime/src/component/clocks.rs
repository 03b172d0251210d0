//! The WASI clocks, which every component can read. The functions that sleep are not defined, so they trap.

use std::sync::LazyLock;
use std::time::{Duration, Instant, UNIX_EPOCH};

use wasmtime::component::{ComponentType, LinkerInstance, Lower};

use super::instance_state::{Context, InstanceState};
use crate::limits::{Grant, Grants};

/// The first reading of the monotonic clock. The snapshot of an interpreter can hold readings from its build, whose
/// clock started at zero, and those must lie in the past.
const FIRST_READING: Duration = Duration::from_hours(24);

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The WASI `datetime` record.
#[derive(ComponentType, Lower)]
#[component(record)]
struct DateTime {
    seconds: u64,
    nanoseconds: u32,
}

/// Returns the step of both clocks in nanoseconds, which divides a second.
///
/// It is never zero, which a stored component in Go or Python may take to mean that there is no clock.
fn resolution(grants: Grants) -> u32 {
    if grants.has(Grant::Clock) { 1 } else { 1_000_000 }
}

fn round_down(time: Duration, resolution: u32) -> Duration {
    Duration::new(time.as_secs(), time.subsec_nanos() / resolution * resolution)
}

/// Defines `wasi:clocks/wall-clock`.
pub(super) fn define_wall(
    instance: &mut LinkerInstance<'_, InstanceState>,
    grants: Grants,
) -> wasmtime::Result<()> {
    let resolution = resolution(grants);
    instance.func_wrap("resolution", move |_: Context<'_>, (): ()| {
        Ok((DateTime { seconds: 0, nanoseconds: resolution },))
    })?;
    instance.func_wrap("now", move |_: Context<'_>, (): ()| {
        let now = round_down(UNIX_EPOCH.elapsed().unwrap_or_default(), resolution);
        Ok((DateTime { seconds: now.as_secs(), nanoseconds: now.subsec_nanos() },))
    })
}

/// Defines `wasi:clocks/monotonic-clock`.
pub(super) fn define_monotonic(
    instance: &mut LinkerInstance<'_, InstanceState>,
    grants: Grants,
) -> wasmtime::Result<()> {
    let resolution = resolution(grants);
    instance.func_wrap("resolution", move |_: Context<'_>, (): ()| Ok((u64::from(resolution),)))?;
    instance.func_wrap("now", move |_: Context<'_>, (): ()| {
        let now = round_down(FIRST_READING + START.elapsed(), resolution);
        Ok((u64::try_from(now.as_nanos()).unwrap_or(u64::MAX),))
    })
}

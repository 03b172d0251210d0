//! The loop in which a change is planned again after another one has come first.

use std::io;
use std::time::Duration;

const MAX_ATTEMPTS: u32 = 64;

/// After losing a race, a writer waits for a random time of up to this for each attempt so far.
const BACKOFF: Duration = Duration::from_millis(5);

/// How long to keep trying.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// Someone waits for the answer, and can ask again.
    Limited,
    /// Nobody would try again, as after a failed trial.
    Endless,
}

/// Calls `attempt` until it returns a value. It returns `None` if it has lost a race. Blocks.
///
/// # Errors
/// Fails if `attempt` does, or the patience runs out.
pub fn retry<T, E: From<io::Error>>(
    patience: Patience,
    mut attempt: impl FnMut() -> Result<Option<T>, E>,
) -> Result<T, E> {
    let mut lost = 0;
    loop {
        if let Some(value) = attempt()? {
            return Ok(value);
        }
        lost = MAX_ATTEMPTS.min(lost + 1);
        if lost == MAX_ATTEMPTS && patience == Patience::Limited {
            let reason =
                format!("others changed the state first in each of {MAX_ATTEMPTS} attempts; try again");
            return Err(io::Error::other(reason).into());
        }
        let share = getrandom::u32().unwrap_or(u32::MAX) % 256;
        std::thread::park_timeout(BACKOFF * lost * share / 256);
    }
}

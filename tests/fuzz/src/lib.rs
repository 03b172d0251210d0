//! Time-limited mutation fuzzer that `make fuzz` runs, usable from any crate.
//!
//! The targets are safe Rust, so the possible findings are panics and wrong results, which random mutation of
//! valid inputs uncovers. cargo-fuzz would add coverage guidance, but it requires a nightly compiler that
//! nothing else here needs.
//!
//! `make fuzz` gives each target one minute (`WEIR_FUZZ_SECONDS`); `make test` gives it a fraction of a
//! second.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant, SystemTime};

/// Maximum number of bytes of a failing input to print.
const MAX_PRINTED_BYTES: usize = 4096;

/// Xorshift random number generator. A failure prints its seed; set `WEIR_FUZZ_SEED` to reproduce it.
#[derive(Debug)]
pub struct FuzzRng(u64);

impl FuzzRng {
    /// Returns the next random number.
    pub fn number(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    /// Returns a random number below `n`, or 0 if `n` is 0.
    pub fn below(&mut self, n: usize) -> usize {
        (self.number() % n.max(1) as u64) as usize
    }

    /// Returns a random seed input with one to four mutations: bit flips, byte changes, boundary lengths,
    /// truncation, repetition, or splicing with another seed.
    pub fn mutate(&mut self, seeds: &[Vec<u8>]) -> Vec<u8> {
        /// Boundary values for length and offset fields.
        const BOUNDARY_VALUES: [u32; 8] = [0, 1, 0x7f, 0x80, 0xffff, 0x7fff_ffff, 0x8000_0000, 0xffff_ffff];
        let mut bytes = seeds[self.below(seeds.len())].clone();
        for _ in 0..=self.below(4) {
            let at = self.below(bytes.len());
            match self.below(7) {
                0 if !bytes.is_empty() => bytes[at] ^= 1 << self.below(8),
                1 if !bytes.is_empty() => bytes[at] = self.number() as u8,
                2 => bytes.truncate(at),
                3 => bytes.insert(at, self.number() as u8),
                4 => {
                    let number = BOUNDARY_VALUES[self.below(8)];
                    let boundary =
                        if self.below(2) == 0 { number.to_be_bytes() } else { number.to_le_bytes() };
                    let len = [1, 2, 4][self.below(3)];
                    bytes.iter_mut().skip(at).zip(&boundary[..len]).for_each(|(to, from)| *to = *from);
                }
                5 => {
                    let other = &seeds[self.below(seeds.len())];
                    bytes.truncate(at);
                    bytes.extend_from_slice(&other[self.below(other.len())..]);
                }
                _ => {
                    let until = at + self.below(bytes.len() - at);
                    let repeated = bytes[at..until].to_vec();
                    bytes.splice(at..at, repeated.into_iter().take(1000));
                }
            }
        }
        bytes
    }
}

/// The seed of the short runs in `make test`, which must be repeatable.
const QUICK_SEED: u64 = 0x9e37_79b9_7f4a_7c15;

/// Calls `target` with each seed input, then with mutated inputs until the time limit.
///
/// # Panics
/// Panics if `target` panics. The message contains the random seed and the input.
pub fn fuzz(seeds: &[Vec<u8>], mut target: impl FnMut(&[u8], &mut FuzzRng)) {
    let env_number = |name: &str| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let seconds = env_number("WEIR_FUZZ_SECONDS");
    let time = seconds.map_or(Duration::from_millis(200), Duration::from_secs);
    // Only `make fuzz` sets a time, and tries new inputs in each run.
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64 | 1;
    let seed = env_number("WEIR_FUZZ_SEED").or(seconds.map(|_| now)).unwrap_or(QUICK_SEED);
    let mut rng = FuzzRng(seed);
    let mut input = Vec::new();
    let mut runs = 0_u64;
    let start = Instant::now();
    let result = catch_unwind(AssertUnwindSafe(|| {
        for seed in seeds {
            input.clone_from(seed);
            target(&input, &mut rng);
        }
        while start.elapsed() < time {
            input = rng.mutate(seeds);
            target(&input, &mut rng);
            runs += 1;
        }
    }));
    assert!(result.is_ok(), "seed {seed}, run {runs}: {:02x?}", &input[..input.len().min(MAX_PRINTED_BYTES)]);
}

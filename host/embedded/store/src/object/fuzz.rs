//! Fuzz test of the object reader. For any bytes in a bucket, the reader must return an object or an error,
//! without panicking or using excessive memory.
//!
//! Checksums would reject nearly all mutations before they reach the parser, so most mutated objects get
//! their checksums recomputed, as an attacker would do.
//!
//! `make fuzz` runs this for a minute (`WEIR_FUZZ_SECONDS`) and `make test` for a fraction of a second.
//! Reproduce a failure with its seed (`WEIR_FUZZ_SEED`).

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use super::format::recompute_checksums;
use super::tests::object;
use super::*;

/// Xorshift random number generator.
struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn below(&mut self, n: usize) -> usize {
        usize::try_from(self.next() % n.max(1) as u64).unwrap()
    }

    fn mutate(&mut self, bytes: &mut Vec<u8>) {
        /// Boundary values for lengths and offsets.
        const BOUNDARY_VALUES: [u64; 9] =
            [0, 1, 0x7f, 0xffff, 0x7fff_ffff, 0x8000_0000, 0xffff_ffff, 1 << 63, u64::MAX];
        for _ in 0..=self.below(3) {
            let at = self.below(bytes.len());
            match self.below(5) {
                0 if !bytes.is_empty() => bytes[at] ^= 1 << self.below(8),
                1 => bytes.truncate(at),
                2 => bytes.insert(at, self.next().to_le_bytes()[0]),
                3 => {
                    let boundary = BOUNDARY_VALUES[self.below(BOUNDARY_VALUES.len())].to_le_bytes();
                    let length = [1, 2, 4, 8][self.below(4)];
                    bytes.iter_mut().skip(at).zip(&boundary[..length]).for_each(|(to, from)| *to = *from);
                }
                // Mutate the index and tail, where every field matters.
                _ => {
                    let at = bytes.len().saturating_sub(1 + self.below(400));
                    let boundary = BOUNDARY_VALUES[self.below(BOUNDARY_VALUES.len())].to_le_bytes();
                    bytes.iter_mut().skip(at).zip(&boundary).for_each(|(to, from)| *to = *from);
                }
            }
        }
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let entries: Vec<(u32, Vec<u8>)> = (0..30).map(|i| (i, vec![b'a'; 3 * i as usize])).collect();
    let mut seeds = vec![object(&[], Compression::None).to_vec()];
    for compression in [Compression::None, Compression::Lz4, Compression::Zstd(1)] {
        seeds.push(object(&entries, compression).to_vec());
    }
    seeds
}

fn target(bytes: &[u8]) {
    let object = Bytes::copy_from_slice(bytes);
    let Ok(verified) = verify(&object, |_| {}) else { return };
    let contents = verified.index.metadata().contents;
    let plan = verified.index.plan(0, usize::MAX, usize::MAX);
    assert_eq!(plan.is_none(), contents.entries == 0);
    let Some(plan) = plan else { return };
    let read = verified.index.decode(&plan, &object.read(plan.bytes.clone()).unwrap()).unwrap();
    assert_eq!(read.len() as u64, contents.entries);
    assert_eq!(read.iter().map(|entry| entry.bytes.len() as u64).sum::<u64>(), contents.bytes);
}

#[test]
fn fuzz_object_reader() {
    let env_number = |name: &str| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let duration = env_number("WEIR_FUZZ_SECONDS").map_or(Duration::from_millis(200), Duration::from_secs);
    let seed = env_number("WEIR_FUZZ_SEED").unwrap_or_else(|| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        u64::from(now.subsec_nanos()) << 20 | 1
    });
    let seeds = seeds();
    seeds.iter().for_each(|seed| target(seed));
    let (mut rng, mut input, mut runs) = (Rng(seed), Vec::new(), 0_u64);
    let start = Instant::now();
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        while start.elapsed() < duration {
            input.clone_from(&seeds[rng.below(seeds.len())]);
            rng.mutate(&mut input);
            if rng.below(8) > 0 {
                // If the object is too corrupt to recompute its checksums, use it as it is.
                let _ = recompute_checksums(&mut input);
            }
            target(&input);
            runs += 1;
        }
    }));
    assert!(outcome.is_ok(), "seed {seed}, run {runs}: {input:02x?}");
}

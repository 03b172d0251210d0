//! Object format benchmark: the cost and savings of block compression for each kind of data, and the effect
//! of block size. The defaults in `object` are based on these results. Each codec processes the same entries,
//! and the results are medians of seven rounds.

use std::error::Error;
use std::io::{self, Write};
use std::time::Instant;

use bytes::Bytes;
use weir_store::object::{Compression, ObjectIndex, ObjectMetadata, ObjectSource, ObjectWriter, verify};

/// The allocator that weir uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const DATA_BYTES: usize = 32 << 20;
const ROUNDS: usize = 7;

type Failure = Box<dyn Error + Send + Sync>;

/// Xorshift random number generator.
struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn pick<'a>(&mut self, from: &[&'a str]) -> &'a str {
        from[(self.next() % from.len() as u64) as usize]
    }
}

/// Generates a typical service event of about 200 bytes.
fn event(rng: &mut Rng) -> String {
    format!(
        "{{\"id\":\"{:016x}\",\"time\":\"2026-11-{:02}T{:02}:{:02}:{:02}.{:03}Z\",\"origin\":\"{}\",\"destination\":\"{}\",\"delay\":{},\"distance\":{},\"carrier\":\"{}\",\"status\":\"{}\"}}",
        rng.next(),
        1 + rng.next() % 30,
        rng.next() % 24,
        rng.next() % 60,
        rng.next() % 60,
        rng.next() % 1000,
        rng.pick(&["SEA", "SFO", "LAX", "JFK", "ORD", "DEN", "ATL", "BOS"]),
        rng.pick(&["SEA", "SFO", "LAX", "JFK", "ORD", "DEN", "ATL", "BOS"]),
        rng.next() % 300,
        rng.next() % 3000,
        rng.pick(&["AA", "DL", "UA", "WN", "B6", "AS"]),
        rng.pick(&["scheduled", "boarding", "departed", "landed", "cancelled"]),
    )
}

/// Generates three data sets: single events, batches of 100, and batches compressed by the producer.
fn data_sets() -> Result<Vec<(&'static str, Vec<Bytes>)>, Failure> {
    let mut rng = Rng(0x9e37_79b9_7f4a_7c15);
    let mut single = Vec::new();
    let mut batches = Vec::new();
    let mut compressed = Vec::new();
    let mut bytes = 0;
    while bytes < DATA_BYTES {
        let batch: Vec<String> = (0..100).map(|_| event(&mut rng)).collect();
        let whole = batch.concat();
        bytes += whole.len();
        single.extend(batch.into_iter().map(Bytes::from));
        compressed.push(Bytes::from(zstd::bulk::compress(whole.as_bytes(), 3)?));
        batches.push(Bytes::from(whole));
    }
    Ok(vec![("events", single), ("batches", batches), ("zstd batches", compressed)])
}

fn median(mut seconds: Vec<f64>) -> f64 {
    seconds.sort_by(f64::total_cmp);
    seconds[seconds.len() / 2]
}

fn main() -> Result<(), Failure> {
    let mut out = io::stdout();
    writeln!(
        out,
        "{:>16} {:>8} {:>7} {:>12} {:>12}",
        "entries", "codec", "size", "write MB/s", "verify MB/s"
    )?;
    for (name, entries) in data_sets()? {
        let size: usize = entries.iter().map(Bytes::len).sum();
        for compression in [
            Compression::None,
            Compression::Lz4,
            Compression::Zstd(1),
            Compression::Zstd(3),
            Compression::Zstd(6),
            Compression::Zstd(9),
        ] {
            let (mut write_times, mut read_times, mut size_ratio) = (Vec::new(), Vec::new(), 0.0);
            for _ in 0..ROUNDS {
                let start = Instant::now();
                let mut writer =
                    ObjectWriter::new(Vec::with_capacity(size), ObjectMetadata::default(), compression)?;
                for entry in &entries {
                    writer.push(1, entry)?;
                }
                let (object, written) = writer.finish()?;
                write_times.push(start.elapsed().as_secs_f64());
                size_ratio = written.object_bytes as f64 / size as f64;
                let object = Bytes::from(object);
                let start = Instant::now();
                verify(&object, |_| {})?;
                read_times.push(start.elapsed().as_secs_f64());
            }
            let rate = |seconds| size as f64 / 1e6 / median(seconds);
            writeln!(
                out,
                "{name:>16} {compression:>8} {size_ratio:>6.2}x {:>12.0} {:>12.0}",
                rate(write_times),
                rate(read_times)
            )?;
        }
        let mut writer = ObjectWriter::new(Vec::new(), ObjectMetadata::default(), Compression::default())?;
        for entry in &entries {
            writer.push(1, entry)?;
        }
        let object = Bytes::from(writer.finish()?.0);
        let index = ObjectIndex::open(&object)?;
        let (mut reads, start) = (0, Instant::now());
        for entry in (0..entries.len() as u64).step_by(997) {
            let plan = index.plan(entry, 1, 0).ok_or("entry not found")?;
            index.decode(&plan, &object.read(plan.bytes.clone())?)?;
            reads += 1;
        }
        let micros = start.elapsed().as_secs_f64() * 1e6 / f64::from(reads);
        writeln!(out, "{name:>16} one entry from memory: {micros:.0} us, {} blocks", index.blocks().len())?;
    }
    Ok(())
}

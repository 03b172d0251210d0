//! Test filter that misbehaves as instructed by a message property or by its configuration.

use std::collections::HashMap;
use std::hint::black_box;
use std::net::{SocketAddr, TcpListener};
use std::sync::Once;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use weir_plugin_api::{Config, Error, Field, Fields, Message, MessageFilter, Verdict, export, log};

/// Returns whether a clock shows a fraction of a millisecond while it advances by five.
fn is_precise(read: impl Fn() -> Duration) -> bool {
    let end = read() + Duration::from_millis(5);
    loop {
        let time = read();
        if !time.subsec_nanos().is_multiple_of(1_000_000) {
            return true;
        }
        if time >= end {
            return false;
        }
    }
}

/// Behaviour of the instance outside message evaluation.
#[derive(Config)]
struct Settings {
    /// Behaviour of the constructor.
    #[config(default = ConstructorAction::Fine)]
    new: ConstructorAction,
    /// Whether dropping it panics.
    #[config(default)]
    panic_in_drop: bool,
    /// The text that the `compare` action accepts.
    wanted: Option<String>,
}

#[derive(Config)]
enum ConstructorAction {
    Fine,
    Error,
    Panic,
    Loop,
    Wait,
    Abort,
    Grow,
    Once,
}

struct Misbehaving {
    settings: Settings,
    evaluated: u32,
    allocations: Vec<Vec<u8>>,
}

impl MessageFilter for Misbehaving {
    type Config = Settings;
    const CLASS: &'static str = "demo.Misbehaving";
    const READS: Fields = Fields::property("do").and_property("ms").and_property("text").and(Field::Payload);

    fn new(settings: Settings) -> Result<Self, Error> {
        let mut new = Self { settings, evaluated: 0, allocations: Vec::new() };
        match new.settings.new {
            ConstructorAction::Fine => {}
            ConstructorAction::Error => return Err(Error::new("told to refuse its configuration")),
            ConstructorAction::Panic => panic!("told to panic in new"),
            ConstructorAction::Loop => endless_loop(),
            ConstructorAction::Wait => wait_forever(),
            ConstructorAction::Abort => std::process::abort(),
            ConstructorAction::Grow => new.grow(),
            ConstructorAction::Once => {
                static STARTED: std::sync::OnceLock<()> = std::sync::OnceLock::new();
                STARTED.set(()).expect("told to start only once");
            }
        }
        Ok(new)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        self.evaluated += 1;
        let ms = Duration::from_millis(message.property_as("ms").unwrap_or(1));
        match message.property("do").unwrap_or("accept") {
            "accept" => Ok(Verdict::Accept),
            "reject" => Ok(Verdict::Reject),
            "reschedule" => Ok(Verdict::Reschedule(ms)),
            "error" => Err(Error::new("told to return an error")),
            "error-with-text" => Err(Error::new(message.property("text").unwrap_or_default())),
            "panic" => panic!("told to panic"),
            "panic-with-a-value" => std::panic::panic_any(PanicsInDrop),
            "loop" => endless_loop(),
            // Computes for roughly a millisecond, within any deadline.
            "work" => {
                (0..1_000_000_u32).for_each(|step| _ = black_box(step));
                Ok(Verdict::Reject)
            }
            // Computes for `ms` on the first such message, as a `LazyLock` would.
            "initialize" => {
                static INITIALIZED: Once = Once::new();
                INITIALIZED.call_once(|| {
                    let start = Instant::now();
                    while start.elapsed() < ms {}
                });
                Ok(Verdict::Accept)
            }
            // Computes for tens of milliseconds.
            "compute" => {
                (0..100_000_000_u32).for_each(|step| _ = black_box(step));
                Ok(Verdict::Accept)
            }
            "grow" => {
                self.grow();
                Ok(Verdict::Accept)
            }
            // Tolerates a failed allocation, and accepts if the host denied it.
            // The compiler may remove an allocation that nothing uses.
            "grow-in-vain" => {
                Ok(Verdict::accept_if(black_box(&mut Vec::<u8>::new()).try_reserve_exact(1 << 30).is_err()))
            }
            "sleep" => {
                #[expect(clippy::disallowed_methods, reason = "tests that a component cannot sleep")]
                std::thread::sleep(ms);
                Ok(Verdict::Accept)
            }
            // Logs that it has started, sleeps, then returns a verdict that depends on the configuration.
            "compare" => {
                let text = message.property("text").unwrap_or_default();
                log::info(&format!("told to compare {text}"));
                #[expect(
                    clippy::disallowed_methods,
                    reason = "lets the test change the configuration during the call"
                )]
                std::thread::sleep(ms);
                Ok(Verdict::accept_if(self.settings.wanted.as_deref() == Some(text)))
            }
            "tell-time" => {
                Ok(Verdict::accept_if(SystemTime::now() > UNIX_EPOCH && Instant::now() <= Instant::now()))
            }
            "precise-time" => Ok(Verdict::accept_if(is_precise(|| UNIX_EPOCH.elapsed().unwrap_or_default()))),
            "precise-timer" => {
                let start = Instant::now();
                Ok(Verdict::accept_if(is_precise(|| start.elapsed())))
            }
            // The next three actions accept the message if they can reach outside the sandbox.
            "read-a-file" => Ok(Verdict::accept_if(std::fs::read_dir("/").is_ok())),
            "listen" => {
                Ok(Verdict::accept_if(TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).is_ok()))
            }
            "read-the-environment" => Ok(Verdict::accept_if(std::env::vars_os().next().is_some())),
            "recurse" => Ok(Verdict::accept_if(recurse(0) == 0)),
            "print" => {
                #[expect(
                    clippy::print_stdout,
                    reason = "tests that the host turns the output into a log line"
                )]
                {
                    println!("told to print");
                }
                Ok(Verdict::Accept)
            }
            "print-a-part" => {
                #[expect(clippy::print_stdout, reason = "tests that the SDK flushes the output")]
                {
                    print!("told to print a part of a line");
                }
                Ok(Verdict::Accept)
            }
            "print-for-ever" => loop {
                #[expect(clippy::print_stdout, reason = "tests that the host truncates the output")]
                {
                    println!("told to print, again and again");
                }
            },
            // Panics on a new thread, which a component cannot spawn.
            "panic-elsewhere" => {
                let elsewhere = std::thread::Builder::new().spawn(|| panic!("told to panic on a thread"));
                let elsewhere = elsewhere.map_err(|error| Error::new(format_args!("no thread: {error}")))?;
                Ok(Verdict::accept_if(elsewhere.join().is_err()))
            }
            // Valid behaviour: `HashMap` makes std request a random seed from the host.
            "hash" => {
                let counts = HashMap::from([(message.payload()?.len(), 1), (usize::MAX, 2)]);
                Ok(Verdict::accept_if(counts.values().sum::<i32>() == 3))
            }
            "log" => {
                log::info(message.property("text").unwrap_or("told to log"));
                Ok(Verdict::Accept)
            }
            "log-an-error" => {
                log::error("told to log an error");
                Ok(Verdict::Accept)
            }
            "undeclared" => Ok(Verdict::accept_if(message.property("not-declared").is_some())),
            // Accepts a payload that has an even number of bytes.
            "payload" => Ok(Verdict::accept_if(message.payload()?.len().is_multiple_of(2))),
            // Accepts only the first message that the instance evaluates.
            "first" => Ok(Verdict::accept_if(self.evaluated == 1)),
            other => Err(Error::new(format_args!("told to do {other:?}, which it cannot"))),
        }
    }
}

impl Misbehaving {
    /// Allocates until memory runs out. Stops at 1 GiB so that the host survives the native form.
    fn grow(&mut self) {
        for _ in 0..1024 {
            self.allocations.push(black_box(vec![1; 1 << 20]));
        }
    }
}

impl Drop for Misbehaving {
    fn drop(&mut self) {
        assert!(!self.settings.panic_in_drop, "told to panic in drop");
    }
}

/// Panic payload that panics again when it is dropped.
struct PanicsInDrop;

impl Drop for PanicsInDrop {
    fn drop(&mut self) {
        panic!("told to panic when its panic is dropped");
    }
}

#[inline(never)]
fn endless_loop() -> ! {
    let mut spins = 0_u64;
    loop {
        spins = black_box(spins.wrapping_add(1));
    }
}

fn wait_forever() -> ! {
    loop {
        std::thread::park();
    }
}

/// Recurses until the stack overflows. Never trigger this in the native form.
#[expect(unconditional_recursion, reason = "overflows the stack on purpose")]
fn recurse(depth: u64) -> u64 {
    black_box(recurse(black_box(depth + 1))) + 1
}

export!(Misbehaving);

//! A filter that only Linux can run. It asks a service about each message, calls a sibling library, or crashes.

use std::hint::black_box;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::process::parent_id;

use weir_plugin_api::{Config, Error, Fields, Message, MessageFilter, Verdict, export};

#[link(name = "rules")]
unsafe extern "C" {
    safe fn rule() -> i32;
    safe fn fault_on_a_thread();
    safe fn exit_in_a_child();
}

#[derive(Config)]
struct Lookup {
    /// The service's address. It answers one byte with `y` or `n`.
    service: Option<String>,
    /// Whether the constructor needs the service too.
    #[config(default)]
    checks: bool,
    /// Whether errors are plain, as in a library that was built before there were temporary ones.
    #[config(default)]
    plain: bool,
}

impl Lookup {
    fn ask(&self, id: &str) -> Result<bool, Error> {
        let ask = || -> Result<bool, Error> {
            let (mut stream, mut answer) =
                (TcpStream::connect(self.service.as_deref().unwrap_or_default())?, [0]);
            stream.write_all(&id.as_bytes()[..1])?;
            stream.read_exact(&mut answer)?;
            Ok(answer == *b"y")
        };
        ask().map_err(|error| if self.plain { Error::new(error) } else { error })
    }
}

fn recurse(depth: u64) -> u64 {
    let frame = black_box([depth; 64]);
    if depth == u64::MAX { 0 } else { recurse(depth + 1) + black_box(frame)[0] }
}

fn fault() {
    // SAFETY: Not safe; the test wants the fault.
    unsafe { black_box(std::ptr::dangling_mut::<u64>()).write_volatile(1) }
}

impl MessageFilter for Lookup {
    type Config = Self;
    const CLASS: &'static str = "test.Lookup";
    const READS: Fields = Fields::property("id");

    fn new(config: Self) -> Result<Self, Error> {
        ::log::info!("started below process {}", parent_id());
        if config.checks {
            config.ask("y")?;
        }
        Ok(config)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        match message.property("id").unwrap_or("y") {
            "local" => {}
            "rule" => return Ok(Verdict::accept_if(rule() == 1)),
            "invalid" => return Err(Error::new("the id is invalid")),
            "fault" => fault(),
            "abort" => std::process::abort(),
            "overflow" => _ = black_box(recurse(0)),
            "exit" => std::process::exit(3),
            "thread" => _ = std::thread::spawn(fault).join(),
            "sibling" => fault_on_a_thread(),
            "child" => exit_in_a_child(),
            id => return Ok(Verdict::accept_if(self.ask(id)?)),
        }
        Ok(Verdict::Accept)
    }
}

export!(Lookup);

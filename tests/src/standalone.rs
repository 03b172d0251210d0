//! A real Pulsar standalone on loopback, with a property-aware topic lister (PIP-452) and a custom entry
//! filter.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::{fs, path::PathBuf};

use rustix::process::{Pid, Signal, kill_process};

use crate::{require, target, workspace};

/// A running Pulsar standalone. Killed when dropped.
pub struct Standalone {
    /// Binary protocol address.
    pub pulsar: SocketAddr,
    /// Admin API address.
    pub admin: SocketAddr,
    /// Process ID.
    pub pid: u32,
}

impl Standalone {
    /// Starts Pulsar and waits until it is ready, which takes about ten seconds. Only one instance can run at
    /// a time.
    ///
    /// `options` are broker settings (`key=value`) and JVM options.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn start(options: &[&str]) -> Self {
        let directory: PathBuf = target().join("pulsar/broker");
        require(&directory.join("classpath"), "pulsar-broker");
        let start = workspace().join("tests/pulsar/broker/start");
        let started = Command::new(start).arg(&directory).args(options).stderr(Stdio::inherit()).output();
        let started = started.expect("the start script runs");
        assert!(started.status.success(), "Pulsar did not start");
        let stdout = String::from_utf8(started.stdout).expect("addresses");
        let (pulsar, admin) = stdout.trim().split_once(' ').expect("two addresses");
        let address = |text: &str| text.parse().expect("an address");
        let pid = fs::read_to_string(directory.join("pid"))
            .expect("the PID file exists")
            .trim()
            .parse()
            .expect("a number");
        Self { pulsar: address(pulsar), admin: address(admin), pid }
    }
}

impl Drop for Standalone {
    fn drop(&mut self) {
        if let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw) {
            // The process may have exited already.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

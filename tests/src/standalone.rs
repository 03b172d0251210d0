//! A real Pulsar standalone on loopback, with a property-aware topic lister (PIP-452) and a custom entry
//! filter.

use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::{require, target, workspace};

/// A running Pulsar standalone. Killed when dropped.
pub struct Standalone {
    /// Binary protocol address.
    pub pulsar: SocketAddr,
    /// Admin API address.
    pub admin: SocketAddr,
    /// Process ID.
    pub pid: u32,
    _directory: TempDir,
}

impl Standalone {
    /// Starts Pulsar and waits until it is ready, which takes about ten seconds.
    ///
    /// `options` are broker settings (`key=value`) and JVM options.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn start(options: &[&str]) -> Self {
        let class_path = target().join("pulsar/broker/classpath");
        require(&class_path, "pulsar-broker");
        // The system's temporary directory may be in memory, which would distort the benchmarks.
        let directory = TempDir::with_prefix_in("standalone.", target()).expect("the directory is created");
        fs::copy(class_path, directory.path().join("classpath")).expect("the class path is copied");
        let start = workspace().join("tests/pulsar/broker/start");
        let started =
            Command::new(start).arg(directory.path()).args(options).stderr(Stdio::inherit()).output();
        let started = started.expect("the start script runs");
        assert!(started.status.success(), "Pulsar did not start");
        let stdout = String::from_utf8(started.stdout).expect("addresses");
        let (pulsar, admin) = stdout.trim().split_once(' ').expect("two addresses");
        let address = |text: &str| text.parse().expect("an address");
        let pid = fs::read_to_string(directory.path().join("pid"))
            .expect("the PID file exists")
            .trim()
            .parse()
            .expect("a number");
        Self { pulsar: address(pulsar), admin: address(admin), pid, _directory: directory }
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

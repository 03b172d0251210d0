//! A real `weir` server running as a child process.

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::process::{Child, ExitStatus};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};
use serde_json::{Value, json};

mod command;
mod home;
mod starting;

pub use command::{RunningCommand, binary, isolated};
pub use home::{Home, LONG_DEADLINE, SHARED_CODE_CACHE, StartupFailure};
pub use starting::StartingWeir;

use crate::artifacts;
use crate::http::{self, HttpResponse};
use crate::wait;

/// Number of log lines that a failed test prints.
const PRINTED_LOG_LINES: usize = 60;

/// A running weir. Killed when dropped.
pub struct Weir {
    home: Option<Home>,
    child: Child,
    log: Arc<Mutex<Vec<String>>>,
    /// The startup output on stdout, up to and including the addresses.
    pub banner: String,
    /// Pulsar binary protocol address.
    pub pulsar: SocketAddr,
    /// Admin API address.
    pub admin: SocketAddr,
    /// RocketMQ name server address, if RocketMQ is enabled.
    pub rocketmq: Option<SocketAddr>,
}

impl Weir {
    /// Returns the instance's directories and settings.
    ///
    /// # Panics
    /// Never panics: they are present while the instance runs.
    #[must_use]
    pub fn home(&self) -> &Home {
        self.home.as_ref().expect("a running weir has a home")
    }

    /// Returns the process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the resident memory in bytes.
    ///
    /// # Panics
    /// Panics on systems without Linux's `/proc`.
    #[must_use]
    pub fn resident(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// Returns the peak resident memory in bytes.
    ///
    /// # Panics
    /// Panics on systems without Linux's `/proc`.
    #[must_use]
    pub fn peak_resident(&self) -> u64 {
        self.memory("VmHWM:")
    }

    fn memory(&self, row: &str) -> u64 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("the process is running");
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix(row))
            .expect("the process status has this field (Linux only)");
        line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") * 1024
    }

    /// Returns the `pulsar://` URL for clients.
    #[must_use]
    pub fn service_url(&self) -> String {
        format!("pulsar://{}", self.pulsar)
    }

    /// Returns the lines logged so far.
    #[must_use]
    pub fn log(&self) -> Vec<String> {
        self.log.lock().clone()
    }

    /// Returns a shared handle to the log, which remains readable after weir has stopped.
    #[must_use]
    pub fn log_handle(&self) -> Arc<Mutex<Vec<String>>> {
        self.log.clone()
    }

    /// Simulates a full disk by preventing files from growing. Writes then fail with "File too large".
    ///
    /// # Panics
    /// Panics if the limit cannot be set.
    #[track_caller]
    pub fn fill_disk(&self) {
        self.limit_files(Some(0));
    }

    /// Reverts [`fill_disk`](Self::fill_disk).
    ///
    /// # Panics
    /// Panics if the limit cannot be set.
    #[track_caller]
    pub fn free_disk(&self) {
        self.limit_files(None);
    }

    /// Sets the soft file size limit. The hard limit is unchanged, so the soft limit can be raised again
    /// without privileges.
    #[track_caller]
    fn limit_files(&self, bytes: Option<u64>) {
        let own_limit = rustix::process::getrlimit(Resource::Fsize);
        let limit = Rlimit { current: bytes.or(own_limit.maximum), maximum: own_limit.maximum };
        prlimit(Some(Pid::from_child(&self.child)), Resource::Fsize, limit)
            .expect("the child's limit can be set");
    }

    /// Kills weir with SIGKILL.
    ///
    /// # Panics
    /// Panics if it has already exited.
    #[track_caller]
    #[must_use]
    pub fn kill(mut self) -> Home {
        let exit_status = self.child.try_wait().expect("weir's status is readable");
        assert!(exit_status.is_none(), "weir had already exited: {exit_status:?}");
        self.child.kill().expect("weir is killed");
        self.child.wait().expect("weir exits");
        self.home.take().expect("a running weir has a home")
    }

    /// Waits until it has ended by itself.
    ///
    /// # Panics
    /// Panics if it keeps running.
    #[track_caller]
    #[must_use]
    pub fn wait_for_crash(mut self) -> Home {
        self.wait_for_exit();
        self.home.take().expect("a running weir has a home")
    }

    /// Like [`wait_for_crash`](Self::wait_for_crash), but returns the exit status.
    #[track_caller]
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        wait::until("weir to exit", || self.child.try_wait().ok().flatten().ok_or("it is running"))
    }

    /// Returns the value of an unlabelled metric from `/metrics`.
    ///
    /// # Panics
    /// Panics if the metric is missing.
    #[track_caller]
    #[must_use]
    pub fn metric(&self, name: &str) -> u64 {
        let response = self.call("GET", "/metrics", b"");
        let text = String::from_utf8_lossy(&response.body);
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.unwrap_or_else(|| panic!("no {name} in {text}"))
    }

    /// Sends SIGTERM without waiting.
    ///
    /// # Panics
    /// Panics if the process no longer exists.
    pub fn request_stop(&self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("SIGTERM is sent");
    }

    /// Sends SIGHUP.
    ///
    /// # Panics
    /// Panics if the signal cannot be sent.
    pub fn hang_up(&self) {
        kill_process(Pid::from_child(&self.child), Signal::HUP).expect("SIGHUP is sent");
    }

    /// Sends SIGTERM and waits for weir to exit.
    ///
    /// # Panics
    /// Panics if it does not exit in time.
    #[track_caller]
    #[must_use]
    pub fn stop(mut self) -> (Home, ExitStatus) {
        self.request_stop();
        let child = &mut self.child;
        let status = wait::until("weir to stop", || match child.try_wait() {
            Ok(Some(status)) => Ok(status),
            Ok(None) => Err("still running".to_owned()),
            Err(error) => Err(error.to_string()),
        });
        (self.home.take().expect("a running weir has a home"), status)
    }

    /// Sends a request to the admin API.
    ///
    /// # Errors
    /// Fails if there is no response.
    pub fn try_call(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> std::io::Result<HttpResponse> {
        let own = self.home().token.as_ref().map(|token| format!("Bearer {token}"));
        let own = own.as_deref().filter(|_| headers.iter().all(|(name, _)| *name != "Authorization"));
        let headers: Vec<_> = headers.iter().copied().chain(own.map(|own| ("Authorization", own))).collect();
        http::call(self.admin, method, path, &headers, body)
    }

    /// Sends a request to the admin API.
    ///
    /// # Panics
    /// Panics if there is no response.
    #[track_caller]
    #[must_use]
    pub fn call(&self, method: &str, path: &str, body: &[u8]) -> HttpResponse {
        let headers = [("Content-Type", "application/json")];
        self.try_call(method, path, &headers, body).unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Sends a GET request and returns the JSON body.
    ///
    /// # Panics
    /// Panics on an error status.
    #[track_caller]
    #[must_use]
    pub fn get(&self, path: &str) -> Value {
        self.call("GET", path, b"").ok().json()
    }

    /// Sends a PUT request with a JSON body.
    ///
    /// # Panics
    /// Panics if there is no response.
    #[track_caller]
    #[must_use]
    pub fn put(&self, path: &str, body: &Value) -> HttpResponse {
        self.call("PUT", path, body.to_string().as_bytes())
    }

    /// Registers a component under a class name.
    ///
    /// # Panics
    /// Panics if there is no response.
    #[track_caller]
    #[must_use]
    pub fn register(&self, class: &str, artifact: &[u8]) -> HttpResponse {
        let headers = [("Content-Type", "application/wasm")];
        let path = format!("/weir/v1/extensions/{class}");
        self.try_call("PUT", &path, &headers, artifact).unwrap_or_else(|error| panic!("PUT {path}: {error}"))
    }

    /// Returns the status of an extension, or `None` if it is not registered.
    ///
    /// # Panics
    /// Panics on any other error.
    #[track_caller]
    #[must_use]
    pub fn extension(&self, class: &str) -> Option<Value> {
        let response = self.call("GET", &format!("/weir/v1/extensions/{class}"), b"");
        (response.status != 404).then(|| response.ok().json())
    }

    /// Returns the checksum of a class's active version as eight hex digits, or `None` if the class is not
    /// registered.
    ///
    /// # Panics
    /// Panics if there is no response.
    #[track_caller]
    #[must_use]
    pub fn active_checksum(&self, class: &str) -> Option<String> {
        Some(self.extension(class)?["crc32"].as_str().expect("the status has a checksum").to_owned())
    }

    /// Waits until the artifact is the active version of the class.
    ///
    /// # Panics
    /// Panics on a timeout.
    #[track_caller]
    pub fn wait_until_active(&self, class: &str, artifact: &[u8]) {
        let expected = artifacts::crc32(artifact);
        wait::until(&format!("{class} to be {expected}"), || match self.active_checksum(class) {
            Some(crc32) if crc32 == expected => Ok(()),
            other => Err(format!("{other:?} is active; rejected files: {}", self.get("/weir/v1/refused"))),
        });
    }

    /// Binds a class with a configuration to a subscription.
    ///
    /// # Panics
    /// Panics if the binding is rejected.
    #[track_caller]
    pub fn bind(&self, topic: &str, subscription: &str, class: &str, config: &Value, on_failure: &str) {
        let filter = match config {
            Value::Null => json!(class),
            config => json!({ "class": class, "config": config }),
        };
        let binding = json!({
            "topic": topic, "subscription": subscription, "filters": [filter], "on-failure": on_failure,
        });
        let _ = self.put("/weir/v1/bindings", &binding).ok();
    }

    /// Returns a topic's statistics from the Pulsar admin API. `topic` has the form `public/default/flights`.
    ///
    /// # Panics
    /// Panics on an error status.
    #[track_caller]
    #[must_use]
    pub fn stats(&self, topic: &str) -> Value {
        self.get(&format!("/admin/v2/persistent/{topic}/stats"))
    }

    /// Returns the number of messages in a subscription's backlog.
    ///
    /// # Panics
    /// Panics if the topic or the subscription does not exist.
    #[track_caller]
    #[must_use]
    pub fn backlog(&self, topic: &str, subscription: &str) -> u64 {
        let stats = self.stats(topic);
        let backlog = stats.pointer(&format!("/subscriptions/{subscription}/msgBacklog"));
        backlog.and_then(Value::as_u64).unwrap_or_else(|| panic!("no backlog of {subscription} in {stats}"))
    }

    /// Waits until the [`backlog`](Self::backlog) equals `messages`.
    ///
    /// # Panics
    /// Panics on a timeout.
    #[track_caller]
    pub fn wait_for_backlog(&self, topic: &str, subscription: &str, messages: u64) {
        wait::until(&format!("a backlog of {messages} for {subscription} of {topic}"), || {
            let backlog = self.backlog(topic, subscription);
            if backlog == messages { Ok(()) } else { Err(backlog) }
        });
    }
}

impl Drop for Weir {
    #[expect(clippy::print_stderr, reason = "a failed test prints weir's log")]
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            let log = self.log.lock();
            let mut text = String::new();
            for line in log.iter().skip(log.len().saturating_sub(PRINTED_LOG_LINES)) {
                let _ = writeln!(text, "weir: {line}");
            }
            eprint!("{text}");
        }
    }
}

//! A real `weir` server running as a child process.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Arc;
use std::thread;

use crossbeam_channel::{RecvTimeoutError, unbounded};
use parking_lot::Mutex;
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};
use serde_json::{Value, json};
use tempfile::TempDir;

mod starting;

pub use starting::StartingWeir;

use crate::artifacts;
use crate::http::{self, HttpResponse};
use crate::wait::{self, TEST_TIMEOUT};

/// Number of log lines that a failed test prints.
const PRINTED_LOG_LINES: usize = 60;

/// The directories and settings of one weir instance, preserved across restarts.
pub struct Home {
    directory: TempDir,
    settings: Vec<String>,
    environment: Vec<(String, String)>,
    config: Option<PathBuf>,
    open_files: Option<u32>,
    /// The token of the harness's requests and commands.
    token: Option<String>,
}

impl Home {
    /// Creates empty directories.
    ///
    /// # Panics
    /// Panics if they cannot be created.
    #[must_use]
    pub fn new() -> Self {
        let directory = tempfile::tempdir().expect("the test directory is created");
        fs::create_dir(directory.path().join("plugins")).expect("the plugin directory is created");
        Self {
            directory,
            settings: Vec::new(),
            environment: Vec::new(),
            config: None,
            open_files: None,
            token: None,
        }
    }

    /// Adds a setting, such as `limits.connections=3`.
    #[must_use]
    pub fn set(mut self, setting: &str) -> Self {
        self.settings.push(setting.to_owned());
        self
    }

    /// Makes the harness send this token with its commands, and with requests that have no other.
    #[must_use]
    pub fn acting_with(mut self, token: &str) -> Self {
        self.token = Some(token.to_owned());
        self
    }

    /// Raises an extension's deadline to ten seconds per message. On a busy machine, a thread can be
    /// descheduled for longer than the default 50 ms, which would count as a filter failure.
    #[must_use]
    pub fn with_long_deadline(self, class: &str) -> Self {
        self.set(&format!("extensions.\"{class}\".deadline=10s"))
    }

    /// Sets an environment variable, replacing any earlier value.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.environment.retain(|(existing, _)| existing != name);
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets the soft limit on open files. weir may raise it.
    #[must_use]
    pub fn open_files(mut self, number: u32) -> Self {
        self.open_files = Some(number);
        self
    }

    /// Removes all settings.
    #[must_use]
    pub fn without_settings(mut self) -> Self {
        self.settings.clear();
        self
    }

    /// Uses this configuration file content.
    ///
    /// # Panics
    /// Panics if the file cannot be written.
    #[must_use]
    pub fn config(mut self, toml: &str) -> Self {
        let path = self.directory.path().join("host.toml");
        fs::write(&path, toml).expect("the configuration is written");
        self.config = Some(path);
        self
    }

    /// Returns the plugin directory.
    #[must_use]
    pub fn plugins(&self) -> PathBuf {
        self.directory.path().join("plugins")
    }

    /// Installs a file in the plugin directory atomically, by writing it elsewhere and renaming it.
    ///
    /// # Panics
    /// Panics if it cannot be written.
    pub fn install_plugin(&self, name: &str, bytes: &[u8]) {
        let temporary = self.directory.path().join(format!("{name}.beside"));
        fs::write(&temporary, bytes).expect("the artifact is written");
        fs::rename(&temporary, self.plugins().join(name)).expect("the artifact is renamed");
    }

    /// Returns the data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Returns the root directory, where a test may put its own files.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Starts weir and waits until it is ready.
    ///
    /// # Panics
    /// Panics with weir's log if it does not become ready.
    #[track_caller]
    #[must_use]
    pub fn start(self) -> Weir {
        match self.try_start() {
            Ok(weir) => weir,
            Err(failure) => panic!("weir did not start ({}):\n{}", failure.status, failure.log),
        }
    }

    /// Builds the `weir serve` command.
    fn serve(&self) -> Command {
        let mut command = match self.open_files {
            None => isolated(binary()),
            Some(number) => {
                let mut shell = isolated("sh");
                shell.args(["-c", &format!("ulimit -S -n {number} && exec \"$0\" \"$@\"")]).arg(binary());
                shell
            }
        };
        command.arg("serve").arg("--data").arg(self.data()).arg("--plugins").arg(self.plugins());
        if let Some(config) = &self.config {
            command.arg("--config").arg(config);
        }
        for listener in
            ["pulsar", "admin", "rocketmq-name-server", "rocketmq-broker", "rocketmq-filter-server"]
        {
            command.arg("--set").arg(format!("listen.{listener}=127.0.0.1:0"));
        }
        for setting in &self.settings {
            command.arg("--set").arg(setting);
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Starts weir, allowing the startup to fail.
    ///
    /// # Errors
    /// Fails if weir exits before it is ready.
    ///
    /// # Panics
    /// Panics if it neither exits nor becomes ready in time.
    #[track_caller]
    pub fn try_start(self) -> Result<Weir, StartupFailure> {
        let weir = self.try_listen()?;
        wait::until("weir to be ready", || match weir.try_call("GET", "/weir/v1/ready", &[], b"") {
            Ok(response) if response.status == 200 => Ok(()),
            Ok(response) => Err(response.to_string()),
            Err(error) => Err(error.to_string()),
        });
        Ok(weir)
    }

    /// Starts weir and waits until it listens. It may not be ready.
    ///
    /// # Errors
    /// Fails if weir exits before it prints its addresses.
    ///
    /// # Panics
    /// Panics if it neither exits nor prints them in time.
    #[track_caller]
    pub fn try_listen(self) -> Result<Weir, StartupFailure> {
        let mut child = self.serve().spawn().expect("weir starts");
        let log = Arc::new(Mutex::new(Vec::new()));
        let stderr = BufReader::new(child.stderr.take().expect("stderr is piped"));
        let collector = {
            let log = log.clone();
            thread::spawn(move || {
                for line in stderr.lines().map_while(Result::ok) {
                    log.lock().push(line);
                }
            })
        };
        let (sender, lines) = unbounded();
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                // The receiver is dropped after the addresses, but the pipe must still be drained.
                let _ = sender.send(line);
            }
        });
        let (mut pulsar, mut admin, mut rocketmq, mut banner) = (None, None, None, String::new());
        // The banner lists all addresses, followed by the data directory.
        while pulsar.is_none() || admin.is_none() || !banner.contains("\ndata ") {
            match lines.recv_timeout(TEST_TIMEOUT) {
                Ok(line) => {
                    let address =
                        |scheme: &str| line.split(scheme).nth(1).and_then(|rest| rest.trim().parse().ok());
                    match line.split_whitespace().next() {
                        Some("pulsar") => pulsar = pulsar.or(address("://")),
                        Some("admin") => admin = admin.or(address("://")),
                        Some("rocketmq") => rocketmq = address("rocketmq"),
                        _ => {}
                    }
                    banner.push_str(&line);
                    banner.push('\n');
                }
                Err(RecvTimeoutError::Disconnected) => {
                    let status = child.wait().expect("weir exits");
                    collector.join().expect("the log reader finishes");
                    let log = format!("{banner}{}", log.lock().join("\n"));
                    return Err(StartupFailure { home: Box::new(self), status, log });
                }
                Err(RecvTimeoutError::Timeout) => {
                    // Do not leave the process running when the test fails.
                    let _ = child.kill();
                    panic!(
                        "weir printed no addresses within {TEST_TIMEOUT:?}:\n{banner}{}",
                        log.lock().join("\n")
                    );
                }
            }
        }
        let addresses = (pulsar.expect("checked by the loop"), admin.expect("checked by the loop"));
        let (pulsar, admin) = addresses;
        Ok(Weir { home: Some(self), child, log, banner, pulsar, admin, rocketmq })
    }
}

impl Default for Home {
    fn default() -> Self {
        Self::new()
    }
}

/// A failed start of weir.
pub struct StartupFailure {
    /// The directories and settings, for another attempt.
    pub home: Box<Home>,
    /// The exit status.
    pub status: ExitStatus,
    /// Combined stdout and stderr.
    pub log: String,
}

impl std::fmt::Debug for StartupFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "startup failed ({}): {}", self.status, self.log)
    }
}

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

    /// Runs a CLI command against this instance.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Output {
        self.prepare(arguments).stdin(Stdio::null()).output().expect("the command starts")
    }

    /// Runs a CLI command like [`command`](Self::command), with additional environment variables.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn command_with_env(&self, environment: &[(&str, &str)], arguments: &[&str]) -> Output {
        let mut command = self.prepare(arguments);
        command.envs(environment.iter().copied()).stdin(Stdio::null()).output().expect("the command starts")
    }

    /// Starts a CLI command whose stdin the test writes to.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn start_command(&self, arguments: &[&str]) -> RunningCommand {
        let mut command = self.prepare(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        RunningCommand { child: Some(command.spawn().expect("the command starts")) }
    }

    fn prepare(&self, arguments: &[&str]) -> Command {
        let mut command = isolated(binary());
        command
            .args(arguments)
            .env("WEIR_URL", format!("http://{}", self.admin))
            .env("WEIR_SERVICE_URL", self.service_url())
            .envs(self.home().token.as_ref().map(|token| ("WEIR_TOKEN", token)));
        command
    }
}

/// A running CLI command with piped stdin. Killed when dropped.
pub struct RunningCommand {
    child: Option<Child>,
}

impl RunningCommand {
    /// Writes a line to the command's stdin.
    ///
    /// # Panics
    /// Panics if the command has exited.
    pub fn write_line(&mut self, line: &str) {
        let input = self.child.as_mut().and_then(|child| child.stdin.as_mut());
        writeln!(input.expect("stdin is open"), "{line}").expect("the command reads its input");
    }

    /// Returns whether the command has exited.
    ///
    /// # Panics
    /// Panics if its status cannot be read.
    pub fn has_exited(&mut self) -> bool {
        let child = self.child.as_mut().expect("the child is present until `end`");
        child.try_wait().expect("the command's status is readable").is_some()
    }

    /// Waits for the next line on stderr. This consumes stderr, so the output of [`end`](Self::end) will not
    /// contain it.
    ///
    /// # Panics
    /// Panics on a timeout.
    pub fn next_stderr_line(&mut self) -> String {
        let stderr =
            self.child.as_mut().and_then(|child| child.stderr.take()).expect("stderr has not been taken");
        let (sender, receiver) = unbounded();
        // The thread ends when the command exits.
        thread::spawn(move || {
            BufReader::new(stderr).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        receiver.recv_timeout(TEST_TIMEOUT).expect("the command writes to stderr")
    }

    /// Closes stdin and waits for the command to exit.
    ///
    /// # Panics
    /// Panics if waiting fails.
    #[must_use]
    pub fn end(mut self) -> Output {
        let child = self.child.take().expect("the child is present until `end`");
        child.wait_with_output().expect("the command exits")
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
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

/// Returns a command that inherits no `WEIR_` variable. weir would take the developer's as settings, and warn about
/// those that control the tests.
pub fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"WEIR_")) {
        command.env_remove(name);
    }
    command
}

/// Returns the binary under test: `WEIR_BIN`, or the one that Cargo built with the same profile (debug for
/// tests, release for benchmarks).
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("WEIR_BIN") {
        return path.into();
    }
    let test_binary = std::env::current_exe().expect("the test binary has a path");
    // target/debug/deps/it-0123
    let path = test_binary.ancestors().nth(2).expect("Cargo puts test binaries into deps").join("weir");
    let profile_flag = if cfg!(debug_assertions) { "" } else { " --release" };
    assert!(path.exists(), "{} is missing; run `cargo build{profile_flag} -p weir`", path.display());
    path
}

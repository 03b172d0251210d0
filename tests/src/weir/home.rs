//! Configures and starts a `weir` server.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread;

use crossbeam_channel::{RecvTimeoutError, unbounded};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::{Weir, binary, isolated};
use crate::wait::{self, TEST_TIMEOUT};

/// Environment variable with which a test build of weir gives extensions ten seconds for each message by default.
/// A slow machine can exceed the usual 50 ms, which would count as a filter failure.
pub const LONG_DEADLINE: &str = "LONG_DEFAULT_DEADLINE";

/// Environment variable with which a test build of weir keeps compiled components in a directory that all tests share.
pub const SHARED_CODE_CACHE: &str = "SHARED_CODE_CACHE";

/// The directories and settings of one weir instance, preserved across restarts.
pub struct Home {
    directory: TempDir,
    settings: Vec<String>,
    environment: Vec<(String, String)>,
    config: Option<PathBuf>,
    open_files: Option<u32>,
    /// The token of the harness's requests and commands.
    pub(super) token: Option<String>,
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
        let cache = crate::target().join("compiled").display().to_string();
        Self {
            directory,
            settings: Vec::new(),
            environment: vec![
                (LONG_DEADLINE.to_owned(), "1".to_owned()),
                (SHARED_CODE_CACHE.to_owned(), cache),
            ],
            config: None,
            open_files: None,
            token: None,
        }
    }

    /// Adds a setting, such as `limits.connections=3`. A gateway gets a state of its own, unless it is given another.
    #[must_use]
    pub fn set(mut self, setting: &str) -> Self {
        let is_gateway = ["gateway.pulsar-service-url=", "gateway.rocketmq-name-servers="]
            .iter()
            .any(|key| setting.starts_with(key));
        if is_gateway && !self.settings.iter().any(|it| it.starts_with("gateway.state=")) {
            self.settings.push(format!("gateway.state={}", self.own_state().display()));
        }
        self.settings.push(setting.to_owned());
        self
    }

    /// Makes the harness send this token with its commands, and with requests that have no other.
    #[must_use]
    pub fn acting_with(mut self, token: &str) -> Self {
        self.token = Some(token.to_owned());
        self
    }

    /// Restores weir's own default deadline, for a test that waits for a call to exceed it.
    #[must_use]
    pub fn with_short_deadline(mut self) -> Self {
        self.environment.retain(|(name, _)| name != LONG_DEADLINE);
        self
    }

    /// Like [`with_short_deadline`](Self::with_short_deadline), without the second by which each instance may overrun
    /// it. For tests with many endless loops.
    #[must_use]
    pub fn with_strict_deadline(self) -> Self {
        self.env("NO_LAZY_INITIALIZATION", "1")
    }

    /// Makes weir compile every component itself and cache it in its data directory, for a test of compilation.
    #[must_use]
    pub fn with_own_code_cache(mut self) -> Self {
        self.environment.retain(|(name, _)| name != SHARED_CODE_CACHE);
        self
    }

    /// Sets the deadline of one class, such as `250ms`.
    #[must_use]
    pub fn with_deadline(self, class: &str, deadline: &str) -> Self {
        self.set(&format!("extensions.\"{class}\".deadline={deadline}"))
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

    /// Returns the directory of the state that a gateway has by default.
    #[must_use]
    pub fn own_state(&self) -> PathBuf {
        self.directory.path().join("gateway-state")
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

    /// Builds `weir serve`, or another command that takes its options. A gateway's own state is created if it is missing.
    #[must_use]
    pub fn command(&self, words: &[&str]) -> Command {
        if self.state().is_some_and(|state| self.own_state() == Path::new(state))
            && !self.own_state().exists()
        {
            self.create_state();
        }
        let mut command = match self.open_files {
            None => isolated(binary()),
            Some(number) => {
                let mut shell = isolated("sh");
                shell.args(["-c", &format!("ulimit -S -n {number} && exec \"$0\" \"$@\"")]).arg(binary());
                shell
            }
        };
        command.args(words).arg("--data").arg(self.data()).arg("--plugins").arg(self.plugins());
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

    /// Starts weir, allowing the startup to fail. Like an operator, it first creates any shared state.
    ///
    /// # Errors
    /// Fails if weir exits before it is ready.
    ///
    /// # Panics
    /// Panics if it neither exits nor becomes ready in time.
    #[track_caller]
    pub fn try_start(self) -> Result<Weir, StartupFailure> {
        self.create_state();
        let weir = self.try_listen()?;
        wait::until("weir to be ready", || match weir.try_call("GET", "/weir/v1/ready", &[], b"") {
            Ok(response) if response.status == 200 => Ok(()),
            Ok(response) => Err(response.to_string()),
            Err(error) => Err(error.to_string()),
        });
        Ok(weir)
    }

    /// Returns `gateway.state`, if the settings have one.
    #[must_use]
    pub fn state(&self) -> Option<&str> {
        self.settings
            .iter()
            .rev()
            .find_map(|it| it.strip_prefix("gateway.state="))
            .filter(|it| !it.is_empty())
    }

    /// Runs `weir gateway init` if the settings name a shared state.
    ///
    /// # Panics
    /// Panics if that fails.
    pub fn create_state(&self) {
        let is_store =
            |it: &&String| it.starts_with("gateway.state") && !it.starts_with("gateway.state-max-outage");
        if self.state().is_some() {
            let mut init = isolated(binary());
            init.args(["gateway", "init"])
                .args(self.settings.iter().filter(is_store).map(|it| format!("--set={it}")));
            let output = init.envs(self.environment.iter().cloned()).output().expect("weir starts");
            assert!(output.status.success(), "{output:?}");
        }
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
        let mut child = self.command(&["serve"]).spawn().expect("weir starts");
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

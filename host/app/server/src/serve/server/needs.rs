//! The local files and directories that a server needs, and a thread that reports those which it has lost.
//!
//! Most are used only by a change or at a restart, so their loss would otherwise show only then. Certificates and keys
//! that weir reloads report themselves.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, io};

use anyhow::anyhow;
use rustix::fs::{Access, access, statvfs};
use weir_project::java::Compiler;
use weir_registry::Registry;
use weir_tasks::Problem;

use super::STORE_DIR;
use crate::config::{Config, extensions_dir};
use crate::serve::security::AUDIT_DIR;
use crate::serve::shared_state::STATE_DIR;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The running image, which the subprocesses execute even after its file has been replaced or deleted.
const OWN_PROGRAM: &str = "/proc/self/exe";

const DATA_REMEDY: &str = "check the mount, the permissions and the free space of storage.data";

enum Need {
    /// A file that is read at startup only, with its key.
    StartupFile(&'static str, PathBuf),
    PulsarToken(PathBuf),
    PluginDirectory(PathBuf),
    /// The files of classes that run from their stored copies, as after a start without the directory's mount.
    PluginFiles(PathBuf, Weak<Registry>),
    DataDirectories(Vec<PathBuf>),
    JavaCompiler(PathBuf),
    OwnProgram,
}

/// Ends the thread when it is dropped.
pub(super) struct Watch {
    _running: Sender<Infallible>,
}

/// Checks the needs of a server that has opened, now and periodically. Blocks.
pub(super) fn watch(config: &Config, extensions: &Arc<Registry>) -> io::Result<Watch> {
    let needs = Vec::from_iter(list(config, extensions).into_iter().map(|need| (need, Problem::default())));
    let check = move || needs.iter().for_each(|(need, problem)| problem.set(need.check().err()));
    check();
    let (running, ended) = mpsc::channel();
    weir_tasks::spawn_essential("weir-needs", move || {
        while ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            check();
        }
    })?;
    Ok(Watch { _running: running })
}

/// Adds the directory and the remedy to the error of a startup, if weir cannot write to `storage.data`.
pub(super) fn explain(config: &Config, error: anyhow::Error) -> anyhow::Error {
    match data_directories(config).iter().find(|path| check_writable(path).is_err()) {
        Some(path) => anyhow!("{error:#}; weir cannot write to {}, so {DATA_REMEDY}", path.display()),
        None => error,
    }
}

/// Returns weir's directories that exist, including the cache of compiled code.
fn data_directories(config: &Config) -> Vec<PathBuf> {
    let (data, extensions) = (&config.storage.data, extensions_dir(config));
    let mut all = vec![data.join(STORE_DIR), data.join(AUDIT_DIR), data.join(STATE_DIR), extensions.clone()];
    all.extend(fs::read_dir(extensions).into_iter().flatten().flatten().map(|entry| entry.path()));
    all.retain(|path| path.is_dir());
    if all.is_empty() && data.is_dir() {
        all.push(data.clone());
    }
    all
}

fn list(config: &Config, extensions: &Arc<Registry>) -> Vec<Need> {
    let mut files = vec![
        ("listen.token-file", &config.listen.token_file),
        ("plugins.hash-key-file", &config.plugins.hash_key_file),
        ("auth.oidc-ca-file", &config.auth.oidc_ca_file),
        ("gateway.state-credentials-file", &config.gateway.state_credentials_file),
        ("offload.credentials-file", &config.offload.credentials_file),
    ];
    files.extend(config.plugins.trusted_keys.iter().map(|path| ("plugins.trusted-keys", path)));
    let descriptor_sets = config.payloads.iter().filter_map(|entry| entry.descriptor_set.as_ref());
    files.extend(descriptor_sets.map(|path| ("the descriptor set", path)));
    // A file that is unreadable after a successful startup is not set, or not used.
    files.retain(|(_, path)| access(*path, Access::READ_OK).is_ok());
    let mut needs = Vec::from_iter(files.into_iter().map(|(key, path)| Need::StartupFile(key, path.clone())));

    needs.push(Need::DataDirectories(data_directories(config)));
    needs.push(Need::PluginDirectory(config.plugins.directory.clone()));
    // Later, a directory without files only means that the watcher has yet to notice a deletion.
    let files = Need::PluginFiles(config.plugins.directory.clone(), Arc::downgrade(extensions));
    needs.extend(files.check().is_err().then_some(files));
    let if_set = |path: &PathBuf| Some(path.clone()).filter(|path| !path.as_os_str().is_empty());
    needs.extend(if_set(&config.gateway.pulsar_token_file).map(Need::PulsarToken));
    needs.extend(if_set(&config.rocketmq.java_compiler).map(Need::JavaCompiler));
    needs.extend(Path::new(OWN_PROGRAM).exists().then_some(Need::OwnProgram));
    needs
}

impl Need {
    /// Returns the cause, the consequence and the remedy if it is not met.
    fn check(&self) -> Result<(), String> {
        match self {
            Self::StartupFile(key, path) => access(path, Access::READ_OK).map_err(|error| {
                format!(
                    "cannot read {key} {}: {error}; this instance keeps what it has read, but could not start again \
                     until you restore the file",
                    path.display()
                )
            }),
            Self::PulsarToken(path) => access(path, Access::READ_OK).map_err(|error| {
                format!(
                    "cannot read gateway.pulsar-token-file {}: {error}; the gateway's own requests to the cluster fail \
                     until you restore the file",
                    path.display()
                )
            }),
            Self::PluginDirectory(path) => fs::read_dir(path).map(drop).map_err(|error| {
                format!(
                    "cannot read plugins.directory {}: {error}; its classes stay active, but no file is loaded until you \
                     restore the directory or its mount",
                    path.display()
                )
            }),
            Self::PluginFiles(path, extensions) => {
                let is_empty = fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
                let classes = extensions.upgrade().filter(|_| is_empty).map(|it| it.local_versions());
                classes.iter().flatten().next().map_or(Ok(()), |(class, _)| {
                    Err(format!(
                        "plugins.directory {} is empty, so classes such as {class} run from their stored copies, which a \
                         new instance would lack; restore the directory or its mount, or remove those classes",
                        path.display()
                    ))
                })
            }
            Self::DataDirectories(paths) => paths.iter().try_for_each(|path| {
                check_writable(path).map_err(|error| {
                    format!(
                        "cannot write to {}: {error}; changes may fail or be lost at the next start, so {DATA_REMEDY}",
                        path.display()
                    )
                })
            }),
            Self::JavaCompiler(path) => Compiler::open(path).map(drop).map_err(|error| {
                format!("rocketmq.java-compiler is set, but Java source cannot be compiled: {error}")
            }),
            Self::OwnProgram => access(OWN_PROGRAM, Access::EXEC_OK).map_err(|error| {
                format!(
                    "cannot run weir's own program: {error}; no new component or library can be loaded until you make \
                     it executable again, or restart weir"
                )
            }),
        }
    }
}

fn check_writable(directory: &Path) -> rustix::io::Result<()> {
    access(directory, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK)?;
    let disk = statvfs(directory)?;
    // A file system without a size has no free blocks either.
    if disk.f_blocks > 0 && disk.f_bavail == 0 { Err(rustix::io::Errno::NOSPC) } else { Ok(()) }
}

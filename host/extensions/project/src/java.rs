//! The compiler for Java: javac, TeaVM, and weir's own steps, whose source is in `plugin-api/java`.
//!
//! ```text
//! lib/*.jar        the pinned libraries
//! weir-DIGEST/     what one version of weir has built from that source. Several versions can share the directory
//! ```

mod install;
mod upload;

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub use install::repository;
use sha2::{Digest as _, Sha256};
pub use upload::UploadError;
use weir_text::ShellCommand;

use crate::languages::java::LANGUAGE;
use crate::{Error, embedded};

/// A short run is faster without the optimising compiler.
const JVM_FLAGS: [&str; 7] = [
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-Xss8m",
    "-Xlog:disable",
    "-Dfile.encoding=UTF-8",
    "-Duser.language=en",
];

/// An installed compiler.
#[derive(Debug)]
pub struct Compiler {
    java: PathBuf,
    /// This version's part of the installation.
    own: PathBuf,
}

impl Compiler {
    /// Opens what [`install`](Self::install) has written.
    ///
    /// # Errors
    /// Fails if there is no JDK, or this version of weir has not installed its compiler there.
    pub fn open(directory: &Path) -> Result<Self, Error> {
        let compiler = Self::at(directory)?;
        if !compiler.own.join("compiler.jar").is_file() {
            let name = directory.display();
            let install = ShellCommand::new("weir java install").arg(&name);
            return Err(Error::Invalid(format!(
                "{name} has no Java compiler for this version of weir; run `{install}`"
            )));
        }
        Ok(compiler)
    }

    fn at(directory: &Path) -> Result<Self, Error> {
        let home = env::var_os("JAVA_HOME").map(|home| Path::new(&home).join("bin/javac"));
        // A JRE has `java` too, but cannot compile.
        let javac = home.filter(|javac| javac.is_file()).or_else(|| find_in_path("javac"));
        let javac = javac.and_then(|javac| javac.canonicalize().ok()).ok_or_else(|| {
            let install = "add its javac to PATH or set JAVA_HOME; on Debian or Ubuntu, run `apt-get install \
                           default-jdk-headless`";
            Error::missing_tool("a JDK 17 or later", install)
        })?;
        let mut source = Sha256::new();
        for (path, content) in embedded::sdk(&LANGUAGE) {
            source.update(path.as_os_str().as_encoded_bytes());
            source.update(Sha256::digest(content));
        }
        let directory = std::path::absolute(directory).map_err(Error::io("open", directory))?;
        Ok(Self {
            java: javac.with_file_name("java"),
            own: directory.join(format!("weir-{:.16x}", source.finalize())),
        })
    }

    /// Returns the command that runs the compiler in `scratch`, with an empty environment. Without a locale, the JVM
    /// could not open a path that is not ASCII.
    pub(crate) fn command(&self, scratch: &Path, jvm_flags: &[&str]) -> Command {
        let mut command = Command::new(&self.java);
        command.current_dir(scratch).env_clear().env("LC_ALL", "C.UTF-8").stdin(Stdio::null());
        command.args(JVM_FLAGS).args(jvm_flags).arg(format!("-Djava.io.tmpdir={}", scratch.display()));
        let archive = self.own.join("compiler.jsa");
        if archive.is_file() {
            command.arg(format!("-XX:SharedArchiveFile={}", archive.display()));
        }
        command.arg("-jar").arg(self.own.join("compiler.jar"));
        command
    }
}

pub(crate) fn find_in_path(program: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?)
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

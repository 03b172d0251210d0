//! The compiler for Java: javac, TeaVM, and weir's own steps, whose source is in `plugin-api/java`.
//!
//! ```text
//! lib/*.jar        the pinned libraries
//! weir-DIGEST/     what one version of weir has built from that source. Several versions can share the directory
//! ```

mod install;
mod upload;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use data_encoding::HEXLOWER;
pub use install::repository;
use sha2::{Digest as _, Sha256};
pub use upload::UploadError;
use weir_text::ShellCommand;

use crate::languages::java::LANGUAGE;
use crate::{Error, embedded};

/// The oldest feature release of the JDK. The compiler patches its class library.
const MIN_JDK: u32 = 25;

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
    /// Fails if the JDK is missing or too old, or this version of weir has not installed its compiler there.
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
        let javac = find_javac()?;
        let mut source = Sha256::new();
        for (path, content) in embedded::sdk(&LANGUAGE) {
            source.update(path.as_os_str().as_encoded_bytes());
            source.update(Sha256::digest(content));
        }
        let directory = std::path::absolute(directory).map_err(Error::io("open", directory))?;
        Ok(Self {
            java: javac.with_file_name("java"),
            own: directory.join(format!("weir-{}", HEXLOWER.encode(&source.finalize()[..8]))),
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

/// Returns the canonical path of the `javac` in `JAVA_HOME`, or else in `PATH`, unless it is known to be too old.
fn find_javac() -> Result<PathBuf, Error> {
    let missing = |advice: &str| Error::missing_tool(format!("a JDK {MIN_JDK} or later"), advice);
    let home = env::var_os("JAVA_HOME").map(|home| Path::new(&home).join("bin/javac"));
    // A JRE has `java` too, but cannot compile.
    let javac = home.filter(|javac| javac.is_file()).or_else(|| find_in_path("javac"));
    let javac = javac
        .and_then(|javac| javac.canonicalize().ok())
        .ok_or_else(|| missing("install one, and set JAVA_HOME or add its javac to PATH"))?;
    match jdk_version(&javac) {
        Some(version) if is_older(&version, &[MIN_JDK]) => Err(missing(&format!(
            "{} has version {version}; install a newer one, and set JAVA_HOME to it",
            javac.display()
        ))),
        _ => Ok(javac),
    }
}

/// Returns a version such as `25.0.3`. A server checks its compiler repeatedly, so this starts a JVM only if the JDK's
/// `release` file is not found, as with the script of a version manager.
fn jdk_version(javac: &Path) -> Option<String> {
    if let Ok(release) = fs::read_to_string(javac.with_file_name("../release"))
        && let Some(version) = release.lines().find_map(|line| line.strip_prefix("JAVA_VERSION="))
    {
        return Some(version.trim_matches('"').to_owned());
    }
    let output = Command::new(javac).arg("-version").output().ok()?;
    // JDK 8 prints it to standard error.
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    text.lines().find_map(|line| line.strip_prefix("javac ")).map(str::to_owned)
}

/// Returns whether a version such as `3.9.11` or `26-ea` precedes `minimum`. Text that is no version does not.
pub(crate) fn is_older(version: &str, minimum: &[u32]) -> bool {
    let numbers = version.split(|c: char| !c.is_ascii_digit()).map_while(|number| number.parse().ok());
    let numbers: Vec<u32> = numbers.collect();
    !numbers.is_empty() && numbers.as_slice() < minimum
}

pub(crate) fn find_in_path(program: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?)
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        let jdks = ["1.8.0_452", "17.0.15", "24", "25", "25.0.3", "26-ea", "unknown"];
        assert_eq!(jdks.map(|it| is_older(it, &[25])), [true, true, true, false, false, false, false]);
        let mavens = ["3.8.7", "3.9.11", "3.10.0", "3.10.3", "4.0.0-rc-5"];
        assert_eq!(mavens.map(|it| is_older(it, &[3, 10])), [true, true, false, false, false]);
    }
}

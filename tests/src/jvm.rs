//! Starts the JVMs of stock clients in little CPU time.
//!
//! The tests start hundreds, and an archive of class data halves the cost of each. The first starts of a driver list
//! the classes that they load, and a later one builds the archive from such a list.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use parking_lot::Mutex;

/// Options with which a JVM starts in less CPU time.
pub(crate) const QUICK_START: [&str; 4] = [
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
];

/// The number of starts before an archive is built. Building one costs about as much as it saves in that many.
const STARTS_WITHOUT_ARCHIVE: u32 = 6;

/// Returns the command that runs `main`, a class or a source file, with the client that is installed in `directory`.
pub(crate) fn driver(directory: &Path, options: &[&str], main: &str) -> Command {
    let mut command = Command::new("java");
    command.args(QUICK_START).args(options).args(class_data_option(directory, options, main));
    // The JVM's own warnings would be taken for replies on standard output.
    command.args(["-Xlog:disable", "-Xlog:all=warning:stderr"]);
    // The class path must begin with that of the archive, which can have only jars.
    command.arg("-cp").arg(format!("{0}/*:{0}/classes", directory.display())).arg(main);
    command
}

/// Returns the option that lists classes or uses the archive. There is none while another test builds the archive.
fn class_data_option(directory: &Path, options: &[&str], main: &str) -> Option<String> {
    let name = Path::new(main).file_name().expect("the driver has a name");
    let archive = directory.join(name).with_extension("jsa");
    if !archive.exists() {
        let earlier_starts = count_start(&archive);
        if earlier_starts < STARTS_WITHOUT_ARCHIVE {
            return Some(format!(
                "-XX:DumpLoadedClassList={}",
                class_list(&archive, earlier_starts).display()
            ));
        }
        if earlier_starts == STARTS_WITHOUT_ARCHIVE {
            build_archive(directory, options, &archive);
        }
    }
    archive.exists().then(|| format!("-XX:SharedArchiveFile={}", archive.display()))
}

/// Counts a start of the driver that has this archive, and returns the number of earlier ones.
fn count_start(archive: &Path) -> u32 {
    static STARTS: Mutex<BTreeMap<PathBuf, u32>> = Mutex::new(BTreeMap::new());
    let mut starts = STARTS.lock();
    let count = starts.entry(archive.to_owned()).or_default();
    *count += 1;
    *count - 1
}

fn class_list(archive: &Path, start: u32) -> PathBuf {
    archive.with_extension(format!("{start}.classlist"))
}

/// Builds the archive from the longest list. If the JVM cannot, the driver only starts more slowly.
///
/// An archive of linked classes is used only with the `options` that it was built with.
fn build_archive(directory: &Path, options: &[&str], archive: &Path) {
    let lists =
        (0..STARTS_WITHOUT_ARCHIVE).filter_map(|start| fs::read_to_string(class_list(archive, start)).ok());
    let longest = lists.max_by_key(String::len).unwrap_or_default();
    // The JVM that writes the list may still be running, or may have been killed.
    let Some((complete_lines, _)) = longest.rsplit_once('\n') else { return };

    let scratch = tempfile::tempdir_in(directory).expect("the directory is created");
    let (list, built) = (scratch.path().join("list"), scratch.path().join("archive"));
    fs::write(&list, format!("{complete_lines}\n")).expect("the list is written");
    let mut dump = Command::new("java");
    dump.args(QUICK_START)
        .args(options)
        .args(["-Xmx256m", "-Xshare:dump", "-XX:+AOTClassLinking", "-cp"])
        .arg(directory.join("*"));
    dump.arg(format!("-XX:SharedClassListFile={}", list.display()));
    dump.arg(format!("-XX:SharedArchiveFile={}", built.display()));
    if dump.output().expect("java starts").status.success() {
        fs::rename(built, archive).expect("the archive is renamed");
    }
}

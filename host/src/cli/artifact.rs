//! Artifact reading and local inspection for CLI commands.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use anyhow::{Context as _, bail};
use tempfile::{NamedTempFile, TempDir};
use weir_extension::{Extensions, Inspection, Limits, Options};

use crate::config::{ByteSize, LARGEST_ARTIFACT};

/// Loads an artifact in this process, using a temporary directory, and returns its metadata.
///
/// # Errors
/// Fails if the file is unreadable or is not an extension.
pub(super) fn inspect(file: &Path) -> anyhow::Result<Inspection> {
    inspect_as(file, file)
}

/// Like [`inspect`], but errors name `display_path`.
fn inspect_as(shown: &Path, file: &Path) -> anyhow::Result<Inspection> {
    let folder = TempDir::new().context("cannot create a temporary directory to inspect the artifact")?;
    let mut options = Options::new(folder.path().to_owned(), Limits::default());
    // Use the largest possible limit, because the server enforces its own.
    options.max_artifact_size = LARGEST_ARTIFACT.0;
    let extensions = Extensions::open(options, Vec::new())
        .with_context(|| format!("cannot use {}", folder.path().display()))?;
    extensions.inspect(file).with_context(|| shown.display().to_string())
}

/// Returns the class that an artifact declares. It inspects the bytes to be uploaded, because `file` may have
/// changed since it was read, or may be a pipe.
///
/// # Errors
/// Fails if the artifact cannot be inspected.
pub(super) fn class_of(bytes: &[u8], file: &Path) -> anyhow::Result<String> {
    let mut copy = NamedTempFile::new().context("cannot create a temporary file to inspect the artifact")?;
    copy.write_all(bytes).with_context(|| format!("cannot write {}", copy.path().display()))?;
    Ok(inspect_as(file, copy.path())?.class.to_string())
}

/// Reads an artifact for upload from a file or a pipe. An artifact that no server would accept is neither
/// uploaded nor loaded.
///
/// # Errors
/// Fails if the artifact is unreadable, too large, a native library, or not a file or pipe.
pub(super) fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    let bytes = read_up_to(LARGEST_ARTIFACT, file)?;
    if bytes.starts_with(b"\x7fELF") {
        bail!(
            "{} is a native library, which can only be loaded from the plugin directory; copy it \
                 there, or register the WebAssembly component",
            file.display()
        );
    }
    Ok(bytes)
}

fn read_up_to(limit: ByteSize, file: &Path) -> anyhow::Result<Vec<u8>> {
    let shown = file.display();
    let cannot_be_read = || format!("cannot read {shown}");
    // Check the file type first: opening a special file can block or have side effects.
    let found = fs::metadata(file).with_context(cannot_be_read)?;
    if !found.is_file() && !found.file_type().is_fifo() {
        bail!("{shown} is not a regular file; expected a component such as plugins/late-flights.wasm");
    }
    let takes = format!("the largest supported size is {limit} (plugins.max-artifact-size)");
    if found.is_file() && found.len() > limit.0 {
        bail!("{shown} is {} bytes; {takes}", found.len());
    }
    let opened = File::open(file).with_context(cannot_be_read)?;
    let mut bytes = Vec::new();
    opened.take(limit.0 + 1).read_to_end(&mut bytes).with_context(cannot_be_read)?;
    if bytes.len() as u64 > limit.0 {
        bail!("{shown} is too large; {takes}");
    }
    if found.is_file() && bytes.len() as u64 != found.len() {
        bail!("{shown} changed while it was read; is it being written?");
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::thread;

    use super::*;

    const LIMIT: ByteSize = ByteSize(1024);

    fn said(read: anyhow::Result<Vec<u8>>) -> String {
        format!("{:#}", read.unwrap_err())
    }

    /// Creates a named pipe and writes `bytes` to it from another thread.
    fn pipe(folder: &Path, bytes: Vec<u8>) -> std::path::PathBuf {
        let path = folder.join("pipe");
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        let to = path.clone();
        // The reader may close the pipe early.
        thread::spawn(move || drop(File::options().write(true).open(to).unwrap().write_all(&bytes)));
        path
    }

    #[test]
    fn class_is_inspected_from_the_bytes_read_from_a_pipe() {
        let folder = tempfile::tempdir().unwrap();
        let path = pipe(folder.path(), b"<html>".to_vec());
        let bytes = read_up_to(LIMIT, &path).unwrap();
        assert_eq!(bytes, b"<html>");
        let error = format!("{:#}", class_of(&bytes, &path).unwrap_err());
        assert!(error.starts_with(&format!("{}: not an extension", path.display())), "{error}");
    }

    #[test]
    fn size_limit_applies_to_pipes_and_files() {
        let folder = tempfile::tempdir().unwrap();
        let path = pipe(folder.path(), vec![0; 1025]);
        assert!(said(read_up_to(LIMIT, &path)).contains("is too large; the largest supported size is 1KiB"));
        let file = folder.path().join("file");
        fs::write(&file, vec![0; 1025]).unwrap();
        assert!(said(read_up_to(LIMIT, &file)).contains("is 1025 bytes; the largest supported size is 1KiB"));
        fs::write(&file, vec![0; 1024]).unwrap();
        assert_eq!(read_up_to(LIMIT, &file).unwrap().len(), 1024);
    }

    #[test]
    fn special_changing_and_missing_files_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        for path in [folder.path(), Path::new("/dev/null")] {
            assert!(said(read_up_to(LIMIT, path)).contains("is not a regular file; expected a component"));
        }
        // This file reports length 0 but has content, like a file that is growing.
        let grows = Path::new("/proc/self/status");
        if grows.exists() {
            assert!(said(read_up_to(ByteSize(1 << 20), grows)).contains("changed while it was read"));
        }
        assert!(said(read_up_to(LIMIT, &folder.path().join("none"))).contains("cannot read"));
    }
}

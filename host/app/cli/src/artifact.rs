//! Artifacts for CLI commands: reading, pulling, pushing and local inspection.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempDir};
use weir_client::Admin;
use weir_client::admin::model::{Registered, build_label};
use weir_client::admin::routes::GetExtension;
use weir_model::ErrorCode;
use weir_oci::{Reference, docker_config_path};
use weir_registry::{Inspection, MAX_SIGNATURE_BYTES, Options, Registry};
use weir_runtime::Limits;
use weir_server::config::MAX_ARTIFACT_SIZE;
use weir_text::ShellCommand;
use weir_units::ByteSize;

use super::arguments;
use super::environment::env_var;
use super::failure::Coded;
use super::output::{self, Format};

/// A command runs a component of at least this size as unoptimized code. Cranelift takes seconds for each megabyte.
const LARGE_COMPONENT_BYTES: u64 = 1 << 20;

/// A component to upload.
pub(super) struct Component {
    pub(super) bytes: Vec<u8>,
    /// The evidence of its signatures, which the server verifies.
    pub(super) signature: Option<String>,
}

/// Returns the options of a registry in which a command loads `artifact`. Only its compiled code outlives `directory`.
pub(super) fn local_options(directory: &Path, limits: Limits, artifact: &Path, optimize: bool) -> Options {
    let is_large = artifact.metadata().is_ok_and(|file| file.len() >= LARGE_COMPONENT_BYTES);
    Options {
        // The largest possible limit, because the server enforces its own.
        max_artifact_size: MAX_ARTIFACT_SIZE.0,
        tiered_compilation: is_large && !optimize,
        tier_up: false,
        shared_cache: user_cache().map(|cache| cache.join("weir/compiled")),
        ..Options::new(directory.to_owned(), limits)
    }
}

/// Source: the XDG Base Directory Specification, which ignores a relative path.
fn user_cache() -> Option<PathBuf> {
    let in_home = std::env::home_dir().map(|home| home.join(".cache"));
    env_var("XDG_CACHE_HOME").map(PathBuf::from).into_iter().chain(in_home).find(|path| path.is_absolute())
}

/// Loads an artifact in this process, using a temporary directory, and returns its metadata.
///
/// # Errors
/// Fails if the file is unreadable or is not an extension.
pub(super) fn inspect(file: &Path) -> anyhow::Result<Inspection> {
    inspect_as(file, file)
}

/// Like [`inspect`], but errors name `display_path`.
fn inspect_as(display_path: &Path, file: &Path) -> anyhow::Result<Inspection> {
    let dir = TempDir::new().context("cannot create a temporary directory to inspect the artifact")?;
    let options = local_options(dir.path(), Limits::default(), file, false);
    let extensions = Registry::open(options, Vec::new())
        .with_context(|| format!("cannot use {}", dir.path().display()))?;
    extensions.inspect(file).with_context(|| display_path.display().to_string())
}

/// Inspects the bytes to be uploaded, because `file` may have changed since it was read, or may be a pipe.
pub(super) fn inspect_bytes(bytes: &[u8], file: &Path) -> anyhow::Result<Inspection> {
    let mut copy = NamedTempFile::new().context("cannot create a temporary file to inspect the artifact")?;
    copy.write_all(bytes).with_context(|| format!("cannot write {}", copy.path().display()))?;
    inspect_as(file, &copy.into_temp_path())
}

/// Returns the name of a class for `--tenant`.
pub(super) fn full_name(class: String, tenant: Option<&str>) -> anyhow::Result<String> {
    match (tenant, class.split_once('@')) {
        (None, _) => Ok(class),
        (Some(tenant), Some((_, named))) if tenant == named => Ok(class),
        (Some(tenant), Some(_)) => bail!("{class} is not a class of tenant {tenant} (--tenant)"),
        (Some(tenant), None) => arguments::class(&format!("{class}@{tenant}"))
            .map_err(|reason| anyhow!("invalid --tenant: {reason}")),
    }
}

/// Reads a component from a file, or pulls it if `source` starts with `oci://`. `bundle` takes the place of the
/// signatures in the registry.
pub(super) async fn fetch(source: &Path, bundle: Option<&Path>, format: Format) -> anyhow::Result<Component> {
    let signature = bundle.map(read_bundle).transpose()?;
    let Some(reference) = source.to_str().filter(|source| source.starts_with(Reference::SCHEME)) else {
        return Ok(Component { bytes: read(source)?, signature });
    };
    let reference = Reference::parse(reference).map_err(|reason| anyhow!(reason))?;
    let pulled = weir_oci::pull(&reference, docker_config_path().as_deref(), MAX_ARTIFACT_SIZE.0).await;
    let pulled = pulled.with_context(|| format!("cannot pull {reference}"))?;
    if format == Format::Table {
        let signed = match (&pulled.signature, pulled.gaps.is_empty()) {
            (Some(_), _) => "with its signatures",
            (None, true) => "which has no signature",
            (None, false) => "without a signature",
        };
        output::note(&format!("pulled {}, {signed}", pulled.pinned));
    }
    for gap in pulled.gaps.iter().filter(|_| signature.is_none()) {
        output::note(&format!("warning: a signature may have been missed, because {gap}"));
    }
    Ok(Component { bytes: pulled.component, signature: signature.or(pulled.signature) })
}

/// Checks that a file is an extension, and publishes it.
pub(super) async fn push(file: &Path, reference: &str, format: Format) -> anyhow::Result<()> {
    let reference = Reference::parse(reference).map_err(|reason| anyhow!(reason))?;
    let bytes = read(file)?;
    let Inspection { class, version, sha256, .. } = inspect_bytes(&bytes, file)?;
    let pushed =
        weir_oci::push(&reference, docker_config_path().as_deref(), &bytes, class.as_str(), &version).await;
    let image = pushed.with_context(|| format!("cannot push to {reference}"))?.image();
    if format == Format::Json {
        return output::json(
            &json!({ "class": class, "version": version, "sha256": sha256, "image": image }),
        );
    }
    let version = build_label(&version, &sha256);
    output::line(&format!("pushed version {version} of {class} to {reference}"));
    let sign = ShellCommand::new("cosign sign").flags("--key cosign.key").arg(image);
    output::line(&format!("to sign it: {sign}"));
    Ok(())
}

/// Reads the file of `--signature`. Only a JSON object is sent, so that a private key is not uploaded by mistake.
fn read_bundle(file: &Path) -> anyhow::Result<String> {
    let text =
        weir_text::read(file).with_context(|| format!("cannot read {} (--signature)", file.display()))?;
    if text.len() as u64 > MAX_SIGNATURE_BYTES
        || !serde_json::from_str::<Value>(&text).is_ok_and(|json| json.is_object())
    {
        bail!(
            "{} is not a cosign bundle; expected the JSON file that cosign sign-blob --bundle writes, of at most \
             {MAX_SIGNATURE_BYTES} bytes",
            file.display()
        );
    }
    Ok(text)
}

/// Reads an artifact for upload from a file or a pipe. An artifact that no server would accept is neither
/// uploaded nor loaded.
///
/// # Errors
/// Fails if the artifact is unreadable, too large, a native library, or not a file or pipe.
fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    let bytes = read_up_to(MAX_ARTIFACT_SIZE, file)?;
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
    let display_path = file.display();
    let read_context = || format!("cannot read {display_path}");
    // Check the file type first: opening a special file can block or have side effects.
    let metadata = fs::metadata(file).with_context(read_context)?;
    if !metadata.is_file() && !metadata.file_type().is_fifo() {
        bail!("{display_path} is not a regular file; expected a component such as plugins/late-flights.wasm");
    }
    let limit_hint = format!("the largest supported size is {limit} (plugins.max-artifact-size)");
    if metadata.is_file() && metadata.len() > limit.0 {
        bail!("{display_path} is {} bytes; {limit_hint}", metadata.len());
    }
    let opened = File::open(file).with_context(read_context)?;
    let mut bytes = Vec::new();
    opened.take(limit.0 + 1).read_to_end(&mut bytes).with_context(read_context)?;
    if bytes.len() as u64 > limit.0 {
        bail!("{display_path} is too large; {limit_hint}");
    }
    if metadata.is_file() && bytes.len() as u64 != metadata.len() {
        bail!(Coded(
            ErrorCode::Conflict,
            format!("{display_path} changed while it was read; is it being written?")
        ));
    }
    Ok(bytes)
}

/// Names the build that was registered. The response has only its digest, so this asks for its version.
pub(super) async fn describe_build(admin: &Admin, Registered { class, sha256, .. }: &Registered) -> String {
    // The registration has succeeded, so a failure here must not fail the command.
    let active = json!(admin.call(GetExtension { class: class.clone(), scope: None }).await.ok());
    let build = [&active, &active["candidate"]].into_iter().find(|build| build["sha256"] == *sha256);
    match build.and_then(|build| build["version"].as_str()) {
        Some(version) => format!("version {}", build_label(version, sha256)),
        None => format!("sha256 {sha256}"),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::thread;

    use super::*;

    const LIMIT: ByteSize = ByteSize(1024);

    fn error_text(read: anyhow::Result<Vec<u8>>) -> String {
        format!("{:#}", read.unwrap_err())
    }

    /// Creates a named pipe and writes `bytes` to it from another thread.
    fn pipe(dir: &Path, bytes: Vec<u8>) -> PathBuf {
        let path = dir.join("pipe");
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        let to = path.clone();
        // The reader may close the pipe early.
        thread::spawn(move || drop(File::options().write(true).open(to).unwrap().write_all(&bytes)));
        path
    }

    #[test]
    fn class_is_inspected_from_the_bytes_read_from_a_pipe() {
        let dir = tempfile::tempdir().unwrap();
        let path = pipe(dir.path(), b"<html>".to_vec());
        let bytes = read_up_to(LIMIT, &path).unwrap();
        assert_eq!(bytes, b"<html>");
        let error = format!("{:#}", inspect_bytes(&bytes, &path).unwrap_err());
        assert!(error.starts_with(&format!("{}: not an extension", path.display())), "{error}");
    }

    #[test]
    fn size_limit_applies_to_pipes_and_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = pipe(dir.path(), vec![0; 1025]);
        assert!(
            error_text(read_up_to(LIMIT, &path)).contains("is too large; the largest supported size is 1KiB")
        );
        let file = dir.path().join("file");
        fs::write(&file, vec![0; 1025]).unwrap();
        assert!(
            error_text(read_up_to(LIMIT, &file))
                .contains("is 1025 bytes; the largest supported size is 1KiB")
        );
        fs::write(&file, vec![0; 1024]).unwrap();
        assert_eq!(read_up_to(LIMIT, &file).unwrap().len(), 1024);
    }

    #[test]
    fn special_changing_and_missing_files_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        for path in [dir.path(), Path::new("/dev/null")] {
            assert!(
                error_text(read_up_to(LIMIT, path)).contains("is not a regular file; expected a component")
            );
        }
        // This file reports length 0 but has content, like a file that is growing.
        let grows = Path::new("/proc/self/status");
        if grows.exists() {
            assert!(error_text(read_up_to(ByteSize(1 << 20), grows)).contains("changed while it was read"));
        }
        assert!(error_text(read_up_to(LIMIT, &dir.path().join("none"))).contains("cannot read"));
    }
}

//! Installation of the Java compiler.

use std::fs;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use super::Compiler;
use crate::languages::java::LANGUAGE;
use crate::{Error, embedded, files};

const MAVEN_CENTRAL: &str = "https://repo.maven.apache.org/maven2";

/// The SDK's list of jars. Each line has a SHA-256, and a path in a Maven repository.
const JARS: &str = "jars.txt";

/// Maximum size of a jar.
const MAX_JAR_BYTES: usize = 64 << 20;

/// Time for which a download may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the URL of the Maven repository from which jars are fetched by default.
pub fn repository() -> String {
    std::env::var("WEIR_MAVEN_REPOSITORY")
        .ok()
        .filter(|url| !url.is_empty())
        .unwrap_or(MAVEN_CENTRAL.to_owned())
}

impl Compiler {
    /// Fetches the jars that `directory` lacks, verifies them, and builds weir's compiler there. Blocks, and must not
    /// be called on an async thread.
    ///
    /// # Errors
    /// Fails if the JDK is missing or too old, or a jar cannot be fetched or has another checksum.
    pub fn install(directory: &Path, repository: &str, progress: &dyn Fn(&str)) -> Result<Self, Error> {
        let compiler = Self::at(directory)?;
        let (lib, parent) = (compiler.own.with_file_name("lib"), compiler.own.with_file_name(""));
        let _lock = files::lock(&parent.join("lock"), || progress("Waiting for another installation"))?;
        let sdk = embedded::sdk(&LANGUAGE);
        let jars = String::from_utf8_lossy(&sdk[Path::new(JARS)]);
        for (checksum, path) in
            jars.lines().filter(|line| !line.starts_with('#')).filter_map(|it| it.split_once(' '))
        {
            let (path, is_right) =
                (path.trim(), |jar: &[u8]| HEXLOWER.encode(&Sha256::digest(jar)) == checksum);
            let name = path.rsplit('/').next().unwrap_or(path);
            if fs::read(lib.join(name)).is_ok_and(|jar| is_right(&jar)) {
                continue;
            }
            progress(&format!("Fetching {name}"));
            let url = format!("{}/{path}", repository.trim_end_matches('/'));
            let jar = download(&url)?;
            if !is_right(&jar) {
                return Err(Error::Invalid(format!(
                    "{url} does not have the SHA-256 {checksum}, so it was not stored"
                )));
            }
            files::replace(&lib.join(name), &jar)?;
        }
        if Self::open(directory).is_ok() {
            return Ok(compiler);
        }

        progress("Building weir's Java compiler");
        let source = tempfile::tempdir_in(&parent).map_err(Error::io("create a directory in", &parent))?;
        files::write_tree(source.path(), &sdk)?;
        // The class data archive is valid only at its final path, so the jar's absence marks an incomplete build.
        files::remove(&compiler.own)?;
        files::create_dir(&compiler.own)?;
        let mut setup = Command::new(&compiler.java);
        setup.current_dir(&source).args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "Setup.java"]);
        let status = setup.arg(&lib).arg(&compiler.own).stdin(Stdio::null()).stdout(io::stderr()).status();
        let status = status.map_err(Error::io("run", &compiler.java))?;
        if !status.success() {
            files::remove(&compiler.own)?;
            return Err(Error::ToolFailed {
                program: "java, which must be from a JDK 25 or later,".to_owned(),
                status,
            });
        }
        Ok(compiler)
    }
}

fn download(url: &str) -> Result<Vec<u8>, Error> {
    let failed =
        |cause: String, status| Error::Download { reason: format!("cannot fetch {url}: {cause}"), status };
    let describe = |error: reqwest::Error| {
        let error = error.without_url();
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
        let cause = Vec::from_iter(causes.map(ToString::to_string)).join(": ");
        match error.is_builder() {
            true => Error::Invalid(format!("cannot fetch {url}: {cause}")),
            false => failed(cause, error.status().map(|status| status.as_u16())),
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| failed(error.to_string(), None))?.block_on(async {
        let client = weir_tls::http(weir_tls::system_authorities())
            .user_agent(concat!("weir/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(STALL_TIMEOUT)
            .read_timeout(STALL_TIMEOUT)
            .build();
        let response = client.map_err(describe)?.get(url).send().await;
        let (mut response, mut jar) =
            (response.and_then(reqwest::Response::error_for_status).map_err(describe)?, Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(describe)? {
            jar.extend_from_slice(&chunk);
            if jar.len() > MAX_JAR_BYTES {
                return Err(Error::Invalid(format!(
                    "cannot fetch {url}: it has more than {MAX_JAR_BYTES} bytes"
                )));
            }
        }
        Ok(jar)
    })
}

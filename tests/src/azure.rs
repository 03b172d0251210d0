//! Azure Blob Storage for tests, provided by Microsoft's Azurite emulator and backed by a directory.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::weir::Home;

/// Container that is created at startup.
const CONTAINER: &str = "archive";
/// The emulator's only account, as published in its documentation.
const ACCOUNT: &str = "devstoreaccount1";
/// The account's published key. Tests still check that weir never exposes it.
pub const KEY: &str =
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

/// A running emulator. Dropping it kills the process and leaves the directory in place.
pub struct Azure {
    child: Child,
    address: SocketAddr,
}

impl Azure {
    /// Starts the emulator on a directory and creates the container.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn start(directory: &Path) -> Self {
        let emulator = crate::target().join("tools/azurite");
        crate::require(&emulator.join(".ready"), "azure");
        let mut child = Command::new(emulator.join("node_modules/.bin/azurite-blob"))
            .args(["--silent", "--disableTelemetry", "--skipApiVersionCheck", "--blobHost", "127.0.0.1"])
            .args(["--blobPort", "0", "--location"])
            .arg(directory)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("the emulator starts");
        let output = BufReader::new(child.stdout.as_mut().expect("stdout is piped")).lines();
        let address = output
            .map_while(Result::ok)
            .find_map(|line| line.split_once("listens on http://")?.1.parse().ok());
        let address = address.expect("the emulator prints its address");
        let azure = Self { child, address };
        let created = Command::new("node")
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/azure/container.mjs"))
            .args([&azure.url(), CONTAINER, ACCOUNT, KEY])
            .status();
        assert!(created.is_ok_and(|status| status.success()), "failed to create the container");
        azure
    }

    fn url(&self) -> String {
        format!("http://{}/{ACCOUNT}", self.address)
    }

    /// Configures weir to offload to this emulator.
    #[must_use]
    pub fn offload_to(&self, home: Home) -> Home {
        home.set(&format!("offload.to=azure://{CONTAINER}/weir"))
            .set(&format!("offload.endpoint={}", self.url()))
            .env("AZURE_STORAGE_ACCOUNT_NAME", ACCOUNT)
            .env("AZURE_STORAGE_ACCOUNT_KEY", KEY)
    }
}

impl Drop for Azure {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

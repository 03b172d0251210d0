//! Azure Blob Storage as Microsoft's own emulator speaks it, over a folder.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::weir::Home;

/// The container that is there.
const CONTAINER: &str = "archive";
/// The emulator's one account, and its key, which its documentation names.
const ACCOUNT: &str = "devstoreaccount1";
/// Its key; it must not be found anywhere all the same.
pub const KEY: &str =
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

/// A running emulator. Killed when dropped; its folder stays.
pub struct Azure {
    child: Child,
    address: SocketAddr,
}

impl Azure {
    /// Starts one over a folder, with a container. `None`, said loudly, if it is missing and may be.
    ///
    /// # Panics
    /// When it does not start.
    #[must_use]
    pub fn start(folder: &Path) -> Option<Self> {
        let emulator = crate::target().join("tools/azurite");
        if !crate::is_there(&emulator.join(".ready"), "azure") {
            return None;
        }
        let mut child = Command::new(emulator.join("node_modules/.bin/azurite-blob"))
            .args(["--silent", "--disableTelemetry", "--skipApiVersionCheck", "--blobHost", "127.0.0.1"])
            .args(["--blobPort", "0", "--location"])
            .arg(folder)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("the emulator is started");
        let said = BufReader::new(child.stdout.as_mut().expect("piped above")).lines();
        let address =
            said.map_while(Result::ok).find_map(|line| line.split_once("listens on http://")?.1.parse().ok());
        let address = address.expect("the emulator says where it listens");
        let azure = Self { child, address };
        let made = Command::new("node")
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/azure/container.mjs"))
            .args([&azure.url(), CONTAINER, ACCOUNT, KEY])
            .status();
        assert!(made.is_ok_and(|status| status.success()), "a container is made");
        Some(azure)
    }

    fn url(&self) -> String {
        format!("http://{}/{ACCOUNT}", self.address)
    }

    /// Has a weir offload to it.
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
        // Ended or not, nothing of it stays.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

//! A real S3 server backed by a directory that survives restarts, and a TCP proxy that can stall or cut
//! connections to it.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread;
use std::time::Duration;

use crate::wait;
use crate::weir::Home;

/// Access key ID for signing requests.
pub const KEY: &str = "weir-tests";
/// Secret for [`KEY`]. Tests check that weir never exposes it.
pub const SECRET: &str = "a-secret-that-nobody-may-log";
/// Bucket that is created at startup.
pub const BUCKET: &str = "archive";

/// A running server. Dropping it kills the process and leaves the directory in place.
pub struct S3 {
    directory: PathBuf,
    child: Child,
    /// The server's address.
    pub address: SocketAddr,
}

impl S3 {
    /// Starts the server on a directory and creates the bucket.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn start(directory: &Path) -> Self {
        let binary = crate::target().join("tools/bin/versitygw");
        crate::require(&binary, "s3");
        fs::create_dir_all(directory.join(BUCKET)).expect("the bucket directory is created");
        let address = crate::ports::free();
        let child = Command::new(binary)
            .args(["--port", &address.to_string(), "posix"])
            .arg(directory)
            .env("ROOT_ACCESS_KEY_ID", KEY)
            .env("ROOT_SECRET_ACCESS_KEY", SECRET)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the S3 server starts");
        let s3 = Self { directory: directory.to_owned(), child, address };
        wait::until("the S3 server to listen", || TcpStream::connect(address).map(drop));
        s3
    }

    /// Gives the server idle scheduling priority for benchmarks, since in production it would run on another
    /// machine.
    ///
    /// # Panics
    /// Panics if the priority cannot be changed.
    pub fn lower_priority(&self) {
        let id = self.child.id().to_string();
        let set = Command::new("chrt").args(["--idle", "--all-tasks", "--pid", "0", &id]).status();
        assert!(
            set.is_ok_and(|status| status.success()),
            "`chrt` (util-linux) failed to set the scheduling policy"
        );
    }

    /// Kills the server and starts a new one on the same directory.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn restart(mut self) -> Self {
        self.child.kill().expect("the S3 server is killed");
        self.child.wait().expect("the S3 server exits");
        Self::start(&self.directory)
    }

    /// Returns the paths of all objects.
    ///
    /// # Panics
    /// Panics if the directory cannot be read.
    #[must_use]
    pub fn objects(&self) -> Vec<PathBuf> {
        files(&self.directory.join(BUCKET))
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Lists all files under a directory recursively. A missing directory gives an empty list.
///
/// # Panics
/// Panics if a directory cannot be read.
#[must_use]
pub fn files(directory: &Path) -> Vec<PathBuf> {
    let (mut found, mut directories) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(directory) = directories.pop() {
        let entries = match fs::read_dir(&directory) {
            Ok(entries) => entries,
            // An empty directory may be removed during the walk.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => panic!("{}: {error}", directory.display()),
        };
        for entry in entries {
            let path = entry.expect("the directory entry is readable").path();
            if path.is_dir() { directories.push(path) } else { found.push(path) }
        }
    }
    found.sort();
    found
}

/// Configures weir to offload to the S3 server at this address.
#[must_use]
pub fn offload_to(home: Home, address: SocketAddr) -> Home {
    home.set(&format!("offload.to=s3://{BUCKET}/weir"))
        .set(&format!("offload.endpoint=http://{address}"))
        .env("AWS_ACCESS_KEY_ID", KEY)
        .env("AWS_SECRET_ACCESS_KEY", SECRET)
}

const OPEN: u8 = 0;
const STALLED: u8 = 1;
const CUT: u8 = 2;

/// TCP proxy for fault injection. It runs until the test process exits.
pub struct FaultProxy {
    /// The address that the proxy listens on.
    pub address: SocketAddr,
    state: Arc<AtomicU8>,
}

impl FaultProxy {
    /// Starts a proxy to `server`.
    ///
    /// # Panics
    /// Panics if no port can be bound.
    #[must_use]
    pub fn to(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("the listener has an address");
        let state = Arc::new(AtomicU8::new(OPEN));
        let shared_state = state.clone();
        thread::spawn(move || {
            for downstream in listener.incoming().map_while(Result::ok) {
                let Ok(upstream) = TcpStream::connect(server) else { continue };
                for (from, to) in [(&downstream, &upstream), (&upstream, &downstream)] {
                    let (Ok(from), Ok(to)) = (from.try_clone(), to.try_clone()) else { continue };
                    let state = state.clone();
                    thread::spawn(move || forward(from, to, &state));
                }
            }
        });
        Self { address, state: shared_state }
    }

    /// Forwards all traffic.
    pub fn open(&self) {
        self.state.store(OPEN, Ordering::SeqCst);
    }

    /// Stops forwarding without closing any connection.
    pub fn stall(&self) {
        self.state.store(STALLED, Ordering::SeqCst);
    }

    /// Closes all current and future connections.
    pub fn cut(&self) {
        self.state.store(CUT, Ordering::SeqCst);
    }
}

/// Forwards bytes in one direction until either side closes or the proxy is cut.
fn forward(mut from: TcpStream, mut to: TcpStream, state: &AtomicU8) {
    let mut bytes = vec![0; 64 * 1024];
    // The timeout lets the loop notice when the proxy is cut.
    let _ = from.set_read_timeout(Some(Duration::from_millis(20)));
    loop {
        match state.load(Ordering::SeqCst) {
            OPEN => {}
            STALLED => {
                thread::park_timeout(Duration::from_millis(5));
                continue;
            }
            _ => break,
        }
        match from.read(&mut bytes) {
            Ok(0) => break,
            Ok(read) => {
                while state.load(Ordering::SeqCst) == STALLED {
                    thread::park_timeout(Duration::from_millis(5));
                }
                if to.write_all(&bytes[..read]).is_err() {
                    break;
                }
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {}
            Err(_) => break,
        }
    }
    // Propagate the close to both peers.
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}

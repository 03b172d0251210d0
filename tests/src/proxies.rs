//! Real proxies on loopback: HAProxy and Pulsar Proxy.

use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use crate::reference::BrokerAddresses;
use crate::{require, target, wait, workspace};

/// A running proxy. Killed when dropped.
pub struct Proxy(Child);

impl Proxy {
    /// Starts HAProxy with a `listen` section for each text, and returns their addresses. A text continues the `bind` line.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn haproxy<const N: usize>(sections: [&str; N]) -> (Self, [SocketAddr; N]) {
        let program = target().join("tools/bin/haproxy");
        require(&program, "haproxy");
        let addresses = [(); N].map(|()| crate::ports::free());
        let sections = addresses
            .iter()
            .zip(sections)
            .map(|(address, rest)| format!("listen p{}\nbind {address} {rest}\n", address.port()));
        let defaults =
            "global\nmaxconn 200\ndefaults\ntimeout connect 10s\ntimeout client 5m\ntimeout server 5m\n";
        let config = tempfile::NamedTempFile::new().expect("a file is created");
        std::fs::write(&config, defaults.to_owned() + &sections.collect::<String>())
            .expect("the configuration is written");
        let proxy = Self(
            Command::new(program).args(["-db", "-f"]).arg(config.path()).spawn().expect("HAProxy starts"),
        );
        for address in addresses {
            wait::until("HAProxy to listen", || TcpStream::connect(address));
        }
        (proxy, addresses)
    }

    /// Starts Pulsar Proxy in front of a broker, and returns its address.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn pulsar(broker: BrokerAddresses) -> (Self, SocketAddr) {
        let directory = target().join("pulsar/proxy");
        require(&directory.join("classpath"), "pulsar-proxy");
        let mut command = Command::new(workspace().join("tests/pulsar/proxy/start"));
        command.arg(directory).args([broker.pulsar.to_string(), broker.admin.to_string()]);
        let mut proxy = Self(command.stdout(Stdio::piped()).spawn().expect("the script starts"));
        let line = BufReader::new(proxy.0.stdout.take().expect("piped"))
            .lines()
            .next()
            .and_then(Result::ok)
            .expect("the proxy prints its address");
        let address = line.parse().expect("the script prints an address");
        wait::until("Pulsar Proxy to listen", || TcpStream::connect(address));
        (proxy, address)
    }

    /// Returns the process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

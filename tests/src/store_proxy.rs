//! A proxy in front of the S3 server that shows each request to a test, which can count, delay or drop it.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use crate::s3::{BUCKET, KEY, SECRET};
use crate::weir::Home;

/// Configures weir to keep its shared state on the S3 server at this address.
#[must_use]
pub fn share_state(home: Home, address: SocketAddr) -> Home {
    home.set(&format!("gateway.state=s3://{BUCKET}/state"))
        .set(&format!("gateway.state-endpoint=http://{address}"))
        .env("AWS_ACCESS_KEY_ID", KEY)
        .env("AWS_SECRET_ACCESS_KEY", SECRET)
}

/// Starts a proxy that runs until the process exits, and returns its address. `admit` gets each request line, as in
/// `PUT generations/…`. If it returns false, the connection is closed instead.
///
/// # Panics
/// Panics if no port can be bound.
pub fn start(server: SocketAddr, admit: impl Fn(&str) -> bool + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (address, admit) = (listener.local_addr().expect("the listener has an address"), Arc::new(admit));
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let Ok(server) = TcpStream::connect(server) else { continue };
            let admit = Arc::clone(&admit);
            thread::spawn(move || {
                // Either side may have closed its connection.
                let close = || [&client, &server].map(|it| it.shutdown(Shutdown::Both));
                thread::scope(|scope| {
                    scope.spawn(|| (io::copy(&mut &server, &mut &client), close()));
                    drop((forward(&client, &server, &*admit), close()));
                });
            });
        }
    });
    address
}

fn forward(client: &TcpStream, mut server: &TcpStream, admit: &dyn Fn(&str) -> bool) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let mut input = BufReader::new(client);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if input.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        if !admit(&head.lines().next().unwrap_or_default().replace(&format!("/{BUCKET}/state/"), "")) {
            return Ok(());
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        server.write_all(head.as_bytes())?;
        io::copy(&mut input.by_ref().take(length.unwrap_or(0)), &mut server)?;
    }
}

//! Stock RocketMQ clients, in `tests/java/Client.java` and `tests/go/main.go`, talked to by lines.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::python::Script;
use crate::rocketmq::Remoting;
use crate::wait;
use crate::weir::Weir;

/// The client that is written in Go, in the place of a version.
pub const GO: &str = "go";

/// The Python client, which wraps the C++ one, in the place of a version.
pub const PYTHON: &str = "python";

/// Starts a client of this version with its arguments; `make java` or `make go` brings it. `None`, said loudly, if it is
/// missing and may be.
///
/// # Panics
/// When it cannot be started.
#[must_use]
pub fn start(version: &str, arguments: &[&str]) -> Option<Script> {
    if version == PYTHON {
        return crate::python::start("rocketmq_client.py", arguments);
    }
    if version == GO {
        let client = crate::target().join("go/client");
        let there = crate::is_there(&client, "go");
        return there.then(|| {
            let mut command = Command::new(client);
            command.args(arguments);
            Script::spawn("the client in Go", command)
        });
    }
    start_java(version, "Client", arguments)
}

/// Starts a class or a source file with the Java client of this version; `None` as for [`start`].
#[must_use]
pub fn start_java(version: &str, main: &str, arguments: &[&str]) -> Option<Script> {
    let folder = crate::target().join("java").join(version);
    if !crate::is_there(&folder.join(".ready"), "java") {
        return None;
    }
    let mut command = Command::new("java");
    // Small and quick to start: a test runs several. Their logs go beside what they are made of.
    command
        .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx128m"])
        // 4.2.0 reaches into what later Javas close.
        .arg("--add-opens=java.base/java.nio=ALL-UNNAMED")
        .arg(format!("-Duser.home={}", folder.display()))
        .arg("-cp")
        .arg(class_path(&folder))
        .arg(main)
        .args(arguments);
    Some(Script::spawn(&format!("the client of {version}"), command))
}

/// What a client is made of: its own class, and the jars beside it.
pub(crate) fn class_path(folder: &Path) -> String {
    format!("{0}/classes:{0}/*", folder.display())
}

/// A message as a consumer says it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Received {
    /// Its body, a text.
    pub body: String,
    /// Its tag.
    pub tag: String,
    /// Its queue.
    pub queue: u32,
    /// Its offset there.
    pub offset: u64,
}

/// Where clients find a name server.
pub trait NameServer {
    /// Its address.
    fn name_server(&self) -> SocketAddr;
}

impl NameServer for Weir {
    fn name_server(&self) -> SocketAddr {
        self.rocketmq.expect("RocketMQ is served")
    }
}

/// Sends lines of tag, body and properties, and gives back what was said of them.
///
/// # Panics
/// When the producer fails.
#[track_caller]
#[must_use]
pub fn produce(
    at: &impl NameServer,
    version: &str,
    topic: &str,
    how: &str,
    lines: &[String],
) -> Option<Vec<String>> {
    let mut producer = start(version, &["produce", &at.name_server().to_string(), topic, how])?;
    lines.iter().for_each(|line| producer.send(line));
    producer.end_input();
    let mut said = Vec::new();
    loop {
        match producer.line() {
            Some(line) if line == "done" => return Some(said),
            Some(line) => said.push(line),
            None => panic!("the producer of {version} ended after {said:?}"),
        }
    }
}

/// A consumer that is ready.
///
/// # Panics
/// When it does not start.
#[track_caller]
#[must_use]
pub fn consume(at: &impl NameServer, version: &str, arguments: &[&str]) -> Option<Script> {
    let name_server = at.name_server().to_string();
    let arguments: Vec<&str> = ["consume", &name_server].iter().chain(arguments).copied().collect();
    let consumer = start(version, &arguments)?;
    assert_eq!(consumer.line().as_deref(), Some("ready"));
    Some(consumer)
}

/// What RocketMQ's own admin tool prints; `None`, said loudly, if it is missing and may be.
///
/// # Panics
/// When it cannot be run.
#[must_use]
pub fn admin_tool(at: &impl NameServer, arguments: &[&str]) -> Option<String> {
    let jars = crate::target().join("rocketmq/5.4.0");
    if !crate::is_there(&jars.join(".ready"), "rocketmq") {
        return None;
    }
    // It looks for the file that says what it logs.
    let home = tempfile::tempdir().expect("a folder for the tool");
    let configuration = home.path().join("conf");
    std::fs::create_dir(&configuration).expect("an empty folder");
    let nothing = "<configuration><root level=\"OFF\"/></configuration>";
    std::fs::write(configuration.join("logback_tools.xml"), nothing).expect("a new file");
    let output = Command::new("java")
        .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx128m"])
        .arg(format!("-Drocketmq.home.dir={}", home.path().display()))
        .arg(format!("-Duser.home={}", home.path().display()))
        .arg("-cp")
        .arg(jars.join("*"))
        .arg("org.apache.rocketmq.tools.command.MQAdminStartup")
        .args(arguments)
        .args(["-n", &at.name_server().to_string()])
        .output()
        .expect("Java runs");
    // It says there what was refused, and goes on.
    let said = [output.stdout, output.stderr].concat();
    Some(String::from_utf8_lossy(&said).into_owned())
}

/// The next message that a consumer gets.
///
/// # Panics
/// When none comes in time.
#[track_caller]
#[must_use]
pub fn receive(consumer: &Script) -> Received {
    let line = consumer.line().expect("it goes on");
    let parts: Vec<&str> = line.split('\t').collect();
    let [body, tag, queue, offset] = parts[..] else { panic!("no message: {line:?}") };
    Received {
        body: body.to_owned(),
        tag: tag.to_owned(),
        queue: queue.parse().expect("a number"),
        offset: offset.parse().expect("a number"),
    }
}

/// The next `n` of them, in the order of their bodies.
///
/// # Panics
/// When one does not come in time.
#[track_caller]
#[must_use]
pub fn receive_all(consumer: &Script, n: usize) -> Vec<Received> {
    let mut received: Vec<Received> = (0..n).map(|_| receive(consumer)).collect();
    received.sort();
    received
}

/// For each number a line to be sent: `TagA` for even ones, `TagB` for odd ones, and a property `n`.
#[must_use]
pub fn lines(numbers: std::ops::Range<u32>) -> Vec<String> {
    numbers.map(|n| format!("Tag{}\tmessage {n:03}\tn={n}", if n % 2 == 0 { "A" } else { "B" })).collect()
}

/// The bodies of those lines.
#[must_use]
pub fn bodies(numbers: impl Iterator<Item = u32>) -> Vec<String> {
    numbers.map(|n| format!("message {n:03}")).collect()
}

/// Compares what was received with the numbers that were sent.
///
/// # Panics
/// When they differ.
#[track_caller]
pub fn check_bodies(received: &[Received], expected: impl Iterator<Item = u32>) {
    let found: Vec<String> = received.iter().map(|message| message.body.clone()).collect();
    assert_eq!(found, bodies(expected));
}

/// Waits until a group has committed that it is through with all there is of a topic: a consumer says a message a moment
/// before its listener says yes to it.
///
/// # Panics
/// When that does not come in time.
#[track_caller]
pub fn until_passed(weir: &Weir, group: &str, topic: &str) {
    let mut connection = Remoting::connect(weir.rocketmq.expect("it serves RocketMQ"));
    // GET_MAX_OFFSET less QUERY_CONSUMER_OFFSET, over all queues.
    let queue = |id: u32| json!({ "topic": topic, "queueId": id.to_string(), "consumerGroup": group });
    let mut ask = |code, id| connection.ask(code, &queue(id), b"").number("offset");
    let mut lag = || (0..4).map(|id| ask(30, id) - ask(14, id)).sum::<i64>();
    wait::until("the group to have passed all", || match lag() {
        0 => Ok(()),
        lag => Err(lag),
    });
}

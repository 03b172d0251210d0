//! weir and RocketMQ's own filter server (4.2.0) beside one broker: the same topic, the same pulls, and a filter that
//! passes a tenth, as a component here and as Java source there. Then the same messages in weir's own broker, also by an
//! SQL92 expression, as RocketMQ's broker takes it; and how soon another version of a class judges.
//!
//! Rounds take them in turn; the first, in which the JVM learns, does not count. Rates are medians of rounds, CPU
//! seconds are of all of them, the server's own, for a million messages that it looked at.
//!
//! Run by `make bench-rocketmq`; exits with 1 when a bar is not held, after all has been printed.

use std::io::{BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::ExitCode;
use std::thread;
use std::time::Instant;

use base64::Engine as _;
use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::cluster::Cluster;
use weir_tests::java::NameServer;
use weir_tests::rocketmq::{Remoting, Response, frame, record};
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};

const ROUNDS: usize = 8;
const QUEUES: i64 = 4;
/// Of each queue, in batches.
const BATCHES: usize = 200;
const BATCH: usize = 500;

/// weir's processor time for a million messages over that of RocketMQ's filter server, at most.
const BAR: f64 = 0.1;
/// Messages that weir's own broker looks at in a second over what RocketMQ's filter server does, at least.
const EMBEDDED_BAR: f64 = 10.0;
/// The same over what RocketMQ's broker does, both by an SQL92 expression.
const SQL_BAR: f64 = 3.0;

/// From sending another version of a class to the first message that it has judged: milliseconds at most, and how often it
/// is tried.
const CHANGE_BAR: f64 = 250.0;
const CHANGES: u64 = 9;

/// Says of these messages what the class does.
const EXPRESSION: &str = "region = 'us-west' AND priority = '7'";

/// The same as the component `urgent-west`.
const SOURCE: &str = r#"package demo;
import org.apache.rocketmq.common.filter.FilterContext;
import org.apache.rocketmq.common.filter.MessageFilter;
import org.apache.rocketmq.common.message.MessageExt;
public class UrgentWest implements MessageFilter {
    public boolean match(MessageExt message, FilterContext context) {
        String priority = message.getProperty("priority");
        return "us-west".equals(message.getProperty("region")) && priority != null && Integer.parseInt(priority) > 3;
    }
}
"#;

/// What a pull names as its filter.
#[derive(Clone, Copy)]
enum By {
    Class,
    Expression,
}

/// Whoever filters, as this bench sees it.
struct Server {
    name: &'static str,
    by: By,
    address: SocketAddr,
    process: u32,
    /// Messages a second, a round each.
    rates: Vec<f64>,
    /// Seconds of processor time, of all rounds that count.
    cpu: f64,
}

impl Server {
    fn new(name: &'static str, address: SocketAddr, process: u32, body: &[u8]) -> Self {
        let fields = json!({
            "consumerGroup": "G", "topic": "T", "className": "demo.UrgentWest", "classCRC": "1",
        });
        let registered = Remoting::connect(address).ask(302, &fields, body);
        assert_eq!(registered.code, 0, "{name}: {registered:?}");
        Self { by: By::Class, ..Self::by_expression(name, address, process) }
    }

    fn by_expression(name: &'static str, address: SocketAddr, process: u32) -> Self {
        Self { name, by: By::Expression, address, process, rates: Vec::new(), cpu: 0.0 }
    }

    /// Has it look at all messages, each queue over a connection of its own.
    fn scan(&mut self, counts: bool) {
        let (begun, cpu) = (Instant::now(), weir_tests::process::cpu(self.process));
        let (address, by) = (self.address, self.by);
        let passed: usize = thread::scope(|scope| {
            let queues: Vec<_> =
                (0..QUEUES).map(|queue| scope.spawn(move || pull_all(address, queue, by))).collect();
            queues.into_iter().map(|queue| queue.join().expect("a queue is pulled")).sum()
        });
        assert_eq!(passed, total() / 10, "{}: a tenth passes", self.name);
        if counts {
            self.rates.push(float(total()) / begun.elapsed().as_secs_f64());
            self.cpu += weir_tests::process::cpu(self.process) - cpu;
        }
    }

    fn rate(&mut self) -> f64 {
        self.rates.sort_by(f64::total_cmp);
        self.rates[self.rates.len() / 2]
    }

    fn cpu_of_a_million(&self) -> f64 {
        self.cpu * 1e6 / float(total() * self.rates.len())
    }
}

fn total() -> usize {
    usize::try_from(QUEUES).expect("a few") * BATCHES * BATCH
}

#[expect(clippy::cast_precision_loss, reason = "a bench is short")]
fn float(n: usize) -> f64 {
    n as f64
}

/// Pulls a queue from its first message to its last; how many came. Costs next to nothing itself, as what is measured is the
/// server: of one request only the offset changes, and of an answer only the next one is looked for.
fn pull_all(server: SocketAddr, queue: i64, by: By) -> usize {
    /// As many digits as any offset has.
    const OFFSET: &str = "00000000000000000000";
    const NEXT: &str = "\"nextBeginOffset\":\"";
    let end = i64::try_from(BATCHES * BATCH).expect("a few");
    let header = json!({
        "code": 11, "flag": 0, "language": "JAVA", "opaque": 1, "version": 401, "extFields": pulling(queue, OFFSET, by),
    });
    let header = header.to_string();
    let mut request = frame(header.as_bytes(), b"");
    // Behind both lengths.
    let place = 8 + header.find(OFFSET).expect("it was just put there");
    let mut socket = BufReader::with_capacity(1 << 18, TcpStream::connect(server).expect("somebody listens"));
    socket.get_ref().set_nodelay(true).expect("a socket");
    let (mut next, mut passed, mut answer) = (0, 0, Vec::new());
    while next < end {
        request[place..place + OFFSET.len()].copy_from_slice(format!("{next:020}").as_bytes());
        socket.get_mut().write_all(&request).expect("the server reads");
        let mut size = [0; 4];
        socket.read_exact(&mut size).expect("it answers");
        answer.resize(u32::from_be_bytes(size) as usize, 0);
        socket.read_exact(&mut answer).expect("the whole answer");
        let body = 4 + u32::from_be_bytes([0, answer[1], answer[2], answer[3]]) as usize;
        let (header, mut rest) = answer.split_at(body);
        let header = str::from_utf8(&header[4..]).expect("JSON");
        let told = header.split_once(NEXT).and_then(|(_, rest)| rest.split_once('"')?.0.parse().ok());
        next = told.unwrap_or_else(|| panic!("{header}"));
        while let Some(size) = rest.first_chunk() {
            rest = &rest[u32::from_be_bytes(*size) as usize..];
            passed += 1;
        }
    }
    passed
}

/// The fields of a pull.
fn pulling(queue: i64, from: &str, by: By) -> Value {
    let mut fields = json!({
        "consumerGroup": "G", "topic": "T", "queueId": queue.to_string(), "queueOffset": from,
        "maxMsgNums": "32", "sysFlag": "10", "commitOffset": "0", "suspendTimeoutMillis": "15000", "subVersion": "0",
    });
    if let By::Expression = by {
        fields["consumerGroup"] = json!("E");
        // May wait; brings its subscription.
        fields["sysFlag"] = json!("6");
        fields["subscription"] = json!(EXPRESSION);
        fields["expressionType"] = json!("SQL92");
    }
    fields
}

fn pull(connection: &mut Remoting, queue: i64, from: i64, by: By) -> Response {
    let pulled = connection.ask(11, &pulling(queue, &from.to_string(), by), b"");
    assert!([0, 20].contains(&pulled.code), "{pulled:?}");
    pulled
}

/// Sends another version of the class, of which each has bytes that nobody has seen, and pulls until it has judged the
/// first message; how long that took, in milliseconds.
fn change(server: SocketAddr, component: &[u8]) -> f64 {
    let mut connection = Remoting::connect(server);
    let mut register = |artifact: &[u8]| {
        let fields =
            json!({ "consumerGroup": "G", "topic": "T", "className": "demo.UrgentWest", "classCRC": "1" });
        let registered =
            connection.ask(302, &fields, base64::prelude::BASE64_STANDARD.encode(artifact).as_bytes());
        assert_eq!(registered.code, 0, "{registered:?}");
    };
    let accepting = artifacts::accepting("demo.UrgentWest");
    let mut pulling = Remoting::connect(server);
    // One version passes the first message and the eleventh, the other one all.
    let mut second_passes = || {
        let pulled = pull(&mut pulling, 0, 1, By::Class);
        pulled.body.get(20..28).is_some_and(|offset| offset == 1_i64.to_be_bytes())
    };
    let mut times: Vec<f64> = (0..CHANGES)
        .map(|salt| {
            register(&artifacts::salted(component, salt));
            assert!(!second_passes(), "it is rejected");
            let begun = Instant::now();
            register(&artifacts::salted(&accepting, salt));
            while !second_passes() {}
            begun.elapsed().as_secs_f64() * 1e3
        })
        .collect();
    times.sort_by(f64::total_cmp);
    times[times.len() / 2]
}

/// Publishes all messages, of 100 bytes each.
fn publish(broker: SocketAddr) {
    let mut connection = Remoting::connect(broker);
    let topic = json!({
        "topic": "T", "defaultTopic": "TBW102", "readQueueNums": QUEUES.to_string(),
        "writeQueueNums": QUEUES.to_string(), "perm": "6", "topicFilterType": "SINGLE_TAG", "topicSysFlag": "0",
        "order": "false",
    });
    assert_eq!(connection.ask(17, &topic, b"").code, 0);
    let batch: Vec<u8> = (0..BATCH)
        .flat_map(|n| {
            let region = if n % 10 == 0 { "us-west" } else { "eu-west" };
            record(&[b'x'; 100], &format!("region\u{1}{region}\u{2}priority\u{1}7\u{2}"))
        })
        .collect();
    for n in 0..BATCHES {
        for queue in 0..QUEUES {
            let fields = json!({
                "a": "producers", "b": "T", "c": "TBW102", "d": "4", "e": queue.to_string(), "f": "0", "g": "1",
                "h": "0", "i": "WAIT\u{1}true\u{2}", "j": "0", "k": "false", "m": "true",
            });
            let sent = connection.ask(320, &fields, &batch);
            assert_eq!(sent.code, 0, "batch {n}: {sent:?}");
        }
    }
}

/// The filter servers that the name server knows, once there are two.
fn filter_servers(cluster: &mut Cluster) -> Vec<SocketAddr> {
    until("both filter servers in the route", || {
        // The broker tells of them when there is a new topic.
        cluster.tell();
        let route = Remoting::connect(cluster.name_server()).ask(105, &json!({ "topic": "T" }), b"");
        let text = String::from_utf8_lossy(&route.body).into_owned();
        let table =
            text.split("\"filterServerTable\":{").nth(1).and_then(|rest| rest.split(['[', ']']).nth(1));
        let found = table.unwrap_or_default().split(',').filter_map(|one| one.trim_matches('"').parse().ok());
        let found: Vec<SocketAddr> = found.collect();
        if found.len() == 2 { Ok(found) } else { Err(text) }
    })
}

fn beside(cluster: &Cluster) -> (Weir, SocketAddr) {
    let free = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a free port");
    let weir = Home::new()
        .set(&format!("gateway.rocketmq-name-servers=['{}']", cluster.name_server()))
        .set("listen.rocketmq-name-server=")
        .set(&format!("listen.rocketmq-filter-server={free}"))
        .start();
    (weir, free)
}

#[expect(clippy::print_stdout, reason = "a benchmark's table is what it is run for")]
fn main() -> ExitCode {
    // Without them, `is_there` has said so.
    let Some(artifact) = artifacts::read("urgent-west", Form::Component) else { return ExitCode::SUCCESS };
    let component = base64::prelude::BASE64_STANDARD.encode(&artifact);
    let Some(mut cluster) = Cluster::start_with("4.2.0", &["-Xms1g", "-Xmx1g"]) else {
        return ExitCode::SUCCESS;
    };
    publish(cluster.broker);
    cluster.start_filter_server();
    let (weir, at) = beside(&cluster);
    let of_rocketmq = filter_servers(&mut cluster).into_iter().find(|address| *address != at);
    let of_rocketmq = of_rocketmq.expect("RocketMQ's own is there");
    let embedded = Home::new().start();
    let broker = embedded_broker(&embedded);
    publish(broker);

    let [of_broker, process] = cluster.processes();
    let mut servers = [
        Server::new("RocketMQ's filter server", of_rocketmq, process, SOURCE.as_bytes()),
        Server::new("weir as filter server", at, weir.pid(), component.as_bytes()),
        Server::new("weir's own broker", broker, embedded.pid(), component.as_bytes()),
        Server::by_expression("RocketMQ's broker, SQL92", cluster.broker, of_broker),
        Server::by_expression("weir's own broker, SQL92", broker, embedded.pid()),
    ];
    for round in 0..=ROUNDS {
        for server in &mut servers {
            server.scan(round > 0);
        }
    }

    println!("{} messages of 100 B, of which a tenth passes; {ROUNDS} rounds\n", total());
    println!("{:<28}{:>18}{:>18}", "", "scanned a second", "CPU s a million");
    for server in &mut servers {
        let (rate, cpu) = (server.rate(), server.cpu_of_a_million());
        println!("{:<28}{rate:>18.0}{cpu:>18.2}", server.name);
    }
    let [theirs, ours, own, their_sql, own_sql] = &mut servers;
    let (cpu, rate) = (ours.cpu_of_a_million() / theirs.cpu_of_a_million(), own.rate() / theirs.rate());
    let said = |held: bool| if held { "held" } else { "NOT HELD" };
    let sql = own_sql.rate() / their_sql.rate();
    let changed = [at, broker].map(|server| change(server, &artifact));
    let held =
        [cpu <= BAR, rate >= EMBEDDED_BAR, sql >= SQL_BAR, changed.iter().all(|took| *took <= CHANGE_BAR)];
    println!("\nCPU beside the broker {cpu:.2}x  bar {BAR}x {}", said(held[0]));
    println!("scanned a second in weir's own broker {rate:.1}x  bar {EMBEDDED_BAR}x {}", said(held[1]));
    println!("… by an SQL92 expression {sql:.1}x  bar {SQL_BAR}x {}", said(held[2]));
    let [beside, own] = changed;
    println!(
        "from another version to the first message judged: {beside:.0} ms beside the broker, {own:.0} ms in weir's own; \
         bar {CHANGE_BAR} ms {}",
        said(held[3])
    );
    if held == [true; 4] { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Where the broker of a weir is: its name server says.
fn embedded_broker(weir: &Weir) -> SocketAddr {
    let route = Remoting::connect(weir.name_server()).ask(105, &json!({ "topic": "TBW102" }), b"").json();
    route["brokerDatas"][0]["brokerAddrs"]["0"]
        .as_str()
        .and_then(|text| text.parse().ok())
        .expect("an address")
}

//! Benchmark of weir against RocketMQ's filter server (4.2.0).
//!
//! Both serve as filter servers for one broker, with the same topic and the same pull requests. The filter
//! passes one message in ten. Both compile it from the same Java source, and weir also runs a Rust component. The
//! benchmark also scans the same messages in weir's embedded broker, compares SQL92 filtering with RocketMQ's broker, and
//! measures how soon a new version of a class takes effect. In a second topic, both filter servers parse each body with
//! fastjson, and a binding for all consumers is compared with a class filter, each with the broker's CPU time.
//!
//! Rounds alternate between the servers. The first round warms up the JVM and is not counted. Rates are
//! medians over the rounds. CPU time is the server's own over all counted rounds, per million scanned
//! messages.
//!
//! Run with `make bench-rocketmq`. Prints all results, then exits with 1 if a target was missed.

use std::io::{BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, ExitCode};
use std::thread;
use std::time::Instant;

use base64::Engine as _;
use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::cluster::Cluster;
use weir_tests::java::{NameServer, compiler};
use weir_tests::projects::succeeded;
use weir_tests::rocketmq::{Remoting, Response, broker_of, frame, record};
use weir_tests::security::setting;
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};

const ROUNDS: usize = 8;
const QUEUES: i64 = 4;
const BATCH: usize = 500;

/// Maximum ratio of weir's CPU time to that of RocketMQ's filter server.
const CPU_TARGET: f64 = 0.1;
/// The same with the Java source.
const JAVA_CPU_TARGET: f64 = 0.5;
/// The same with a source that parses the body.
const JAVA_BODY_CPU_TARGET: f64 = 0.5;
/// Maximum ratio of the CPU time for a binding for all consumers to that for a class filter.
const BINDING_CPU_TARGET: f64 = 2.0;
/// Maximum memory of one instance of the Java filter, in MiB.
const JAVA_MEMORY_TARGET: f64 = 10.0;
/// Maximum ratio of the time from an upload of source until it is active, to the time of javac alone.
const JAVA_BUILD_TARGET: f64 = 5.0;
/// Minimum ratio of the scan rate of weir's embedded broker to that of RocketMQ's filter server.
const EMBEDDED_TARGET: f64 = 10.0;
/// Minimum ratio of weir's SQL92 scan rate to that of RocketMQ's broker.
const SQL_TARGET: f64 = 3.0;

/// Maximum time from uploading a new class version to its first evaluated message, in milliseconds. The
/// median of `UPDATES` uploads is compared with it.
const UPDATE_TARGET_MS: f64 = 250.0;
const UPDATES: u64 = 9;

/// SQL92 expression that selects the same test messages as the filter class.
const EXPRESSION: &str = "region = 'us-west' AND priority = '7'";

/// Java equivalent of the `urgent-west` component.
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

/// The same condition on two fields of a JSON body.
const BODY_SOURCE: &str = r#"package demo;
import com.alibaba.fastjson.JSON;
import com.alibaba.fastjson.JSONObject;
import java.nio.charset.StandardCharsets;
import org.apache.rocketmq.common.filter.FilterContext;
import org.apache.rocketmq.common.filter.MessageFilter;
import org.apache.rocketmq.common.message.MessageExt;
public class UrgentOrders implements MessageFilter {
    public boolean match(MessageExt message, FilterContext context) {
        JSONObject order = JSON.parseObject(new String(message.getBody(), StandardCharsets.UTF_8));
        return order.getIntValue("priority") > 3 && "us-west".equals(order.getString("region"));
    }
}
"#;

/// A backlog, and the class that filters it.
#[derive(Clone, Copy)]
struct Topic {
    name: &'static str,
    class: &'static str,
    /// Batches per queue.
    batches: usize,
    /// Returns the body of a message from this region.
    body: fn(&str) -> Vec<u8>,
}

const PLAIN: Topic = Topic { name: "T", class: "demo.UrgentWest", batches: 200, body: |_| vec![b'x'; 100] };
const ORDERS: Topic = Topic { name: "Orders", class: "demo.UrgentOrders", batches: 50, body: order };

impl Topic {
    fn total(self) -> usize {
        usize::try_from(QUEUES).expect("the queue count fits in usize") * self.batches * BATCH
    }
}

/// Returns 580 bytes of JSON.
fn order(region: &str) -> Vec<u8> {
    let item = |n: u32| json!({ "sku": format!("SKU-1000{n}"), "name": "Garden chair, green", "quantity": n, "price": 19.99 });
    let mut order = json!({
        "id": "0b6f3c1e-8a52-4d7b-9c34-5e1f2a7d9b80", "region": region, "priority": 7, "created": 1_735_689_600_000_u64,
        "customer": { "name": "Ada Lovelace", "email": "ada@example.com", "street": "12 St James's Square", "tier": "gold" },
        "items": [item(1), item(2), item(3)], "gift": false, "note": "",
    });
    order["note"] = "x".repeat(580 - order.to_string().len()).into();
    order.to_string().into()
}

/// The kind of filter that a pull request uses.
#[derive(Clone, Copy)]
enum FilterKind {
    Class,
    Expression,
    /// The consumer asks for all messages, and its group has a binding.
    Binding,
}

/// A filtering server under test.
struct Server {
    name: &'static str,
    topic: Topic,
    filter_kind: FilterKind,
    address: SocketAddr,
    /// Those whose CPU time counts.
    processes: Vec<u32>,
    /// Messages per second in each round.
    rates: Vec<f64>,
    /// CPU seconds over all counted rounds.
    cpu: f64,
}

impl Server {
    fn new(name: &'static str, address: SocketAddr, process: u32, topic: Topic, body: &[u8]) -> Self {
        upload(address, topic, body);
        Self { topic, filter_kind: FilterKind::Class, ..Self::by_expression(name, address, process) }
    }

    fn by_expression(name: &'static str, address: SocketAddr, process: u32) -> Self {
        Self {
            name,
            topic: PLAIN,
            filter_kind: FilterKind::Expression,
            address,
            processes: vec![process],
            rates: Vec::new(),
            cpu: 0.0,
        }
    }

    fn with_broker(mut self, broker: u32) -> Self {
        self.processes.push(broker);
        self
    }

    fn cpu_so_far(&self) -> f64 {
        self.processes.iter().map(|process| weir_tests::process::cpu(*process)).sum()
    }

    /// Scans all messages, with one connection per queue.
    fn scan(&mut self, counted: bool) {
        let (start, cpu) = (Instant::now(), self.cpu_so_far());
        let Self { address, topic, filter_kind, .. } = *self;
        let passed: usize = thread::scope(|scope| {
            let queues: Vec<_> = (0..QUEUES)
                .map(|queue| scope.spawn(move || pull_all(address, topic, queue, filter_kind)))
                .collect();
            queues.into_iter().map(|queue| queue.join().expect("the pull thread succeeds")).sum()
        });
        assert_eq!(passed, topic.total() / 10, "{}: one message in ten should pass", self.name);
        if counted {
            self.rates.push(float(topic.total()) / start.elapsed().as_secs_f64());
            self.cpu += self.cpu_so_far() - cpu;
        }
    }

    fn rate(&mut self) -> f64 {
        self.rates.sort_by(f64::total_cmp);
        self.rates[self.rates.len() / 2]
    }

    fn cpu_per_million(&self) -> f64 {
        self.cpu * 1e6 / float(self.topic.total() * self.rates.len())
    }
}

/// Uploads a class filter, and waits until it is active.
fn upload(server: SocketAddr, topic: Topic, body: &[u8]) {
    let fields =
        json!({ "consumerGroup": "G", "topic": topic.name, "className": topic.class, "classCRC": "1" });
    let mut connection = Remoting::connect(server);
    until("the class to be compiled", || match connection.request(302, &fields, body) {
        registered if registered.code == 0 => Ok(()),
        refused => Err(refused.remark),
    });
}

/// Returns the median seconds that javac takes for the source, and that weir takes to make it active.
fn measure_builds(server: SocketAddr) -> [f64; 2] {
    let directory = tempfile::tempdir().expect("the directory is created");
    let file = directory.path().join("UrgentWest.java");
    let jars = weir_tests::target().join("rocketmq/4.2.0/*");
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..5 {
        // Another constant gives another component, which is in no cache.
        let source = SOURCE.replace("> 3", &format!("> {}", 100 + round));
        std::fs::write(&file, &source).expect("the source is written");
        let start = Instant::now();
        let javac = Command::new("javac").args(["-proc:none", "-cp"]).arg(&jars).arg(&file).status();
        assert!(javac.expect("javac starts").success());
        times[0].push(start.elapsed().as_secs_f64());
        let start = Instant::now();
        upload(server, PLAIN, source.as_bytes());
        times[1].push(start.elapsed().as_secs_f64());
    }
    times.map(|mut times| {
        times.sort_by(f64::total_cmp);
        times[times.len() / 2]
    })
}

/// Returns the MiB of one instance of the filter.
fn instance_memory(weir: &Weir) -> f64 {
    let extension = weir.get("/weir/v1/extensions/demo.UrgentWest?scope=T@G");
    let value = |name: &str| extension["counts"][name].as_f64().expect("the extension has the count");
    value("memory") / value("instances") / f64::from(1 << 20)
}

#[expect(clippy::cast_precision_loss, reason = "benchmark counts are small")]
fn float(n: usize) -> f64 {
    n as f64
}

/// Pulls a queue from start to end and returns the number of messages received.
///
/// To keep client overhead out of the measurement, it reuses one request, patching only the offset, and
/// parses only the next offset from each response header.
fn pull_all(server: SocketAddr, topic: Topic, queue: i64, filter_kind: FilterKind) -> usize {
    /// Offset placeholder, wide enough for any offset.
    const OFFSET: &str = "00000000000000000000";
    const NEXT: &str = "\"nextBeginOffset\":\"";
    let end = i64::try_from(topic.batches * BATCH).expect("the message count fits in i64");
    let header = json!({
        "code": 11, "flag": 0, "language": "JAVA", "opaque": 1, "version": 401, "extFields": pull_fields(topic, queue, OFFSET, filter_kind),
    });
    let header = header.to_string();
    let mut request = frame(header.as_bytes(), b"");
    // The header follows the two length fields.
    let offset_position = 8 + header.find(OFFSET).expect("the header contains the placeholder");
    let mut socket =
        BufReader::with_capacity(1 << 18, TcpStream::connect(server).expect("the server is listening"));
    socket.get_ref().set_nodelay(true).expect("TCP_NODELAY can be set");
    let (mut next, mut passed, mut response) = (0, 0, Vec::new());
    while next < end {
        request[offset_position..offset_position + OFFSET.len()]
            .copy_from_slice(format!("{next:020}").as_bytes());
        socket.get_mut().write_all(&request).expect("the request is sent");
        let mut size = [0; 4];
        socket.read_exact(&mut size).expect("the server responds");
        response.resize(u32::from_be_bytes(size) as usize, 0);
        socket.read_exact(&mut response).expect("the response is complete");
        let body = 4 + u32::from_be_bytes([0, response[1], response[2], response[3]]) as usize;
        let (header, mut rest) = response.split_at(body);
        let header = str::from_utf8(&header[4..]).expect("JSON");
        let parsed = header.split_once(NEXT).and_then(|(_, rest)| rest.split_once('"')?.0.parse().ok());
        next = parsed.unwrap_or_else(|| panic!("{header}"));
        while let Some(size) = rest.first_chunk() {
            rest = &rest[u32::from_be_bytes(*size) as usize..];
            passed += 1;
        }
    }
    passed
}

/// Builds the header fields of a pull request.
fn pull_fields(topic: Topic, queue: i64, from: &str, filter_kind: FilterKind) -> Value {
    let mut fields = json!({
        "consumerGroup": "G", "topic": topic.name, "queueId": queue.to_string(), "queueOffset": from,
        "maxMsgNums": "32", "sysFlag": "10", "commitOffset": "0", "suspendTimeoutMillis": "15000", "subVersion": "0",
    });
    if let FilterKind::Expression = filter_kind {
        fields["consumerGroup"] = json!("E");
        // Flags: the broker may suspend the pull, and the request carries its subscription.
        fields["sysFlag"] = json!("6");
        fields["subscription"] = json!(EXPRESSION);
        fields["expressionType"] = json!("SQL92");
    }
    if let FilterKind::Binding = filter_kind {
        fields["consumerGroup"] = json!("B");
        fields["sysFlag"] = json!("6");
        fields["subscription"] = json!("*");
    }
    fields
}

fn pull(connection: &mut Remoting, queue: i64, from: i64, filter_kind: FilterKind) -> Response {
    let pulled = connection.request(11, &pull_fields(PLAIN, queue, &from.to_string(), filter_kind), b"");
    assert!([0, 20].contains(&pulled.code), "{pulled:?}");
    pulled
}

/// Returns the median time in milliseconds from uploading a new class version until it has evaluated a
/// message. Every upload has unique bytes, so none is found in the compile cache.
fn measure_update(server: SocketAddr, component: &[u8]) -> f64 {
    let register =
        |artifact: &[u8]| upload(server, PLAIN, base64::prelude::BASE64_STANDARD.encode(artifact).as_bytes());
    let accepting = artifacts::accepting("demo.UrgentWest");
    let mut pull_connection = Remoting::connect(server);
    // One version passes every tenth message, starting with the first. The other passes all messages.
    let mut second_passes = || {
        let pulled = pull(&mut pull_connection, 0, 1, FilterKind::Class);
        pulled.body.get(20..28).is_some_and(|offset| offset == 1_i64.to_be_bytes())
    };
    let mut times: Vec<f64> = (0..UPDATES)
        .map(|salt| {
            register(&artifacts::salted(component, salt));
            assert!(!second_passes(), "the second message should be filtered out");
            let start = Instant::now();
            register(&artifacts::salted(&accepting, salt));
            while !second_passes() {}
            start.elapsed().as_secs_f64() * 1e3
        })
        .collect();
    times.sort_by(f64::total_cmp);
    times[times.len() / 2]
}

/// Creates a topic with its backlog.
fn publish(broker: SocketAddr, topic: Topic) {
    let mut connection = Remoting::connect(broker);
    let settings = json!({
        "topic": topic.name, "defaultTopic": "TBW102", "readQueueNums": QUEUES.to_string(),
        "writeQueueNums": QUEUES.to_string(), "perm": "6", "topicFilterType": "SINGLE_TAG", "topicSysFlag": "0",
        "order": "false",
    });
    assert_eq!(connection.request(17, &settings, b"").code, 0);
    let batch: Vec<u8> = (0..BATCH)
        .flat_map(|n| {
            let region = if n % 10 == 0 { "us-west" } else { "eu-west" };
            record(&(topic.body)(region), &format!("region\u{1}{region}\u{2}priority\u{1}7\u{2}"))
        })
        .collect();
    for n in 0..topic.batches {
        for queue in 0..QUEUES {
            let fields = json!({
                "a": "producers", "b": topic.name, "c": "TBW102", "d": "4", "e": queue.to_string(), "f": "0", "g": "1",
                "h": "0", "i": "WAIT\u{1}true\u{2}", "j": "0", "k": "false", "m": "true",
            });
            let sent = connection.request(320, &fields, &batch);
            assert_eq!(sent.code, 0, "batch {n}: {sent:?}");
        }
    }
}

/// Waits until the name server lists three filter servers and returns their addresses.
fn filter_servers(cluster: &mut Cluster) -> Vec<SocketAddr> {
    until("all filter servers in the route", || {
        // The broker reports its filter servers when a topic is created.
        cluster.force_registration();
        let route = Remoting::connect(cluster.name_server()).request(105, &json!({ "topic": "T" }), b"");
        let text = String::from_utf8_lossy(&route.body).into_owned();
        let table =
            text.split("\"filterServerTable\":{").nth(1).and_then(|rest| rest.split(['[', ']']).nth(1));
        let found = table.unwrap_or_default().split(',').filter_map(|one| one.trim_matches('"').parse().ok());
        let found: Vec<SocketAddr> = found.collect();
        if found.len() == 3 { Ok(found) } else { Err(text) }
    })
}

fn start_as_filter_server(cluster: &Cluster) -> (Weir, SocketAddr) {
    let weir = Home::new()
        .set(&format!("gateway.rocketmq-name-servers=['{}']", cluster.name_server()))
        .set(&setting("rocketmq.java-compiler", compiler()))
        .start();
    let address = broker_of(weir.name_server(), "T");
    (weir, address)
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn main() -> ExitCode {
    let artifact = artifacts::read("urgent-west", Form::Component);
    let component = base64::prelude::BASE64_STANDARD.encode(&artifact);
    let mut cluster = Cluster::start_with("4.2.0", &["-Xms1g", "-Xmx1g"]);
    publish(cluster.broker, PLAIN);
    publish(cluster.broker, ORDERS);
    cluster.start_filter_server();
    let (weir, at) = start_as_filter_server(&cluster);
    let (java, java_at) = start_as_filter_server(&cluster);
    let rocketmq_address =
        filter_servers(&mut cluster).into_iter().find(|address| ![at, java_at].contains(address));
    let rocketmq_address = rocketmq_address.expect("RocketMQ's filter server is registered");
    let embedded = Home::new().start();
    let broker = embedded_broker(&embedded);
    publish(broker, PLAIN);

    let config = json!({ "expression": EXPRESSION }).to_string();
    succeeded(&weir.command(&[
        "filter",
        "bind",
        "--group",
        "Orders@B",
        "--all-consumers",
        "weir.Sql92",
        "--config",
        &config,
    ]));
    let binding = Server::by_expression("a binding, with the broker", at, weir.pid());
    let sql_class = format!("sql92:{EXPRESSION}");

    let [broker_pid, process] = cluster.pids();
    let mut servers = [
        Server::new("RocketMQ's filter server", rocketmq_address, process, PLAIN, SOURCE.as_bytes()),
        Server::new("weir as filter server, Java", java_at, java.pid(), PLAIN, SOURCE.as_bytes()),
        Server::new("weir as filter server, Rust", at, weir.pid(), PLAIN, component.as_bytes()),
        Server::new("weir's embedded broker", broker, embedded.pid(), PLAIN, component.as_bytes()),
        Server::by_expression("RocketMQ's broker, SQL92", cluster.broker, broker_pid),
        Server::by_expression("weir's broker, SQL92", broker, embedded.pid()),
        Server::new("RocketMQ's, with fastjson", rocketmq_address, process, ORDERS, BODY_SOURCE.as_bytes()),
        Server::new("weir, with fastjson", java_at, java.pid(), ORDERS, BODY_SOURCE.as_bytes()),
        Server::new("a class, with the broker", at, weir.pid(), ORDERS, sql_class.as_bytes())
            .with_broker(broker_pid),
        Server { topic: ORDERS, filter_kind: FilterKind::Binding, ..binding }.with_broker(broker_pid),
    ];
    for round in 0..=ROUNDS {
        for server in &mut servers {
            server.scan(round > 0);
        }
    }

    println!(
        "{} messages of 100 B, or {} of 580 B in the last four rows; 10% pass; {ROUNDS} rounds\n",
        PLAIN.total(),
        ORDERS.total()
    );
    println!("{:<28}{:>18}{:>18}", "", "scanned msg/s", "CPU s per 1M msg");
    for server in &mut servers {
        let (rate, cpu) = (server.rate(), server.cpu_per_million());
        println!("{:<28}{rate:>18.0}{cpu:>18.2}", server.name);
    }
    let [
        rocketmq_server,
        java_server,
        weir_server,
        weir_broker,
        rocketmq_sql,
        weir_sql,
        rocketmq_body,
        weir_body,
        class,
        binding,
    ] = &mut servers;
    let (cpu, rate) = (
        weir_server.cpu_per_million() / rocketmq_server.cpu_per_million(),
        weir_broker.rate() / rocketmq_server.rate(),
    );
    let outcome = |met: bool| if met { "met" } else { "MISSED" };
    let sql = weir_sql.rate() / rocketmq_sql.rate();
    let update_times = [at, broker].map(|server| measure_update(server, &artifact));
    let binding_cpu = binding.cpu_per_million() / class.cpu_per_million();
    let met = [
        cpu <= CPU_TARGET,
        rate >= EMBEDDED_TARGET,
        sql >= SQL_TARGET,
        update_times.iter().all(|took| *took <= UPDATE_TARGET_MS),
        binding_cpu <= BINDING_CPU_TARGET,
    ];
    println!("\nCPU time as filter server {cpu:.2}x  target {CPU_TARGET}x {}", outcome(met[0]));
    println!("scan rate of the embedded broker {rate:.1}x  target {EMBEDDED_TARGET}x {}", outcome(met[1]));
    println!("scan rate with SQL92 {sql:.1}x  target {SQL_TARGET}x {}", outcome(met[2]));
    println!("CPU time for a binding {binding_cpu:.2}x  target {BINDING_CPU_TARGET}x {}", outcome(met[4]));
    let [as_filter_server, weir_broker] = update_times;
    println!(
        "time from upload to first evaluated message: {as_filter_server:.0} ms as filter server, {weir_broker:.0} ms \
             in the embedded broker; target {UPDATE_TARGET_MS} ms {}",
        outcome(met[3])
    );
    let (java_cpu, memory) =
        (java_server.cpu_per_million() / rocketmq_server.cpu_per_million(), instance_memory(&java));
    let [javac, build] = measure_builds(java_at);
    let body_cpu = weir_body.cpu_per_million() / rocketmq_body.cpu_per_million();
    let java_met = [
        java_cpu <= JAVA_CPU_TARGET,
        memory <= JAVA_MEMORY_TARGET,
        build / javac <= JAVA_BUILD_TARGET,
        body_cpu <= JAVA_BODY_CPU_TARGET,
    ];
    println!(
        "Java: CPU time as filter server {java_cpu:.2}x  target {JAVA_CPU_TARGET}x {}",
        outcome(java_met[0])
    );
    println!("Java: an instance {memory:.1} MiB  target {JAVA_MEMORY_TARGET} MiB {}", outcome(java_met[1]));
    println!(
        "Java: a build {build:.2} s, javac alone {javac:.2} s: {:.1}x  target {JAVA_BUILD_TARGET}x {}",
        build / javac,
        outcome(java_met[2])
    );
    println!(
        "Java: CPU time with fastjson {body_cpu:.2}x  target {JAVA_BODY_CPU_TARGET}x {}",
        outcome(java_met[3])
    );
    if met == [true; 5] && java_met == [true; 4] { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Queries weir's name server for the address of the embedded broker.
fn embedded_broker(weir: &Weir) -> SocketAddr {
    let route = Remoting::connect(weir.name_server()).request(105, &json!({ "topic": "TBW102" }), b"").json();
    route["brokerDatas"][0]["brokerAddrs"]["0"]
        .as_str()
        .and_then(|text| text.parse().ok())
        .expect("an address")
}

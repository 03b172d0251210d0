//! A real RocketMQ cluster for tests: a name server and a broker of one version on loopback, with all files
//! in one directory.

use std::fs;
use std::io::Read as _;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::java::NameServer;
use crate::jvm::QUICK_START;
use crate::ports::free;
use crate::rocketmq::Remoting;
use crate::security::Secrets;
use crate::wait::{TEST_TIMEOUT, until, within};

/// The newest version of RocketMQ's servers that the tests use.
pub const NEWEST: &str = "5.5.1";

/// Process names, also used for their configuration and log files.
const NAME_SERVER: &str = "namesrv";
const SECOND_NAME_SERVER: &str = "second-namesrv";
const BROKER: &str = "broker";
const SECOND_BROKER: &str = "second";
const FILTER_SERVER: &str = "filtersrv";
const PROXY: &str = "proxy";

/// JVM options for a small heap, since a test runs several JVMs.
const SMALL_JVM_OPTIONS: &[&str] = &["-Xms64m", "-Xmx512m"];

/// Time allowed for the proxy's start. It runs on one thread, which competes with hundreds.
const PROXY_START_TIMEOUT: Duration = TEST_TIMEOUT.saturating_mul(4);

/// Request codes.
const CREATE_TOPIC: i64 = 17;
const GET_RUNTIME_INFO: i64 = 28;
const GET_CLUSTER_INFO: i64 = 106;
const CREATE_USER: i64 = 3001;
const CREATE_ACL: i64 = 3006;

/// The name and password of the superuser of a cluster with ACL.
const SUPERUSER: (&str, &str) = ("root", "root-password");

/// A running cluster. Killed when dropped.
pub struct Cluster {
    jars: PathBuf,
    options: Vec<String>,
    /// Further lines of the brokers' configuration.
    broker_settings: String,
    directory: TempDir,
    name_server: SocketAddr,
    /// The broker's address.
    pub broker: SocketAddr,
    /// Running processes by name, dropped in this order.
    running: Vec<(&'static str, Java)>,
    topics: u32,
}

struct Java(Child);

impl Drop for Java {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sends the first request of `weir gateway check`. On a busy machine, a new broker takes longer to answer it than
/// that command waits.
fn warm_up(broker: &mut Remoting) {
    broker.request(GET_RUNTIME_INFO, &json!({}), b"");
}

impl NameServer for Cluster {
    fn name_server(&self) -> SocketAddr {
        self.name_server
    }
}

impl Cluster {
    /// Starts a cluster.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn start(version: &str) -> Self {
        Self::start_with(version, &[&QUICK_START[..], SMALL_JVM_OPTIONS].concat())
    }

    /// Starts a cluster like [`Self::start`], with the given JVM options.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn start_with(version: &str, options: &[&str]) -> Self {
        let cluster = Self::launch(version, options, String::new());
        warm_up(&mut Remoting::connect(cluster.broker));
        cluster
    }

    /// Starts a cluster of the newest version, whose broker allows lite topics.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn start_with_lite_topics() -> Self {
        let options = [&QUICK_START[..], SMALL_JVM_OPTIONS].concat();
        Self::launch(NEWEST, &options, "enableLmq=true\nenableMultiDispatch=true\n".to_owned())
    }

    /// Starts a cluster of the newest version whose broker has ACL turned on. Its servers also accept TLS, with the server
    /// certificate of `secrets`.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn start_secured(secrets: &Secrets) -> Self {
        let certificate = format!("-Dtls.server.certPath={}", secrets.path("server.pem").display());
        let key = format!("-Dtls.server.keyPath={}", secrets.path("server.key").display());
        let options =
            [&QUICK_START[..], SMALL_JVM_OPTIONS, &["-Dtls.test.mode.enable=false", &certificate, &key]]
                .concat();
        let (package, superuser) =
            ("org.apache.rocketmq.auth", json!({ "username": SUPERUSER.0, "password": SUPERUSER.1 }));
        let settings = format!(
            "authenticationEnabled=true\nauthorizationEnabled=true\ninitAuthenticationUser={superuser}\n\
             authenticationMetadataProvider={package}.authentication.provider.LocalAuthenticationMetadataProvider\n\
             authorizationMetadataProvider={package}.authorization.provider.LocalAuthorizationMetadataProvider\n"
        );
        let cluster = Self::launch(NEWEST, &options, settings);
        warm_up(&mut cluster.as_superuser());
        cluster
    }

    /// Connects to the broker of a [secured](Self::start_secured) cluster as its superuser.
    #[must_use]
    pub fn as_superuser(&self) -> Remoting {
        Remoting::connect(self.broker).signing(SUPERUSER.0, SUPERUSER.1)
    }

    /// Creates a user of a [secured](Self::start_secured) cluster, with actions such as `Pub` on resources such as
    /// `Topic:T`.
    ///
    /// # Panics
    /// Panics if the broker refuses.
    pub fn create_user(&self, name: &str, password: &str, rights: &[(&str, &[&str])]) {
        let entry = |(resource, actions): &(&str, &[&str])| json!({ "resource": resource, "actions": actions, "decision": "Allow" });
        let (subject, entries) = (format!("User:{name}"), rights.iter().map(entry).collect::<Value>());
        let user = json!({ "username": name, "password": password, "userType": "Normal" });
        let acl = json!({ "subject": subject, "policies": [{ "entries": entries }] });
        for (code, fields, body) in [
            (CREATE_USER, json!({ "username": name }), user),
            (CREATE_ACL, json!({ "subject": subject }), acl),
        ] {
            let created = self.as_superuser().request(code, &fields, body.to_string().as_bytes());
            assert_eq!(created.code, 0, "{created:?}");
        }
    }

    fn launch(version: &str, options: &[&str], broker_settings: String) -> Self {
        let jars = crate::target().join("rocketmq").join(version);
        crate::require(&jars.join(".ready"), "rocketmq");
        let directory = tempfile::tempdir().expect("the cluster directory is created");
        let (name_server, broker) = (free(), free());
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        let mut cluster = Self {
            jars,
            options,
            broker_settings,
            directory,
            name_server,
            broker,
            running: Vec::new(),
            topics: 0,
        };
        cluster.run(NAME_SERVER, "namesrv.NamesrvStartup", &format!("listenPort={}\n", name_server.port()));
        cluster.start_broker();
        cluster
    }

    /// Kills the broker with SIGKILL and waits until the name server has removed it.
    ///
    /// # Panics
    /// Panics if the name server does not remove it in time.
    pub fn kill_broker(&mut self) {
        self.running.retain(|(process_name, _)| *process_name != BROKER);
        self.wait_for_name_server(self.broker, false);
    }

    /// Changes one bit where `text` first occurs in the broker's commit log, as a failing disk would.
    ///
    /// # Panics
    /// Panics if the first mebibyte of the log does not have the text.
    pub fn damage(&self, text: &str) {
        let path = self.directory.path().join(format!("store-{BROKER}/commitlog/{:020}", 0));
        let mut log = fs::File::options().read(true).write(true).open(path).expect("the commit log opens");
        let mut bytes = vec![0; 1 << 20];
        log.read_exact(&mut bytes).expect("the commit log is read");
        let at = bytes.windows(text.len()).position(|it| it == text.as_bytes()).expect("the text is stored");
        // The broker has mapped the file, so it sees the change at once.
        log.write_all_at(&[bytes[at] ^ 1], at as u64).expect("the commit log is written");
    }

    /// Assigns the broker a new address for its next start.
    pub fn move_broker(&mut self) {
        self.broker = free();
    }

    /// Starts the broker with its existing messages and waits until the name server lists it.
    ///
    /// # Panics
    /// Panics if it fails to start.
    pub fn start_broker(&mut self) {
        self.run_broker(BROKER, self.broker);
    }

    /// Starts a second broker in the cluster, with its own store, and returns its address.
    ///
    /// # Panics
    /// Panics if it fails to start.
    pub fn start_second_broker(&mut self) -> SocketAddr {
        let address = free();
        self.run_broker(SECOND_BROKER, address);
        address
    }

    /// Starts a second name server, with which no broker registers, and returns its address.
    ///
    /// # Panics
    /// Panics if it fails to start.
    pub fn start_second_name_server(&mut self) -> SocketAddr {
        let (address, store) = (free(), self.directory.path().join("second-kv.json"));
        let config = format!("listenPort={}\nkvConfigPath={}\n", address.port(), store.display());
        self.run(SECOND_NAME_SERVER, "namesrv.NamesrvStartup", &config);
        until("the second name server to start", || {
            Remoting::try_connect(address).map(|mut it| it.request(GET_CLUSTER_INFO, &json!({}), b""))
        });
        address
    }

    /// Kills the second name server with SIGKILL.
    pub fn kill_second_name_server(&mut self) {
        self.running.retain(|(process_name, _)| *process_name != SECOND_NAME_SERVER);
    }

    fn run_broker(&mut self, name: &'static str, address: SocketAddr) {
        let store = self.directory.path().join(format!("store-{name}"));
        let (store, port) = (store.display(), address.port());
        let config = format!(
            "brokerClusterName=real\nbrokerName={name}\nbrokerId=0\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\n\
             listenPort={port}\nhaListenPort={}\nnamesrvAddr={}\nstorePathRootDir={store}\n\
             storePathCommitLog={store}/commitlog\nmapedFileSizeCommitLog=67108864\n\
             mappedFileSizeCommitLog=67108864\nenablePropertyFilter=true\ndiskMaxUsedSpaceRatio=95\n\
             brokerFastFailureEnable=false\nosPageCacheBusyTimeOutMills=60000\n{}",
            port + 1,
            self.name_server,
            self.broker_settings
        );
        self.run(name, "broker.BrokerStartup", &config);
        self.wait_for_name_server(address, true);
    }

    fn wait_for_name_server(&self, broker: SocketAddr, registered: bool) {
        let broker = broker.to_string();
        until("the name server to reflect the broker's state", || {
            let response =
                Remoting::try_connect(self.name_server)?.request(GET_CLUSTER_INFO, &json!({}), b"");
            let text = String::from_utf8_lossy(&response.body).into_owned();
            if text.contains(&broker) == registered { Ok(()) } else { Err(std::io::Error::other(text)) }
        });
    }

    /// Starts RocketMQ's own filter server for the broker. It registers itself within seconds.
    ///
    /// # Panics
    /// Panics if it fails to start.
    pub fn start_filter_server(&mut self) {
        // The filter server registers with the broker on this port.
        let config = format!("listenPort={}\nnamesrvAddr={}\n", self.broker.port(), self.name_server);
        self.run(FILTER_SERVER, "filtersrv.FiltersrvStartup", &config);
    }

    /// Starts RocketMQ's proxy with this name server, and returns its gRPC address. The next port is for remoting clients.
    ///
    /// # Panics
    /// Panics if it fails to start.
    pub fn start_proxy(&mut self, name_server: SocketAddr) -> SocketAddr {
        let address = free();
        let config = json!({
            "rocketMQClusterName": "real", "namesrvAddr": name_server, "localServeAddr": "127.0.0.1",
            "remotingAccessAddr": "127.0.0.1",
            "grpcServerPort": address.port(), "remotingListenPort": address.port() + 1,
        });
        self.run(PROXY, "proxy.ProxyStartup", &config.to_string());
        let started = within(PROXY_START_TIMEOUT, || {
            let log = fs::read_to_string(self.directory.path().join("proxy.log")).unwrap_or_default();
            // The proxy gives up if a request at its start takes three seconds, as it can on a busy machine.
            if log.contains("create system broadcast topic") {
                self.running.retain(|(name, _)| *name != PROXY);
                self.run(PROXY, "proxy.ProxyStartup", &config.to_string());
            }
            if log.contains("startup successfully") { Ok(address) } else { Err(log) }
        });
        started.unwrap_or_else(|log| panic!("the proxy has not started in {PROXY_START_TIMEOUT:?}: {log}"))
    }

    /// Returns the process IDs of the broker and the filter server.
    ///
    /// # Panics
    /// Panics if either is not running.
    #[must_use]
    pub fn pids(&self) -> [u32; 2] {
        [BROKER, FILTER_SERVER].map(|name| {
            let found = self.running.iter().find(|(process_name, _)| *process_name == name);
            found.expect("the process is running").1.0.id()
        })
    }

    /// Makes the broker register with the name server now, including its filter servers, by creating a topic.
    /// Otherwise it registers only every 30 seconds.
    ///
    /// # Panics
    /// Panics if the topic cannot be created.
    pub fn force_registration(&mut self) {
        self.topics += 1;
        let fields = json!({
            "topic": format!("told{}", self.topics), "defaultTopic": "TBW102", "readQueueNums": "1", "writeQueueNums": "1",
            "perm": "6", "topicFilterType": "SINGLE_TAG", "topicSysFlag": "0", "order": "false",
        });
        let created = Remoting::connect(self.broker).request(CREATE_TOPIC, &fields, b"");
        assert_eq!(created.code, 0, "{created:?}");
    }

    fn run(&mut self, process_name: &'static str, class: &str, config: &str) {
        let directory = self.directory.path();
        let (conf, logs) = (directory.join("conf"), directory.join(format!("{process_name}.log")));
        fs::create_dir_all(&conf).expect("the configuration directory is created");
        let file = conf.join(format!("{process_name}.conf"));
        fs::write(&file, config).expect("the configuration is written");
        // 4.2.0 loads its logging configuration by name and does not start without it.
        let quiet = "<configuration><root level=\"OFF\"/></configuration>";
        fs::write(conf.join(format!("logback_{process_name}.xml")), quiet)
            .expect("the logging configuration is written");
        let log = fs::File::create(&logs).expect("the log file is created");
        let (jars, option) = match process_name {
            PROXY => (&self.jars.with_file_name(PROXY), "-pc"),
            _ => (&self.jars, "-c"),
        };
        let mut command = Command::new("java");
        command.args(&self.options);
        for package in ["java.nio", "sun.nio.ch", "jdk.internal.ref"] {
            command.arg(format!("--add-opens=java.base/{package}=ALL-UNNAMED"));
        }
        command
            .arg(format!("-Drocketmq.home.dir={}", directory.display()))
            .arg(format!("-Duser.home={}", directory.display()))
            // By default, the 4.2.0 filter server has a 1 KiB receive buffer and is very slow.
            .arg("-Dcom.rocketmq.remoting.socket.rcvbuf.size=131072")
            .arg("-Dcom.rocketmq.remoting.socket.sndbuf.size=131072")
            // By default, the broker rejects messages when the disk is 90% full, regardless of its size.
            .arg("-Drocketmq.broker.diskSpaceWarningLevelRatio=0.99")
            .arg("-cp")
            .arg(jars.join("*"))
            .arg(format!("org.apache.rocketmq.{class}"))
            .arg(option)
            .arg(file)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the log file handle is cloned"))
            .stderr(log);
        let child = command.spawn().expect("java starts");
        self.running.push((process_name, Java(child)));
    }
}

//! Real cosign, and a real OCI registry on loopback.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::json;
use tempfile::TempDir;
use weir_tests::security::{Secrets, jwt};
use weir_tests::wait;
use weir_tests::weir::Home;

/// The user and password that a registry with authentication accepts.
pub(super) const LOGIN: &str = "me:pass:word";

/// [`LOGIN`] in a password file, with bcrypt.
pub(super) const HTPASSWD: &str = "me:$2b$04$weirweirweirweirweirweR1aEULR.9LfkghPkDjeJMKaiGPb/l0m\n";

/// Keeps cosign away from Sigstore's public services.
const OFFLINE: [&str; 5] =
    ["--key", "cosign.key", "--use-signing-config=false", "--tlog-upload=false", "--yes"];

fn tool(name: &str) -> PathBuf {
    let path = weir_tests::target().join("tools/bin").join(name);
    weir_tests::require(&path, "oci");
    path
}

/// cosign with a key pair of its own.
pub(super) struct Cosign {
    binary: PathBuf,
    directory: TempDir,
}

impl Cosign {
    pub(super) fn new() -> Self {
        let cosign = Self { binary: tool("cosign"), directory: TempDir::new().unwrap() };
        cosign.run(&["generate-key-pair"]);
        cosign
    }

    /// Returns the path of a file in its directory, such as `cosign.pub`.
    pub(super) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Makes weir trust this key.
    pub(super) fn trusted_by(&self, home: Home) -> Home {
        home.set(&format!("plugins.trusted-keys=[{:?}]", self.path("cosign.pub")))
    }

    /// Writes an artifact as `name` and its bundle as `name.sigstore.json`, and returns their paths.
    pub(super) fn sign_blob(&self, name: &str, artifact: &[u8], flags: &[&str]) -> (String, String) {
        let (file, bundle) = (self.path(name), self.path(&format!("{name}.sigstore.json")));
        fs::write(&file, artifact).unwrap();
        self.run(&[&["sign-blob", "--bundle", &bundle, &file], flags, &OFFLINE].concat());
        (file, bundle)
    }

    pub(super) fn sign(&self, image: &str, flags: &[&str]) {
        self.run(&[&["sign", image], flags, &OFFLINE].concat());
    }

    #[track_caller]
    fn run(&self, arguments: &[&str]) {
        let mut command = Command::new(&self.binary);
        command.args(arguments).current_dir(&self.directory).env_clear();
        let output = command.env("HOME", self.directory.path()).env("COSIGN_PASSWORD", "").output().unwrap();
        assert!(output.status.success(), "cosign {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// A running registry. Killed when dropped.
pub(super) struct Registry {
    child: Child,
    _directory: TempDir,
    pub(super) address: SocketAddr,
}

impl Registry {
    /// Starts a registry. `http` has further keys of that section, and `rest` further sections, as YAML.
    pub(super) fn start(http: &str, rest: &str) -> Self {
        let (binary, directory) = (tool("docker-registry"), TempDir::new().unwrap());
        let [config, log, data] = ["config.yml", "log", "data"].map(|name| directory.path().join(name));
        let storage = format!("storage: {{filesystem: {{rootdirectory: {data:?}}}}}");
        fs::write(
            &config,
            format!("version: 0.1\n{storage}\nhttp: {{addr: \"127.0.0.1:0\", {http}}}\n{rest}\n"),
        )
        .unwrap();
        let mut command = Command::new(binary);
        command.arg("serve").arg(config).env_clear().env("OTEL_TRACES_EXPORTER", "none");
        let child = command.stdout(Stdio::null()).stderr(File::create(&log).unwrap()).spawn().unwrap();
        let mut registry = Self { child, _directory: directory, address: ([127, 0, 0, 1], 0).into() };
        registry.address = wait::until("the registry to listen", || {
            let log = fs::read_to_string(&log).unwrap();
            let address = log.split_once("listening on ").and_then(|(_, rest)| rest.split_once(['"', ',']));
            address.and_then(|(address, _)| address.parse().ok()).ok_or(log)
        });
        registry
    }

    pub(super) fn reference(&self, tag: &str) -> String {
        format!("oci://{}/filters/swap:{tag}", self.address)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts a token service, and returns the registry's `auth` section for it. Anyone may pull, and [`LOGIN`] may push.
pub(super) fn start_token_service(secrets: &Secrets) -> String {
    let (key, random) = (KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap(), SystemRandom::new());
    let certificate = CertificateParams::default().self_signed(&key).unwrap();
    let key =
        EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &key.serialize_der(), &random).unwrap();
    let header = json!({ "typ": "JWT", "alg": "ES256", "x5c": [STANDARD.encode(certificate.der())] });
    let authority = secrets.write("tokens.pem", certificate.pem());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let realm = format!("http://{}/token", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let url = reqwest::Url::parse(&format!("http://localhost{}", head[0].split(' ').nth(1).unwrap()))
                .unwrap();
            let query = |name| url.query_pairs().find(|(key, _)| key == name).unwrap().1;
            let scope = query("scope");
            let [kind, name, actions] = scope.split(':').collect::<Vec<_>>()[..] else { panic!("{scope}") };
            let may_push =
                head.iter().any(|line| line.ends_with(&format!("Basic {}", STANDARD.encode(LOGIN))));
            let actions = Vec::from_iter(actions.split(',').filter(|action| may_push || *action == "pull"));
            let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
            let claims = json!({
                "iss": "tests", "aud": query("service"), "nbf": now, "exp": now + 600,
                "access": [{ "type": kind, "name": name, "actions": actions }],
            });
            let token =
                jwt(&header, &claims, |message| key.sign(&random, message).unwrap().as_ref().to_vec());
            write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{}", json!({ "token": token }))
                .unwrap();
        }
    });
    format!(
        "auth: {{token: {{realm: {realm:?}, service: registry, issuer: tests, rootcertbundle: {authority:?}}}}}"
    )
}

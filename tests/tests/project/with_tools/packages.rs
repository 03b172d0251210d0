//! Packages the binary under test and runs it outside the checkout. Also checks the crates and the Helm chart.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar_cluster::{self, PulsarCluster};
use weir_tests::security::Secrets;
use weir_tests::weir::{binary, isolated};
use weir_tests::{python, require, target, workspace};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns the standard output of a command that must succeed.
#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{command:?}: {}\n{out}\n{err}", output.status);
    out.trim().to_owned()
}

#[track_caller]
fn shell(directory: &Path, script: &str) -> String {
    run(isolated("bash").args(["-euo", "pipefail", "-c", script]).current_dir(directory))
}

/// Starts weir in `directory` and filters for the stock Python client. Returns the form of the filter.
#[track_caller]
fn main_job(python: &Path, directory: &Path, arguments: &[&str]) -> Value {
    let script = workspace().join("tests/python/suites/packaged.py");
    let printed = run(isolated(python).arg(script).args(arguments).current_dir(directory));
    serde_json::from_str(printed.lines().last().unwrap()).unwrap()
}

/// Writes a file that an installation has at the absolute `path`, below `root` instead.
fn install(root: &Path, path: &str, contents: impl AsRef<[u8]>) {
    let path = root.join(path.strip_prefix('/').unwrap());
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, contents).unwrap();
}

/// Makes the absolute paths of a configuration relative to the working directory.
fn relocate(config: &str) -> String {
    config.replace("= \"/", "= \"")
}

/// Packages the binary with the samples in a directory. Returns a directory that has the packages, and their contents in
/// `archive` and `deb`.
pub(crate) fn unpacked_packages(samples: &Path) -> tempfile::TempDir {
    let directory = tempfile::Builder::new().prefix("weir packages").tempdir().unwrap();
    let out = directory.path();
    run(Command::new(workspace().join("packaging/dist"))
        .args([&binary(), samples, out])
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none"));
    shell(out, &format!("tar -xzf *.tar.gz; mv weir-{VERSION}-*-linux-gnu archive; dpkg-deb -R *.deb deb"));
    directory
}

/// Returns the files that the packaged manual tells users to register, in an unpacked Debian package.
pub(crate) fn documented_plugins(deb: &Path) -> Vec<PathBuf> {
    let page = fs::read_to_string(deb.join("usr/share/doc/weir/docs/ready-made-filters.md")).unwrap();
    page.lines()
        .filter_map(|line| line.strip_prefix("weir extension register /"))
        .map(|path| deb.join(path))
        .collect()
}

#[test]
fn archive_and_debian_package_run_the_main_job() {
    let python = python::interpreter();
    let native = artifacts::read("late-flights", Form::Native);
    // The plugins take minutes to build, so other components have their names here. `plugins::full` packages the real ones.
    let plugins = [("json-schema.wasm", "urgent-west"), ("key-sample.wasm", "urgent-number")];
    let samples = tempfile::tempdir().unwrap();
    for (file, guest) in plugins.into_iter().chain([("late-flights.wasm", "late-flights")]) {
        fs::copy(artifacts::path(guest, Form::Component), samples.path().join(file)).unwrap();
    }
    fs::copy(artifacts::path("tenant-lister", Form::Native), samples.path().join("tenant-lister.so"))
        .unwrap();
    let directory = unpacked_packages(samples.path());
    let out = directory.path();
    assert_eq!(shell(out, "sha256sum --check SHA256SUMS").lines().count(), 2);

    let (archive, deb) = (out.join("archive"), out.join("deb"));
    assert_eq!(
        documented_plugins(&deb),
        plugins.map(|(file, _)| deb.join("usr/lib/weir/samples").join(file))
    );
    for (file, guest) in plugins {
        for prefix in [&archive, &deb.join("usr")] {
            let packaged = fs::read(prefix.join("lib/weir/samples").join(file)).unwrap();
            assert!(packaged == artifacts::read(guest, Form::Component), "{file}");
        }
    }
    let serve = ["--probe=/", "--", "bin/weir", "serve", "--plugins=lib/weir/samples"];
    assert_eq!(main_job(&python, &archive, &serve), "component");
    assert!(!shell(&archive, "readelf --sections bin/weir").contains(".symtab"));
    for (file, text) in [
        ("man/man1/weir.1.gz", r"weir\-serve"),
        ("man/man1/weir-filter-bind.1.gz", r"\-\-subscription"),
        ("bash-completion/completions/weir", "_WEIR_COMPLETE=\"bash\""),
        ("zsh/site-functions/_weir", "#compdef weir"),
        ("fish/vendor_completions.d/weir.fish", "_WEIR_COMPLETE=fish"),
        ("doc/weir/THIRD-PARTY-LICENSES.gz", "Tokio Contributors"),
        ("doc/weir/THIRD-PARTY-LICENSES.gz", "======== jsonschema "),
    ] {
        assert!(shell(&archive, &format!("zcat -f share/{file}")).contains(text), "{file} lacks {text}");
    }

    shell(&deb, "md5sum --quiet --check DEBIAN/md5sums; grep '^Depends: .*libc6 (>= ' DEBIAN/control");
    install(&deb, "/etc/weir/weir.toml", relocate(&shell(&deb, "cat .$(cat DEBIAN/conffiles)")));
    install(&deb, "/usr/lib/weir/plugins/late-flights.so", native);
    let start =
        shell(&deb, "sed -n 's/^ExecStart=/-- /p' lib/systemd/system/weir.service").replace(" /", " ");
    assert_eq!(main_job(&python, &deb, &Vec::from_iter(start.split(' '))), "native");
    assert!(deb.join("var/lib/weir/store/format").exists());
}

#[test]
fn public_crates_can_be_packaged() {
    let out = tempfile::tempdir().unwrap();
    run(Command::new("make")
        .args(["crates", "ARGS=--no-verify --allow-dirty"])
        .env("CARGO_TARGET_DIR", out.path())
        .current_dir(workspace()));
    let out = out.path().join("package");
    let crates = shell(&out, "ls *.crate");
    assert!(crates.contains("weir-client-") && crates.contains("weir-plugin-api-"), "{crates}");
    for name in crates.lines().map(|file| file.strip_suffix(".crate").unwrap()) {
        shell(&out, &format!("tar -xzf {name}.crate"));
        shell(&out.join(name), "grep ^description Cargo.toml; grep weir README.md; grep Apache LICENSE");
        assert!(!out.join(name).join("python").exists(), "{name} has another language's SDK");
    }
}

/// Returns the YAML block of `docs/deployment.md` that starts with `key`.
fn example(key: &str) -> String {
    let page = fs::read_to_string(workspace().join("docs/deployment.md")).unwrap();
    let start = format!("yaml\n{key}:");
    page.split("```").find(|block| block.starts_with(&start)).unwrap()["yaml".len()..].to_owned()
}

/// The chart, with the example values of `docs/deployment.md`.
struct Chart {
    directory: tempfile::TempDir,
    helm: PathBuf,
    validator: PathBuf,
}

impl Chart {
    fn new() -> Self {
        let [helm, validator] = ["tools/bin/helm", "tools/kubernetes/bin"].map(|path| target().join(path));
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("example.yaml"), example("image")).unwrap();
        require(&helm, "helm");
        require(&validator, "helm");
        Self { directory, helm, validator }
    }

    fn helm(&self, action: &str, overrides: &Value) -> Command {
        fs::write(self.directory.path().join("overrides.json"), overrides.to_string()).unwrap();
        let mut helm = Command::new(&self.helm);
        helm.arg(action).arg(workspace().join("conf/helm/weir")).current_dir(&self.directory);
        helm.args(["--values=example.yaml", "--values=overrides.json"]);
        helm
    }

    /// Adds the manual's example for the value `key`.
    fn with_example(self, key: &str) -> Self {
        let file = self.directory.path().join("example.yaml");
        fs::write(&file, fs::read_to_string(&file).unwrap() + &example(key)).unwrap();
        self
    }

    /// Returns the objects by kind, after checking them against Kubernetes' schemas. The admin service has the kind
    /// `AdminService`, and the gate of the job `Gate`.
    fn render(&self, overrides: &Value) -> Value {
        run(self.helm("lint", overrides).arg("--strict"));
        let objects = self.objects(&mut self.helm("template", overrides));
        Value::from_iter(objects.into_iter().map(|object| {
            let kind = match object["metadata"]["name"].as_str().unwrap().rsplit('-').next() {
                Some("admin") => "AdminService",
                Some("init") => "Gate",
                _ => object["kind"].as_str().unwrap(),
            };
            (kind.to_owned(), object)
        }))
    }

    /// Runs `helm template`, and checks the objects against Kubernetes' schemas, which lack custom resources.
    fn objects(&self, template: &mut Command) -> Vec<Value> {
        const AS_JSON: &str = "import json, sys, yaml\n\
                               print(json.dumps([o for o in yaml.safe_load_all(open(sys.argv[1])) if o]))";
        let file = self.directory.path().join("rendered.yaml");
        fs::write(&file, run(template)).unwrap();
        run(Command::new(self.validator.join("kubernetes-validate")).arg("--strict").arg(&file));
        let objects = run(Command::new(self.validator.join("python")).args(["-c", AS_JSON]).arg(&file));
        serde_json::from_str(&objects).unwrap()
    }

    /// Returns `helm template` for a parent chart that depends on this one under each name in `values`
    /// except `global`.
    fn parent(&self, values: &Value) -> Command {
        let parent = self.directory.path().join("parent");
        let names = values.as_object().unwrap().keys().filter(|name| *name != "global");
        let dependencies = Vec::from_iter(names.map(
            |name| json!({ "name": "weir", "version": "*", "alias": name, "condition": format!("{name}.enabled") }),
        ));
        let chart =
            json!({ "apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": dependencies });
        install(&parent, "/Chart.yaml", chart.to_string());
        install(&parent, "/values.yaml", values.to_string());
        fs::create_dir_all(parent.join("charts")).unwrap();
        run(Command::new("cp").arg("-R").arg(workspace().join("conf/helm/weir")).arg(parent.join("charts")));
        let mut helm = Command::new(&self.helm);
        helm.args(["template", "prod"]).arg(parent);
        helm
    }
}

#[track_caller]
fn assert_refused(command: &mut Command, reason: &str) {
    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(reason), "expected {reason:?}: {error}");
}

fn weir_config(objects: &Value) -> Value {
    toml::from_str(objects["ConfigMap"]["data"]["weir.toml"].as_str().unwrap()).unwrap()
}

/// Writes the files that Kubernetes would mount in the pod below `root`.
fn mount_volumes(objects: &Value, secrets: &Secrets, root: &Path) {
    let pod = &objects["Deployment"]["spec"]["template"]["spec"];
    for mount in pod["containers"][0]["volumeMounts"].as_array().unwrap() {
        let path = mount["mountPath"].as_str().unwrap();
        let volume = pod["volumes"].as_array().unwrap().iter().find(|v| v["name"] == mount["name"]).unwrap();
        fs::create_dir_all(root.join(&path[1..])).unwrap();
        if volume["configMap"]["name"] == objects["ConfigMap"]["metadata"]["name"] {
            for (name, text) in objects["ConfigMap"]["data"].as_object().unwrap() {
                install(root, &format!("{path}/{name}"), relocate(text.as_str().unwrap()));
            }
        }
        for item in volume["secret"]["items"].as_array().into_iter().flatten() {
            let contents = fs::read(secrets.path(item["key"].as_str().unwrap())).unwrap();
            install(root, &format!("{path}/{}", item["path"].as_str().unwrap()), contents);
        }
    }
}

#[test]
fn chart_configures_a_working_gateway() {
    let (chart, python) = (Chart::new(), python::interpreter());
    let cluster = PulsarCluster::shared();
    let (secrets, token) = (Secrets::new(), pulsar_cluster::sign(&json!({ "sub": "admin" })));
    fs::rename(secrets.issue("tls").0, secrets.path("tls.crt")).unwrap();
    secrets.write("secret.key", pulsar_cluster::TOKEN_KEY);
    secrets.write("token", &token);
    secrets.write("hash.key", "k".repeat(32));
    let objects = chart.render(&json!({
        "secrets": {
            "tokenSecretKey": { "secretName": "weir-pulsar" },
            "tokenPublicKey": { "secretName": "" },
            "stateCredentials": { "secretName": "" },
            "pulsarCa": { "key": "ca.pem" },
            "hashKey": { "secretName": "weir-hash" },
        },
        "extraVolumes": [{ "name": "state", "persistentVolumeClaim": { "claimName": "state" } }],
        "extraVolumeMounts": [{ "name": "state", "mountPath": "/state" }],
        "config": {
            "gateway": {
                "pulsar-service-url": format!("pulsar://{}", cluster.brokers[0].pulsar),
                "pulsar-admin-url": format!("http://{}", cluster.brokers[0].admin),
                "pulsar-allowed-brokers": cluster.brokers.map(|broker| [broker.pulsar, broker.admin]).concat(),
                "state": "/state",
                "state-region": "",
            },
            "listing": { "max-topics": 2_000_000, "watchers": false },
            "extensions": { "demo.LateFlights": { "config": { "minutes": 60 } } },
            "bindings": [{
                "topic": "other",
                "filters": [{ "class": "weir.Cel", "config": { "expression": "payload.a > 1 &&\npayload.b == \"é\"" } }],
            }],
        },
    }));
    let deployment = &objects["Deployment"]["spec"];
    let container = &deployment["template"]["spec"]["containers"][0];
    assert_eq!(deployment["replicas"], 3);
    assert_eq!(objects["PodDisruptionBudget"]["spec"]["selector"], deployment["selector"]);
    for service in ["Service", "AdminService"] {
        assert_eq!(objects[service]["spec"]["selector"], deployment["selector"]["matchLabels"]);
    }
    assert_eq!(container["image"], format!("registry.example/weir:{VERSION}"));
    assert_ports(&objects, "-tls", "HTTPS");

    let root = chart.directory.path();
    mount_volumes(&objects, &secrets, root);
    run(isolated(binary()).args(["config", "check", "etc/weir/weir.toml"]).current_dir(root));
    let (job, pod) = (&objects["Job"]["spec"]["template"], &deployment["template"]);
    assert_eq!(job["spec"]["volumes"], pod["spec"]["volumes"]);
    let name = "app.kubernetes.io/name";
    assert_ne!(job["metadata"]["labels"][name], deployment["selector"]["matchLabels"][name]);
    let init = job["spec"]["containers"][0]["args"].as_array().unwrap();
    let init = init.iter().map(|word| word.as_str().unwrap().trim_start_matches('/'));
    let skip = &job["spec"]["containers"][0]["env"][0];
    assert_eq!(skip["valueFrom"]["configMapKeyRef"]["name"], objects["Gate"]["metadata"]["name"]);
    run(isolated(binary()).args(init.clone()).env(skip["name"].as_str().unwrap(), "true").current_dir(root));
    assert!(!root.join("state/generations").exists(), "the job of a rollback must do nothing");
    run(isolated(binary()).args(init).current_dir(root));
    assert_eq!(weir_config(&objects)["plugins"]["hash-key-file"], "/run/weir/hash-key/hash.key");
    let options = [
        format!("--ca={}", secrets.path("ca.pem").display()),
        format!("--token={token}"),
        format!("--topic=persistent://{}/flights", cluster.create_namespace("chart")),
        format!("--upload={}", artifacts::path("late-flights", Form::Component).display()),
    ];
    let mut arguments = Vec::from_iter(options.iter().map(String::as_str));
    for probe in PROBES {
        arguments.extend(["--probe", container[probe]["httpGet"]["path"].as_str().unwrap()]);
    }
    let weir = binary();
    arguments.extend(["--", weir.to_str().unwrap()]);
    let serve = container["args"].as_array().unwrap();
    arguments.extend(serve.iter().map(|word| word.as_str().unwrap().trim_start_matches('/')));
    assert_eq!(main_job(&python, root, &arguments), "component");
}

#[test]
fn chart_creates_no_state_at_an_upgrade_or_when_told_not_to() {
    let chart = Chart::new();
    for (is_upgrade, overrides) in [(true, json!({})), (false, json!({ "initState": false }))] {
        let objects = run(chart.helm("template", &overrides).arg(format!("--is-upgrade={is_upgrade}")));
        assert!(objects.contains("skip: \"true\""), "{overrides}");
        assert!(!objects.contains("kind: Job"), "{overrides}");
    }
}

const PROBES: [&str; 3] = ["startupProbe", "readinessProbe", "livenessProbe"];

/// Checks that weir listens on exactly the container's ports, and that the probes use its protocol.
fn assert_ports(objects: &Value, suffix: &str, scheme: &str) {
    let container = &objects["Deployment"]["spec"]["template"]["spec"]["containers"][0];
    let mut config = weir_config(objects);
    config["listen"].as_object_mut().unwrap().retain(|key, value| key != "token-file" && value != "");
    let ports = container["ports"].as_array().unwrap().iter().map(|port| {
        (format!("{}{suffix}", port["name"].as_str().unwrap()), format!("0.0.0.0:{}", port["containerPort"]))
    });
    assert_eq!(config["listen"], Value::from_iter(ports));
    for probe in PROBES {
        assert_eq!(container[probe]["httpGet"]["scheme"], scheme);
    }
}

#[test]
fn chart_renders_without_tls_and_explains_bad_values() {
    let chart = Chart::new();
    let objects = chart.render(&json!({
        "tls": { "secretName": "" },
        "secrets": { "tokenPublicKey": { "secretName": "" }, "adminToken": { "secretName": "admin" } },
        "podLabels": { "team": "red" },
        "tolerations": [{ "operator": "Exists" }],
        "env": [{ "name": "WEIR_LOG_FILTER", "value": "debug" }],
    }));
    assert_ports(&objects, "", "HTTP");
    let ipv6 = json!({ "config": { "listen": { "pulsar": "[::]:6650", "admin-tls": "[::]:1" } } });
    let listen = &weir_config(&chart.render(&ipv6))["listen"];
    assert_eq!(
        [&listen["pulsar-tls"], &listen["admin-tls"], &listen["pulsar"]],
        ["[::]:6651", "[::]:8443", ""]
    );

    for (overrides, reason) in [
        (json!({ "image": { "repository": "" } }), "image.repository is required"),
        (json!({ "config": { "gateway": { "state": "" } } }), "config.gateway.state is required"),
        (json!({ "config": { "gateway": { "pulsar-allowed-brokers": [] } } }), "allowed-brokers is required"),
        (json!({ "secrets": { "tokenPublicKey": { "secretName": "" } } }), "set secrets.adminToken"),
        (json!({ "tls": { "secret": "misspelled" } }), "'secret' not allowed"),
        (json!({ "service": { "nodePort": 30650 } }), "need service.type NodePort"),
        (
            json!({ "service": { "loadBalancerSourceRanges": ["10.0.0.0/8"] } }),
            "need service.type LoadBalancer",
        ),
        (json!({ "nameOverride": "East" }), "nameOverride"),
    ] {
        assert_refused(&mut chart.helm("template", &overrides), reason);
    }
}

#[test]
fn chart_works_as_a_dependency() {
    let chart = Chart::new();
    let weir = |enabled: bool, name: &str| {
        json!({
            "enabled": enabled,
            "nameOverride": name,
            "image": { "repository": "weir" },
            "secrets": { "adminToken": { "secretName": "admin" } },
            "config": { "gateway": {
                "pulsar-service-url": "pulsar://broker:6650",
                "pulsar-allowed-brokers": ["broker"],
                "state": "s3://bucket/weir",
            } },
        })
    };
    for (values, expected) in [
        (json!({ "weir": weir(true, ""), "global": { "team": "red" } }), vec!["weir"]),
        (json!({ "weir": { "enabled": false } }), vec![]),
        // An alias alone must not rename the objects of an existing release.
        (json!({ "east": weir(true, ""), "west": weir(false, "") }), vec!["weir"]),
        (json!({ "east": weir(true, "east"), "west": weir(true, "west") }), vec!["east", "west"]),
    ] {
        let objects = chart.objects(&mut chart.parent(&values));
        assert_eq!(objects.len(), 7 * expected.len(), "{values}");
        for app in expected {
            let name = format!("prod-{app}");
            let deployment =
                objects.iter().find(|o| o["kind"] == "Deployment" && o["metadata"]["name"] == name);
            assert_eq!(deployment.unwrap()["spec"]["selector"]["matchLabels"]["app.kubernetes.io/name"], app);
        }
    }
    let twins = json!({ "east": weir(true, ""), "west": weir(true, "") });
    assert_refused(&mut chart.parent(&twins), "its own nameOverride");
}

/// `helm upgrade --reuse-values` renders the new templates with the defaults of the installed chart.
#[test]
fn chart_renders_the_same_with_the_released_defaults() {
    let chart = Chart::new();
    let root = chart.directory.path();
    run(Command::new("cp").arg("-R").arg(workspace().join("conf/helm/weir")).arg(root));
    fs::copy(workspace().join("tests/released/33351de-values.yaml"), root.join("weir/values.yaml")).unwrap();
    let mut reused = Command::new(&chart.helm);
    reused.args(["template", "weir", "--values=example.yaml", "--is-upgrade"]).current_dir(root);
    assert_eq!(run(&mut reused), run(chart.helm("template", &json!({})).arg("--is-upgrade")));
}

#[test]
fn chart_publishes_the_console_only_with_authentication() {
    let chart = Chart::new().with_example("ingress");
    let objects = chart.render(&json!({ "config": { "listen": { "allowed-hosts": ["other.example"] } } }));
    let (ingress, service) = (&objects["Ingress"], &objects["AdminService"]);
    let (rule, port) = (&ingress["spec"]["rules"][0], &service["spec"]["ports"][0]);
    assert_eq!(
        rule["http"]["paths"][0]["backend"]["service"],
        json!({ "name": service["metadata"]["name"], "port": { "name": port["name"] } })
    );
    assert_eq!(
        ingress["spec"]["tls"],
        json!([{ "hosts": [rule["host"]], "secretName": "weir-console-tls" }])
    );
    assert_eq!(
        weir_config(&objects)["listen"]["allowed-hosts"],
        json!(["other.example", "weir.example.com"])
    );
    assert_eq!(port["appProtocol"], "https");
    assert_eq!(ingress["metadata"]["annotations"]["nginx.ingress.kubernetes.io/backend-protocol"], "HTTPS");

    let token_only =
        json!({ "tokenPublicKey": { "secretName": "" }, "adminToken": { "secretName": "admin" } });
    for (mut overrides, reason) in [
        (json!({ "secrets": token_only }), "would expose an open admin API"),
        (
            json!({ "config": { "auth": { "anonymous-role": "guest" } } }),
            "rights of config.auth.anonymous-role",
        ),
    ] {
        assert_refused(&mut chart.helm("template", &overrides), reason);
        overrides["ingress"] = json!({ "allowUnauthenticated": true });
        assert!(run(&mut chart.helm("template", &overrides)).contains("kind: Ingress"));
    }
    for (host, reason) in [("", "ingress.host is required"), ("*.example.com", "/ingress/host")] {
        assert_refused(&mut chart.helm("template", &json!({ "ingress": { "host": host } })), reason);
    }
}

#[test]
fn chart_lets_prometheus_scrape_each_pod() {
    let chart = Chart::new().with_example("serviceMonitor");
    let objects =
        chart.render(&json!({ "fullnameOverride": "edge", "serviceMonitor": { "interval": "15s" } }));
    let monitor = &objects["ServiceMonitor"];
    let selects = |kind: &str| {
        let selector = monitor["spec"]["selector"]["matchLabels"].as_object().unwrap();
        selector.iter().all(|(label, value)| objects[kind]["metadata"]["labels"][label] == *value)
    };
    assert!(selects("AdminService") && !selects("Service"));
    assert_eq!(monitor["metadata"]["labels"]["release"], "prometheus");
    let namespace = monitor["metadata"]["namespace"].as_str().unwrap();
    let mut endpoint = json!({
        "port": "admin",
        "path": "/metrics",
        "scheme": "https",
        "honorLabels": true,
        "interval": "15s",
        "authorization": { "type": "Bearer", "credentials": { "name": "weir-metrics", "key": "token" } },
        "tlsConfig": {
            "ca": { "secret": { "name": "weir-metrics", "key": "ca.crt" } },
            "serverName": format!("edge-admin.{namespace}.svc"),
        },
        "relabelings": [{ "action": "replace", "targetLabel": "job", "replacement": "weir-edge" }],
    });
    assert_eq!(monitor["spec"]["endpoints"], json!([endpoint]));

    let mut plain = json!({
        "fullnameOverride": "edge",
        "tls": { "secretName": "" },
        "serviceMonitor": { "token": { "secretName": "" } },
    });
    assert_refused(&mut chart.helm("template", &plain), "set serviceMonitor.token.secretName");
    plain["secrets"] =
        json!({ "tokenPublicKey": { "secretName": "" }, "adminToken": { "secretName": "admin" } });
    endpoint["scheme"] = json!("http");
    endpoint
        .as_object_mut()
        .unwrap()
        .retain(|key, _| !["interval", "authorization", "tlsConfig"].contains(&key.as_str()));
    assert_eq!(chart.render(&plain)["ServiceMonitor"]["spec"]["endpoints"], json!([endpoint]));
}

#[test]
fn chart_autoscales_only_with_shared_state() {
    let chart = Chart::new().with_example("autoscaling");
    let on_volume = |state: &str, kind: &str, source: Value| {
        let mut volume = json!({ "name": "state" });
        volume[kind] = source;
        json!({
            "config": { "gateway": { "state": state } },
            "extraVolumes": [volume],
            "extraVolumeMounts": [{ "name": "state", "mountPath": "/state" }],
        })
    };
    let on_claim = |state: &str| on_volume(state, "persistentVolumeClaim", json!({ "claimName": "state" }));
    for overrides in [json!({}), on_claim("/state/weir")] {
        let objects = chart.render(&overrides);
        let (scaler, deployment) = (&objects["HorizontalPodAutoscaler"]["spec"], &objects["Deployment"]);
        assert_eq!(deployment["spec"].get("replicas"), None);
        assert_eq!(scaler["scaleTargetRef"]["name"], deployment["metadata"]["name"]);
        assert_eq!(scaler["maxReplicas"], 10);
        let cpu = &scaler["metrics"][0]["containerResource"];
        assert_eq!(cpu["container"], deployment["spec"]["template"]["spec"]["containers"][0]["name"]);
        assert_eq!(cpu["target"]["averageUtilization"], 70);
    }
    for (overrides, reason) in [
        (on_claim("state"), "local to a pod or node"),
        (on_claim("/state-2"), "local to a pod or node"),
        (on_volume("/state", "emptyDir", json!({})), "local to a pod or node"),
        (on_volume("/state", "hostPath", json!({ "path": "/srv" })), "local to a pod or node"),
        (json!({ "autoscaling": { "minReplicas": 11 } }), "must not exceed"),
        (json!({ "autoscaling": { "targetCPUUtilizationPercentage": 0 } }), "needs a target"),
        (json!({ "resources": { "requests": { "cpu": null } } }), "needs resources.requests.cpu"),
    ] {
        assert_refused(&mut chart.helm("template", &overrides), reason);
    }
}

#[test]
fn chart_applies_pod_and_service_options() {
    let both_pods = json!({
        "priorityClassName": "high",
        "runtimeClassName": "gvisor",
        "schedulerName": "other",
        "dnsPolicy": "None",
        "dnsConfig": { "nameservers": ["10.0.0.2"] },
        "hostAliases": [{ "ip": "10.0.0.3", "hostnames": ["broker"] }],
        "initContainers": [{ "name": "plugins", "image": "plugins" }],
        "serviceAccountName": "gateway",
        "automountServiceAccountToken": true,
    });
    let rollout =
        json!({ "strategy": { "type": "Recreate" }, "minReadySeconds": 10, "revisionHistoryLimit": 0 });
    let service = json!({
        "type": "LoadBalancer",
        "clusterIP": "10.96.0.9",
        "loadBalancerClass": "example.com/internal",
        "loadBalancerSourceRanges": ["10.0.0.0/8"],
        "externalTrafficPolicy": "Local",
        "internalTrafficPolicy": "Local",
        "trafficDistribution": "PreferClose",
    });
    let digest = format!("sha256:{}", "0".repeat(64));
    let mut values = json!({
        "image": { "digest": digest },
        "commonLabels": { "team": "red", "app.kubernetes.io/name": "ignored" },
        "serviceAccount": { "create": true, "annotations": { "role": "state" } },
        "podAnnotations": { "inject": "true" },
        "initPodAnnotations": { "inject": "false" },
        "topologySpreadConstraints": [{ "topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule" }],
        "readinessProbe": { "periodSeconds": 9 },
        "lifecycle": { "preStop": { "sleep": { "seconds": 20 } } },
        "extraContainers": [{ "name": "sidecar", "image": "sidecar" }],
        "service": service,
    });
    for options in [&both_pods, &rollout] {
        values.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
    }
    values["service"]["port"] = json!(443);
    values["service"]["nodePort"] = json!(30651);
    let objects = Chart::new().render(&values);

    let deployment = &objects["Deployment"]["spec"];
    let (pod, job) = (&deployment["template"]["spec"], &objects["Job"]["spec"]["template"]);
    let container = &pod["containers"][0];
    for (actual, expected) in [
        (pod, both_pods.clone()),
        (&job["spec"], both_pods),
        (deployment, rollout),
        (&objects["Service"]["spec"], service),
        (&objects["Service"]["spec"]["ports"][0], json!({ "port": 443, "nodePort": 30651 })),
        (
            &objects["ServiceAccount"]["metadata"],
            json!({ "name": "gateway", "annotations": { "role": "state" } }),
        ),
        (&job["metadata"], json!({ "annotations": { "inject": "false" } })),
        (
            &pod["topologySpreadConstraints"][0],
            json!({ "topologyKey": "zone", "labelSelector": deployment["selector"] }),
        ),
        (
            container,
            json!({ "image": format!("registry.example/weir:{VERSION}@{digest}"), "lifecycle": values["lifecycle"] }),
        ),
        (&container["readinessProbe"], json!({ "periodSeconds": 9, "timeoutSeconds": 5 })),
    ] {
        for (key, value) in expected.as_object().unwrap() {
            assert_eq!(actual[key], *value, "{key}");
        }
    }
    assert_eq!(pod["containers"][1]["name"], "sidecar");
    assert_eq!(
        job["spec"]["containers"].as_array().unwrap().len(),
        1,
        "a sidecar would keep the job running"
    );
    for object in objects.as_object().unwrap().values() {
        assert_eq!(object["metadata"]["labels"]["team"], "red");
        assert_eq!(object["metadata"]["labels"]["app.kubernetes.io/name"], "weir");
    }
}

#[test]
fn chart_carries_the_configuration_and_mounts_the_token_that_it_needs() {
    let chart = Chart::new();
    let mounts_token = |objects: &Value| {
        objects["Deployment"]["spec"]["template"]["spec"]["automountServiceAccountToken"].as_bool()
    };
    let objects = chart.render(&json!({ "config": { "auth": { "role-claim": null } } }));
    assert_eq!(mounts_token(&objects), Some(false));
    assert_eq!(weir_config(&objects)["auth"].get("role-claim"), None);

    let config = json!({
        "listen": { "proxy-protocol-from": ["10.0.0.0/8", "fd00::1"] },
        "gateway": { "pulsar-admin-relay": true, "pulsar-listener-name": "internal" },
        "auth": {
            "kubernetes-service-account": "/var/run/secrets/kubernetes.io/serviceaccount",
            "oidc-audiences": ["weir"],
            "clock-leeway": "30s",
            "read-only-roles": ["support"],
        },
    });
    let objects = chart.render(&json!({ "config": config }));
    assert_eq!(mounts_token(&objects), Some(true));
    let rendered = weir_config(&objects);
    for (section, keys) in config.as_object().unwrap() {
        for (key, value) in keys.as_object().unwrap() {
            assert_eq!(rendered[section][key], *value, "{section}.{key}");
        }
    }
}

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
    let script = workspace().join("tests/python/packaged.py");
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

#[test]
fn archive_and_debian_package_run_the_main_job() {
    let python = python::interpreter();
    let native = artifacts::read("late-flights", Form::Native);
    let directory = tempfile::Builder::new().prefix("weir packages").tempdir().unwrap();
    let out = directory.path();
    run(Command::new(workspace().join("packaging/dist"))
        .args([&binary(), &target().join("guests"), out])
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none"));
    assert_eq!(shell(out, "sha256sum --check SHA256SUMS").lines().count(), 2);

    shell(out, &format!("tar -xzf *.tar.gz; mv weir-{VERSION}-*-linux-gnu archive; dpkg-deb -R *.deb deb"));
    let (archive, deb) = (out.join("archive"), out.join("deb"));
    let serve = ["--probe=/", "--", "bin/weir", "serve", "--plugins=lib/weir/samples"];
    assert_eq!(main_job(&python, &archive, &serve), "component");
    assert!(!shell(&archive, "readelf --sections bin/weir").contains(".symtab"));
    for (file, text) in [
        ("man/man1/weir.1.gz", r"weir\-serve"),
        ("man/man1/weir-filter-bind.1.gz", r"\-\-subscription"),
        ("bash-completion/completions/weir", "--subscription"),
        ("zsh/site-functions/_weir", "--subscription"),
        ("fish/vendor_completions.d/weir.fish", "-l subscription"),
        ("doc/weir/THIRD-PARTY-LICENSES.gz", "Tokio Contributors"),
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
fn version_names_the_commit() {
    let version = run(isolated(binary()).arg("--version"));
    let commit =
        version.strip_prefix(&format!("weir {VERSION} (commit ")).unwrap().strip_suffix(')').unwrap();
    if workspace().join(".git").exists() {
        // HEAD may have moved since the build.
        assert_eq!(shell(workspace(), &format!("git --git-dir=.git cat-file -t {commit}")), "commit");
    } else {
        assert_eq!(commit, "unknown");
    }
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
        let page = fs::read_to_string(workspace().join("docs/deployment.md")).unwrap();
        let example = page.split("```").find_map(|block| block.strip_prefix("yaml")).unwrap();
        fs::write(directory.path().join("example.yaml"), example).unwrap();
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

    /// Returns the objects by kind, after checking them against Kubernetes' schemas.
    fn render(&self, overrides: &Value) -> Value {
        const BY_KIND: &str = "import json, sys, yaml\n\
                               print(json.dumps({o['kind']: o for o in yaml.safe_load_all(open(sys.argv[1]))}))";
        run(self.helm("lint", overrides).arg("--strict"));
        let file = self.directory.path().join("rendered.yaml");
        fs::write(&file, run(&mut self.helm("template", overrides))).unwrap();
        run(Command::new(self.validator.join("kubernetes-validate")).arg("--strict").arg(&file));
        let objects = run(Command::new(self.validator.join("python")).args(["-c", BY_KIND]).arg(&file));
        serde_json::from_str(&objects).unwrap()
    }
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
    let objects = chart.render(&json!({
        "secrets": {
            "tokenSecretKey": { "secretName": "weir-pulsar" },
            "tokenPublicKey": { "secretName": "" },
            "stateCredentials": { "secretName": "" },
            "pulsarCa": { "key": "ca.pem" },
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
    assert_eq!(objects["Service"]["spec"]["selector"], deployment["selector"]["matchLabels"]);
    assert_eq!(container["image"], format!("registry.example/weir:{VERSION}"));
    assert_ports(&objects, "-tls", "HTTPS");

    let root = chart.directory.path();
    mount_volumes(&objects, &secrets, root);
    run(isolated(binary()).args(["config", "check", "etc/weir/weir.toml"]).current_dir(root));
    let (job, pod) = (&objects["Job"]["spec"]["template"], &deployment["template"]);
    assert!(requires_state(&objects));
    assert_eq!(job["spec"]["volumes"], pod["spec"]["volumes"]);
    let name = "app.kubernetes.io/name";
    assert_ne!(job["metadata"]["labels"][name], deployment["selector"]["matchLabels"][name]);
    let init = job["spec"]["containers"][0]["args"].as_array().unwrap();
    let init = init.iter().map(|word| word.as_str().unwrap().trim_start_matches('/'));
    run(isolated(binary()).args(init).current_dir(root));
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

fn requires_state(objects: &Value) -> bool {
    objects["ConfigMap"]["data"]["weir.toml"].as_str().unwrap().contains("\"state-required\" = true")
}

#[test]
fn chart_requires_and_creates_the_state_only_for_a_new_installation() {
    let chart = Chart::new();
    let required = |value: bool| json!({ "config": { "gateway": { "state-required": value } } });
    for (is_upgrade, overrides, expected) in [
        (true, json!({}), [false, false]),
        (true, required(true), [true, false]),
        (false, required(false), [false, false]),
        (false, json!({ "initState": false }), [true, false]),
    ] {
        let objects = run(chart.helm("template", &overrides).arg(format!("--is-upgrade={is_upgrade}")));
        assert_eq!(
            ["state-required", "kind: Job"].map(|text| objects.contains(text)),
            expected,
            "{overrides}"
        );
    }
}

const PROBES: [&str; 3] = ["startupProbe", "readinessProbe", "livenessProbe"];

/// Checks that weir listens on exactly the container's ports, and that the probes use its protocol.
fn assert_ports(objects: &Value, suffix: &str, scheme: &str) {
    let container = &objects["Deployment"]["spec"]["template"]["spec"]["containers"][0];
    let mut config: Value =
        toml::from_str(objects["ConfigMap"]["data"]["weir.toml"].as_str().unwrap()).unwrap();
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

    for (overrides, reason) in [
        (json!({ "image": { "repository": "" } }), "image.repository is required"),
        (json!({ "config": { "gateway": { "state": "" } } }), "config.gateway.state is required"),
        (json!({ "config": { "gateway": { "pulsar-allowed-brokers": [] } } }), "allowed-brokers is required"),
        (json!({ "secrets": { "tokenPublicKey": { "secretName": "" } } }), "set secrets.adminToken"),
        (json!({ "tls": { "secret": "misspelled" } }), "'secret' not allowed"),
    ] {
        let output = chart.helm("template", &overrides).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(reason), "{overrides}: {error}");
    }
}

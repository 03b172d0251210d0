//! Rollbacks to a version, new instances that cannot serve, and the status of one that lacks something.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form, accepting, salted};
use weir_tests::pulsar::{Connection, Fields, entry, kind};
use weir_tests::security::setting;
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use super::instances::{READY, add_vanished, home, name, run, wait_for_readiness};
use super::tables;

#[test]
fn rollback_to_a_version_is_safe_to_repeat() {
    let weir = Home::new().start();
    let versions = [1, 2, 3, 4].map(|number| {
        let _ = weir.register("demo.A", &salted(&accepting("demo.A"), number)).ok();
        tables::put(&weir, &format!("id\na\nb\n{number}\n"), " --key id").unwrap();
        [weir.get("/weir/v1/extensions/demo.A"), weir.get("/weir/v1/tables/out")["active"].take()]
            .map(|version| version["sha256"].as_str().unwrap()[..8].to_owned())
    });
    for (index, command) in ["extension rollback demo.A", "table rollback out"].into_iter().enumerate() {
        let [first, second, third, _] = versions.each_ref().map(|both| &both[index]);
        assert!(run(&weir, &format!("{command} --to {second}")).unwrap().contains(second));
        assert!(
            run(&weir, &format!("{command} --to {second} --rewind")).unwrap().contains("nothing changed")
        );
        assert!(run(&weir, &format!("{command} --to {third}")).unwrap_err().contains("no such version"));
        assert!(run(&weir, command).unwrap().contains(first));
    }
}

#[test]
fn rollbacks_of_a_configuration_go_back_through_its_history() {
    const PATH: &str = "/weir/v1/extensions/demo.A";
    let weir = Home::new().start();
    let file = weir.home().directory().join("a.wasm");
    fs::write(&file, accepting("demo.A")).unwrap();
    run(&weir, &format!("extension register {} --config {{\"limit\":1}}", file.display())).unwrap();
    let configure = |limits: &[u64]| {
        for limit in limits {
            let _ = weir
                .call("PUT", &format!("{PATH}/config"), json!({ "limit": limit }).to_string().as_bytes())
                .ok();
        }
    };
    let history = || weir.get(PATH)["config-history"].as_array().unwrap().clone();
    let roll_back = |options: &str, limit: u64| {
        let output = run(&weir, &format!("extension rollback demo.A --config{options}")).unwrap();
        let config = json!({ "limit": limit });
        assert!(output.contains(&config.to_string()), "{output}");
        assert_eq!(weir.get(PATH)["config"], config);
        output
    };

    configure(&[2, 3]);
    let first = history().pop().unwrap();
    let label = &first["sha256"].as_str().unwrap()[..8];
    assert!(run(&weir, "extension show demo.A").unwrap().contains(label));
    roll_back("", 2);
    roll_back("", 1);
    let error = run(&weir, "extension rollback demo.A --config").unwrap_err();
    assert!(error.contains("no previous configuration") && error.contains(label), "{error}");
    assert!(roll_back(&format!(" --to {label}"), 1).contains("nothing changed"));
    let error = run(&weir, "extension rollback demo.A --config --to 00000000").unwrap_err();
    assert!(error.contains("no such version") && error.contains(label), "{error}");

    // Neither these mistakes nor the earlier ones return.
    configure(&[4, 5, 1]);
    assert!(roll_back("", 1).contains("nothing changed"));
    configure(&[6, 7]);
    let limits = Vec::from_iter(history().iter().map(|replaced| replaced["config"]["limit"].clone()));
    assert_eq!(limits, [6, 1]);
    roll_back(&format!(" --to {label}"), 1);

    configure(&Vec::from_iter(10..22));
    assert_eq!(history().len(), 10);
}

#[test]
fn unconfirmed_table_differs_from_a_refused_one_in_json() {
    let state = tempfile::tempdir().unwrap();
    let weir = home(state.path()).start();
    add_vanished(state.path());
    for (rows, stored) in [("id\na\n", Some(true)), ("id\na\nb\n", Some(true)), ("id\n", None)] {
        let error = tables::put(&weir, rows, " --key id -o json").unwrap_err();
        // The report comes first, on standard output.
        let printed = Vec::from_iter(
            serde_json::Deserializer::from_str(&error).into_iter::<Value>().map(Result::unwrap),
        );
        assert_eq!(printed.last().unwrap()["stored"].as_bool(), stored, "{error}");
        assert_eq!(printed[0]["outcome"].is_string(), stored.is_some(), "{error}");
    }
    let error = run(&weir, "table rollback out --rewind").unwrap_err();
    assert!(error.contains("nothing was rewound") && error.contains("do not repeat it"), "{error}");
}

#[test]
fn new_instance_waits_for_a_class_that_a_running_one_has() {
    let state = tempfile::tempdir().unwrap();
    let running = home(state.path()).start();
    let complete = home(state.path());
    complete.install_plugin("a.wasm", &accepting("demo.A"));
    let complete = complete.start();
    run(&complete, "filter bind --topic t demo.A").unwrap();
    let new = home(state.path()).try_listen().unwrap();
    wait_for_readiness(
        &new,
        &format!("lacks the class demo.A, which a binding names and instance {}", name(&complete)),
    );
    assert_eq!(running.get("/weir/v1/ready")["ready"], true);
    new.home().install_plugin("a.wasm", &salted(&accepting("demo.A"), 2));
    wait_for_readiness(&new, READY);
    wait_for_warnings(&running, &["demo.A is not registered; correct its configuration"], &[]);

    let unmounted = complete.stop().0;
    fs::remove_dir_all(unmounted.plugins()).unwrap();
    wait_for_warnings(&unmounted.start(), &["classes such as demo.A run from their stored copies"], &[]);
}

#[test]
fn equal_instance_serves_without_the_classes_that_only_a_running_one_has() {
    let state = tempfile::tempdir().unwrap();
    let running = home(state.path());
    running.install_plugin("a.wasm", &accepting("demo.A"));
    running.install_plugin("lister.so", &artifacts::read("tenant-lister", Form::Native));
    let running = running.start();
    run(&running, "filter bind --topic t demo.A").unwrap();
    run(&running, "listing use demo.TenantLister").unwrap();
    let (equal, other) = (home(state.path()), home(state.path()).set("plugins.max-native-libraries=9"));
    for home in [running.home(), &equal, &other] {
        home.install_plugin("a.wasm", b"damaged");
        home.install_plugin("lister.so", b"damaged");
    }
    let [equal, other] = [equal, other].map(|home| home.try_listen().unwrap());
    wait_for_readiness(&equal, READY);
    wait_for_warnings(&equal, &["this instance cannot filter with the binding"], &[]);
    wait_for_warnings(&other, &["The two instances differ in the limits in [plugins]"], &["waits only"]);
    wait_for_readiness(&other, "lacks the class demo.A");
}

/// Waits until the status has each of `present` and none of `absent`, and the log has each of `present`.
#[track_caller]
fn wait_for_warnings(weir: &Weir, present: &[&str], absent: &[&str]) {
    wait::until("the warnings", || {
        let (status, log) = (weir.get("/weir/v1/gateway").to_string(), weir.log().join("\n"));
        let has_all = present.iter().all(|text| status.contains(text) && log.contains(text));
        if has_all && !absent.iter().any(|text| status.contains(text)) {
            Ok(())
        } else {
            Err(format!("{status}\n{log}"))
        }
    });
}

#[test]
fn instances_say_what_they_lack_and_a_new_one_waits_for_a_binding_that_it_refuses() {
    let [state, secrets] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let files = ["plugins.hash-key-file", "auth.token-secret-key"].map(|key| (key, secrets.path().join(key)));
    let write_files = || files.iter().for_each(|(_, path)| fs::write(path, "k".repeat(64)).unwrap());
    write_files();
    let keyed = files.iter().fold(home(state.path()), |home, (key, path)| home.set(&setting(key, path)));
    let keyed = keyed.set("auth.anonymous-role=admin").set("auth.superuser-roles=['admin']").start();
    let bind = |action: &str| {
        let rules = format!(r#"{{"fields":[{{"property":"email","action":"{action}"}}]}}"#);
        format!("filter bind --required pii --topic t weir.Redact --config {rules}")
    };
    let _ = keyed.call("PUT", "/admin/v2/persistent/public/default/t", b"").ok();
    run(&keyed, &format!("{} --strict", bind("hash"))).unwrap();

    let directories = [keyed.home().plugins(), keyed.home().data().join("audit")];
    files.iter().for_each(|(_, path)| fs::remove_file(path).unwrap());
    directories.iter().for_each(|path| fs::remove_dir_all(path).unwrap());
    let lost = [files[0].0, files[1].0, "cannot read plugins.directory", "free space of storage.data"];
    wait_for_warnings(&keyed, &lost, &[]);
    write_files();
    directories.iter().for_each(|path| fs::create_dir(path).unwrap());
    wait_for_warnings(&keyed, &[], &lost);

    let new = home(state.path()).try_listen().unwrap();
    wait_for_readiness(&new, &format!("the required binding pii, which works on instance {}", name(&keyed)));
    wait_for_warnings(&new, &["hash needs a key"], &[]);
    run(&new, &bind("remove")).unwrap();
    wait_for_readiness(&new, READY);
    run(&keyed, &bind("hash")).unwrap();
    wait_for_warnings(&new, &["this instance cannot filter with the binding"], &[]);
    assert_eq!(new.get("/weir/v1/ready")["ready"], true);
}

#[test]
fn new_instance_waits_for_a_table_that_a_running_one_has() {
    let state = tempfile::tempdir().unwrap();
    let running = home(state.path()).start();
    let rows = String::from_iter((0..20_000).map(|n| format!("customer-{n}\n")));
    tables::put(&running, &format!("id\n{rows}"), " --key id").unwrap();
    run(&running, "filter bind --topic t --cel table('out')[key].id!=''").unwrap();
    let small = home(state.path()).set("plugins.max-artifact-size=64KiB");
    let cluster = format!("gateway.rocketmq-name-servers=['{}']", running.rocketmq.unwrap());
    let check = small.command(&["gateway", "check", "--set", &cluster]).output().unwrap();
    assert!(String::from_utf8_lossy(&check.stdout).contains("cannot load the table out"), "{check:?}");
    assert!(!check.status.success());
    wait_for_readiness(&small.try_listen().unwrap(), "cannot load the table out");
}

#[test]
fn status_without_the_store_has_refused_consumers_and_names_the_unseen_instances() {
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    fs::create_dir(&state).unwrap();
    let [other, weir] = [(); 2].map(|()| home(&state).start());
    fs::rename(&state, directory.path().join("lost")).unwrap();
    let mut consumer = Connection::open(weir.pulsar);
    let request = Fields::new().bytes(1, "t").bytes(2, "s").int(3, 0).int(4, 1).int(5, 1);
    let filter = Fields::new().bytes(1, "weir.filter").bytes(2, "demo.None");
    consumer.send(kind::SUBSCRIBE, request.bytes(18, filter.done()));
    consumer.read_kind(kind::ERROR);
    let expected = [
        format!("ask {} directly", name(&other)),
        "a consumer was refused: cannot use weir.filter".to_owned(),
    ];
    wait::until("the status", || {
        let status = run(&weir, "gateway status")?;
        if expected.iter().all(|text| status.contains(text)) { Ok(()) } else { Err(status) }
    });
}

#[test]
fn signal_during_startup_withdraws_the_report() {
    let state = tempfile::tempdir().unwrap();
    let first = home(state.path()).start();
    let sha256 = first.register("demo.A", &accepting("demo.A")).ok().json()["sha256"].take();
    drop(first.stop());
    // The next instance waits for this artifact indefinitely.
    let artifact = state.path().join("artifacts").join(sha256.as_str().unwrap());
    fs::remove_file(&artifact).unwrap();
    assert!(std::process::Command::new("mkfifo").arg(artifact).status().unwrap().success());
    let reports = || fs::read_dir(state.path().join("instances")).unwrap().count();
    let starting = home(state.path()).spawn();
    wait::until("its report", || if reports() == 1 { Ok(()) } else { Err("none") });
    assert!(starting.stop().1.success());
    assert_eq!(reports(), 0);
}

#[test]
fn change_fails_for_a_silent_instance_and_a_rollback_still_prints_its_rewind() {
    let state = tempfile::tempdir().unwrap();
    let [weir, other] = [(); 2].map(|()| home(state.path()).start());
    let mut client = Connection::open(weir.pulsar);
    assert_eq!(client.subscribe("t", "s", 1, 1).kind, kind::SUCCESS);
    run(&weir, "filter bind --topic t --cel false").unwrap();
    assert_eq!(client.producer("t", 1, 2).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(client.publish(1, 0, &entry("p", 0, &[], b"x")).kind, kind::SEND_RECEIPT);
    let silent = name(&other);
    drop(other.kill());
    let error = run(&weir, "filter rollback --topic t").unwrap_err();
    for expected in
        [&format!("not been confirmed by {silent};"), "weir subscription rewind", "do not repeat it"]
    {
        assert!(error.contains(expected), "{error}");
    }
}

/// Writes a version of `demo.A` and a manifest that names it, and returns the paths of both.
fn write_manifest(weir: &Weir, version: u64, limit: u32) -> (String, String) {
    let directory = weir.home().directory().join("manifest");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("a.wasm"), salted(&accepting("demo.A"), version)).unwrap();
    let manifest =
        format!("[[extensions]]\nclass = 'demo.A'\nartifact = 'a.wasm'\nconfig = {{ limit = {limit} }}");
    fs::write(directory.join("manifest.toml"), manifest).unwrap();
    (directory.display().to_string(), directory.join("a.wasm").display().to_string())
}

#[test]
fn change_that_activates_a_rolled_back_version_warns_unless_it_is_forced() {
    const WARNING: &str = "was rolled back, and this change activates it again";
    let state = tempfile::tempdir().unwrap();
    let weir = home(state.path()).start();
    let warnings = |command: &str| run(&weir, command).unwrap().matches(WARNING).count();
    for version in [1, 2] {
        assert_eq!(warnings(&format!("apply {}", write_manifest(&weir, version, version as u32).0)), 0);
    }
    let (manifest, file) = write_manifest(&weir, 2, 3);
    assert!(run(&weir, "extension rollback demo.A").unwrap().contains("or change the class's configuration"));
    run(&weir, "extension rollback demo.A --config").unwrap();
    let refusal = run(&weir, &format!("extension register {file}")).unwrap_err();
    assert!(refusal.contains("is not accepted again"), "{refusal}");
    for command in [format!("diff {manifest}"), format!("apply {manifest} --strict")] {
        assert_eq!(run(&weir, &command).unwrap_err().matches(WARNING).count(), 1, "{command}");
    }
    assert_eq!(warnings(&format!("apply {manifest}")), 1);
    assert_eq!(warnings(&format!("apply {manifest} --strict")), 0);

    run(&weir, "extension rollback demo.A").unwrap();
    assert_eq!(warnings(&format!("extension register {file} --config {{\"limit\":4}}")), 1);
    run(&weir, "extension rollback demo.A").unwrap();
    assert_eq!(warnings(&format!("extension register {file} --shadow --config {{\"limit\":5}}")), 0);
    assert_eq!(warnings("extension promote demo.A"), 1);
    run(&weir, "extension rollback demo.A").unwrap();
    assert_eq!(warnings(&format!("apply {} --strict --force", write_manifest(&weir, 2, 6).0)), 0);
}

#[test]
fn only_a_removal_and_the_rolled_back_file_together_lift_a_shared_rollback() {
    let state = tempfile::tempdir().unwrap();
    let [a, b] = [(); 2].map(|()| home(state.path()).set("plugins.poll=100ms").start());
    let [good, wrong] = [1, 2].map(|version| salted(&accepting("demo.A"), version));
    let expect = |weir: &Weir, artifact: &[u8]| {
        wait::until("the version", || match weir.active_checksum("demo.A") {
            active if active == Some(artifacts::crc32(artifact)) => Ok(()),
            active => Err(format!("{active:?}")),
        });
    };
    let install = |weir: &Weir, artifact: &[u8]| {
        weir.home().install_plugin("a.wasm", artifact);
        expect(weir, artifact);
    };
    // A change returns once all instances have the newest state.
    let rollbacks_of_b = || {
        run(&a, "listing reset").unwrap();
        b.extension("demo.A").unwrap()["taken-back"].as_array().unwrap().len()
    };
    for weir in [&a, &b] {
        install(weir, &good);
        install(weir, &wrong);
    }
    run(&a, "extension configure demo.A {\"n\":1}").unwrap();
    run(&a, "extension rollback demo.A").unwrap();
    run(&a, "extension remove demo.A").unwrap();
    assert_eq!(rollbacks_of_b(), 1);
    install(&a, &good);
    assert_eq!(rollbacks_of_b(), 1);
    let new = home(state.path()).set("plugins.poll=100ms").start();
    install(&new, &wrong);
    assert_eq!(new.extension("demo.A").unwrap()["status"], "not-loaded");
    assert_eq!(rollbacks_of_b(), 1);
    expect(&b, &good);

    // The removal of an upload does not lift it. Nor does a file's new mode, or a link to a new copy, as in a ConfigMap.
    let (_, upload) = write_manifest(&a, 3, 1);
    let (file, volume) = (new.home().plugins().join("a.wasm"), tempfile::tempdir().unwrap());
    let change_mode = || fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let link = || {
        let (copy, link) = (volume.path().join("a.wasm"), file.with_file_name(".link"));
        fs::write(&copy, &wrong).unwrap();
        symlink(copy, &link).unwrap();
        fs::rename(link, &file).unwrap();
    };
    for touch in [&change_mode as &dyn Fn(), &link] {
        run(&a, &format!("extension register {upload}")).unwrap();
        run(&new, "extension remove demo.A").unwrap();
        touch();
        wait::until("the file", || new.extension("demo.A").ok_or("no class"));
        assert_eq!(new.extension("demo.A").unwrap()["status"], "not-loaded");
    }
    for weir in [&a, &b] {
        install(weir, &good);
    }
    b.home().install_plugin("a.wasm", &wrong);
    assert_eq!(rollbacks_of_b(), 1);
    let unconfirmed = run(&a, "extension configure demo.A {\"n\":1}").unwrap_err();
    assert!(unconfirmed.contains(&format!("confirmed by {} (cannot load it);", name(&new))), "{unconfirmed}");

    run(&a, "extension remove demo.A").unwrap();
    install(&a, &wrong);
    expect(&b, &wrong);
    assert_eq!(rollbacks_of_b(), 0);
    for weir in [&a, &b, &new] {
        let extension = weir.extension("demo.A").unwrap();
        assert!(extension["status"] == "active" && extension["config"]["n"] == 1, "{extension}");
    }
}

//! Uploads that name no class, and how the CLI shows extensions.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::security::Secrets;
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.Misbehaving";

/// Runs a command that has no temporary directory, without which it cannot compile. Returns all its output.
#[track_caller]
fn run(weir: &Weir, command: &str, code: i32) -> String {
    let output = weir.command_with_env(&[("TMPDIR", "/dev/null")], &command.split(' ').collect::<Vec<_>>());
    assert_eq!(output.status.code(), Some(code), "{command}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn builds_of_one_version_are_compiled_once_and_told_apart() {
    let filter = artifacts::read("misbehaving", Form::Component);
    let weir = Home::new().with_own_code_cache().set("plugins.tiered-compilation=false").start();
    let [old_file, new_file, input] = [
        ("old.wasm", artifacts::salted(&filter, 1)),
        ("new.wasm", artifacts::salted(&filter, 2)),
        ("input.txt", b"a\n".to_vec()),
    ]
    .map(|(name, bytes)| {
        let file = weir.home().directory().join(name);
        std::fs::write(&file, bytes).unwrap();
        file.display().to_string()
    });
    let registered = run(&weir, &format!("extension register {old_file}"), 0);
    let shadowed = run(&weir, &format!("extension register {new_file} --shadow"), 0);
    assert_eq!(weir.metric("weir_extension_compilations_total"), 2);
    let extension = weir.extension(CLASS).unwrap();
    let [old, new] = [&extension, &extension["candidate"]].map(|build| {
        format!("{}+{:.8}", build["version"].as_str().unwrap(), build["sha256"].as_str().unwrap())
    });
    assert!(old != new && registered.contains(&old) && shadowed.contains(&new), "{registered}{shadowed}");

    run(&weir, &format!("filter bind --topic t {CLASS}"), 0);
    run(&weir, &format!("produce t -p do=log --file {input}"), 0);
    run(&weir, "consume t -s s --from-start -n 1", 0);
    let check = |command: &str, code, parts: &[&str]| {
        let output = run(&weir, &format!("extension {command}").replace("CLASS", CLASS), code);
        parts.iter().for_each(|part| assert!(output.contains(part), "{command}: no {part} in {output}"));
        output
    };
    check("list", 0, &[&old, &new, "lister (in use)"]);
    check("diff CLASS", 0, &[&old, &new, "demo.Misbehaving  ", "time per message, mean"]);
    let preview =
        check(&format!("register {new_file} --class CLASS --dry-run"), 0, &[&old, &new, "1 recent message"]);
    assert!(preview.contains("change the extension"), "{preview}");
    assert_eq!(weir.extension(CLASS).unwrap()["sha256"], extension["sha256"]);
    check("logs CLASS --shadow", 0, &[&new, "told to log"]);
    assert!(!check("logs CLASS", 0, &[]).contains(&new));
    check("promote CLASS", 0, &[&new]);
    check("logs CLASS", 0, &[&old, "told to log"]);
    let shown =
        check("show CLASS", 0, &[&old, &new, "64 MiB per instance", "1 accepted", "0 of 1000 evaluated"]);
    assert!(shown.lines().count() < 24, "{shown}");
    check("rollback CLASS", 0, &[&old, &new]);
    check(&format!("register {new_file}"), 1, &[&old, &format!("{new} was rolled back")]);
    check(&format!("register {new_file} --force"), 0, &[&new]);
}

#[test]
fn upload_without_a_class_has_the_permissions_limits_and_audit_of_one_with() {
    let keys = Secrets::new();
    let weir = keys.secure(Home::new().with_own_code_cache().set("plugins.max-tenant-extensions=1")).start();
    let _ = weir
        .put("/admin/v2/tenants/red", &json!({ "adminRoles": ["alice"], "allowedClusters": ["standalone"] }))
        .ok();
    let upload = |query: &str, component: &[u8]| {
        weir.call_as(&keys.token("alice"), "POST", &format!("/weir/v1/extensions{query}"), component)
    };
    let component = artifacts::accepting("demo.A");
    for (query, status) in [("", 403), ("?tenant=public", 403), ("?tenant=red/a", 400), ("?tenant=", 400)] {
        assert_eq!(upload(query, &component).status, status, "{query}");
    }
    assert_eq!(weir.metric("weir_extension_compilations_total"), 0);
    assert_eq!([(); 2].map(|()| upload("?tenant=red", &component).status), [201, 200]);
    assert!(weir.extension("demo.A@red").is_some() && weir.extension("demo.A").is_none());
    for (component, reason) in [
        (artifacts::accepting("demo.B"), "plugins.max-tenant-extensions"),
        (artifacts::accepting("demo.A@public"), "demo.A@public"),
        (b"\x7fELF".to_vec(), "native librar"),
        (Vec::new(), "not an extension"),
    ] {
        let response = upload("?tenant=red", &component);
        assert!(response.status >= 400 && response.reason().contains(reason), "{response}");
    }
    let lister = artifacts::read("any-lister", Form::Component);
    for (tenant, component, reason) in [
        ("rde", &component, "tenant rde does not exist"),
        ("public", &lister, "a lister cannot belong to a tenant"),
    ] {
        let response = weir.call("POST", &format!("/weir/v1/extensions?tenant={tenant}"), component);
        assert!(response.status >= 400 && response.reason().contains(reason), "{response}");
    }
    let audit = weir.get("/weir/v1/audit");
    let records = audit.as_array().unwrap().iter().filter(|record| record["action"] == "extension.register");
    let records: Value =
        records.map(|record| json!([record["role"], record["target"], record["tenant"]])).collect();
    assert_eq!(records, json!([["alice", "demo.A@red", "red"]]));
}

#[test]
fn class_that_lacks_its_configuration_is_not_called_active() {
    let weir = Home::new().start();
    let file = weir.home().directory().join("class.wasm");
    for (class, artifact, status, text) in [
        ("demo.Needy", artifacts::requiring_minutes("demo.Needy"), "unconfigured", "needs a configuration"),
        ("demo.Plain", artifacts::accepting("demo.Plain"), "active", "is now active"),
    ] {
        std::fs::write(&file, artifact).unwrap();
        let output = run(&weir, &format!("extension register {}", file.display()), 0);
        assert!(output.contains(text) && output.contains("active") == (status == "active"), "{output}");
        assert_eq!(weir.extension(class).unwrap()["status"], status);
    }
}

#[test]
fn register_says_what_changed_and_names_the_remedy() {
    let keys = Secrets::new();
    let weir = keys.secure(Home::new()).start();
    let tenant = json!({ "adminRoles": ["alice"], "allowedClusters": ["standalone"] });
    let _ = weir.put("/admin/v2/tenants/red", &tenant).ok();
    let file = weir.home().directory().join("a.wasm");
    std::fs::write(&file, artifacts::accepting("demo.A")).unwrap();
    for (options, code, expected) in [
        ("", 1, "registers with --tenant TENANT"),
        (" --class demo.A", 1, "registers with --tenant TENANT"),
        (" --tenant red --grant clock", 1, r#"add `grants = ["clock"]` under [extensions."CLASS"]"#),
        (r#" --tenant red --config {"n":1}"#, 0, "is now active"),
        (r#" --tenant red --config {"n":1}"#, 0, "was already active; nothing changed"),
        (r#" --tenant red --config {"n":2}"#, 0, "was already active; its configuration was updated"),
    ] {
        let command =
            format!("extension register {} --token {}{options}", file.display(), keys.token("alice"));
        let output = run(&weir, &command, code);
        assert!(output.contains(expected), "{options}: {output}");
    }
}

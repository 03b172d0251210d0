//! `weir export`, `weir diff` and `weir apply`.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use weir_tests::artifacts::{accepting, requiring_minutes, salted};
use weir_tests::security::Secrets;
use weir_tests::weir::{Home, Weir};

/// Runs a command on a directory, and returns all that it prints.
#[track_caller]
pub(crate) fn run(weir: &Weir, line: &str, directory: &Path, code: i32) -> String {
    let output = weir.command(&Vec::from_iter(line.split(' ').chain([directory.to_str().unwrap()])));
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

pub(crate) fn state(weir: &Weir) -> [Value; 2] {
    [weir.get("/weir/v1/manifest"), weir.get("/weir/v1/audit")]
}

const VALID: &str = r#"[[extensions]]
class = "demo.A"
artifact = "a.wasm"

[[bindings]]
topic = "t"
filters = ["demo.A", { class = "weir.Cel", config = { expression = """
key == 'a'
    || key == 'b'""" } }]
"#;

#[test]
fn invalid_manifest_changes_nothing_and_is_explained_by_line() {
    let weir = Home::new().start();
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, content: &[u8]| fs::write(directory.path().join(name), content).unwrap();
    write("a.toml", VALID.as_bytes());
    write("a.wasm", &accepting("demo.A"));
    write("m.wasm", &requiring_minutes("demo.M"));
    write("cut.wasm", &accepting("demo.B")[..100]);
    let before = state(&weir);
    for (text, reason) in [
        (
            "[[bindings]]\ntopic = 'u'\nfilters = ['demo.a']",
            "demo.a would not be registered; did you mean demo.A?",
        ),
        ("[[extensions]]\nclass = 'demo.B'\nartifact = 'cut.wasm'", "truncated"),
        ("[[extensions]]\nclass = 'demo.B'\nartifact = 'none.wasm'", "cannot read"),
        ("[[extensions]]\nclass = 'demo.B'\nartifact = 'a.wasm'", "declares class demo.A"),
        ("[[extensions]]\nclass = 'demo.M'\nartifact = 'm.wasm'\nconfig = { hours = 1 }", "minutes"),
        ("[lister]\nclass = 'demo.A'", "lister"),
    ] {
        write("b.toml", format!("\r\n\r\n{text}").as_bytes());
        assert_has(&run(&weir, "apply", directory.path(), 1), &["b.toml, line 3: ", reason]);
    }
    assert_has(&run(&weir, "diff", directory.path(), 2), &["b.toml, line 3: "]);
    assert_eq!(state(&weir), before);
    let misspelled = weir.call("POST", "/weir/v1/manifest/apply?prune=true", br#"{"binding": []}"#);
    assert!(misspelled.status == 400 && misspelled.reason().contains("binding"), "{misspelled}");

    write("b.toml", b"");
    assert_has(&run(&weir, "apply", directory.path(), 0), &["applied 2 changes"]);
    let utf16 = Vec::from_iter(format!("\u{feff}{VALID}").encode_utf16().flat_map(u16::to_le_bytes));
    let blank_lines =
        format!("\n\n{}\n\n", VALID.replace("\"\n", "\"\n\n").replace("\"\"\"\n\n", "\"\"\"\n"));
    for variant in
        [format!("\u{feff}{VALID}").into(), VALID.replace('\n', "\r\n").into(), blank_lines.into(), utf16]
    {
        write("a.toml", &variant);
        assert_eq!(run(&weir, "diff --prune", directory.path(), 0), "nothing would change\n");
    }
}

#[test]
fn only_prune_removes_and_never_what_is_still_needed() {
    let weir = Home::new().start();
    let directory = tempfile::tempdir().unwrap();
    assert_has(&run(&weir, "apply --prune", directory.path(), 1), &["has no .toml file"]);
    let write = |text: &str| fs::write(directory.path().join("m.toml"), text).unwrap();
    fs::write(directory.path().join("a.wasm"), accepting("demo.A")).unwrap();
    write(&format!("{VALID}[[extensions]]\nclass = 'weir.Tag'\nconfig = {{ expression = 'a' }}"));
    run(&weir, "apply", directory.path(), 0);
    let applied = state(&weir);

    write(&VALID[VALID.find("[[bindings]]").unwrap()..]);
    assert_has(
        &run(&weir, "apply", directory.path(), 0),
        &["nothing changed", "lacks the extension demo.A", "configuration of weir.Tag"],
    );
    assert_has(
        &run(&weir, "apply --prune", directory.path(), 1),
        &["removing demo.A: the binding of every subscription of"],
    );
    assert_eq!(state(&weir), applied);

    write(VALID);
    fs::write(directory.path().join("a.wasm"), salted(&accepting("demo.A"), 1)).unwrap();
    assert_has(&run(&weir, "apply", directory.path(), 0), &["change the extension demo.A"]);
    write("");
    assert_has(&run(&weir, "apply --prune", directory.path(), 1), &["are empty"]);
    write("bindings = []");
    assert_has(&run(&weir, "apply --prune", directory.path(), 0), &["applied 3 changes"]);
    let weir = weir.kill().start();
    assert_eq!(weir.get("/weir/v1/manifest"), json!({ "extensions": [], "bindings": [], "lister": null }));
}

#[test]
fn tenant_admin_manages_only_its_tenant() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let _ = weir
        .put("/admin/v2/tenants/acme", &json!({ "adminRoles": ["boss"], "allowedClusters": ["standalone"] }))
        .ok();
    let foreign =
        json!({ "topic": "t", "filters": [{ "class": "weir.Cel", "config": { "expression": "true" } }] });
    let _ = weir.put("/weir/v1/bindings", &foreign).ok();
    let _ = weir.register("demo.All", &accepting("demo.All")).ok();
    let directory = tempfile::tempdir().unwrap();
    let as_boss = |line: &str, code| {
        run(&weir, &format!("{line} --token {}", secrets.token("boss")), directory.path(), code)
    };
    let write = |text: &str| fs::write(directory.path().join("manifest.toml"), text).unwrap();
    fs::write(directory.path().join("a.wasm"), accepting("demo.A")).unwrap();
    let own = VALID.replace("demo.A", "demo.A@acme").replace("\"t\"", "\"acme/shop/t\"");
    let before = state(&weir);
    write(&own.replace("@acme", "@other"));
    assert_has(&as_boss("apply --prune --tenant acme", 1), &["whose classes are named CLASS@acme"]);
    write(&own);
    assert_has(&as_boss("apply", 1), &["--tenant TENANT"]);
    assert_has(&as_boss("export --tenant public", 1), &["not authorized"]);
    assert_eq!(
        weir.call_as(&secrets.token("boss"), "GET", "/weir/v1/extensions/demo.All/artifact", b"").status,
        403
    );
    assert_eq!(state(&weir), before);

    assert_has(&as_boss("apply --prune --tenant acme", 0), &["applied 2 changes"]);
    assert_has(&as_boss("export --tenant acme", 0), &["1 extension and 1 binding"]);
    assert_eq!(as_boss("diff --prune --tenant acme", 0), "nothing would change\n");
    write(&VALID.replace("\"t\"", "\"shop/t\""));
    assert_eq!(
        as_boss("diff --prune --tenant acme", 0),
        "nothing would change\n",
        "without the tenant's name"
    );
    write("bindings = []");
    as_boss("apply --prune --tenant acme", 0);
    assert_eq!(weir.get("/weir/v1/manifest"), before[0]);
}

#[test]
fn prune_removes_no_binding_while_a_subdirectory_has_some() {
    let (weir, directory) = (Home::new().start(), tempfile::tempdir().unwrap());
    let nested = directory.path().join("teams/shop/bindings.toml");
    fs::create_dir_all(nested.parent().unwrap()).unwrap();
    for file in [&nested, &directory.path().join("all.toml")] {
        fs::write(file, "bindings = []\n").unwrap();
    }
    let prune = |code| run(&weir, "apply --prune", directory.path(), code);
    prune(0);
    weir.bind("t", "s", "weir.Cel", &json!({ "expression": "true" }), "withhold");
    assert!(prune(1).contains("teams/shop/bindings.toml has bindings"));
    fs::write(nested, "[package]\n").unwrap();
    prune(0);
    assert_eq!(weir.get("/weir/v1/bindings"), json!([]));
}

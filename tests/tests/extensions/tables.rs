//! Lookup tables on the embedded broker, and on instances that share their state.

pub(crate) mod with_clients;

use std::fs;
use std::path::Path;

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::rocketmq::Remoting;
use weir_tests::weir::{Home, Weir};

use super::instances::{add_vanished, name, run};

/// Writes a file, and puts it as the table `out`.
pub(crate) fn put(weir: &Weir, file: &str, options: &str) -> Result<String, String> {
    let path = weir.home().directory().join("out.csv");
    fs::write(&path, file).unwrap();
    run(weir, &format!("table put out {}{options}", path.display()))
}

#[track_caller]
pub(crate) fn assert_refused(result: Result<String, String>, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(expected), "expected {expected:?}: {error}");
}

pub(crate) fn files(directory: &Path) -> usize {
    fs::read_dir(directory).unwrap().count()
}

#[test]
fn a_failed_export_changes_nothing() {
    let weir = Home::new().set("plugins.max-artifact-size=1MiB").start();
    put(&weir, "id,tier,since\n01,a,x\n02,b,x\n03,c,x\n", " --key id").unwrap();
    weir.bind("t", "s", "weir.Cel", &json!({"expression": "table('out')[key].tier == 'a'"}), "withhold");
    let before = weir.get("/weir/v1/tables/out");
    for (file, options, expected) in [
        ("", "", "no rows"),
        ("id,tier,since\n01,a,x\n", "", "drops 2 of the table's 3 rows"),
        ("id,tier,since\n1,a,x\n2,b,x\n3,c,x\n", "", "drops 3 of"),
        ("id,tier\n01,a\n02,b\n03,c\n", "", "lacks the column \"since\""),
        ("id,since\n01,x\n", " --force", "reads the column \"tier\""),
        ("id,tier,since\n01,a,x\n02,b,x\n", " --expect-rows 3 --force", "distinct keys in the file is 2"),
        ("id,tier,since\n01,a,x\n02,b,x\n01,c,x\n", " --force", "line 4: the row has the same key as line 2"),
        (&"x".repeat(2 << 20), " --force", "larger than 1 MiB"),
    ] {
        assert_refused(put(&weir, file, options), expected);
    }
    assert_eq!(weir.call("PUT", "/weir/v1/tables/out", &[b'x'; 2 << 20]).status, 413);
    assert_eq!(weir.get("/weir/v1/tables/out"), before);
    assert_refused(
        run(&weir, "filter bind --topic u --cel table('out')[key].teir=='a'"),
        "no column \"teir\"",
    );

    let mut piped = weir.start_command(&["table", "put", "out", "-", "--force"]);
    piped.write_line(r#"{"id": 1, "tier": "a"}"#);
    assert!(piped.end().status.success());
    assert_eq!(weir.get("/weir/v1/tables/out/row?key=1"), json!({"id": "1", "tier": "a"}));
}

#[test]
fn put_fails_unless_every_instance_confirms_it() {
    let state = tempfile::tempdir().unwrap();
    let shared = || {
        Home::new().set(&format!("gateway.state={}", state.path().display())).set("plugins.keep-versions=1")
    };
    let (a, b) = (shared().start(), shared().start());
    for n in 0..4 {
        put([&a, &b][n % 2], &format!("id,n\n1,{n}\n"), " --key id").unwrap();
        assert_eq!([&b, &a][n % 2].get("/weir/v1/tables/out/row?key=1")["n"], n.to_string());
    }
    assert_eq!(files(&state.path().join("tables")), 2);
    run(&a, "table rollback out").unwrap();
    assert_eq!(b.get("/weir/v1/tables/out/row?key=1")["n"], "2");

    let vanished = add_vanished(state.path());
    let error = put(&a, "id,n\n1,4\n", "").unwrap_err();
    let (active, lacking) = error.split_once("not been confirmed by").unwrap();
    assert!(
        active.contains(&name(&a)) && active.contains(&name(&b)) && lacking.contains(&vanished),
        "{error}"
    );
    run(&a, &format!("gateway forget {vanished}")).unwrap();
    assert!(put(&a, "id,n\n1,4\n", "").unwrap().starts_with("renewed"));

    // The store's copy is damaged while b is down, and the same put through a repairs it.
    let (b, _) = b.stop();
    put(&a, "id,n\n1,5\n", "").unwrap();
    for file in fs::read_dir(state.path().join("tables")).unwrap() {
        fs::write(file.unwrap().path(), "").unwrap();
    }
    let b = b.start();
    assert!(b.get("/weir/v1/tables/out")["problem"].to_string().contains("damaged in the store"));
    put(&a, "id,n\n1,5\n", "").unwrap();
    assert_eq!(b.get("/weir/v1/tables/out/row?key=1")["n"], "5");
}

#[test]
fn a_manifest_changes_tables_together_with_their_bindings() {
    let (weir, directory) = (Home::new().start(), tempfile::tempdir().unwrap());
    let command =
        |verb: &str, name: &str| run(&weir, &format!("{verb} {}", directory.path().join(name).display()));
    let write = |rows: &str, column: &str| {
        let manifest = format!(
            "[[tables]]\nname = 'plans'\nfile = 'plans.csv'\nkey = 'id'\nmax-age = '1h'\n\n[[bindings]]\ntopic = 't'\n\
             required = 'gold'\nfilters = [{{ class = 'weir.Cel', config = {{ expression = \"table('plans')[key].{column} == 'a'\" }} }}]\n"
        );
        fs::write(directory.path().join("m.toml"), manifest).unwrap();
        fs::write(directory.path().join("plans.csv"), rows).unwrap();
    };
    put(&weir, "id\n1\n", " --key id").unwrap();
    write("id,tier\n1,a\n1,b\n", "tier");
    assert_refused(
        command("apply", ""),
        "m.toml, line 1: tables[0] is invalid: the file is not a valid table: line 3",
    );
    write("id,tier\n1,a\n2,b\n", "level");
    assert_refused(command("apply", ""), "no column \"level\"");
    assert_refused(run(&weir, "table show plans"), "does not exist");
    write("id,tier\n1,a\n2,b\n", "tier");
    assert!(command("apply --prune", "").unwrap().contains("add the table plans"));
    command("diff --prune", "").unwrap();
    let renewed = || weir.get("/weir/v1/tables/plans")["renewed-at"].as_u64();
    let before = renewed();
    assert!(command("apply", "").unwrap().contains("nothing changed") && renewed() > before);
    write("id,level\n1,a\n2,b\n", "level");
    assert_refused(command("apply", ""), "--force");
    command("apply --force", "").unwrap();

    let elsewhere = tempfile::tempdir().unwrap();
    let copy = elsewhere.path().to_str().unwrap();
    command("export", copy).unwrap();
    command("diff --prune", copy).unwrap();
    fs::write(directory.path().join("m.toml"), "bindings = []").unwrap();
    command("apply --prune", "").unwrap();
    assert_eq!(weir.get("/weir/v1/tables")["tables"].as_array().unwrap().len(), 1);
    command("apply", copy).unwrap();
    assert_eq!(weir.get("/weir/v1/tables/plans/row?key=2"), json!({"id": "2", "level": "b"}));
    assert_eq!(weir.get("/weir/v1/tables/plans")["max-age"], 3600);
}

#[test]
fn an_export_at_the_limits_can_be_applied_and_names_what_it_leaves_out() {
    const LIMIT: usize = 64 << 10;
    let start = || Home::new().set(&format!("plugins.max-artifact-size={LIMIT}")).start();
    let (weir, directory) = (start(), tempfile::tempdir().unwrap());
    let path = directory.path().display();
    let put_as = |name: &str, file: &[u8], options: &str| {
        fs::write(directory.path().join("source"), file).unwrap();
        run(&weir, &format!("table put {name} {path}/source --key id --force{options}")).unwrap();
    };
    put_as("empty", b"id,tier\n", "");
    weir.bind("t", "s", "weir.Cel", &json!({"expression": "table('empty')[key].tier == 'a'"}), "withhold");
    put_as("dirty", b"id\ta\tb\n 1 \t\\N\tx\\r\\ny\\0\n2.0\tnull\t\"\n", " --format postgres");
    put_as("Dirty", b"id\n1\n", "");
    put_as("Dirty", br#"{"id": 2, "n": 1.50, "o": {"a": [null]}}"#, "");
    // Random windows-1252 grows as UTF-8, and then no longer compresses to the size of its file.
    let mut seed = 1_u64;
    for name in ["a", "b", "c", "d", "e"] {
        let mut file = Vec::from(b"id\ttext\n1\t");
        while file.len() < LIMIT {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            file.push(0x41 + u8::try_from((seed >> 33) % 191).unwrap());
        }
        put_as(name, &file, " --encoding windows-1252 --format tsv");
    }
    let class = format!("demo.{}", "X".repeat(250));
    let component = artifacts::accepting(&class);
    let _ = weir.register(&class, &component).ok();
    fs::write(directory.path().join("next.wasm"), artifacts::salted(&component, 2)).unwrap();
    run(&weir, &format!("extension register {path}/next.wasm --shadow")).unwrap();
    let group = json!({ "consumerGroup": "G", "topic": "T", "className": "my.Large", "classCRC": "0" });
    assert_eq!(Remoting::connect(weir.rocketmq.unwrap()).request(302, &group, b"sql92:n > 1").code, 0);

    assert!(run(&weir, &format!("export {path}/plain")).unwrap().contains("--running includes: Dirty; a; "));
    let printed = run(&weir, &format!("export --running {path}/out")).unwrap();
    for part in [
        &*format!("candidates of these classes: {class}"),
        "my.Large of T@G",
        "versions of these tables: Dirty",
    ] {
        assert!(printed.contains(part), "{printed}");
    }
    assert!(fs::metadata(directory.path().join("out/tables/a.weir.gz")).unwrap().len() > LIMIT as u64);
    run(&weir, &format!("diff --prune {path}/out")).unwrap();

    // Together they exceed one request, so the first apply says which ones to put beforehand.
    let (other, apply) = (start(), format!("apply {path}/out"));
    for command in run(&other, &apply).unwrap_err().split('`').skip(1).step_by(2) {
        run(&other, command.strip_prefix("weir ").unwrap()).unwrap();
    }
    run(&other, &apply).unwrap();
    let versions = |weir: &Weir| {
        let list = weir.get("/weir/v1/tables");
        Vec::from_iter(list["tables"].as_array().unwrap().iter().map(|it| it["active"]["sha256"].clone()))
    };
    assert_eq!(versions(&other), versions(&weir));
}

#[test]
fn a_native_lister_reads_a_table() {
    let home = Home::new();
    home.install_plugin("catalogue.so", &artifacts::read("catalogue-lister", Form::Native));
    let weir = home.start();
    for topic in ["a", "b"] {
        run(&weir, &format!("topic create {topic}")).unwrap();
    }
    let choose = r#"listing use demo.CatalogueLister --config {"table":"out"}"#;
    assert_refused(run(&weir, choose), "the table out does not exist");
    put(&weir, "topic,team\na,red\nb,blue\ngone,red\n", " --key topic").unwrap();
    run(&weir, choose).unwrap();
    let listed = weir.get("/weir/v1/listing/preview/public/default?role=red");
    assert_eq!(listed["topics"], json!(["persistent://public/default/a"]));
    run(&weir, r#"extension configure demo.CatalogueLister {"table":"out"}"#).unwrap();
    run(&weir, "listing use demo.CatalogueLister").unwrap();
    let _ = weir.call("PUT", "/weir/v1/tables/other?key=topic", b"topic\na\n").ok();
    assert_refused(
        run(&weir, r#"extension configure demo.CatalogueLister {"table":"other"}"#),
        "no column \"team\"",
    );
    assert_refused(run(&weir, "table remove out"), "in use by the lister demo.CatalogueLister");

    // An expired table fails the listings, and a new instance is ready all the same.
    put(&weir, "topic,team\na,red\nb,blue\ngone,red\n", " --max-age 1s").unwrap();
    let weir = weir.stop().0.try_listen().unwrap();
    weir_tests::wait::until("the table to expire", || {
        let listed = weir.call("GET", "/weir/v1/listing/preview/public/default?role=red", b"");
        if listed.to_string().contains("maximum age") { Ok(()) } else { Err(listed) }
    });
    let _ = weir.call("GET", "/weir/v1/ready", b"").ok();
}

#[test]
fn unchanged_rows_only_renew() {
    let weir = Home::new().start();
    for (first, again) in [("id,a,b\n1,x,y\n2,,\n", "b,a,id\n,,2\ny,x,1\n"), ("id,a,b\n", "")] {
        put(&weir, first, " --key id --force").unwrap();
        let before = weir.get("/weir/v1/tables/out");
        assert!(put(&weir, again, " --dry-run").unwrap().contains("nothing would change"));
        assert!(put(&weir, again, "").unwrap().starts_with("renewed"));
        let after = weir.get("/weir/v1/tables/out");
        assert_eq!([&after["active"], &after["previous"]], [&before["active"], &before["previous"]]);
    }
}

#[test]
fn options_of_a_file_work_in_a_put_and_in_a_manifest() {
    let (weir, directory) = (Home::new().start(), tempfile::tempdir().unwrap());
    let path = directory.path().display();
    fs::write(directory.path().join("rows"), b"\"a\" 1\tM\xfcller\n").unwrap();
    let put = |options: &str| run(&weir, &format!("table put out {path}/rows --key id --force{options}"));
    assert_refused(put(""), "--encoding");
    assert_refused(put(" --encoding latin-1"), "--columns");
    assert_refused(put(" --encoding latin-1 --columns id,name"), "--format mysql");
    assert!(!put(" --encoding latin-1 --columns id,name --format mysql").unwrap().contains("warning"));
    let expected = json!({"id": "\"a\" 1", "name": "Müller"});
    assert_eq!(weir.get("/weir/v1/tables/out/rows"), expected);

    let table = "key = 'id'\nfile = 'rows'\nencoding = 'windows-1252'\ncolumns = ['id', 'name']\n";
    let apply = |format: &str| {
        let manifest = format!("[[tables]]\nname = 'named'\n{format}{table}");
        fs::write(directory.path().join("weir.toml"), manifest).unwrap();
        run(&weir, &format!("apply {path} --strict"))
    };
    assert_refused(apply(""), "line 1: a cell starts with a quote");
    let printed = apply("format = 'mysql'\n").unwrap();
    assert!(!printed.contains("warning"), "{printed}");
    assert_eq!(weir.get("/weir/v1/tables/named/rows"), expected);
}

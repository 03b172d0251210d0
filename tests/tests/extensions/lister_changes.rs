//! What an operator sees of a change of the lister, and how they undo it.

use std::process::Command;

use weir_tests::artifacts::{self, Form};
use weir_tests::weir::{Home, Weir};

use super::instances::run;
use super::tables::{assert_refused, put};

const LISTER: &str = "demo.CatalogueLister";

/// Returns a catalogue that gives the topics `t0` to `t3` to these teams.
fn catalogue(teams: [&str; 4]) -> String {
    let rows = teams.iter().enumerate().map(|(n, team)| format!("public/default/t{n},{team}"));
    format!("topic,team\n{}\n", Vec::from_iter(rows).join("\n"))
}

fn listed(weir: &Weir, team: &str) -> usize {
    weir.get(&format!("/admin/v2/namespaces/public/default/topics?properties=team={team}"))
        .as_array()
        .unwrap()
        .len()
}

/// Returns both outputs of a command that succeeds.
#[track_caller]
fn output(weir: &Weir, line: &str) -> String {
    let output = weir.command(&Vec::from_iter(line.split(' ')));
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Runs the command that an output offers, as a shell reads it.
#[track_caller]
fn undo(weir: &Weir, output: &str) {
    let offer = output.split_once("to undo that").expect(output).1.lines().next().unwrap();
    let words = Command::new("sh")
        .arg("-c")
        .arg(format!("printf '%s\\n' {}", offer.split_once("weir ").unwrap().1))
        .output();
    let words = String::from_utf8(words.unwrap().stdout).unwrap();
    let undone = weir.command(&Vec::from_iter(words.lines()));
    assert!(undone.status.success(), "{offer}: {undone:?}");
}

#[test]
fn change_of_listings_is_shown_and_can_be_undone() {
    let home = Home::new();
    home.install_plugin("catalogue.so", &artifacts::read("catalogue-lister", Form::Native));
    let weir = home.start();
    (0..4).for_each(|n| drop(run(&weir, &format!("topic create t{n}")).unwrap()));
    assert!(
        !put(&weir, &catalogue(["red", "red", "blue", "blue"]), " --key topic").unwrap().contains("listing")
    );
    output(&weir, &format!(r#"extension configure {LISTER} {{"table":"out","property":"team"}}"#));
    let preview = output(&weir, &format!("listing use {LISTER} --dry-run"));
    assert!(
        preview.contains("simulated clients lose 4 of their 4 topics, and gain 4 (3 listings compared)")
            && !preview.contains("undo"),
        "{preview}"
    );
    assert_eq!(weir.get("/weir/v1/listing/lister")["origin"], "file");
    assert!(output(&weir, &format!("listing use {LISTER}")).contains("to undo that: weir listing reset"));

    // No client has listed yet.
    for config in [r#"{"table":"out","property":"teem"}"#, r#"{"table":"out"}"#] {
        let done = output(&weir, &format!("extension configure {LISTER} {config}"));
        assert!(
            done.contains("team=blue loses") && done.contains("fewer than half of their topics"),
            "{done}"
        );
        undo(&weir, &output(&weir, &format!("extension rollback {LISTER} --config")));
        undo(&weir, &done);
    }
    let empty = catalogue([""; 4]);
    assert_refused(
        put(&weir, &empty, ""),
        "simulated clients lose 4 of their 4 topics, and gain 0 (2 listings",
    );
    // One client's listing does not decide.
    assert_eq!(listed(&weir, "blue"), 2);
    put(&weir, &catalogue(["red", "red", "green", "green"]), "").unwrap();
    put(&weir, &catalogue(["red", "red", "red", "blue"]), "").unwrap();
    assert_refused(put(&weir, &catalogue(["", "", "", "blue"]), ""), "lose 3 of their 4 topics");
    put(&weir, &catalogue(["red", "red", "blue", "blue"]), " --max-age 1s").unwrap();
    weir_tests::wait::until("the table to expire", || match weir.get("/weir/v1/tables/out") {
        table if table["problem"].is_string() => Ok(()),
        table => Err(table),
    });
    assert_refused(put(&weir, &empty, ""), "would hide most topics");
    put(&weir, &catalogue(["red", "red", "blue", "blue"]), " --max-age none").unwrap();
    assert_eq!([listed(&weir, "red"), listed(&weir, "blue")], [2, 2]);
    assert_refused(put(&weir, &empty, ""), "team=blue loses persistent://public/default/t2");
    assert!(
        put(&weir, &empty, " --dry-run")
            .unwrap()
            .contains("recent clients lose 4 of their 4 topics, and gain 0 (2 listings")
    );
    let directory = weir.home().directory();
    let manifest = directory.join("manifest");
    std::fs::create_dir(&manifest).unwrap();
    std::fs::copy(directory.join("out.csv"), manifest.join("out.csv")).unwrap();
    std::fs::write(manifest.join("all.toml"), "[[tables]]\nname = 'out'\nfile = 'out.csv'\nkey = 'topic'\n")
        .unwrap();
    assert_refused(run(&weir, &format!("apply {}", manifest.display())), "would hide most topics");
    let moved = put(&weir, &catalogue(["red", "red", "red", "blue"]), "").unwrap();
    assert!(moved.contains("lose 1 of their 4 topics, and gain 1"), "{moved}");
    assert!(!put(&weir, &catalogue(["red", "red", "red", "blue"]), "").unwrap().contains("listing"));
    let forced = put(&weir, &empty, " --force").unwrap();
    assert_eq!(listed(&weir, "red"), 0);
    undo(&weir, &forced);
    assert_eq!(listed(&weir, "red"), 3);
    // A rollback discards the version that it replaces.
    put(&weir, &catalogue(["red"; 4]), "").unwrap();
    let rolled_back = output(&weir, "table rollback out");
    assert!(rolled_back.contains("lose 1 of") && !rolled_back.contains("undo"), "{rolled_back}");

    let elsewhere = r#"{"table":"out","property":"team","namespaces":["acme/shop"]}"#;
    let configure = format!("extension configure {LISTER} {elsewhere}");
    assert!(output(&weir, &format!("{configure} --dry-run")).contains("and gain 4"));
    for change in [configure, format!("listing use {LISTER} --config {elsewhere}")] {
        assert_eq!(listed(&weir, "red"), 3);
        let done = output(&weir, &change);
        assert!(done.contains("and gain 4") && listed(&weir, "red") == 4, "{done}");
        undo(&weir, &done);
    }
    output(&weir, &format!("listing use {LISTER} --config {elsewhere}"));
    undo(&weir, &output(&weir, "listing reset"));
    assert_eq!(listed(&weir, "red"), 4);
    assert_refused(
        run(&weir, &format!(r#"listing use {LISTER} --config {{"namespaces":["shop"]}}"#)),
        "not a namespace",
    );
}

#[test]
fn version_that_fails_on_a_recent_listing_needs_force() {
    const CLASS: &str = "demo.AnyLister";
    let good = artifacts::read("any-lister", Form::Component);
    // This version asks for a property that the client does not send.
    let mut bad = good.clone();
    let starts = good.windows(5).enumerate().filter(|(_, text)| text == b"value");
    starts.for_each(|(start, _)| bad[start] = b'w');
    let weir = Home::new().start();
    let _ = weir.register(CLASS, &good).ok();
    run(&weir, &format!("listing use {CLASS}")).unwrap();
    run(&weir, "topic create t -p team=red").unwrap();
    let path = "/admin/v2/namespaces/public/default/topics?properties=do=with-property,key=team,value=red";
    let topics = serde_json::json!(["persistent://public/default/t"]);
    assert_eq!(weir.get(path), topics);

    let manifest = weir.home().directory().join("manifest");
    std::fs::create_dir(&manifest).unwrap();
    std::fs::write(manifest.join("bad.wasm"), &bad).unwrap();
    std::fs::write(
        manifest.join("all.toml"),
        format!("[[extensions]]\nclass = '{CLASS}'\nartifact = 'bad.wasm'\n"),
    )
    .unwrap();
    let register = format!("extension register {}/bad.wasm", manifest.display());
    let preview = output(&weir, &format!("{register} --dry-run"));
    assert!(preview.contains("no walue"), "{preview}");
    for command in [&register, &format!("apply {}", manifest.display())] {
        assert_refused(run(&weir, command), "no walue). Correct it, or use --force");
        assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&good)));
    }
    assert_eq!(weir.get(path), topics);
    output(&weir, &format!("{register} --force"));
    assert!(weir.call("GET", path, b"").reason().contains("no walue"));
}

#[test]
fn gain_of_an_empty_listing_is_shown_and_a_harmless_change_has_no_warning() {
    let weir = Home::new().start();
    run(&weir, "topic create t -p team=red").unwrap();
    assert_eq!(listed(&weir, "blue"), 0);
    let preview = output(&weir, r#"listing use weir.PropertyEquality --config {"client-keys":[]} --dry-run"#);
    assert!(preview.contains("recent clients had no topics, and gain 1 (1 listing compared)"), "{preview}");
    let done = output(&weir, r#"extension configure weir.PropertyEquality {"client-keys":["team"]}"#);
    assert!(!done.contains("clients"), "{done}");
}

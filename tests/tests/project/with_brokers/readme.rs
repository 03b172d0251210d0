//! Runs the README's tutorial verbatim. It writes the files, runs the commands in one shell, and
//! compares each `text` block with the output of the preceding commands, and each excerpt with its file.
//! The harness starts the servers, on other ports, and the gateway gets the tests' shared cluster.

use std::fs;
use std::path::Path;

use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::weir::{Home, Weir, binary, isolated};
use weir_tests::{projects, python, wait, workspace};

const SECTION: &str = "## Tutorial";
const GATEWAY: &str = "### Start a gateway";

/// A fenced code block with its language and text.
struct Block<'a> {
    language: &'a str,
    /// The file that the reader saves the text in.
    title: Option<&'a str>,
    /// The generated file that the text is quoted from.
    excerpt: Option<&'a str>,
    text: String,
}

fn blocks(section: &str) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    let mut lines = section.lines();
    while let Some(line) = lines.next() {
        let Some(info) = line.strip_prefix("```") else { continue };
        let (language, rest) = info.split_once(' ').unwrap_or((info, ""));
        let text = lines.by_ref().take_while(|line| *line != "```").map(|line| format!("{line}\n")).collect();
        blocks.push(Block {
            language,
            title: rest.strip_prefix("title="),
            excerpt: rest.strip_prefix("excerpt="),
            text,
        });
    }
    blocks
}

/// Joins all `sh` blocks into one script that prints a separator after each block. Also returns the expected
/// output of each block.
fn script(blocks: &[Block<'_>]) -> (String, Vec<String>) {
    let (mut script, mut expected) = (String::from("set -euxo pipefail\n"), vec![String::new()]);
    for block in blocks {
        match block.language {
            "sh" => {
                script.push_str(&block.text);
                script.push_str("echo '--'\n");
                expected.push(String::new());
            }
            "text" => *expected.last_mut().expect("not empty") = block.text.clone(),
            _ => {
                let Some(file) = block.excerpt else { continue };
                for line in block.text.lines() {
                    script.push_str(&format!("grep -qFf - {file} <<'LINE'\n{line}\nLINE\n"));
                }
            }
        }
    }
    (script, expected[1..].to_vec())
}

/// Replaces checksums, which differ between toolchains, with their index in `seen`.
fn without_checksums(text: &str, seen: &mut Vec<String>) -> String {
    let words = text.split_inclusive(|c: char| !c.is_ascii_alphanumeric()).map(|word| {
        let rest = word.trim_start_matches(|c: char| c.is_ascii_hexdigit());
        if word.len() - rest.len() != 8 {
            return word.to_owned();
        }
        seen.push(word[..8].to_owned());
        format!("CHECKSUM{}{rest}", seen.iter().position(|known| *known == word[..8]).unwrap())
    });
    words.collect()
}

/// Saves the files of the tutorial in `directory`, with the addresses of `weir`.
fn save(blocks: &[Block<'_>], weir: &Weir, directory: &Path) {
    for block in blocks {
        let Some(title) = block.title else { continue };
        let text = block.text.replace("127.0.0.1:6650", &weir.pulsar.to_string());
        let name_server = weir.rocketmq.map(|address| address.to_string()).unwrap_or_default();
        fs::write(directory.join(title), text.replace("127.0.0.1:9876", &name_server)).unwrap();
    }
}

fn file<'a>(blocks: &'a [Block<'_>], title: &str) -> &'a str {
    &blocks.iter().find(|block| block.title == Some(title)).expect("the tutorial has the file").text
}

/// Runs the commands against `weir` and compares their output. Returns their warnings and advice.
fn run(blocks: &[Block<'_>], weir: &Weir, directory: &Path, checkout: &Path) -> Vec<String> {
    let (script, expected) = script(blocks);
    assert!(expected.iter().any(|text| !text.is_empty()), "the README should show command output");

    let programs = [binary(), python::interpreter()];
    let path = programs.map(|program| format!("{}:", program.parent().unwrap().display())).concat();
    let output = isolated("timeout")
        .args(["20m", "bash", "-c", &script])
        .current_dir(directory)
        .envs(projects::environment())
        .env("PATH", path + &std::env::var("PATH").unwrap())
        .env("JDK_JAVA_OPTIONS", format!("-XX:TieredStopAtLevel=1 -Duser.home={}", directory.display()))
        .env("CHECKOUT", checkout)
        .env("WEIR_URL", format!("http://{}", weir.admin))
        .env("WEIR_SERVICE_URL", weir.service_url())
        .output()
        .unwrap();
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "a step failed\n--- stdout\n{out}\n--- stderr\n{err}");
    let (mut real, mut shown) = (Vec::new(), Vec::new());
    let printed: Vec<&str> = out.split("--\n").collect();
    for (step, expected) in expected.iter().enumerate().filter(|(_, expected)| !expected.is_empty()) {
        assert_eq!(
            without_checksums(printed[step], &mut real),
            without_checksums(expected, &mut shown),
            "output of step {}",
            step + 1
        );
    }
    err.lines()
        .filter(|line| line.contains("warning") || line.contains("advice"))
        .map(str::to_owned)
        .collect()
}

#[test]
fn readme_tutorial_works_as_written() {
    let readme = fs::read_to_string(workspace().join("README.md")).unwrap();
    let section = readme.split(SECTION).nth(1).expect("the README has the section");
    let section = section.split("\n## ").next().expect("split yields at least one part");
    let (first, last) = section.split_once(GATEWAY).expect("the tutorial starts a gateway");
    let (first, last) = (blocks(first), blocks(last));

    let weir = Home::new().config(file(&first, "weir.toml")).start();
    let (directory, checkout) = (weir.home().directory(), tempfile::tempdir().unwrap());
    fs::create_dir(checkout.path().join("plugins")).unwrap();
    std::os::unix::fs::symlink(weir_tests::target(), checkout.path().join("target")).unwrap();
    for (name, form) in [("late-flights", Form::Component), ("tenant-lister", Form::Native)] {
        let sample = artifacts::path(name, form);
        fs::copy(&sample, checkout.path().join("plugins").join(sample.file_name().unwrap())).unwrap();
    }
    save(&first, &weir, directory);
    // The tutorial binds its filter before the consumer has subscribed, and its lister hides topics. It says both.
    let remarks = run(&first, &weir, directory, checkout.path());
    assert!(
        matches!(&remarks[..], [early, hidden]
            if early.contains("advice: subscription urgent does not exist") && hidden.contains("fewer than half of their topics")),
        "{remarks:?}"
    );

    // The first part ends in a clean state.
    assert_eq!(projects::succeeded(&weir.command(&["topic", "list"])).lines().count(), 2);
    wait::until("nothing needs attention", || match weir.get("/weir/v1/overview") {
        overview if overview["attention-total"] == 0 => Ok(()),
        overview => Err(overview),
    });

    let [broker, _] = PulsarCluster::shared().brokers;
    let gateway = Home::new()
        .config(file(&last, "gateway.toml"))
        .set(&format!("gateway.pulsar-service-url=pulsar://{}", broker.pulsar))
        .set(&format!("gateway.pulsar-admin-url=http://{}", broker.admin))
        .start();
    save(&last, &gateway, directory);
    let remarks = run(&last, &gateway, directory, checkout.path());
    assert!(remarks.iter().all(|remark| remark.contains("advice")), "{remarks:?}");
}

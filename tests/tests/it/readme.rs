//! Runs the README's five-minute tutorial verbatim. It writes the files, runs the commands in one shell, and
//! compares each `text` block with the output of the preceding commands, and each excerpt with its file.

use std::fs;

use weir_tests::weir::{Home, binary, isolated};
use weir_tests::{projects, python, workspace};

const SECTION: &str = "## A filter in five minutes";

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

#[test]
fn readme_tutorial_works_as_written() {
    let python = python::interpreter();
    let readme = fs::read_to_string(workspace().join("README.md")).unwrap();
    let section = readme.split(SECTION).nth(1).expect("the README has the section");
    let section = section.split("\n## ").next().expect("split yields at least one part");
    let blocks = blocks(section);

    let weir = Home::new().start();
    let directory = tempfile::tempdir().unwrap();
    for block in &blocks {
        let Some(title) = block.title else { continue };
        let file = directory.path().join(title);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, &block.text).unwrap();
    }
    let (script, expected) = script(&blocks);
    assert!(
        expected.iter().filter(|text| !text.is_empty()).count() >= 3,
        "the README should show command output"
    );

    let path = [binary(), python].map(|program| format!("{}:", program.parent().unwrap().display())).concat();
    let output = isolated("bash")
        .args(["-c", &script])
        .current_dir(directory.path())
        .envs(projects::environment())
        .env("PATH", path + &std::env::var("PATH").unwrap())
        .env("WEIR_URL", format!("http://{}", weir.admin))
        .env("WEIR_SERVICE_URL", weir.service_url())
        .output()
        .unwrap();
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "a step failed\n--- stdout\n{out}\n--- stderr\n{err}");
    let printed: Vec<&str> = out.split("--\n").collect();
    for (step, expected) in expected.iter().enumerate().filter(|(_, expected)| !expected.is_empty()) {
        assert_eq!(printed[step], expected, "output of step {}", step + 1);
    }
}

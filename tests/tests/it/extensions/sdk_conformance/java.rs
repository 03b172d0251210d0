//! What only Java has: stand-ins for the brokers' classes, source that is refused, and the class library.

use std::fs;

use serde_json::{Value, json};
use weir_project::java::{Compiler, UploadError};
use weir_tests::projects::{Project, environment, succeeded};
use weir_tests::weir::{binary, isolated};
use weir_tests::{java, workspace};

use super::run;

#[test]
fn uploaded_source_behaves_as_specified_or_is_refused() {
    let directory = workspace().join("tests/sdk/java/uploads");
    let read = |file: &str| fs::read_to_string(directory.join(file)).unwrap();
    let compiler = Compiler::open(java::compiler()).unwrap();
    let project = Project::new("uploads", "java", "filter");
    fs::create_dir(project.path("dist")).unwrap();
    for case in serde_json::from_str::<Vec<Value>>(&read("cases.json")).unwrap() {
        let file = case["file"].as_str().unwrap();
        match (compiler.compile_upload(case["class"].as_str().unwrap(), &read(file)), case["error"].as_str())
        {
            (Err(UploadError::Invalid(message)), Some(error)) => {
                assert!(message.contains(error), "{file}: {message}");
            }
            (Ok(component), None) => {
                fs::write(project.artifact("wasm"), component).unwrap();
                let lines = case["lines"].as_array().unwrap();
                for (line, result) in lines.iter().zip(run(&project, lines, &json!({}))) {
                    let shown = format!("{} {}", result["failure"], result["logs"]);
                    let expected = line["properties"]["shows"].as_str().unwrap_or_default();
                    assert!(shown.contains(expected), "{file}: {line}: {result}");
                }
            }
            (built, _) => panic!("{file}: {:?}", built.map(|component| component.len())),
        }
    }
}

#[test]
fn class_library_agrees_with_a_jvm_or_fails() {
    let mut command = isolated(workspace().join("tests/sdk/java/differential/run"));
    let summary = succeeded(&command.arg(binary()).envs(environment()).output().unwrap());
    let cases: u32 = summary.strip_suffix(" cases, 0 disagreements\n").unwrap().parse().unwrap();
    assert!(cases >= 300, "{summary}");
}

#[test]
fn stand_ins_agree_with_the_real_jars() {
    let mut command = isolated(workspace().join("tests/sdk/java/fuzz"));
    succeeded(&command.args(["2", "31"]).current_dir(workspace()).output().unwrap());
}

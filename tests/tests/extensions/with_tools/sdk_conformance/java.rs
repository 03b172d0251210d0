//! What only Java has: its tools, stand-ins for the brokers' classes, source that is refused, and the class library.

use std::fs;

use serde_json::{Value, json};
use weir_project::java::{Compiler, UploadError};
use weir_tests::projects::{Project, environment, succeeded};
use weir_tests::pulsar::{Connection, Fields, entry_of};
use weir_tests::rocketmq::Remoting;
use weir_tests::security::setting;
use weir_tests::wait::until;
use weir_tests::weir::{Home, binary, isolated};
use weir_tests::{java, python, workspace};

use super::run;
use crate::extensions::projects::assert_fails;
use crate::extensions::projects::with_tools::write_tool;

#[test]
fn older_jdk_is_refused_by_a_build_an_installation_and_a_server() {
    const REGISTER_CLASS: i64 = 302;
    let project = Project::new("older-jdk", "java", "filter");
    let (jdk, shim) = (project.path("jdk"), project.path("shim"));
    write_tool(&jdk.join("bin/javac"), "");
    fs::write(jdk.join("release"), "JAVA_VERSION=\"24.0.2\"\n").unwrap();
    write_tool(&shim.join("bin/javac"), "echo 'javac 17.0.15'");
    for (home, found) in [(&jdk, "javac has version 24.0.2"), (&shim, "javac has version 17.0.15")] {
        for arguments in [&["build"][..], &["java", "install", "compiler"]] {
            let output = project.command(binary()).args(arguments).env("JAVA_HOME", home).output().unwrap();
            assert_fails(&output, "needs a JDK 25 or later");
            assert_fails(&output, found);
        }
    }

    let home = Home::new().set(&setting("rocketmq.java-compiler", java::compiler()));
    let weir = home.env("JAVA_HOME", jdk.to_str().unwrap()).start();
    let fields = json!({ "consumerGroup": "g", "topic": "T", "className": "A", "classCRC": "0" });
    let mut connection = Remoting::connect(weir.rocketmq.unwrap());
    until("the refusal of an upload", || {
        let remark = connection.request(REGISTER_CLASS, &fields, b"class A {}").remark;
        if remark.contains("needs a JDK 25 or later") { Ok(()) } else { Err(remark) }
    });
}

#[test]
fn older_maven_is_refused() {
    let project = Project::new("older-maven", "java", "filter");
    let assert_refused = |found| {
        let output = project.command(binary()).arg("build").env("PATH", project.path("maven/bin")).output();
        assert_fails(&output.unwrap(), &format!("needs Maven 3.10 or later: {found}"));
    };
    write_tool(&project.path("maven/bin/mvn"), "echo '\x1b[1mApache Maven 3.8.7\x1b[m'");
    assert_refused("mvn has version 3.8.7; install");

    let wrapper = project.path("mvnw");
    write_tool(&wrapper, "echo 'Apache Maven 3.9.9 (8e8579a9)'");
    assert_refused(&format!("{} has version 3.9.9; name a newer one", wrapper.display()));
}

#[test]
fn stand_ins_agree_with_the_real_jars() {
    let mut command = isolated(workspace().join("tests/sdk/java/fuzz"));
    succeeded(&command.args(["2", "31"]).current_dir(workspace()).output().unwrap());
}

/// The uploads that are written for earlier versions of RocketMQ, or for another interface.
const OTHER_UPLOADS: [&str; 4] = ["Older.java", "Oldest.java", "Entries.java", "Configured.java"];

#[test]
fn uploaded_source_behaves_as_specified_or_is_refused() {
    check_uploads("uploads", |file| !OTHER_UPLOADS.contains(&file));
}

fn check_uploads(name: &str, is_wanted: impl Fn(&str) -> bool) {
    let directory = workspace().join("tests/sdk/java/uploads");
    let read = |file: &str| fs::read_to_string(directory.join(file)).unwrap();
    let compiler = Compiler::open(java::compiler()).unwrap();
    let project = Project::new(name, "java", "filter");
    fs::create_dir(project.path("dist")).unwrap();
    for case in serde_json::from_str::<Vec<Value>>(&read("cases.json")).unwrap() {
        let file = case["file"].as_str().unwrap();
        if !is_wanted(file) {
            continue;
        }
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

mod full {
    use super::*;

    #[test]
    fn entry_filter_sees_replication_and_delay_and_uses_the_libraries_of_the_broker_and_a_sibling() {
        let project = Project::guest_sources("java", "provided");
        let top =
            "<project><modelVersion>4.0.0</modelVersion><groupId>shop</groupId><artifactId>top</artifactId>
            <version>1</version><packaging>pom</packaging>
            <modules><module>sdk-provided</module><module>sdk-provided/rules</module></modules></project>";
        fs::write(project.path("../pom.xml"), top).unwrap();
        let built = project.weir(&["build", "--no-samples", "--strict"]);
        succeeded(&built);
        let progress = String::from_utf8_lossy(&built.stderr);
        let replaced = Vec::from_iter(progress.lines().filter(|line| line.contains("Replacing")));
        let advice = "fastjson-1.2.83.jar with a stand-in that behaves like fastjson 1.2.29";
        assert!(matches!(replaced[..], [line] if line.contains(advice)), "{progress}");
        // The project's version converts "1.0", on which the stand-in would throw. Both throw on "many".
        let case = |pass, expect| json!({ "properties": { "z": json!({ "pass": pass }).to_string() }, "expect": expect });
        run(&project, &[case("1.0", "fail"), case("many", "reject")], &json!({}));

        let weir = Home::new().start();
        succeeded(&weir.command(&["extension", "register", &project.artifact("wasm")]));
        weir.bind("t", "s", "my.MyFilter", &json!({}), "pause");
        let consumer = python::start("consume.py", &[&weir.service_url(), "t", "s", "--count", "3"]);
        assert_eq!(consumer.json()["subscribed"], true);
        // Only a broker's replicator sets this field.
        let mut replicator = Connection::open(weir.pulsar);
        let _ = replicator.producer("persistent://public/default/t", 1, 1);
        let property = |name, value| Fields::new().bytes(1, name).bytes(2, value).done();
        let asking = Fields::new().bytes(4, property("z", r#"{"pass": true}"#)).bytes(4, property("a", ""));
        let added = [
            ("east", Fields::new().bytes(5, "east")),
            ("west", Fields::new().bytes(5, "west")),
            ("asks", asking),
        ];
        for (sequence, (payload, fields)) in (0..).zip(added) {
            let metadata = Fields::new().bytes(1, "p").int(2, sequence).int(3, 1).and(fields);
            let _ = replicator.publish(1, sequence, &entry_of(metadata, payload.as_bytes()));
        }
        let mut producer = python::start("produce.py", &[&weir.service_url(), "t"]);
        producer.send(r#"{"payload": "batched"}"#);
        producer.send(r#"{"flush": true}"#);
        producer.send(r#"{"payload": "delayed", "after": 1}"#);
        assert_eq!(producer.rest().len(), 2);
        assert_eq!([(); 3].map(|()| consumer.json()["payload"].clone()), ["west", "asks", "delayed"]);

        let tried = weir.command(&[
            "try",
            &project.artifact("wasm"),
            "--topic",
            "t",
            "--deadline",
            "10s",
            "-o",
            "json",
        ]);
        let verdicts = Vec::from_iter(
            succeeded(&tried).lines().map(|it| it.parse::<Value>().unwrap()["verdict"].clone()),
        );
        assert_eq!(verdicts, ["reject", "accept", "accept", "reject", "accept"]);
    }

    #[test]
    fn uploaded_source_for_other_interfaces_behaves_as_specified() {
        check_uploads("other-uploads", |file| OTHER_UPLOADS.contains(&file));
    }

    #[test]
    fn body_that_is_read_in_place_agrees_with_fastjson_on_a_jvm_or_fails() {
        const BODIES: usize = 4000;
        let mut generate = isolated(workspace().join("tests/sdk/java/fuzz"));
        generate.args(["--bodies", &BODIES.to_string()]).current_dir(workspace()).envs(environment());
        let project = Project::new("bodies", "java", "filter");
        fs::write(project.path("messages.jsonl"), succeeded(&generate.output().unwrap())).unwrap();
        let source = fs::read_to_string(workspace().join("tests/sdk/java/uploads/Rocketmq.java")).unwrap();
        let component =
            Compiler::open(java::compiler()).unwrap().compile_upload("Rocketmq", &source).unwrap();
        fs::write(project.path("bodies.wasm"), component).unwrap();
        let tried = project.weir(&[
            "try",
            "bodies.wasm",
            "--input",
            "messages.jsonl",
            "--deadline",
            "5s",
            "-o",
            "json",
        ]);
        let results = Vec::from_iter(
            String::from_utf8_lossy(&tried.stdout).lines().map(|it| it.parse::<Value>().unwrap()),
        );
        let (equal, failed): (Vec<_>, Vec<_>) = results.iter().partition(|it| it["verdict"] == "accept");
        for result in &failed {
            assert!(result["failure"]["reason"].to_string().contains("weir's fastjson"), "{result}");
        }
        assert!(results.len() == BODIES && equal.len() > BODIES / 2, "{} of {}", equal.len(), results.len());
    }

    #[test]
    fn class_library_agrees_with_a_jvm_or_fails() {
        let mut command = isolated(workspace().join("tests/sdk/java/differential/run"));
        let summary = succeeded(&command.arg(binary()).envs(environment()).output().unwrap());
        let cases: u32 = summary.strip_suffix(" cases, 0 disagreements\n").unwrap().parse().unwrap();
        assert!(cases >= 300, "{summary}");
    }
}

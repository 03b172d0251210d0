//! Rust projects in a team's Cargo workspace, and with the settings that people give Cargo.

mod full {
    use std::fs;
    use std::path::PathBuf;
    use std::process::{Command, Output};

    use serde_json::{Value, json};
    use tempfile::TempDir;
    use weir_tests::projects::{Project, environment, succeeded};
    use weir_tests::weir::{Home, binary, isolated};
    use weir_tests::{python, wait, workspace};

    use super::super::{append, assert_names_functions};
    use crate::extensions::projects::assert_fails;

    /// A Git repository with a Cargo workspace, whose release profile suits a server rather than an extension.
    struct Repository(TempDir);

    impl Repository {
        fn new() -> Self {
            let repository = Self(TempDir::with_prefix("weir projects ").unwrap());
            let manifest = "[workspace]\nresolver = '3'\nmembers = ['filters/*']\n\n\
                [workspace.lints.rust]\nunsafe_code = 'forbid'\n\n\
                [profile.release]\npanic = 'abort'\nstrip = true\n";
            fs::write(repository.path("Cargo.toml"), manifest).unwrap();
            fs::write(repository.path(".gitignore"), "/target/\n").unwrap();
            fs::copy(workspace().join("rust-toolchain.toml"), repository.path("rust-toolchain.toml"))
                .unwrap();
            repository.run("git init -q");
            repository
        }

        fn path(&self, file: &str) -> PathBuf {
            self.0.path().join(file)
        }

        /// Returns a shell script as a command, which can call `weir`.
        fn script(&self, script: &str) -> Command {
            let mut shell = isolated("sh");
            shell.args(["-ec", &format!("weir() {{ \"$0\" \"$@\"; }}\n{script}")]).arg(binary());
            shell.current_dir(&self.0).envs(environment()).env_remove("RUSTUP_TOOLCHAIN");
            shell.env("SOURCES", workspace().join("tests/sdk/rust/workspace"));
            shell
        }

        fn output(&self, script: &str) -> Output {
            self.script(script).output().unwrap()
        }

        #[track_caller]
        fn run(&self, script: &str) -> String {
            succeeded(&self.output(script))
        }

        fn component(&self, name: &str) -> Vec<u8> {
            fs::read(self.path(&format!("filters/{name}/dist/{name}.wasm"))).unwrap()
        }

        fn clone_index(&self) -> Self {
            let clone = Self(TempDir::with_prefix("weir projects ").unwrap());
            self.run(&format!("git add .; git checkout-index -a --prefix='{}/'", clone.0.path().display()));
            clone
        }
    }

    #[track_caller]
    fn replace(file: PathBuf, old: &str, new: &str) {
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains(old), "{text}");
        fs::write(file, text.replace(old, new)).unwrap();
    }

    #[test]
    fn filters_that_share_a_crate_are_tested_deployed_replaced_and_debugged() {
        let origin = Repository::new();
        origin.run(
            r#"cargo new -q --vcs none --lib filters/orders
            cargo add -q -p orders regex serde_json
            for name in eu-orders bulk-orders; do
                weir new filters/$name --lang rust
                cargo add -q -p $name orders --path filters/orders
            done
            cp -R "$SOURCES"/. filters"#,
        );
        // A colleague's checkout works without weir, and neither Cargo nor weir changes a committed file.
        let team = origin.clone_index();
        team.run(
            "git init -q; git add .
            cargo test --locked --workspace
            cargo fmt --all; git diff --exit-code .weir; git add .
            weir build --strict filters/eu-orders
            weir build --strict --native filters/bulk-orders",
        );
        assert_eq!(team.run("git ls-files --others --modified --exclude-standard"), "");
        assert_eq!(team.run("find . -name Cargo.lock -o -name sdk | sort"), "./.weir/sdk\n./Cargo.lock\n");

        let weir = Home::new().with_short_deadline().set("plugins.poll=100ms").start();
        let deploy = |name: &str, class: &str| {
            weir.home().install_plugin(&format!("{name}.wasm"), &team.component(name));
            weir.wait_until_active(class, &team.component(name));
        };
        let [eu, bulk] =
            [("eu-orders", "my.EuOrders"), ("bulk-orders", "my.BulkOrders")].map(|(name, class)| {
                deploy(name, class);
                weir.bind("orders", name, class, &json!({}), "withhold");
                let consumer = python::start("consume.py", &[&weir.service_url(), "orders", name]);
                assert_eq!(consumer.json()["subscribed"], true);
                consumer
            });
        let publish = |orders: &[(&str, u32)]| {
            let mut producer = python::start("produce.py", &[&weir.service_url(), "orders"]);
            for (id, quantity) in orders {
                let order = json!({ "id": id, "quantity": quantity });
                producer.send(&json!({ "key": id, "payload": order.to_string() }).to_string());
            }
            assert_eq!(producer.rest().len(), orders.len());
        };
        publish(&[("US-1", 1), ("DE-2", 1), ("US-3", 500), ("PL-4", 1), ("FR-5", 200)]);
        assert_eq!([&eu.json()["key"], &eu.json()["key"]], ["DE-2", "FR-5"]);
        assert_eq!([&bulk.json()["key"], &bulk.json()["key"]], ["US-3", "FR-5"]);

        // A change of the shared crate reaches the consumer that is already connected.
        replace(team.path("filters/orders/src/lib.rs"), "DE|FR", "DE|FR|PL");
        team.run("weir build --strict filters/eu-orders");
        deploy("eu-orders", "my.EuOrders");
        publish(&[("US-6", 1), ("PL-7", 1)]);
        assert_eq!(eu.json()["key"], "PL-7");

        // No sample has an order of exactly one pallet, for which the loop now never ends.
        replace(team.path("filters/bulk-orders/src/lib.rs"), "left >= PALLET", "left >= PALLET || left == 0");
        team.run("weir build --strict filters/bulk-orders");
        assert!(!team.path("filters/bulk-orders/dist/bulk-orders.so").exists());
        deploy("bulk-orders", "my.BulkOrders");
        publish(&[("US-8", 48)]);
        let log_with = |text: &str| {
            wait::until("the log to show the loop", || {
                let log = succeeded(&weir.command(&["extension", "logs", "my.BulkOrders"]));
                if log.contains("(deadline)") && log.contains(text) { Ok(log) } else { Err(log) }
            })
        };
        // The function is inlined, and the log says what to do about that.
        log_with("weir build --debug");
        team.run("weir build --debug filters/bulk-orders");
        deploy("bulk-orders", "my.BulkOrders");
        publish(&[("US-8", 48)]);
        let log = log_with("bulk_orders::full_pallets");
        assert!(!log.contains("US-8"), "{log}");
    }

    #[test]
    fn artifact_depends_on_the_source_and_not_on_what_cargo_has_built() {
        let team = Repository::new();
        team.run("weir new filters/same --lang rust");
        // This checkout's files are older than everything that is built below.
        let other = team.clone_index();
        replace(other.path("filters/same/src/lib.rs"), "my.Same", "my.Older");

        team.run("weir build --strict --native filters/same");
        let first = team.component("same");
        team.run(
            "cargo clean -q --release --target wasm32-wasip2 -p serde_json
            cargo build --release --target wasm32-wasip2
            weir build filters/same",
        );
        assert!(team.component("same") == first);

        other.run("weir build --native filters/same");
        for file in ["same.wasm", "same.so"] {
            let artifact = fs::read(other.path("filters/same/dist").join(file)).unwrap();
            assert!(String::from_utf8_lossy(&artifact).contains("my.Older"), "{file}");
        }

        // The team's own release build works, but weir refuses its library.
        team.run("CARGO_PROFILE_RELEASE_OPT_LEVEL=0 cargo build --release --workspace");
        let tried = team
            .output(r#"weir try "$CARGO_TARGET_DIR/release/libsame.so" --input filters/same/messages.jsonl"#);
        assert_fails(&tried, "must unwind on panic: build it with `weir build --native`");
    }

    #[test]
    fn build_follows_the_configuration_of_cargo() {
        let team = Repository::new();
        team.run(
            r#"weir new filters/settings --lang rust
            echo '#[cfg(not(team))] compile_error!("the flags are lost");' >> filters/settings/src/lib.rs
            printf '#!/bin/sh\necho "$CARGO_PKG_NAME" >> "$0.log"\nexec "$@"\n' > wrapper
            chmod +x wrapper
            mkdir .cargo
            cargo vendor > vendored.toml
            cat vendored.toml - > .cargo/config.toml <<END
[build]
target = "wasm32-wasip2"
target-dir = "out"
rustc-wrapper = "./wrapper"
rustflags = ["--cfg=team", "-Ctarget-cpu=native", "-Cstrip=symbols", "-Clink-arg=-s", "-g"]
[net]
offline = true
END
            unset CARGO_TARGET_DIR
            CARGO_PROFILE_RELEASE_OPT_LEVEL=0 weir build --strict --native filters/settings"#,
        );
        assert!(team.path("out").exists() && !team.path("target").exists());
        assert!(team.path("filters/settings/dist/settings.so").exists());
        team.run("grep -x settings wrapper.log");
        let component = String::from_utf8_lossy(&team.component("settings")).into_owned();
        assert!(component.contains("dlmalloc") && !component.contains(".debug_info"));
        assert!(!component.contains("weir projects"));

        let config = team.path(".cargo/config.toml");
        replace(config.clone(), "rustflags = [\"--cfg=team\"", "rustflags = [\"--cfg=other\"");
        replace(config, "[net]", "[target.wasm32-wasip2]\nrustflags = ['--cfg=team']\n[net]");
        team.run("unset CARGO_TARGET_DIR; weir build --strict filters/settings");

        let flags = "RUSTFLAGS='--cfg=team -Clink-arg=-fuse-ld=lld'";
        let built =
            team.output(&format!("unset CARGO_TARGET_DIR; export {flags}; weir build filters/settings"));
        assert_fails(&built, "move flags for this machine to [target.");
    }

    #[test]
    fn native_build_omits_a_component_that_fails() {
        let project = Project::new("omitted", "rust", "filter");
        let template = fs::read_to_string(project.path("src/lib.rs")).unwrap();
        for (statement, reason) in [
            ("std::thread::sleep(std::time::Duration::from_millis(1))", "the component fails the samples"),
            ("std::os::unix::process::parent_id()", "the component cannot be built"),
        ] {
            fs::write(project.path("src/lib.rs"), &template).unwrap();
            succeeded(&project.weir(&["build"]));
            assert!(!fs::exists(project.artifact("so")).unwrap());
            assert_names_functions(&project, "dlmalloc");

            let changed = format!("std::hint::black_box({statement}); let priority =");
            replace(project.path("src/lib.rs"), "let priority =", &changed);
            let built = project.weir(&["build", "--native", "--strict", "-o", "json"]);
            let result: Value = succeeded(&built).parse().unwrap();
            assert_eq!(result, json!({ "component": null, "native": "./dist/omitted.so" }));
            assert!(String::from_utf8_lossy(&built.stderr).contains(reason), "{built:?}");
            assert!(!fs::exists(project.artifact("wasm")).unwrap());
        }
    }

    #[test]
    fn second_class_is_explained() {
        let team = Repository::new();
        team.run(
            r#"weir new filters/first --lang rust
            weir new filters/second --lang rust
            sed -i 's/"cdylib"/"cdylib", "rlib"/' filters/first/Cargo.toml
            cargo add -q -p second first --path filters/first
            echo 'extern crate first;' >> filters/second/src/lib.rs"#,
        );
        assert_fails(&team.output("weir build filters/second"), "an artifact holds one class");
        assert_fails(&team.output("weir build --native filters/second"), "an artifact holds one class");

        team.run("echo 'mod other { weir_plugin_api::export!(super::Filter); }' >> filters/first/src/lib.rs");
        assert_fails(&team.output("cargo test -p first"), "an_artifact_holds_one_class");
        assert_fails(&team.output("weir build filters/first"), "an artifact holds one class");
    }

    #[test]
    fn crate_with_c_code_builds_as_advised() {
        let project = Project::new("with-c", "rust", "filter");
        append(&project, "Cargo.toml", "\n[build-dependencies]\ncc = '1'\n");
        let script = r#"fn main() { cc::Build::new().file("length.c").compile("length"); }"#;
        fs::write(project.path("build.rs"), script).unwrap();
        let source = "#include <string.h>\nlong length(const char *text) { return strlen(text); }\n";
        fs::write(project.path("length.c"), source).unwrap();
        let declaration = "unsafe extern \"C\" { fn length(text: *const std::ffi::c_char) -> isize; }\n";
        append(&project, "src/lib.rs", declaration);
        replace(
            project.path("src/lib.rs"),
            "p > self.above",
            r#"p > unsafe { length(c"12345".as_ptr()) } as i64"#,
        );

        let build =
            |name, value| project.command(binary()).args(["build", "--strict"]).env(name, value).output();
        let missing = build("CC_wasm32_wasip2", "no-such-clang").unwrap();
        assert_fails(&missing, "a crate with C code needs clang");
        assert_fails(&missing, "CFLAGS_wasm32_wasip2=--target=wasm32-wasi");
        succeeded(&build("CFLAGS_wasm32_wasip2", "--target=wasm32-wasi").unwrap());
    }
}

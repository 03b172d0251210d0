//! The plugin directory. Each new file content is loaded once, and the reported version is the one that runs.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, entry, frame_with, kind};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.Swap";
const TOPIC: &str = "persistent://public/default/files";

/// Identifies the active version by publishing 1 and 2 and observing which of them is delivered.
pub(crate) struct Probe {
    connection: Connection,
    sequence: u64,
}

impl Probe {
    pub(crate) fn new(weir: &Weir) -> Self {
        weir.bind(TOPIC, "probe", CLASS, &serde_json::Value::Null, "withhold");
        let mut connection = Connection::open(weir.pulsar);
        assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
        assert_eq!(connection.subscribe(TOPIC, "probe", 2, 2).kind, kind::SUCCESS);
        connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));
        Self { connection, sequence: 0 }
    }

    /// Returns the number that passes the filter.
    #[track_caller]
    pub(crate) fn accepted(&mut self) -> u8 {
        for n in ["1", "2"] {
            let body = Fields::new().int(1, 1).int(2, self.sequence);
            let sent = entry("probe", self.sequence, &[("n", n)], n.as_bytes());
            self.connection.write(&frame_with(kind::SEND, body, &sent));
            self.sequence += 1;
        }
        let message = self.connection.read_kind(kind::MESSAGE);
        let id = message.body.message(2).expect("the message has an ID");
        let (ledger, entry) = (id.int(1).unwrap(), id.int(2).unwrap());
        let ack = Fields::new().int(1, ledger).int(2, entry).done();
        self.connection.send(kind::ACK, Fields::new().int(1, 2).int(2, 0).bytes(3, ack));
        *message.entry.last().unwrap() - b'0'
    }
}

fn home() -> Home {
    Home::new().set("plugins.poll=100ms")
}

/// How a file's content is replaced.
#[derive(Clone, Copy, Debug)]
enum ReplaceMethod {
    RenamedOver,
    CopiedOver,
    DeletedBefore,
}

fn check_replacing(form: Form) {
    let (odd, even) = (artifacts::read("odd", form), artifacts::read("even", form));
    let weir = home().start();
    let name = format!("swap.{}", form.file_extension());
    let path = weir.home().plugins().join(&name);
    weir.home().install_plugin(&name, &odd);
    weir.wait_until_active(CLASS, &odd);
    let mut probe = Probe::new(&weir);
    assert_eq!(probe.accepted(), 1);
    let steps = [
        (ReplaceMethod::RenamedOver, &even, 2),
        (ReplaceMethod::RenamedOver, &odd, 1),
        (ReplaceMethod::CopiedOver, &even, 2),
        (ReplaceMethod::DeletedBefore, &odd, 1),
        (ReplaceMethod::CopiedOver, &even, 2),
    ];
    for (method, artifact, accepted) in steps {
        match method {
            ReplaceMethod::RenamedOver => weir.home().install_plugin(&name, artifact),
            ReplaceMethod::CopiedOver => fs::write(&path, artifact).unwrap(),
            ReplaceMethod::DeletedBefore => {
                fs::remove_file(&path).unwrap();
                wait::until("the extension to be unregistered", || match weir.active_checksum(CLASS) {
                    None => Ok(()),
                    Some(crc32) => Err(crc32),
                });
                weir.home().install_plugin(&name, artifact);
            }
        }
        weir.wait_until_active(CLASS, artifact);
        assert_eq!(
            probe.accepted(),
            accepted,
            "{method:?}: the reported version should be the one that runs"
        );
    }
}

#[test]
fn component_reloads_when_file_changes() {
    check_replacing(Form::Component);
}

#[test]
fn library_reloads_when_file_changes() {
    check_replacing(Form::Native);
}

#[test]
fn change_is_detected_despite_equal_size_and_mtime() {
    let (mut odd, mut even) = (artifacts::read("odd", Form::Native), artifacts::read("even", Form::Native));
    // A library tolerates trailing bytes.
    let size = odd.len().max(even.len());
    odd.resize(size, 0);
    even.resize(size, 0);
    let weir = home().start();
    let path = weir.home().plugins().join("swap.so");
    let temporary = weir.home().directory().join("beside.so");
    let mtime = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
    let write = |path: &Path, artifact: &[u8]| {
        fs::write(path, artifact).unwrap();
        File::options().append(true).open(path).unwrap().set_modified(mtime).unwrap();
    };
    write(&temporary, &odd);
    fs::rename(&temporary, &path).unwrap();
    weir.wait_until_active(CLASS, &odd);
    let mut probe = Probe::new(&weir);
    for (artifact, accepted, renamed) in
        [(&even, 2, true), (&odd, 1, true), (&even, 2, false), (&odd, 1, false), (&even, 2, true)]
    {
        if renamed {
            write(&temporary, artifact);
            fs::rename(&temporary, &path).unwrap();
        } else {
            write(&path, artifact);
        }
        weir.wait_until_active(CLASS, artifact);
        assert_eq!(probe.accepted(), accepted);
    }
}

/// Slowly copies a new version over the active one. The old version stays active until the copy is complete.
fn check_slow_copy(form: Form) {
    let (odd, even) = (artifacts::read("odd", form), artifacts::read("even", form));
    let weir = home().start();
    let name = format!("swap.{}", form.file_extension());
    let path = weir.home().plugins().join(&name);
    weir.home().install_plugin(&name, &odd);
    weir.wait_until_active(CLASS, &odd);
    let mut probe = Probe::new(&weir);
    assert_eq!(probe.accepted(), 1);
    let mut copy = File::create(&path).unwrap();
    let chunks: Vec<&[u8]> = even.chunks(even.len().div_ceil(10)).collect();
    let (last, first) = chunks.split_last().unwrap();
    for (n, chunk) in first.iter().enumerate() {
        copy.write_all(chunk).unwrap();
        if n == 3 {
            // Pause during the copy, until weir has scanned the partial file.
            wait::until("the partial file to be rejected", || {
                match weir.get("/weir/v1/refused").as_array() {
                    Some(refused)
                        if refused.iter().any(|file| file.to_string().contains("is open for writing")) =>
                    {
                        Ok(())
                    }
                    other => Err(format!("{other:?}")),
                }
            });
        }
        assert_eq!(probe.accepted(), 1, "{n}: the old version should stay active");
        assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&odd)));
    }
    copy.write_all(last).unwrap();
    drop(copy);
    weir.wait_until_active(CLASS, &even);
    assert_eq!(probe.accepted(), 2);
    let log = weir.log();
    let count_logged = |text| log.iter().filter(|line| line.contains(text)).count();
    assert_eq!(count_logged("file is incomplete; waiting for the rest"), 1, "{log:#?}");
    assert!(
        count_logged("file rejected") <= 1,
        "only the empty file may have been logged as rejected: {log:#?}"
    );
}

#[test]
fn slowly_copied_component_loads_when_complete() {
    check_slow_copy(Form::Component);
}

#[test]
fn slowly_copied_library_loads_when_complete() {
    check_slow_copy(Form::Native);
}

/// A file provides one class. Changing its class unregisters the previous one, unless that is bound.
#[test]
fn file_with_new_class_unregisters_previous_class() {
    let (odd, late) =
        (artifacts::read("odd", Form::Component), artifacts::read("late-flights", Form::Component));
    let weir = home().start();
    weir.home().install_plugin("one.wasm", &odd);
    weir.wait_until_active(CLASS, &odd);
    let _probe = Probe::new(&weir);
    weir.home().install_plugin("one.wasm", &late);
    let refused = wait::until("the file to be rejected", || {
        let refused = weir.get("/weir/v1/refused");
        refused.pointer("/0/reason").and_then(|reason| reason.as_str()).map(str::to_owned).ok_or(refused)
    });
    assert!(refused.contains("it provides demo.Swap, which is in use as a filter"), "{refused}");
    assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&odd)));
    let unbound = weir.command(&["filter", "unbind", "--topic", TOPIC, "--subscription", "probe"]);
    assert!(unbound.status.success(), "{unbound:?}");
    weir.home().install_plugin("one.wasm", &late);
    weir.wait_until_active("demo.LateFlights", &late);
    wait::until("the previous class to be unregistered", || match weir.active_checksum(CLASS) {
        None => Ok(()),
        Some(other) => Err(other),
    });
}

#[test]
fn temporary_and_hidden_files_are_ignored() {
    let odd = artifacts::read("odd", Form::Component);
    let weir = home().start();
    for name in ["swap.wasm~", ".swap.wasm.swp", "swap.wasm.tmp", ".swap.wasm", "#swap.wasm#", "swap.txt"] {
        weir.home().install_plugin(name, &odd);
    }
    // Once a later valid file has been loaded, the others have been scanned too.
    let late = artifacts::read("late-flights", Form::Component);
    weir.home().install_plugin("late.wasm", &late);
    weir.wait_until_active("demo.LateFlights", &late);
    assert_eq!(weir.active_checksum(CLASS), None);
    assert_eq!(weir.get("/weir/v1/refused"), serde_json::json!([]));
}

#[test]
fn restart_does_not_revert_upload() {
    let (odd, even) = (artifacts::read("odd", Form::Component), artifacts::read("even", Form::Component));
    let weir = home().start();
    weir.home().install_plugin("swap.wasm", &odd);
    weir.wait_until_active(CLASS, &odd);
    let _ = weir.register(CLASS, &even).ok();
    assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&even)));
    let weir = weir.kill().start();
    assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&even)));
    let mut probe = Probe::new(&weir);
    assert_eq!(probe.accepted(), 2);
}

#[test]
fn removed_class_reloads_when_file_is_rewritten() {
    let odd = artifacts::read("odd", Form::Component);
    let weir = home().start();
    weir.home().install_plugin("swap.wasm", &odd);
    weir.wait_until_active(CLASS, &odd);
    let removed = weir.command(&["extension", "remove", CLASS]);
    assert_eq!(removed.status.code(), Some(0), "{removed:?}");
    let weir = weir.kill().start();
    assert_eq!(weir.active_checksum(CLASS), None, "a restart should not revert a removal");
    let listed = weir.command(&["extension", "list"]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    let line = listed.lines().find(|line| line.starts_with("not active: ")).expect("the file is listed");
    assert!(
        line.contains("swap.wasm")
            && line.contains("demo.Swap was removed; to restore it, copy the file in again"),
        "{line}"
    );
    fs::write(weir.home().plugins().join("swap.wasm"), &odd).unwrap();
    weir.wait_until_active(CLASS, &odd);
    assert_eq!(weir.get("/weir/v1/refused"), serde_json::json!([]));
}

#[test]
fn extension_awaiting_config_is_not_logged_as_error() {
    let unconfigured = artifacts::requiring_minutes("demo.Needy");
    let weir = home().start();
    weir.home().install_plugin("needy.wasm", &unconfigured);
    weir.wait_until_active("demo.Needy", &unconfigured);
    let weir = weir.kill().start();
    let state = weir.extension("demo.Needy").unwrap()["state"].as_str().unwrap().to_owned();
    assert_eq!(state, "waits for a configuration: \"minutes\" is a required property");
    let log = weir.log().join("\n");
    assert!(
        log.contains("extension restored without a class configuration")
            && log.contains("waits for a configuration"),
        "{log}"
    );
    assert!(!log.contains("ERROR"), "no operator action is needed: {log}");
    let listed = weir.command(&["extension", "list"]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    assert!(
        listed.contains("weir extension configure demo.Needy"),
        "the listing should give the remedy: {listed}"
    );
}

#[test]
fn second_file_for_active_class_is_rejected() {
    let (odd, even) = (artifacts::read("odd", Form::Component), artifacts::read("even", Form::Component));
    let weir = home().start();
    weir.home().install_plugin("first.wasm", &odd);
    weir.wait_until_active(CLASS, &odd);
    weir.home().install_plugin("second.wasm", &even);
    let refused = wait::until("the second file to be rejected", || {
        let refused = weir.get("/weir/v1/refused");
        match refused.pointer("/0/reason").and_then(|reason| reason.as_str()) {
            Some(reason) => Ok(reason.to_owned()),
            None => Err(refused),
        }
    });
    assert!(refused.contains("first.wasm"), "{refused}");
    assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&odd)));
}

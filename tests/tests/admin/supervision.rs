//! A server exits when one of its threads or tasks dies, and outlives a failure of its log.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::TcpStream;
use std::process::{Child, Stdio};

use serde_json::{Value, json};
use weir_tests::artifacts;
use weir_tests::weir::Home;
use weir_tests::{http, ports, wait};

#[test]
fn server_exits_when_a_thread_or_a_task_dies() {
    for name in ["weir-drop-folder", "the Pulsar listener"] {
        let home = Home::new().set("log.format=json");
        let trigger = home.directory().join("trigger");
        let mut weir = home.env("ESSENTIAL_WORK_FAILS", &format!("{name}:{}", trigger.display())).start();
        fs::write(&trigger, "").unwrap();
        // This wakes the listener. It may have closed already.
        let _connection = TcpStream::connect(weir.pulsar);
        assert_eq!(weir.wait_for_exit().code(), Some(1));
        let reason = format!("{name} has ended unexpectedly: the fault point was reached");
        weir.wait_for_log(&format!("weir: {reason}"));
        let events = Vec::from_iter(weir.log().into_iter().filter(|line| !line.starts_with("weir: ")));
        assert!(events.iter().all(|line| serde_json::from_str::<Value>(line).is_ok()), "{events:#?}");
        assert!(events.iter().any(|line| line.contains(&reason)), "{events:#?}");
    }
}

struct KilledOnDrop(Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        let _has_exited = self.0.kill();
        let _status = self.0.wait();
    }
}

#[test]
fn instance_follows_the_state_while_its_log_fails() {
    let state = tempfile::tempdir().unwrap();
    let home = || Home::new().set(&format!("gateway.state={}", state.path().display()));
    let full_disk = File::create("/dev/full").unwrap();
    let (_, closed) = std::io::pipe().unwrap();
    let (_unread, mut stalled) = std::io::pipe().unwrap();
    let capacity = 16 * 4096;
    stalled.write_all(&vec![b'x'; capacity]).unwrap();
    let logs: [(Stdio, Stdio); 3] = [
        (full_disk.try_clone().unwrap().into(), full_disk.into()),
        (closed.try_clone().unwrap().into(), closed.into()),
        (stalled.try_clone().unwrap().into(), stalled.into()),
    ];
    let followers = logs.map(|(stdout, stderr)| {
        let admin = ports::free();
        let home = home().set(&format!("listen.admin={admin}"));
        (KilledOnDrop(home.command(&["serve"]).stdout(stdout).stderr(stderr).spawn().unwrap()), home, admin)
    });

    let leader = home().start();
    // Each follower logs the first class, and must still take the second.
    for class in ["demo.First", "demo.Second"] {
        let _ = leader.register(class, &artifacts::accepting(class)).ok();
        for (_, _, admin) in &followers {
            wait::until("the class to reach a follower", || {
                match http::call(*admin, "GET", &format!("/weir/v1/extensions/{class}"), &[], b"") {
                    Ok(response) if response.status == 200 && response.json()["class"] == json!(class) => {
                        Ok(())
                    }
                    Ok(response) => Err(response.to_string()),
                    Err(error) => Err(error.to_string()),
                }
            });
        }
    }
}

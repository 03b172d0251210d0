//! Faults under load, through two instances. `make soak` runs the long form, which also kills brokers.

use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Instant;
use std::{io, thread};

use parking_lot::Mutex;
use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::{python, require, target, wait};

use super::LATE;
use crate::extensions::instances::{name, run};

/// Starts a TCP load balancer that tries the backends in turn, and returns its address.
fn balance(backends: Arc<Mutex<[SocketAddr; 2]>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let pipe = |mut from: TcpStream, mut to: TcpStream| {
        thread::spawn(move || {
            // Either side may be killed.
            let _ = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
            let _ = to.shutdown(Shutdown::Both);
        })
    };
    thread::spawn(move || {
        for (turn, client) in listener.incoming().flatten().enumerate() {
            let backends = backends.lock();
            if let Some(backend) = (turn..turn + 2).find_map(|n| TcpStream::connect(backends[n % 2]).ok()) {
                pipe(client.try_clone().unwrap(), backend.try_clone().unwrap());
                pipe(backend, client);
            }
        }
    });
    address
}

#[test]
#[expect(clippy::print_stdout, reason = "`make soak` shows the totals")]
fn faults_under_load_lose_nothing_and_deliver_nothing_rejected() {
    // Each round swaps the filter and kills an instance.
    let (rounds, unloads, broker_kills) =
        if std::env::var_os("WEIR_SOAK").is_some() { (200, 20, 3) } else { (2, 1, 0) };
    let (class, artifact) = LATE;
    let artifact = artifacts::read(artifact, Form::Component);
    require(&target().join("pulsar/java-4.1.1"), "pulsar-clients");
    let cluster = PulsarCluster::shared();
    let topic = format!("persistent://{}/traffic", cluster.create_namespace("soak"));
    let state = tempfile::tempdir().unwrap();
    let home = || cluster.gateway().set(&format!("gateway.state={}", state.path().display()));

    let first = home().start();
    let _ = first.register(class, &artifact).ok();
    let filters = json!([class, { "class": "weir.Cel", "config": { "expression": "payload.n >= 0" } }]);
    let _ = first.put("/weir/v1/bindings", &json!({ "topic": topic, "filters": filters })).ok();
    let mut instances = vec![first, home().start()];
    let backends = Arc::new(Mutex::new([instances[0].pulsar, instances[1].pulsar]));
    let url = format!("pulsar://{}", balance(Arc::clone(&backends)));
    let target = target().display().to_string();
    let mut traffic = python::start("gateway_soak.py", &[&url, &topic, &target]);
    let mut await_progress = |after: &str| {
        traffic.send("");
        assert_eq!(traffic.json()["stalled"], json!([]), "after {after}");
    };
    await_progress("the start");

    let started = Instant::now();
    for round in 0..rounds {
        let is_due = |times: u64| (round + 1) * times / rounds > round * times / rounds;
        let _ = instances[1].register(class, &artifacts::salted(&artifact, round)).ok();
        // Kill the instance that has run longer, and so has the connections. Every other one loses its disk.
        let killed = instances.remove(0);
        backends.lock().fill(instances[0].pulsar);
        let killed_name = name(&killed);
        let old_home = killed.kill();
        if round % 2 == 1 {
            run(&instances[0], &format!("gateway forget {killed_name}")).unwrap();
        }
        instances.push(if round % 2 == 0 { old_home } else { home() }.start());
        backends.lock()[1] = instances[1].pulsar;
        await_progress(&format!("kill {round}"));
        if is_due(unloads) {
            cluster.unload(&topic);
            await_progress("an unload");
        }
        if is_due(broker_kills) {
            let owner = cluster.owner(&topic);
            cluster.kill_broker(owner);
            cluster.restart_broker(owner);
            await_progress("a broker kill");
        }
    }

    traffic.end_input();
    let totals = wait::until("the totals", || traffic.drain().pop().ok_or("none yet"));
    println!(
        "{rounds} kills and swaps, {unloads} unloads, {broker_kills} broker kills in {:?}: {totals}",
        started.elapsed()
    );
    assert!(totals["corrupt"].as_u64() > Some(0), "{totals}");
    for fault in ["lost", "leaked", "not_quarantined", "wrongly_quarantined"] {
        assert_eq!(totals[fault], 0, "{fault}: {totals}");
    }
    for subscription in totals["subscriptions"].as_array().unwrap() {
        cluster.wait_for_backlog(&topic, subscription.as_str().unwrap(), 0);
    }
}

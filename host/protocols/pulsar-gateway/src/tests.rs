//! Tests of a running gateway between a scripted client and a scripted broker. They cover orders of events and
//! failures that a real cluster produces only by chance.

mod admission;
mod bypasses;
mod consumer;
mod controls;
mod damage;
mod dead_letter;
mod evaluation;
mod keep_alive;
mod login;
mod quarantine;
mod reconnecting;
mod relay;
mod script;
mod seeking;
mod slow_client;
mod stored_filter;

/// Starts an instance of the shared state in a directory. Its classes and bindings are not those of the test.
pub(crate) fn shared_state(directory: &std::path::Path) -> weir_state::SharedState {
    use std::sync::Arc;
    use weir_registry::Registry;

    let bucket = || weir_bucket::Bucket::directory(directory.to_owned());
    weir_state::init(Arc::new(bucket())).unwrap();
    let data = tempfile::tempdir_in(directory).unwrap().keep();
    let options = weir_registry::Options { directory: data.join("classes"), ..Default::default() };
    let bindings = weir_filter::Bindings::new(Registry::open(options, Vec::new()).unwrap());
    let options = weir_state::Options {
        bucket: bucket(),
        max_outage: None,
        configured: Default::default(),
        deployed: None,
        directories: weir_state::Directories {
            state: data.join("state"),
            audit: data.join("audit"),
            registrations: None,
        },
        committer: weir_commit::Committer::in_memory(Arc::new(bindings)),
        unshared: Default::default(),
    };
    weir_state::SharedState::start(options, &Default::default()).unwrap()
}

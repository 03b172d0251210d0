use std::fs;

use weir_auth::admin_token::Token;

use super::server::{Progress, Server};
use super::startup_dirs::StartupDir;
use super::*;

/// Opens a server under `home`, as startup does when the admin address is not loopback.
fn open(home: &Path, change: impl FnOnce(&mut Config)) -> anyhow::Result<Option<Token>> {
    weir_host::run_child_if_requested();
    let mut config = Config::default();
    config.storage.data = home.join("data");
    config.plugins.directory = home.join("data/plugins");
    change(&mut config);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _runtime_guard = runtime.enter();
    let mut data = StartupDir::create(&config.storage.data)?;
    let (_server, token) = Server::open(
        &config,
        &config::KeyOrigins::default(),
        Security::open(&config).unwrap(),
        false,
        &mut data,
        &Progress::new(),
    )?;
    data.keep();
    Ok(token)
}

fn unknown_lister(config: &mut Config) {
    config.listing.class = weir_types::ClassName::new("demo.None").unwrap();
}

#[test]
fn failed_startup_generates_no_token() {
    let home = tempfile::tempdir().unwrap();
    let error = open(home.path(), unknown_lister).unwrap_err().to_string();
    assert!(error.contains("topic listing would be unavailable"), "{error}");
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 0);

    // A pre-existing directory is kept.
    fs::create_dir(home.path().join("data")).unwrap();
    open(home.path(), unknown_lister).unwrap_err();
    let token = open(home.path(), |_config| {}).unwrap().unwrap();
    assert!(
        token.generated_file.is_some_and(|file| file.exists()),
        "the token must be newly generated so that it is shown"
    );
    assert_eq!(open(home.path(), |_config| {}).unwrap().unwrap().generated_file, None);
}

#[test]
fn failed_startup_keeps_foreign_files_in_a_new_data_directory() {
    let home = tempfile::tempdir().unwrap();
    let artifact = home.path().join("data/plugins/page.wasm");
    let mut config = Config::default();
    config.storage.data = home.path().join("data");
    config.plugins.directory = home.path().join("data/plugins");
    unknown_lister(&mut config);
    let mut data = StartupDir::create(&config.storage.data).unwrap();
    // Simulate a file copied in during startup.
    fs::create_dir(artifact.parent().unwrap()).unwrap();
    fs::write(&artifact, "<html>").unwrap();
    Server::open(
        &config,
        &config::KeyOrigins::default(),
        Security::open(&config).unwrap(),
        true,
        &mut data,
        &Progress::new(),
    )
    .err()
    .unwrap();
    drop(data);
    let remaining = |dir: &str| {
        let entries = fs::read_dir(home.path().join(dir)).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect::<Vec<_>>()
    };
    assert!(artifact.exists());
    assert_eq!((remaining(""), remaining("data")), (vec!["data".to_owned()], vec!["plugins".to_owned()]));
}

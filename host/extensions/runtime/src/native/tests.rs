use std::fs;
use std::path::Path;

use abi_stable::library::LibHeader;
use weir_guests::guest;
use weir_plugin_api::native::v1_1;
use weir_types::testing::evaluate;

use super::library::{LibraryRejection, describe_error, header};
use super::*;
use crate::subprocess::tests::{shell, this_program};
use crate::testing::with_constructor;
use crate::tests::{LoaderFixture, filter};

/// Loads a library of the next minor version as a host of that version would.
pub(super) fn open_as_next_minor(
    header: &'static LibHeader,
    version: String,
) -> Result<Library, LibraryRejection> {
    let root: v1_1::RootRef = header.init_root_module().map_err(|error| describe_error(&error))?;
    let authors = root.authors().ok_or_else(|| "the library declares no authors".to_owned())?;
    assert!(!authors().is_empty());
    Ok(Library {
        version,
        start: root.start(),
        describe: root.describe(),
        filter: root.filter(),
        lister: root.lister(),
        transform: None,
        start_tables: None,
    })
}

#[test]
fn decodes_verdict_words() {
    let mut verdicts = Vec::new();
    read(&[0, 1, 2 | 1500 << 32, 3], &mut verdicts).unwrap();
    let rescheduled = Verdict::Reschedule(Delay::from_millis(1500));
    assert_eq!(verdicts, [Verdict::Accept, Verdict::Reject, rescheduled, Verdict::Failed]);
    assert_eq!(read(&[0, 4], &mut verdicts).unwrap_err().kind, CallFailureKind::InvalidResponse);
    assert_eq!(verdicts.len(), 4);
}

/// Evaluates one batch with a message for each command to the misbehaving guest.
fn run_commands(loaded: &dyn LoadedArtifact, what: &[&str]) -> Result<Vec<Verdict>, CallFailure> {
    let (mut filter, fields) = filter(loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    for what in what {
        messages.row().property("do", what);
    }
    evaluate(&mut *filter, &messages)
}

#[test]
fn panic_is_caught_and_poisons_the_instance() {
    let fixture = LoaderFixture::new();
    let loaded = fixture.native(&guest("misbehaving.so")).unwrap();
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    messages.row().property("do", "panic");
    messages.row().property("do", "accept");
    let mut verdicts = Vec::new();
    let failure = filter.evaluate(&messages, &[0], &mut verdicts).unwrap_err();
    assert_eq!(failure.kind, CallFailureKind::Panic);
    assert!(failure.reason.contains("told to panic") && !failure.reason.contains('\n'), "{failure}");
    let failure = filter.evaluate(&messages, &[1], &mut verdicts).unwrap_err();
    assert!(failure.reason.contains("must be discarded"), "{failure}");
    assert!(verdicts.is_empty());
    assert_eq!(run_commands(&*loaded, &["panic-with-a-value"]).unwrap_err().kind, CallFailureKind::Panic);
    // A panic in the library's own thread ends only that thread.
    assert_eq!(
        run_commands(&*loaded, &["panic-elsewhere", "reject"]).unwrap(),
        [Verdict::Accept, Verdict::Reject]
    );
    assert_eq!(run_commands(&*loaded, &["error", "accept"]).unwrap(), [Verdict::Failed, Verdict::Accept]);
}

#[test]
fn panics_in_constructor_and_drop_are_caught() {
    let fixture = LoaderFixture::new();
    let loaded = fixture.native(&guest("misbehaving.so")).unwrap();
    assert_eq!(loaded.configure(r#"{"new":"panic"}"#).unwrap_err().failure.kind, CallFailureKind::Panic);
    assert_eq!(loaded.configure(r#"{"new":"error"}"#).unwrap_err().failure.kind, CallFailureKind::Error);
    loaded.configure(r#"{"panic_in_drop":true}"#).unwrap();
}

/// weir itself creates an instance only for a batch, on a thread that a watchdog monitors.
#[test]
fn constructor_failures_affect_only_the_child_process() {
    let fixture = LoaderFixture::new();
    let libraries = LibraryLoader::open(&fixture.directory.path().join("native"), this_program(), 1).unwrap();
    let extension = libraries.extension(&guest("misbehaving.so"), "told", "told.so".as_ref(), &[]).unwrap();
    let reads = extension.configure("{}").unwrap();
    assert_eq!(reads.first(), Some(&Field::Property("do".into())));
    let long = std::time::Duration::from_secs(60);
    for (new, timeout, kind, expected) in [
        (
            "abort",
            long,
            CallFailureKind::Panic,
            "the library crashed while creating an instance, with signal 6 (SIGABRT)",
        ),
        (
            "wait",
            long / 200,
            CallFailureKind::Deadline,
            "creating an instance of demo.Misbehaving did not finish within 300ms",
        ),
        ("loop", long / 200, CallFailureKind::Deadline, "its constructor blocks or loops"),
        ("error", long, CallFailureKind::Error, "told to refuse its configuration"),
    ] {
        let probe = ConfigProbe { timeout, ..extension.config_probe.clone().unwrap() };
        let config = format!(r#"{{"new":"{new}"}}"#);
        let failure = probe.configure(&extension.description.class, &config).unwrap_err().failure;
        assert_eq!(failure.kind, kind, "{new}: {failure}");
        assert!(failure.reason.contains(expected), "{new}: {failure}");
    }
    assert_eq!(
        fs::read_dir(fixture.directory.path().join("native")).unwrap().count(),
        0,
        "no copy is left behind"
    );
}

/// `dlopen` returns the first library loaded from a path, so without private copies every version of a file
/// would be the first one.
#[test]
fn versions_of_one_file_load_as_separate_libraries() {
    let fixture = LoaderFixture::new();
    let verdict = |file: &str| {
        let loaded = fixture.native(&guest(file)).unwrap();
        assert_eq!(loaded.description().class.as_str(), "demo.Swap");
        let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
        let mut messages = Messages::new(fields);
        messages.row().property("n", "2");
        evaluate(&mut *filter, &messages).unwrap()[0]
    };
    assert_eq!(
        ["even.so", "odd.so", "even.so"].map(verdict),
        [Verdict::Accept, Verdict::Reject, Verdict::Accept]
    );
    assert_eq!(fixture.loader.metrics().libraries, 2, "a loaded library is reused");
    let leftovers = fs::read_dir(fixture.directory.path().join("extensions/native")).unwrap().count();
    assert_eq!(leftovers, 0, "copies are not left behind");
}

/// Loads a library's header without probing it in a child process.
fn load_header(directory: &Path, file: &str) -> &'static LibHeader {
    let path = directory.join(file);
    fs::write(&path, guest(file)).unwrap();
    header(&path).unwrap()
}

#[test]
fn hosts_and_libraries_of_both_minors_are_compatible() {
    let fixture = LoaderFixture::new();
    let next = load_header(fixture.directory.path(), "next-minor.so");
    let first = load_header(fixture.directory.path(), "even.so");
    assert_eq!(next.version_strings().version.as_str(), "1.1.0");
    let newer_on_older_host = Library::from_v1_0(next, "1.1.0".into()).unwrap();
    let same_minor = open_as_next_minor(next, "1.1.0".into()).unwrap();
    for library in [newer_on_older_host, same_minor] {
        let loaded =
            LoadedLibrary::open(library, "", Suspect::new("".as_ref(), std::ptr::null(), Vec::new(), None))
                .unwrap();
        assert_eq!(loaded.description().contract, "1.1");
        assert_eq!(run_commands(&loaded, &["accept", "reject"]).unwrap(), [Verdict::Accept, Verdict::Reject]);
    }
    // A newer host must load an older library as its declared version, because it would not pass as the newer
    // one.
    assert!(open_as_next_minor(first, "1.0.0".into()).is_err());
    let older_on_newer_host = Library::from_header(first).unwrap();
    let loaded = LoadedLibrary::open(
        older_on_newer_host,
        "",
        Suspect::new("".as_ref(), std::ptr::null(), Vec::new(), None),
    )
    .unwrap();
    assert_eq!(loaded.description().contract, "1.0");
    let (mut filter, fields) = filter(&loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    messages.row().property("n", "2");
    assert_eq!(evaluate(&mut *filter, &messages).unwrap(), [Verdict::Accept]);
}

#[test]
fn non_weir_library_is_rejected() {
    let fixture = LoaderFixture::new();
    // Use a shared library that this process has already loaded.
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let path =
        maps.lines().filter_map(|line| line.split_whitespace().last()).find(|path| path.contains("libgcc_s"));
    let bytes = fs::read(path.expect("Rust programs link libgcc_s for unwinding")).unwrap();
    let error = fixture.native(&bytes).err().unwrap().to_string();
    assert!(error.contains("does not export weir's root module"), "{error}");
    let error = fixture.native(&guest("even.wasm")).err().unwrap().to_string();
    assert!(error.contains("component, not a native library"), "{error}");
    assert_eq!(fixture.loader.metrics().libraries, 0);
}

/// Returns a guest with every occurrence of `from` overwritten by `to`.
fn patched(file: &str, from: &[u8], to: &[u8]) -> Vec<u8> {
    let mut library = guest(file);
    let offsets: Vec<usize> = (0..library.len()).filter(|at| library[*at..].starts_with(from)).collect();
    assert!(!offsets.is_empty(), "{file} has no {from:?}");
    offsets.into_iter().for_each(|at| library[at..][..to.len()].copy_from_slice(to));
    library
}

#[test]
fn incompatible_contract_or_abi_stable_version_is_rejected() {
    let fixture = LoaderFixture::new();
    for (library, expected) in [
        (
            patched("next-minor.so", b"1.1.0", b"2.1.0"),
            "built for contract version 2.1.0, but this host supports 1.x",
        ),
        (patched("even.so", b"abi stable library for Rust", b"ABI"), "different version of abi_stable"),
    ] {
        let error = fixture.native(&library).err().expect(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(fixture.loader.metrics().libraries, 0, "only the child process loaded them");
}

/// A contract with weir's name and version but different types.
mod impostor {
    #![expect(dead_code, reason = "the module is never loaded, so its functions are never called")]

    use abi_stable::StableAbi;
    use abi_stable::library::RootModule;
    use abi_stable::sabi_types::VersionStrings;

    #[repr(C)]
    #[derive(StableAbi)]
    #[sabi(kind(Prefix(prefix_ref = RootRef)))]
    #[sabi(missing_field(panic))]
    pub(super) struct Root {
        pub(super) start: extern "C" fn(host: u64),
        pub(super) describe: extern "C" fn() -> u64,
        pub(super) filter: extern "C" fn(config: u64) -> u64,
        #[sabi(last_prefix_field)]
        pub(super) lister: extern "C" fn(config: u64) -> u64,
    }

    impl RootModule for RootRef {
        abi_stable::declare_root_module_statics! {RootRef}
        const BASE_NAME: &'static str = "weir";
        const NAME: &'static str = "weir";
        const VERSION_STRINGS: VersionStrings = VersionStrings::new("1.0.0");
    }
}

/// The `abi_stable` report is a type dump that is tens of kilobytes long.
#[test]
fn type_mismatch_has_a_short_message() {
    let fixture = LoaderFixture::new();
    let error = load_header(fixture.directory.path(), "even.so")
        .init_root_module::<impostor::RootRef>()
        .err()
        .unwrap();
    assert!(error.to_string().lines().count() > 10, "the raw error should be long: {error}");
    let LibraryRejection { message, report } = describe_error(&error);
    assert!(report.is_some(), "the report is retained for the log");
    assert!(
        message.contains("the library's types do not match the contract version that it declares"),
        "{message}"
    );
    assert!(message.len() < 300 && !message.contains('\n'), "{message}");
}

#[test]
fn load_failures_affect_only_the_child_process() {
    let fixture = LoaderFixture::new();
    let directory = fixture.directory.path().join("native");
    let mut libraries = LibraryLoader::open(&directory, this_program(), 10).unwrap();
    let cases = [
        ("crashes", "*(volatile int *)0 = 1;", "crashed while loading, with signal 11 (SIGSEGV)"),
        (
            "aborts",
            "fputs(\"no\\nhope\", stderr); abort();",
            "with signal 6 (SIGABRT); only a child process of weir was affected; stderr: no hope",
        ),
        ("exits", "exit(0);", "exited the process while loading, with exit code 0"),
        ("exits-with-3", "_exit(3);", "exited the process while loading, with exit code 3"),
        (
            "hangs",
            "for (;;) pause();",
            "did not finish within 300ms: one of its initializers blocks or loops",
        ),
        ("loops", "for (volatile int n = 0;; n++) {}", "did not finish within 300ms"),
        // The forked process holds the output pipe open.
        ("forks", "if (fork() == 0) for (;;) pause();", "does not export weir's root module"),
        ("prints", "puts(\"weir-frame1\"); fflush(stdout); sleep(0);", "does not export weir's root module"),
    ];
    for (name, body, expected) in cases {
        let timeout_ms = if expected.contains("300ms") { 300 } else { 60_000 };
        libraries.timeout = std::time::Duration::from_millis(timeout_ms);
        let bytes = with_constructor(fixture.directory.path(), name, body);
        let error = libraries.extension(&bytes, name, name.as_ref(), &[]).err().unwrap().to_string();
        assert!(error.contains(expected), "{name}: {error}");
        assert!(error.len() < 600 && !error.contains('\n'), "{name}: {error}");
    }
    assert_eq!(libraries.count(), 0, "weir itself loaded none of them");
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0, "copies are not left behind");
    // A valid library still loads afterwards.
    let even = libraries.extension(&guest("even.so"), "even", "even.so".as_ref(), &[]).unwrap();
    assert_eq!(even.description().class.as_str(), "demo.Swap");
}

/// The symbol is in a function that is never called, so lazy binding would not notice it.
#[test]
fn unresolved_symbol_is_rejected_and_named() {
    let fixture = LoaderFixture::new();
    let body =
        "extern void weir_no_such_symbol(void); volatile int never = 0; if (never) weir_no_such_symbol();";
    let library = with_constructor(fixture.directory.path(), "unresolved", body);
    let error = fixture.native(&library).err().unwrap().to_string();
    assert!(error.contains("cannot load the library") && error.contains("weir_no_such_symbol"), "{error}");
}

#[test]
fn number_of_loaded_libraries_is_limited() {
    let fixture = LoaderFixture::new();
    let libraries = LibraryLoader::open(&fixture.directory.path().join("native"), this_program(), 2).unwrap();
    let open = |file: &str| libraries.extension(&guest(file), file, file.as_ref(), &[]).map(|_| ());
    open("even.so").unwrap();
    open("odd.so").unwrap();
    let error = open("misbehaving.so").unwrap_err().to_string();
    assert!(
        error.contains("2 native libraries are loaded") && error.contains("plugins.max-native-libraries"),
        "{error}"
    );
    // An already loaded library can still be reused.
    open("even.so").unwrap();
    assert_eq!((libraries.count(), libraries.limit), (2, 2));
}

#[test]
fn concurrent_loads_of_one_library_load_it_once() {
    let fixture = LoaderFixture::new();
    let libraries = LibraryLoader::open(&fixture.directory.path().join("native"), this_program(), 1).unwrap();
    let both = std::sync::Barrier::new(2);
    let open = || {
        both.wait();
        libraries.extension(&guest("even.so"), "even", "even.so".as_ref(), &[]).unwrap()
    };
    std::thread::scope(|scope| {
        let other = scope.spawn(open);
        assert!(Arc::ptr_eq(&open(), &other.join().unwrap()));
    });
    assert_eq!(libraries.count(), 1);
}

/// The fake child process in this test approves every library.
#[test]
fn unmapped_library_does_not_count_towards_the_limit() {
    let fixture = LoaderFixture::new();
    let approval = fixture.directory.path().join("yes");
    fs::write(&approval, crate::checksummed_frame::header("library", b"")).unwrap();
    let child = shell(&format!("cat {}", approval.display()));
    let libraries = LibraryLoader::open(&fixture.directory.path().join("native"), child, 1).unwrap();
    let foreign = with_constructor(fixture.directory.path(), "foreign", "");
    for (bytes, expected) in [
        (&b"no library"[..], "the system cannot load the library"),
        (&foreign, "does not export weir's root module"),
    ] {
        let error =
            libraries.extension(bytes, "foreign", "foreign.so".as_ref(), &[]).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(libraries.count(), 0);
    }
    libraries.extension(&guest("even.so"), "even", "even.so".as_ref(), &[]).unwrap();
    assert_eq!(libraries.count(), 1);
}

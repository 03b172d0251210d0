use std::fs;
use std::path::PathBuf;

use weir_guests::guest;
use weir_types::testing::evaluate;
use weir_types::{Messages, Verdict};

use super::*;
use crate::artifact::LoadedArtifact;
use crate::component::LoadedComponent;
use crate::limits::Limits;
use crate::subprocess::tests::{shell, shell_wrapping, this_program};
use crate::tests::{LoaderFixture, filter, sha256, wat_component};

const RELAXED_LIMITS: Limits =
    Limits { deadline: Duration::from_secs(60), memory: 64 << 20, ..Limits::DEFAULT };

#[track_caller]
fn assert_fails(script: &str, timeout: Duration, expected: &str) {
    let finished =
        run(&shell(script), ChildTask::Winch, (b"", "nowhere".as_ref()), timeout, &ChildCanceller::default());
    let error = finished.err().unwrap().to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn each_exit_cause_has_its_own_error() {
    assert_fails("echo 'bad magic' >&2; exit 3", CHILD_TIMEOUT, "not a valid component: bad magic");
    assert_fails("kill -KILL $$", CHILD_TIMEOUT, "the compiler process was killed");
    assert_fails("exit 7", CHILD_TIMEOUT, "ended with exit status: 7");
    assert_fails("exec cat < /dev/zero", Duration::from_millis(200), "longer than 0 s");
}

/// Child process for `reports_cpu_and_memory_limits`. It is not a test itself.
#[test]
fn child_spins_forever() {
    if std::env::var_os(subprocess::CHILD_TASK_ENV).is_some() {
        subprocess::limit_self(&limits(1)).unwrap();
        loop {
            std::hint::spin_loop();
        }
    }
}

/// Child process for `reports_cpu_and_memory_limits`. It is not a test itself.
#[test]
fn child_exhausts_memory() {
    if std::env::var_os(subprocess::CHILD_TASK_ENV).is_some() {
        subprocess::limit_self(&limits(CHILD_CPU_SECONDS)).unwrap();
        std::hint::black_box(Vec::<u8>::with_capacity(CHILD_MEMORY_BYTES as usize));
    }
}

#[test]
fn reports_cpu_and_memory_limits() {
    for (child, expected) in [
        ("compiled::tests::child_spins_forever", "too large: compilation took more than 60 s of CPU time"),
        ("compiled::tests::child_exhausts_memory", "more than 1024 MiB of memory"),
    ] {
        let input = (&b""[..], "nowhere".as_ref());
        let finished = run(
            &ChildCommand::this_test(child),
            ChildTask::Winch,
            input,
            CHILD_TIMEOUT,
            &ChildCanceller::default(),
        );
        let error = finished.err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn background_child_has_lowest_priority_and_parent_is_unaffected() {
    let own = || rustix::process::getpriority_process(None).unwrap();
    let before = own();
    let finished = run(
        &shell("nice"),
        ChildTask::TierUp,
        (b"", "nowhere".as_ref()),
        CHILD_TIMEOUT,
        &ChildCanceller::default(),
    );
    assert_eq!((&finished.unwrap().output[..], own()), (&b"19\n"[..], before));
}

/// Returns a compiler that uses this test binary as its child, a runtime and the cache directory.
fn compiler(winch_from: usize) -> (Compiler, Runtime, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let cache = CodeCache::open(&directory.path().join("compiled")).unwrap();
    (Compiler::new(this_program(), cache, winch_from), Runtime::new(true), directory)
}

impl Compiler {
    fn counts(&self) -> [u64; 3] {
        let CompileCounters { compilations, cache_hits, damaged, .. } = &self.counters;
        [compilations, cache_hits, damaged].map(|counter| counter.load(Ordering::Relaxed))
    }

    fn open(&self, runtime: &Runtime, bytes: &[u8]) -> (LoadedComponent, Tier) {
        let (component, tier) = self.initial_code(runtime, bytes, &sha256(bytes)).unwrap();
        (LoadedComponent::open(runtime, &component, tier, RELAXED_LIMITS, None, "").unwrap(), tier)
    }
}

fn files(directory: &tempfile::TempDir) -> Vec<PathBuf> {
    fs::read_dir(directory.path().join("compiled")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// The guest accepts only the first message of each instance.
#[cfg(target_arch = "x86_64")]
#[test]
fn instance_tiers_up_between_batches() {
    let (compiler, runtime, directory) = compiler(0);
    let bytes = guest("misbehaving.wasm");
    let (loaded, tier) = compiler.open(&runtime, &bytes);
    assert_eq!(tier, Tier::Winch);
    let compiled_by = || loaded.compiled_by().unwrap();
    assert_eq!(
        (compiled_by().compiler, compiled_by().note.as_deref()),
        ("winch", Some("faster code is being compiled"))
    );
    let (mut warm, fields) = filter(&loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    messages.row().property("do", "first");
    messages.row().property("do", "reject");
    let mut evaluate_batch = || evaluate(&mut *warm, &messages).unwrap();
    use Verdict::{Accept, Reject};
    assert_eq!(evaluate_batch(), [Accept, Reject]);
    assert_eq!(evaluate_batch(), [Reject, Reject]);

    let optimized =
        compiler.optimized_code(&runtime, &bytes, &sha256(&bytes), &ChildCanceller::default()).unwrap();
    loaded.code.replace(&optimized).unwrap();
    assert_eq!((compiled_by().compiler, compiled_by().note), ("cranelift", None));
    assert_eq!(evaluate_batch(), [Accept, Reject], "the instance was replaced");
    assert_eq!(evaluate_batch(), [Reject, Reject], "the new instance is reused");
    assert_eq!(files(&directory).len(), 1, "the Winch code is removed from the cache");
    assert_eq!(compiler.open(&runtime, &bytes).1, Tier::Cranelift, "the Cranelift code is cached");
    assert_eq!(compiler.counts(), [2, 1, 0]);
}

#[test]
fn tier_up_runs_automatically() {
    let fixture = LoaderFixture::with(|options| options.winch_from = 0);
    for name in ["even.wasm", "any-lister.wasm"] {
        let loaded = fixture.component(&guest(name), RELAXED_LIMITS).unwrap();
        // At `TIER_UP_NICE`, a second of work takes over a minute while other tests keep the CPUs busy.
        let start = Instant::now();
        while loaded.compiled_by().unwrap().compiler != "cranelift" {
            assert!(start.elapsed() < TIER_UP_TIMEOUT, "timed out waiting for the Cranelift code");
            thread::park_timeout(Duration::from_millis(20));
        }
    }
    let metrics = fixture.loader.metrics();
    assert_eq!((metrics.compilations, metrics.cache_hits, metrics.damaged), (4, 0, 0));
    assert!(metrics.compile_time > Duration::ZERO);
}

/// The background compilation in this test never finishes.
#[cfg(target_arch = "x86_64")]
#[test]
fn dropping_the_loader_cancels_tier_up() {
    let fixture = LoaderFixture::with(|options| {
        options.winch_from = 0;
        let script = "[ $WEIR_CHILD = behind ] && exec cat < /dev/zero; exec \"$0\" \"$@\"";
        options.child = shell_wrapping(script, &options.child);
    });
    let loaded = fixture.component(&guest("even.wasm"), RELAXED_LIMITS).unwrap();
    let start = Instant::now();
    drop(fixture);
    assert!(start.elapsed() < CHILD_TIMEOUT);
    assert_eq!(loaded.compiled_by().unwrap().compiler, "winch");
    let (mut filter, fields) = filter(&*loaded, "{}").unwrap();
    let mut messages = Messages::new(fields);
    messages.row().property("n", "2");
    assert_eq!(evaluate(&mut *filter, &messages).unwrap(), [Verdict::Accept]);
}

#[test]
fn only_cranelift_runs_without_tiered_compilation() {
    let fixture =
        LoaderFixture::with(|options| (options.winch_from, options.tiered_compilation) = (0, false));
    let loaded = fixture.component(&wat_component("accepts-everything"), RELAXED_LIMITS).unwrap();
    assert_eq!(loaded.compiled_by().unwrap().compiler, "cranelift");
    assert_eq!(fixture.loader.metrics().compilations, 1);
}

#[test]
fn commands_share_their_code_and_get_the_tier_that_they_ask_for() {
    let cache = tempfile::tempdir().unwrap();
    let load = |name: &str, tiered_compilation, cache: &Path| {
        let fixture = LoaderFixture::with(|options| {
            options.shared_cache = Some(cache.to_owned());
            options.tiered_compilation = tiered_compilation;
            options.tier_up = false;
            options.winch_from = 0;
        });
        let loaded = fixture.component(&wat_component(name), RELAXED_LIMITS).unwrap();
        (loaded.compiled_by().unwrap().compiler, fixture.loader.metrics().cache_hits)
    };
    for hits in [0, 1] {
        assert_eq!(load("accepts-everything", false, cache.path()), ("cranelift", hits));
        assert_eq!(load("has-tail-calls", true, cache.path()), ("cranelift", hits));
        if cfg!(target_arch = "x86_64") {
            assert_eq!(load("accepts-everything", true, cache.path()), ("winch", hits));
        }
    }
    assert_eq!(load("accepts-everything", false, "/dev/null/unusable".as_ref()), ("cranelift", 0));
}

/// Winch supports neither tail calls nor garbage collection.
#[test]
fn falls_back_to_cranelift_for_features_winch_lacks() {
    let (compiler, runtime, _directory) = compiler(0);
    for name in ["has-tail-calls", "has-garbage-collection"] {
        let (loaded, tier) = compiler.open(&runtime, &wat_component(name));
        assert_eq!(tier, Tier::Cranelift, "{name}");
        let (mut filter, fields) = filter(&loaded, "{}").unwrap();
        let mut messages = Messages::new(fields);
        messages.row();
        assert_eq!(evaluate(&mut *filter, &messages).unwrap(), [Verdict::Accept], "{name}");
    }
    let error = compiler.initial_code(&runtime, b"\0asm\x0d\0\x01\0\x7f\0", "00").err().unwrap();
    assert!(error.to_string().contains("not a valid component"), "{error}");
}

#[test]
fn validation_error_uses_original_offsets() {
    let (compiler, runtime, _directory) = compiler(0);
    let long = "nop ".repeat(1000);
    let bytes =
        wat::parse_str(format!("(component (core module (func {long} return) (func i64.popcnt)))")).unwrap();
    let error = compiler.initial_code(&runtime, &bytes, "00").err().unwrap().to_string();
    assert!(error.contains(&format!("offset {}", bytes.len() - 2)), "{} bytes: {error}", bytes.len());
}

#[test]
fn component_nesting_is_limited() {
    use wasm_encoder::Encode as _;
    let (compiler, runtime, _directory) = compiler(0);
    let empty = b"\0asm\x0d\0\x01\0";
    let nested = (0..200).fold(empty.to_vec(), |inner, _| {
        let mut outer = [&empty[..], &[4]].concat();
        inner.as_slice().encode(&mut outer);
        outer
    });
    let error = compiler.initial_code(&runtime, &nested, "00").err().unwrap().to_string();
    assert!(error.contains("nested more than 100 levels deep"), "{error}");
}

#[test]
fn code_is_usable_when_caching_fails() {
    let (compiler, runtime, directory) = compiler(usize::MAX);
    fs::remove_dir(directory.path().join("compiled")).unwrap();
    compiler.open(&runtime, &wat_component("accepts-everything"));
}

#[test]
fn small_components_are_compiled_once() {
    let (compiler, runtime, _directory) = compiler(1 << 20);
    assert_eq!(compiler.open(&runtime, &wat_component("accepts-everything")).1, Tier::Cranelift);
    assert_eq!(compiler.counts(), [1, 0, 0]);
}

#[test]
fn corrupt_or_mismatched_cache_files_are_recompiled() {
    let (compiler, runtime, directory) = compiler(usize::MAX);
    let (bytes, other) = (wat_component("accepts-everything"), wat_component("grows-in-judge"));
    compiler.open(&runtime, &bytes);
    let [cache_file] = &files(&directory)[..] else { panic!("expected one cache file") };
    let mut damaged = fs::read(cache_file).unwrap();
    *damaged.last_mut().unwrap() ^= 1;
    fs::write(cache_file, damaged).unwrap();
    compiler.open(&runtime, &bytes);
    assert_eq!(compiler.counts(), [2, 0, 1]);
    compiler.open(&runtime, &bytes);
    assert_eq!(compiler.counts(), [2, 1, 1], "the cache file was repaired");

    compiler.open(&runtime, &other);
    let foreign = files(&directory).into_iter().find(|path| path != cache_file).unwrap();
    fs::copy(cache_file, &foreign).unwrap();
    let (loaded, _) = compiler.open(&runtime, &other);
    assert_eq!(
        loaded.description().class.as_str(),
        "demo.GrowsInJudge",
        "the other artifact's code is not used"
    );
    assert_eq!(compiler.counts(), [4, 1, 2]);
}

#[cfg(target_arch = "x86_64")]
#[test]
fn cache_key_depends_on_engine_and_cpu_features() {
    let runtime = Runtime::new(true);
    let keys = [Tier::Winch, Tier::Cranelift].map(|tier| engine_key(runtime.engine(tier).unwrap()));
    assert_ne!(keys[0], keys[1]);
    assert_eq!(
        keys,
        [Tier::Winch, Tier::Cranelift].map(|tier| engine_key(Runtime::new(true).engine(tier).unwrap()))
    );
    let mut config = wasmtime::Config::new();
    config.concurrency_support(false).epoch_interruption(true).wasm_backtrace_max_frames(None);
    let with_its_features = engine_key(&Engine::new(&config).unwrap());
    // An explicit target enables only the baseline features of the architecture.
    config.target(&format!("{}-unknown-linux-gnu", std::env::consts::ARCH)).unwrap();
    assert_ne!(engine_key(&Engine::new(&config).unwrap()), with_its_features);
}

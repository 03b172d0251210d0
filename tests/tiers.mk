# The tiers of tests, each a module name in tests/tests. CONTRIBUTING.md describes them. Included by the root Makefile.

# Tests often wait for servers, so extra threads keep the cores busy.
export RUST_TEST_THREADS ?= $(shell echo $$(($$(nproc) + 2)))
# Every target that needs the guests depends on them, so the tests need not build them (tests/guests/lib.rs).
export GUESTS_ARE_BUILT := 1

TEST := cargo test --locked --no-fail-fast --config 'target."cfg(unix)".runner="tests/timed"'
# The binary with the integration tests of all tiers. Without `--bin weir`, Cargo would compile the macros that both
# use again, with another `lto` setting.
TIERS := $(TEST) --test it --bin weir
# Pulsar's and RocketMQ's JVMs wake every millisecond. They inherit this slack, which saves most of their idle CPU time.
SLACK := echo 5000000 > /proc/self/timerslack_ns || true;
WITHOUT_FULL := --skip full::
OTHER_TIERS := with_clients:: with_brokers:: with_tools::

# --- only Rust ----------------------------------------------------------------------------------------

.PHONY: test
test: guests ## run the unit tests, and the integration tests that need only Rust ([FILTER=reload])
	@tests/count 'make test-clients, make test-brokers and make test-tools. make test-all runs them and the linters' \
		env TIMED=1 cargo test --locked --no-fail-fast -- $(FILTER)

.PHONY: test-crate
test-crate: guests ## run the unit tests of one crate (CRATE=broker [FILTER=cursor])
	$(if $(CRATE),,$(error name a crate, as in: make test-crate CRATE=broker))
	$(TEST) $(SHARED_FEATURES) -p weir-$(CRATE:weir-%=%) --lib -- $(FILTER)

PLUGIN_TESTS := $(TEST) $(SHARED_FEATURES) $(addprefix -p ,$(guest_plugins)) --lib

.PHONY: test-plugins
test-plugins: ## run the unit tests of the samples in plugins/ ([FILTER=…])
	$(PLUGIN_TESTS) -- $(FILTER)

.PHONY: check
check: fmt clippy guests ## check format, lints and unit tests; needs only Rust
	$(TEST) --lib -- --quiet

# --- the other tiers, each of which may also use what those before it install -------------------------

programs_clients := python3 go java javac jar mvn setpriv
programs_brokers := $(programs_clients) curl openssl setsid
programs_tools   := $(programs_brokers) node npm git tar gzip sqlite3 dpkg-deb dpkg-shlibdeps readelf

installs_clients := python java go pulsar-clients
installs_brokers := $(installs_clients) pulsar-broker pulsar-proxy rocketmq
installs_tools   := tool-downloads s3 $(installs_brokers)

.PHONY: programs-clients programs-brokers programs-tools
programs-clients programs-brokers programs-tools: programs-%:
	@missing=$$(for program in $(programs_$*); do command -v $$program > /dev/null || printf ' %s' $$program; done); \
	[[ -z $$missing ]] || { \
		echo "The tests with $* need these programs on the PATH:$$missing. CONTRIBUTING.md gives their versions." >&2; exit 1; }

.PHONY: for-clients for-brokers for-tools
for-clients for-brokers for-tools: for-%: programs-%
	@$(MAKE) --no-print-directory $(installs_$*) guests build $(if $(filter tools,$*),avro-library)

# `browser` is first, because it fails if Chromium is missing and cannot be installed.
.PHONY: tool-downloads
tool-downloads: browser compilers azure promtool oci helm haproxy
	tests/sdk/java/fetch-jars

.PHONY: test-clients test-brokers test-tools
test-clients: ## test with the stock Pulsar and RocketMQ clients ([FILTER=…])
test-brokers: ## test with real Pulsar and RocketMQ brokers ([FILTER=…])
test-tools: $(if $(FILTER),,test-state-on-s3) ## test with SDK compilers, object stores, a browser, Helm and other tools ([FILTER=…])
test-clients test-brokers test-tools: test-%: for-%
	$(SLACK) $(TIERS) -- $(WITHOUT_FULL) $(patsubst %,--skip %,$(filter-out with_$*::,$(OTHER_TIERS))) $(or $(FILTER),with_$*::)

# The only unit tests that need another program. With all crates, Cargo uses the binaries of `make test`.
.PHONY: test-state-on-s3
test-state-on-s3: for-tools
	$(TIERS) --lib -- --quiet --ignored tests::with_tools::

# One process runs the three tiers, so that they share a Pulsar cluster.
.PHONY: test-other-tiers
test-other-tiers: for-tools
	$(SLACK) $(TIERS) -- $(WITHOUT_FULL) $(OTHER_TIERS)

# --- everything ---------------------------------------------------------------------------------------

# The installations and the linters use one core each, so they run beside `make test`.
ALL_STEPS := fmt test+install-and-lint for-tools deny clippy test-plugins test-other-tiers test-state-on-s3

.PHONY: test-all
test-all: programs-tools ## run the linters and all tiers, then list the failures and the slowest tests
	+@tests/steps $(ALL_STEPS)

# An installation that fails here is tried again by `for-tools`.
.PHONY: install-and-lint
install-and-lint:
	-$(MAKE) --keep-going $(installs_tools)
	$(MAKE) --keep-going lint

FULL_PARTS := doc full-repetitions full-models full-pulsar-versions full-rocketmq full-faults full-embed full-chart full-arm64

.PHONY: test-full
test-full: programs-tools ## run `make test-all`, then rustdoc and every full-* target
	+@tests/steps $(ALL_STEPS) $(FULL_PARTS)

.PHONY: full-repetitions
full-repetitions: for-tools plugins avro-component older-go pulsar-4.0 rocketmq-matrix ## run the modules named `full`: other versions, languages, sizes and modes ([FILTER=START_OF_NAME])
	$(TIERS) -- full::$(FILTER)

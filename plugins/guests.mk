# Builds every guest as a native library and as a component (`make guests`), and the samples that `make run`
# activates (`make samples`). Included by the root Makefile, and also usable alone: `make -f plugins/guests.mk
# guests`.
#
# There is one cargo call per artifact type. Both are cheap when nothing has changed. An artifact is copied
# only if its content differs, because weir reloads a changed file.

guest_samples := catalogue-lister late-flights tenant-lister
# Components that only the benchmarks need. They are slow to build.
guest_benches := bulky
# Guests that only the tests need. Their packages have the prefix guest-, but their artifacts do not.
guest_tests   := $(filter-out $(guest_benches),$(notdir $(patsubst %/Cargo.toml,%,$(wildcard tests/guests/*/Cargo.toml))))

guest_packages = $(addprefix -p ,$(guest_samples) $(addprefix guest-,$(guest_tests)))
guest_target   = $(shell cargo metadata --no-deps --format-version 1 | sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p')
guest_library  = $(if $(filter Darwin,$(shell uname -s)),.dylib,.so)
guest_wasm    := wasm32-wasip2
# Link-time optimisation takes seconds for each guest. Only for components do the tests regain that, by compiling less.
guest_native  := --config profile.guest.lto=false
guest_copy    := copy() { cmp -s "$$1" "$$2" || { cp "$$1" "$$2.new" && mv "$$2.new" "$$2"; }; }

.PHONY: guests bench-guests samples guest-target

guests: guest-target
	cargo build --locked --profile guest $(guest_packages) $(guest_native)
	cargo build --locked --profile guest $(guest_packages) --target $(guest_wasm)
	@target="$(guest_target)"; mkdir -p "$$target/guests"; \
	$(guest_copy); \
	for package in $(guest_samples) $(addprefix guest-,$(guest_tests)); do \
		name=$${package#guest-}; file=$$(echo "$$package" | tr - _); \
		copy "$$target/guest/lib$$file$(guest_library)" "$$target/guests/$$name.so" && \
		copy "$$target/$(guest_wasm)/guest/$$file.wasm" "$$target/guests/$$name.wasm" || exit 1; \
	done

bench-guests: guests
	cargo build --locked --profile guest $(addprefix -p guest-,$(guest_benches)) --target $(guest_wasm)
	@target="$(guest_target)"; $(guest_copy); \
	for name in $(guest_benches); do \
		file=$$(echo "guest-$$name" | tr - _); \
		copy "$$target/$(guest_wasm)/guest/$$file.wasm" "$$target/guests/$$name.wasm" || exit 1; \
	done

# Copies one artifact of each type into the plugin directory: the filter as a component and the lister as a
# native library. The test guests are not built, because running weir does not need them.
samples: guest-target
	cargo build --locked --profile guest -p tenant-lister $(guest_native)
	cargo build --locked --profile guest -p late-flights --target $(guest_wasm)
	@target="$(guest_target)"; $(guest_copy); \
	copy "$$target/guest/libtenant_lister$(guest_library)" plugins/tenant-lister.so && \
	copy "$$target/$(guest_wasm)/guest/late_flights.wasm" plugins/late-flights.wasm

guest-target:
	@test -d "$$(rustc --print target-libdir --target $(guest_wasm))" || { \
		command -v rustup >/dev/null || { \
			echo "Rust's target $(guest_wasm) is missing, and there is no rustup to install it with." >&2; \
			exit 1; }; \
		echo "Installing Rust's target $(guest_wasm), which components are built for"; \
		rustup target add $(guest_wasm); }

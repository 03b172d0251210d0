# Builds the guests, which are the samples and the test extensions, into target/guests. Included by the root Makefile.
#
# Components always use the profile `guest`. Native libraries use it only in packages and benchmarks, and otherwise
# share the dependencies of the host. An artifact is copied only if its content differs, because weir reloads a
# changed file.

guest_samples := catalogue-lister late-flights tenant-lister
# Samples with unit tests. Only `make plugins` builds their artifacts, which is slow.
guest_plugins := json-schema key-sample
# Components that only the benchmarks need. They are slow to build.
guest_benches := guest-bulky
# The packages of test extensions have the prefix guest-, but their artifacts do not.
guest_tests   := $(filter-out $(guest_benches),$(patsubst tests/guests/%/Cargo.toml,guest-%,$(wildcard tests/guests/*/Cargo.toml)))
guests        := $(guest_samples) $(guest_tests)
guest_wasm    := wasm32-wasip2

# $(call copy_library,PROFILE_DIRECTORY,PACKAGE,FILE) and $(call copy_component,PACKAGE,FILE)
copy_changed   = cmp -s "$(1)" "$(2)" || { install -D -m 644 "$(1)" "$(2).new" && mv "$(2)"{.new,}; } || exit;
copy_library   = $(call copy_changed,$(TARGET)/$(1)/lib$(subst -,_,$(2)).so,$(3))
copy_component = $(call copy_changed,$(TARGET)/$(guest_wasm)/guest/$(subst -,_,$(1)).wasm,$(2))

copy_libraries  = $(foreach guest,$(2),$(call copy_library,$(1),$(guest),$(TARGET)/guests/$(guest:guest-%=%).so))
copy_components = $(foreach guest,$(1),$(call copy_component,$(guest),$(TARGET)/guests/$(guest:guest-%=%).wasm))

.PHONY: guests guest-components release-guests bench-guests plugins sample-component guest-target

guests: guest-components
	cargo build --locked $(SHARED_FEATURES) $(addprefix -p ,$(guests)) --lib
	@$(call copy_libraries,debug,$(guests))

guest-components: guest-target
	cargo build --locked --profile guest $(addprefix -p ,$(guests)) --target $(guest_wasm)
	@$(call copy_components,$(guests))

# The filter that uses the SDK's feature `avro`. As a native library, it shares weir's build of the Avro library.
AVRO_LIBRARY := cargo build --locked $(SHARED_FEATURES) -p guest-avro --lib

.PHONY: avro-library avro-component
avro-library:
	$(AVRO_LIBRARY)
	@$(call copy_libraries,debug,guest-avro)

avro-component: guest-target
	cargo build --locked --profile guest -p guest-avro --target $(guest_wasm)
	@$(call copy_components,guest-avro)

release-guests: guest-components
	cargo build --locked --profile guest $(addprefix -p ,$(guests))
	@$(call copy_libraries,guest,$(guests))

bench-guests: release-guests
	cargo build --locked --profile guest $(addprefix -p ,$(guest_benches)) --target $(guest_wasm)
	@$(call copy_components,$(guest_benches))

# Cargo merges the features of the packages in one command, so a single one would change the artifacts of `guests`.
plugins: guest-target ## build every sample as a component and a native library, in target/plugins
	for packages in '$(addprefix -p ,$(guest_samples))' '$(addprefix -p ,$(guest_plugins))'; do \
		cargo build --locked --profile guest $$packages --target $(guest_wasm); \
		cargo build --locked --profile guest $$packages; \
	done
	@$(foreach guest,$(guest_samples) $(guest_plugins),$(call copy_component,$(guest),$(TARGET)/plugins/$(guest).wasm) \
		$(call copy_library,guest,$(guest),$(TARGET)/plugins/$(guest).so))

# `make run` loads one artifact of each form: the filter as a component and the lister as a native library.
sample_component := plugins/late-flights.wasm
sample_library   := plugins/tenant-lister.so

sample-component: guest-target
	cargo build --locked --profile guest -p late-flights --target $(guest_wasm)
	@$(call copy_component,late-flights,$(sample_component))

guest-target:
	@test -d "$$(rustc --print target-libdir --target $(guest_wasm))" || { \
		command -v rustup >/dev/null || { \
			echo "Rust's target $(guest_wasm) is missing, and there is no rustup to install it with." >&2; \
			exit 1; }; \
		echo "Installing Rust's target $(guest_wasm), which components are built for"; \
		rustup target add $(guest_wasm); }

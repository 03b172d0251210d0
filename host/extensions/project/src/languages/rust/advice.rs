//! Advice for the failures whose cause Cargo's own output does not make clear.

use super::cargo::Form;

const ONE_CLASS: &str = "an artifact holds one class, so it can have only one `export!`, also in its dependencies: \
    give each class a project of its own, and move shared code into a crate without `export!`";

const C_CODE: &str = "a crate with C code needs clang and a C library for WebAssembly: on Debian or Ubuntu, run \
    `sudo apt-get install clang wasi-libc` and set CFLAGS_wasm32_wasip2=--target=wasm32-wasi; elsewhere, unpack a \
    release from https://github.com/WebAssembly/wasi-sdk and set WASI_SDK_PATH to its directory";

const LINKER_FLAGS: &str = "the component's linker refuses a flag, probably one in RUSTFLAGS or build.rustflags: move \
    flags for this machine to [target.'cfg(not(target_family = \"wasm\"))'] in .cargo/config.toml";

/// Returns what to do about the diagnostics of a failed `cargo build`.
pub(super) fn find(diagnostics: &str, form: Form) -> Option<&'static str> {
    let has = |text| diagnostics.contains(text);
    let is_duplicate = has("duplicate symbol") || has("multiple definition") || has("multiply defined");
    let names_export = has("weir:extension/") || has("root_bmodule_bloader");
    if has("an_artifact_holds_one_class") || is_duplicate && names_export {
        Some(ONE_CLASS)
    } else if form == Form::Native {
        None
    } else if has("error occurred in cc-rs") {
        Some(C_CODE)
    } else if has("linking with `wasm-component-ld` failed")
        && (has("unknown argument") || has("unexpected argument"))
    {
        Some(LINKER_FLAGS)
    } else {
        None
    }
}

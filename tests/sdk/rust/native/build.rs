//! Links `librules.so`, which the test builds, and looks for it beside the library.

fn main() {
    println!("cargo::rustc-link-search={}", std::env::var("CARGO_MANIFEST_DIR").unwrap());
    println!("cargo::rustc-link-arg=-Wl,-rpath,$ORIGIN");
}

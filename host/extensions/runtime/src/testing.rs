//! Test support for this crate and, with the `testing` feature, for the crates above it.

use std::path::Path;

/// Builds a C library whose constructor runs `body`.
pub fn with_constructor(directory: &Path, name: &str, body: &str) -> Vec<u8> {
    let source = directory.join(format!("{name}.c"));
    let library = directory.join(format!("{name}.so"));
    let text = format!(
        "#include <stdlib.h>\n#include <stdio.h>\n#include <unistd.h>\n\
         __attribute__((constructor)) static void constructor(void) {{ {body} }}\n"
    );
    std::fs::write(&source, text).expect("the directory is writable");
    // Use the compiler that Rust links with.
    let mut cc = std::process::Command::new("cc");
    let built = cc.args(["-shared", "-fPIC", "-Wl,-z,lazy", "-o"]).args([&library, &source]).output();
    let built = built.expect("Rust links with cc");
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    std::fs::read(library).expect("cc wrote the library")
}

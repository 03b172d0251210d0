//! Lists the SDKs and templates for embedding in the binary, so that `weir new` needs no checkout.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The Rust SDK is the top level of `plugin-api`. These are its parts.
const RUST_SDK: [&str; 4] = ["Cargo.toml", "README.md", "src", "derive"];

/// The SDKs that are subdirectories of `plugin-api`.
const OTHER_SDKS: [&str; 5] = ["python", "typescript", "go", "c", "java"];

/// Returns whether a tool or an editor left this file or directory behind.
fn is_generated(name: &str) -> bool {
    name.starts_with('.')
        || ["node_modules", "__pycache__", "target", "dist"].contains(&name)
        || [".egg-info", ".pyc", "~"].iter().any(|suffix| name.ends_with(suffix))
}

/// Adds the files at or below `path`, with their embedded names.
fn collect(name: String, path: PathBuf, files: &mut Vec<(String, PathBuf)>) -> io::Result<()> {
    if path.is_file() {
        files.push((name, path));
        return Ok(());
    }
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let child = entry.file_name().display().to_string();
        let is_sdk_test = name.starts_with("sdk/") && child == "tests";
        if !is_generated(&child) && !is_sdk_test {
            collect(format!("{name}/{child}"), entry.path(), files)?;
        }
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let sdks = Path::new("../../../plugin-api");
    let mut roots = vec![("templates".to_owned(), PathBuf::from("templates"))];
    roots.extend(RUST_SDK.map(|part| (format!("sdk/rust/{part}"), sdks.join(part))));
    roots.extend(OTHER_SDKS.map(|language| (format!("sdk/{language}"), sdks.join(language))));

    let mut files = Vec::new();
    for (name, path) in roots {
        println!("cargo::rerun-if-changed={}", path.display());
        collect(name, path, &mut files)?;
    }
    files.sort();
    let rows = files.iter().map(|(name, path)| {
        format!("({name:?}, include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/\", {path:?}))),\n")
    });
    let table = format!("&[\n{}]\n", String::from_iter(rows));
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("embedded.rs"), table)?)
}

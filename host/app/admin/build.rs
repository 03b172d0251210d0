//! Lists the console's files for embedding in the binary.

use std::error::Error;
use std::path::Path;
use std::{env, fs, io};

/// Adds a row for each file below `directory` that a browser needs: its URL path, media type and content.
fn collect(directory: &str, rows: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().display().to_string();
        let path = format!("{directory}/{name}");
        if name.starts_with('.') || name == "node_modules" {
            continue;
        }
        if Path::new(&path).is_dir() {
            collect(&path, rows)?;
            continue;
        }
        let media_type = match name.rsplit_once('.') {
            Some((_, "html")) => "text/html; charset=utf-8",
            Some((_, "js")) => "text/javascript; charset=utf-8",
            Some((_, "css")) => "text/css; charset=utf-8",
            Some((_, "svg")) => "image/svg+xml",
            _ => continue,
        };
        let file = format!("/{path}");
        let url = if path == "console/index.html" { "/" } else { &file };
        let content = format!("include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), {file:?}))");
        rows.push(format!("({url:?}, {media_type:?}, {content}),\n"));
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=console");
    let mut rows = Vec::new();
    collect("console", &mut rows)?;
    rows.sort();
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("console.rs"), format!("&[\n{}]\n", rows.concat()))?)
}

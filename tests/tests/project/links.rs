//! Check of the relative links in Markdown files, and of the manual's pages that other files name.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use weir_tests::workspace;

/// Directories of tools, and those whose links lead into an earlier release or a user's project.
const SKIPPED: [&str; 5] = [".git", "target", "node_modules", "tests/released", "project/templates"];

/// Reads the text files below `directory`. It follows no symbolic links.
fn read_files(directory: &Path, files: &mut BTreeMap<PathBuf, String>) {
    let data = workspace().join("data");
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let (path, kind) = (entry.path(), entry.file_type().unwrap());
        // `make run` leaves these in the workspace, and they can be large.
        let is_output = path == data || path.extension().is_some_and(|it| it == "so" || it == "wasm");
        if is_output || SKIPPED.iter().any(|name| path.ends_with(name)) {
            continue;
        }
        if kind.is_dir() {
            read_files(&path, files);
        } else if kind.is_file()
            && let Ok(text) = fs::read_to_string(&path)
        {
            files.insert(path, text);
        }
    }
}

fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// Returns the lines outside fenced code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// Returns the anchors that GitHub gives to the headings of a page. A repeated one gets a number.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let headings =
        prose(page).filter_map(|line| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '));
    for heading in headings {
        let mut title = heading.to_owned();
        for link in links(heading) {
            title = title.replace(&format!("]({link})"), "");
        }
        title.retain(|c| c.is_alphanumeric() || "_- ".contains(c));
        let base = title.to_lowercase().replace(' ', "-");
        let (mut anchor, mut repeats) = (base.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{base}-{repeats}");
        }
    }
    anchors
}

/// Returns the targets of the links in a line of Markdown.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let targets = line.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains(' '))
}

/// Returns the pages of the manual that a text names, each as a path from the workspace, with any anchor.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    let names = text.match_indices("docs/").filter_map(move |(start, _)| {
        let name = text[start..].split(|c: char| !c.is_alphanumeric() && !"/._-#".contains(c)).next()?;
        Some(name.trim_end_matches('.'))
    });
    names.filter(|name| is_markdown(Path::new(name.split_once('#').map_or(*name, |(page, _)| page))))
}

#[test]
fn links_and_named_pages_exist() {
    let mut files = BTreeMap::new();
    read_files(workspace(), &mut files);
    let pages = files.iter().filter(|(path, _)| is_markdown(path));
    let pages: BTreeMap<PathBuf, BTreeSet<String>> =
        pages.map(|(path, text)| (path.canonicalize().unwrap(), anchors(text))).collect();
    assert!(pages.keys().any(|page| page.ends_with("docs/README.md")), "the manual was not found");
    let exists = |path: &Path, anchor: &str| {
        let has_anchor = |path: &Path| pages.get(path).is_none_or(|anchors| anchors.contains(anchor));
        path.canonicalize().is_ok_and(|path| anchor.is_empty() || has_anchor(&path))
    };

    let mut broken = Vec::new();
    for (file, text) in &files {
        let mut targets: Vec<_> = named_pages(text).map(|name| (workspace(), name)).collect();
        if is_markdown(file) {
            let relative = prose(text).flat_map(links).filter(|link| !link.contains(':'));
            targets.extend(relative.map(|link| (file.parent().unwrap(), link)));
        }
        for (base, target) in targets {
            let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
            let path = if path.is_empty() { file.clone() } else { base.join(path) };
            if !exists(&path, anchor) {
                broken.push(format!("{}: {target}", file.display()));
            }
        }
    }
    assert!(broken.is_empty(), "these links and names lead nowhere:\n{}", broken.join("\n"));
}

//! Validation of the classes that the configuration references: each must be of the expected kind and accept
//! its configuration.
//!
//! At startup this runs against the loaded extensions. `weir config check` runs it against a temporary copy.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use tempfile::TempDir;
use weir_extension::{
    ClassName, ExtensionInfo, Extensions, Fit, Form, Kind, RefusedFile, WatchOptions, Watcher,
};
use weir_filter::FilterRef;

use super::{builtins, extensions_folder, options};
use crate::config::{BindingEntry, Config};

/// Result of validating the referenced classes.
#[derive(Debug, Default)]
pub(crate) struct Named {
    /// Invalid keys with their reasons. Any entry prevents startup. After a complete scan, a `listing.class`
    /// that cannot be resolved is also listed, because topic listing would be unavailable whatever the cause.
    pub(crate) wrong: Vec<(String, String)>,
    /// Distinct reasons why classes could not be checked. Their subscriptions wait, and everything else is
    /// served.
    pub(crate) unknown: Vec<String>,
}

/// Whether the check saw all extensions that startup would find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    /// All extensions were seen.
    Whole,
    /// Some were not seen, so a missing class may be among them.
    Part,
}

/// Result of a dry run of extension loading.
#[derive(Debug, Default)]
pub(crate) struct Rehearsed {
    /// Validation result for the referenced classes.
    pub(crate) named: Named,
    /// Files in the plugin directory that would not be activated.
    pub(crate) refused: Vec<RefusedFile>,
    /// Number of classes that would be available, including built-in ones. `None` if nothing could be
    /// checked.
    pub(crate) classes: Option<usize>,
    /// Sources that were checked.
    pub(crate) looked_at: Vec<String>,
    /// Sources that were not checked, with reasons.
    pub(crate) not_looked_at: Vec<String>,
}

impl Named {
    /// Validates every class that the configuration references. Calls into extensions.
    pub(crate) fn look(config: &Config, extensions: &Extensions, seen: Seen) -> Self {
        let mut named = Self::default();
        let listing = &config.listing;
        let key = if listing.config.is_some() { "listing.config" } else { "listing.class" };
        match extensions.fit(&listing.class, Some(Kind::Lister), listing.config.as_ref()) {
            Fit::Right => {}
            Fit::Wrong(reason) => named.wrong.push((
                key.to_owned(),
                format!("cannot be used, so topic listing would be unavailable: {reason}"),
            )),
            Fit::Unknown(reason) if seen == Seen::Whole => named.wrong.push((
                key.to_owned(),
                format!(
                    "cannot be used, so topic listing would be unavailable (the cause may be outside \
                         the configuration): {reason}"
                ),
            )),
            Fit::Unknown(reason) => named.unknown.push(reason),
        }
        for (class, extension) in &config.extensions {
            if extension.config.is_some() {
                let key = format!("extensions.\"{class}\".config");
                named.add(key, extensions.fit(class, None, None));
            }
        }
        let of_classes: BTreeSet<String> = named.wrong.iter().map(|(_, reason)| reason.clone()).collect();
        for (i, entry) in config.bindings.iter().enumerate() {
            for filter in entry.filters() {
                let FilterRef { class, config } = filter;
                let key = match config {
                    Some(_) => format!("bindings[{i}].filters.\"{class}\".config"),
                    None => format!("bindings[{i}].filters.\"{class}\""),
                };
                let fit = extensions.fit(&class, Some(Kind::Filter), config.as_ref());
                // An invalid class configuration has already been reported above.
                if !matches!(&fit, Fit::Wrong(reason) if of_classes.contains(&refused(reason))) {
                    named.add(key, fit);
                }
            }
        }
        named
    }

    fn add(&mut self, key: String, fit: Fit) {
        match fit {
            Fit::Right => {}
            Fit::Wrong(reason) => self.wrong.push((key, refused(&reason))),
            Fit::Unknown(reason) if self.unknown.contains(&reason) => {}
            Fit::Unknown(reason) => self.unknown.push(reason),
        }
    }
}

fn refused(reason: &str) -> String {
    format!("is invalid: {reason}")
}

/// Loads the extensions as startup does, but in a temporary directory: first the registered ones, then those
/// in the plugin directory. The data and plugin directories are only read, so a running server may be using
/// them.
///
/// Nothing is checked if the temporary directory cannot be created or the stored registrations are
/// unreadable.
pub(crate) fn rehearse(config: &Config) -> Rehearsed {
    match open_copy(config) {
        Ok((room, extensions)) => look_around(config, room.path(), &extensions),
        Err(error) => Rehearsed {
            not_looked_at: vec![format!(
                "classes, and the configurations of extensions and bindings: {error:#}"
            )],
            ..Rehearsed::default()
        },
    }
}

fn open_copy(config: &Config) -> anyhow::Result<(TempDir, Arc<Extensions>)> {
    let room = TempDir::new().context("cannot create a temporary directory to load extensions")?;
    let kept = extensions_folder(config);
    let opened = Extensions::open_copy(options(config, room.path().to_owned()), builtins(), &kept);
    let extensions = opened.with_context(|| format!("cannot inspect {}", kept.display()))?;
    Ok((room, extensions))
}

fn look_around(config: &Config, room: &Path, extensions: &Arc<Extensions>) -> Rehearsed {
    let mut seen = Seen::Whole;
    let (mut looked_at, mut not_looked_at) = (Vec::new(), Vec::new());
    let kept = extensions_folder(config);
    match kept.is_dir() {
        true => looked_at.push(format!("the registrations in {}", kept.display())),
        false => {
            not_looked_at.push(format!("{}: does not exist yet, so nothing is registered", kept.display()));
        }
    }
    let lister = config.listing.class.clone();
    let bound: BTreeSet<ClassName> =
        config.bindings.iter().flat_map(BindingEntry::filters).map(|filter| filter.class).collect();
    extensions.set_usage(move |asked| match *asked == lister {
        true => Some(Kind::Lister.into()),
        false => bound.contains(asked).then(|| Kind::Filter.into()),
    });
    let folder = &config.plugins.folder;
    let _watcher = match look_once(extensions, folder.clone()) {
        Ok(watcher) => {
            looked_at.push(format!("the files in {}", folder.display()));
            Some(watcher)
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            not_looked_at.push(format!("{}: does not exist yet", folder.display()));
            None
        }
        Err(error) => {
            seen = Seen::Part;
            not_looked_at.push(format!("{}: {error}", folder.display()));
            None
        }
    };
    let mut refused = extensions.refused();
    if lets_no_code_run(room) {
        let untold = untold_libraries(&mut refused, &extensions.list(), room);
        if !untold.is_empty() {
            seen = Seen::Part;
        }
        not_looked_at.extend(untold);
    }
    Rehearsed {
        named: Named::look(config, extensions, seen),
        refused,
        classes: Some(extensions.list().len()),
        looked_at,
        not_looked_at,
    }
}

/// Returns whether the directory is on a `noexec` mount, where libraries cannot be loaded.
fn lets_no_code_run(folder: &Path) -> bool {
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{StatVfsMountFlags, statvfs};
        statvfs(folder).is_ok_and(|found| found.f_flag.contains(StatVfsMountFlags::NOEXEC))
    }
    // Other systems do not report this flag here, and do not mount their temporary directories `noexec`.
    #[cfg(not(target_os = "linux"))]
    {
        let _ = folder;
        false
    }
}

/// Describes the native libraries that failed to load in the `noexec` directory `temp_dir`, and removes those
/// of the plugin directory from `rejected`. These failures say nothing about startup, which loads the
/// libraries elsewhere.
fn untold_libraries(refused: &mut Vec<RefusedFile>, known: &[ExtensionInfo], room: &Path) -> Vec<String> {
    let (libraries, others): (Vec<_>, Vec<_>) = std::mem::take(refused)
        .into_iter()
        .partition(|file| file.path.extension().is_some_and(|ending| ending == "so"));
    *refused = others;
    let of_folder = libraries.into_iter().map(|file| (file.path.display().to_string(), file.reason));
    let unloaded = known.iter().filter(|e| e.form == Form::Native && e.code.is_empty());
    let registered = unloaded.map(|e| (e.class.to_string(), e.state.clone()));
    let tried = room.parent().unwrap_or(room).display();
    of_folder
        .chain(registered)
        .map(|(what, reason)| {
            format!(
                "{what}: {reason} (it was loaded in {tried}, which is mounted noexec; the server \
                     loads it elsewhere, so set TMPDIR to another directory to check it)"
            )
        })
        .collect()
}

/// Loads every file in the plugin directory once, without watching for changes.
fn look_once(extensions: &Arc<Extensions>, folder: PathBuf) -> std::io::Result<Watcher> {
    let never = std::time::Duration::from_secs(24 * 3600);
    let options = WatchOptions { quiet: never, poll: never, events: false, again: never };
    Watcher::start(Arc::clone(extensions), folder, options)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::SystemTime;

    use super::*;

    fn on(home: &Path) -> Config {
        let mut config = Config::default();
        config.storage.data = home.join("data");
        config.plugins.folder = home.join("plugins");
        config
    }

    #[test]
    fn unreadable_registrations_are_reported_as_not_checked() {
        let home = tempfile::tempdir().unwrap();
        let mut config = on(home.path());
        config.listing.class = ClassName::new("demo.None").unwrap();
        fs::create_dir_all(home.path().join("data/extensions")).unwrap();
        fs::write(home.path().join("data/extensions/registrations"), "not a directory").unwrap();
        let found = rehearse(&config);
        assert!(found.not_looked_at.len() == 1 && found.not_looked_at[0].contains("cannot inspect"));
        assert!(found.named.wrong.is_empty() && found.classes.is_none(), "{found:?}");
    }

    #[test]
    fn missing_lister_is_an_error_only_after_a_complete_scan() {
        let home = tempfile::tempdir().unwrap();
        let mut config = on(home.path());
        config.listing.class = ClassName::new("demo.None").unwrap();
        let (_room, extensions) = open_copy(&config).unwrap();
        let whole = Named::look(&config, &extensions, Seen::Whole);
        assert!(whole.wrong[0].1.contains("may be outside the configuration): demo.None is not registered"));
        let part = Named::look(&config, &extensions, Seen::Part);
        assert!(part.wrong.is_empty() && part.unknown[0].contains("demo.None"), "{part:?}");
    }

    #[test]
    fn libraries_on_a_noexec_mount_are_reported_as_not_checked() {
        let file = |path: &str| RefusedFile {
            path: path.into(),
            class: None,
            reason: "the system cannot load it".to_owned(),
            since: SystemTime::now(),
        };
        let mut refused = vec![file("plugins/late.so"), file("plugins/page.wasm")];
        let untold = untold_libraries(&mut refused, &[], Path::new("/tmp/room"));
        assert_eq!(
            refused.iter().map(|file| &*file.path).collect::<Vec<_>>(),
            [Path::new("plugins/page.wasm")]
        );
        assert!(
            untold.len() == 1 && untold[0].starts_with("plugins/late.so: the system cannot"),
            "{untold:?}"
        );
        assert!(untold[0].contains("in /tmp, which is mounted noexec"), "{untold:?}");
        assert!(
            !lets_no_code_run(Path::new(env!("CARGO_MANIFEST_DIR"))),
            "the build directory must allow execution"
        );
    }
}

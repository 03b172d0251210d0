//! Validation of the classes that the configuration references: each must be of the expected kind and accept
//! its configuration.
//!
//! At startup this runs against the loaded extensions. `weir config check` runs it against a temporary copy.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use tempfile::TempDir;
use weir_commit::Committer;
use weir_filter::FilterRef;
use weir_host::unstable::{Loaded, Opening, Settings};
use weir_net::FileError;
use weir_registry::{ConfigCheck, ExtensionInfo, Registry, RejectedFile, WatchOptions};
use weir_types::{Form, Kind};

use crate::config::{Config, extensions_dir, host_settings};

/// Result of validating the referenced classes.
#[derive(Debug, Default)]
pub struct ClassReport {
    /// Invalid keys with their reasons. Any entry prevents startup. After a complete scan, a `listing.class`
    /// that cannot be resolved is also listed, because topic listing would be unavailable whatever the cause.
    pub invalid: Vec<(String, String)>,
    /// Distinct reasons why classes could not be checked. Their subscriptions wait, and everything else is
    /// served.
    pub unchecked: Vec<String>,
    /// Sections that are probably meant for another class, and bindings that would pause.
    pub warnings: Vec<String>,
}

/// Whether the check saw all extensions that startup would find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// All extensions were seen.
    Complete,
    /// Some were not seen, so a missing class may be among them.
    Partial,
}

/// Result of a dry run of extension loading.
#[derive(Debug, Default)]
pub struct DryRunReport {
    /// The result of validating the classes in use.
    pub class_report: ClassReport,
    /// Files in the plugin directory that would not be activated.
    pub rejected: Vec<RejectedFile>,
    /// Number of classes that would be available, including built-in ones. `None` if nothing could be
    /// checked.
    pub classes: Option<usize>,
    /// The host with the classes that would be loaded. `None` if some could not be checked.
    pub host: Option<TemporaryHost>,
    /// Sources that were checked.
    pub checked: Vec<String>,
    /// Sources that were not checked, with reasons.
    pub not_checked: Vec<String>,
}

/// The host of a dry run. Its directory is deleted with it.
pub struct TemporaryHost {
    pub(super) committer: Arc<Committer>,
    directory: TempDir,
}

impl TemporaryHost {
    /// Describes each binding that would pause because a filter reads a redacted value. Blocks.
    pub(super) fn conflicts(&self) -> Vec<String> {
        let conflicts = self.committer.bindings().conflicts(&[], |_| true, |_, _, _| None).into_keys();
        conflicts
            .map(|reason| format!("delivery would pause, unless the subscription's role is exempt: {reason}"))
            .collect()
    }
}

impl std::fmt::Debug for TemporaryHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TemporaryHost").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl ClassReport {
    /// Validates every class that the configuration references. Calls into extensions.
    pub(crate) fn validate(config: &Config, extensions: &Registry, coverage: Coverage) -> Self {
        let sections = Vec::from_iter(config.extensions.keys().cloned());
        let mut report = Self { warnings: extensions.misspelt_sections(&sections), ..Self::default() };
        let listing = &config.listing;
        let key = if listing.config.is_some() { "listing.config" } else { "listing.class" };
        let mut unusable = |note: &str, reason: String| {
            let reason = format!("cannot be used, so topic listing would be unavailable{note}: {reason}");
            report.invalid.push((key.to_owned(), reason));
        };
        match extensions.check_config(&listing.class, Some(Kind::Lister), listing.config.as_ref()) {
            ConfigCheck::Valid => {}
            ConfigCheck::Invalid(reason) => unusable("", reason.to_string()),
            // The shared state may still provide the lister.
            ConfigCheck::Unknown(reason)
                if coverage == Coverage::Complete && config.gateway.state.is_empty() =>
            {
                unusable(
                    " (the cause may be outside the configuration)",
                    reason + &extensions.suggestion(&listing.class),
                );
            }
            ConfigCheck::Unknown(reason) => report.unchecked.push(reason),
        }
        for (class, extension) in &config.extensions {
            if extension.config.is_some() {
                let key = format!("extensions.\"{class}\".config");
                report.add(key, extensions.check_config(class, None, None));
            }
        }
        let class_errors: BTreeSet<String> =
            report.invalid.iter().map(|(_, reason)| reason.clone()).collect();
        for (i, entry) in config.bindings.iter().enumerate() {
            for FilterRef { class, config } in &entry.filters {
                let key = match config {
                    Some(_) => format!("bindings[{i}].filters.\"{class}\".config"),
                    None => format!("bindings[{i}].filters.\"{class}\""),
                };
                let kind =
                    entry.clone().into_binding().map_or(Kind::Filter, |it| it.kind_of(class, extensions));
                let fit = extensions.check_config(class, Some(kind), config.as_ref());
                // An invalid class configuration has already been reported above.
                if !matches!(&fit, ConfigCheck::Invalid(reason) if class_errors.contains(&rejected(reason))) {
                    report.add(key, fit);
                }
            }
        }
        report
    }

    fn add(&mut self, key: String, fit: ConfigCheck) {
        match fit {
            ConfigCheck::Valid => {}
            ConfigCheck::Invalid(reason) => self.invalid.push((key, rejected(&reason))),
            ConfigCheck::Unknown(reason) if self.unchecked.contains(&reason) => {}
            ConfigCheck::Unknown(reason) => self.unchecked.push(reason),
        }
    }
}

fn rejected(reason: &str) -> String {
    format!("is invalid: {reason}")
}

/// Loads the extensions as startup does, but in a temporary directory: first the registered ones, then those
/// in the plugin directory. The data and plugin directories are only read, so a running server may be using
/// them.
///
/// Nothing is checked if the temporary directory cannot be created, the stored registrations are unreadable, or
/// a trusted key is invalid. Only the last is an error.
pub fn dry_run_startup(config: &Config) -> DryRunReport {
    match open_copy(config) {
        Ok((temp_dir, opening)) => check_extensions(config, temp_dir, opening),
        Err(error) => {
            let mut report = DryRunReport::default();
            if let Some(FileError { key, path, reason }) = error.downcast_ref() {
                let reason = format!("cannot be used: {}: {reason}", path.display());
                report.class_report.invalid.push(((*key).to_owned(), reason));
            }
            report
                .not_checked
                .push(format!("classes, and the configurations of extensions and bindings: {error:#}"));
            report
        }
    }
}

fn open_copy(config: &Config) -> anyhow::Result<(TempDir, Opening)> {
    let temp_dir = TempDir::new().context("cannot create a temporary directory to load extensions")?;
    let registry_dir = extensions_dir(config);
    let settings = host_settings(config, temp_dir.path().to_owned())?;
    // Malformed bindings have been reported already.
    let bindings = config.bindings().unwrap_or_default();
    let opened = Opening::start(Settings { copy_of: Some(registry_dir.clone()), bindings, ..settings });
    let opening = opened.with_context(|| format!("cannot inspect {}", registry_dir.display()))?;
    Ok((temp_dir, opening))
}

fn check_extensions(config: &Config, directory: TempDir, opening: Opening) -> DryRunReport {
    let (temp_dir, committer) = (directory.path(), Arc::clone(&opening.parts().committer));
    let mut coverage = Coverage::Complete;
    let (mut checked, mut not_checked) = (Vec::new(), Vec::new());
    let registry_dir = extensions_dir(config);
    if registry_dir.is_dir() {
        checked.push(format!("the registrations in {}", registry_dir.display()));
    } else {
        not_checked.push(format!("{}: does not exist yet, so nothing is registered", registry_dir.display()));
    }
    if registry_dir.is_dir() {
        let advice = if config.needs_state() { "; `weir gateway check` checks them" } else { "" };
        not_checked.push(format!("the stored bindings{advice}"));
    }
    let dir = &config.plugins.directory;
    let extensions = &Arc::clone(&opening.parts().registry);
    let loaded = scan_once(opening, dir);
    match &loaded {
        Ok(_) => checked.push(format!("the files in {}", dir.display())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            not_checked.push(format!("{}: does not exist yet", dir.display()));
        }
        Err(error) => {
            coverage = Coverage::Partial;
            not_checked.push(format!("{}: {error}", dir.display()));
        }
    }
    let mut rejected = extensions.rejected_files();
    if is_noexec(temp_dir) {
        let unchecked = take_unchecked_libraries(&mut rejected, &extensions.list(), temp_dir);
        if !unchecked.is_empty() {
            coverage = Coverage::Partial;
        }
        not_checked.extend(unchecked);
    }
    let mut class_report = ClassReport::validate(config, extensions, coverage);
    let classes = Some(extensions.list().len());
    let host = TemporaryHost { committer, directory };
    class_report.warnings.extend(host.conflicts());
    let host = (coverage == Coverage::Complete).then_some(host);
    DryRunReport { class_report, rejected, classes, host, checked, not_checked }
}

/// Returns whether the directory is on a `noexec` mount, where libraries cannot be loaded.
fn is_noexec(dir: &Path) -> bool {
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{StatVfsMountFlags, statvfs};
        statvfs(dir).is_ok_and(|stats| stats.f_flag.contains(StatVfsMountFlags::NOEXEC))
    }
    // Other systems do not report this flag here, and do not mount their temporary directories `noexec`.
    #[cfg(not(target_os = "linux"))]
    {
        let _ = dir;
        false
    }
}

/// Describes the native libraries that failed to load in the `noexec` directory `temp_dir`, and removes those
/// of the plugin directory from `rejected`. These failures say nothing about startup, which loads the
/// libraries elsewhere.
fn take_unchecked_libraries(
    rejected: &mut Vec<RejectedFile>,
    known: &[ExtensionInfo],
    temp_dir: &Path,
) -> Vec<String> {
    let (libraries, others): (Vec<_>, Vec<_>) = std::mem::take(rejected)
        .into_iter()
        .partition(|file| file.path.extension().is_some_and(|extension| extension == "so"));
    *rejected = others;
    let from_plugin_dir =
        libraries.into_iter().map(|file| (file.path.display().to_string(), file.reason.to_string()));
    let unloaded = known.iter().filter(|e| e.summary.form == Form::Native.as_str() && e.code.is_empty());
    let registered = unloaded.map(|e| (e.summary.class.clone(), e.summary.state.clone()));
    let mount = temp_dir.parent().unwrap_or(temp_dir).display();
    from_plugin_dir
        .chain(registered)
        .map(|(name, reason)| {
            format!(
                "{name}: {reason} (it was loaded in {mount}, which is mounted noexec; the server \
                     loads it elsewhere, so set TMPDIR to another directory to check it)"
            )
        })
        .collect()
}

/// Loads every file in the plugin directory once, without watching for changes.
fn scan_once(opening: Opening, dir: &Path) -> std::io::Result<Loaded> {
    let never = std::time::Duration::from_secs(24 * 3600);
    let options = WatchOptions { quiet: never, poll: never, events: false, retry_delay: never };
    opening.load_plugins(dir, options)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::SystemTime;

    use weir_types::ClassName;

    use super::*;

    fn config_in(home: &Path) -> Config {
        weir_host::run_child_if_requested();
        let mut config = Config::default();
        config.storage.data = home.join("data");
        config.plugins.directory = home.join("plugins");
        config
    }

    #[test]
    fn unreadable_registrations_are_reported_as_not_checked() {
        let home = tempfile::tempdir().unwrap();
        let mut config = config_in(home.path());
        config.listing.class = ClassName::new("demo.None").unwrap();
        fs::create_dir_all(home.path().join("data/extensions")).unwrap();
        fs::write(home.path().join("data/extensions/registrations"), "not a directory").unwrap();
        let outcome = dry_run_startup(&config);
        assert!(outcome.not_checked.len() == 1 && outcome.not_checked[0].contains("cannot inspect"));
        assert!(outcome.class_report.invalid.is_empty() && outcome.classes.is_none(), "{outcome:?}");
    }

    #[test]
    fn missing_lister_is_an_error_only_after_a_complete_scan() {
        let home = tempfile::tempdir().unwrap();
        let mut config = config_in(home.path());
        config.listing.class = ClassName::new("demo.None").unwrap();
        let (_temp_dir, opening) = open_copy(&config).unwrap();
        let extensions = &opening.parts().registry;
        let complete = ClassReport::validate(&config, extensions, Coverage::Complete);
        assert!(
            complete.invalid[0].1.contains("may be outside the configuration): demo.None is not registered")
        );
        let partial = ClassReport::validate(&config, extensions, Coverage::Partial);
        assert!(partial.invalid.is_empty() && partial.unchecked[0].contains("demo.None"), "{partial:?}");
    }

    #[test]
    fn libraries_on_a_noexec_mount_are_reported_as_not_checked() {
        let file = |path: &str| RejectedFile {
            path: path.into(),
            class: None,
            reason: "the system cannot load it".into(),
            since: SystemTime::now(),
        };
        let mut rejected = vec![file("plugins/late.so"), file("plugins/page.wasm")];
        let unchecked = take_unchecked_libraries(&mut rejected, &[], Path::new("/tmp/room"));
        assert_eq!(
            rejected.iter().map(|file| &*file.path).collect::<Vec<_>>(),
            [Path::new("plugins/page.wasm")]
        );
        assert!(
            unchecked.len() == 1 && unchecked[0].starts_with("plugins/late.so: the system cannot"),
            "{unchecked:?}"
        );
        assert!(unchecked[0].contains("in /tmp, which is mounted noexec"), "{unchecked:?}");
        assert!(
            !is_noexec(Path::new(env!("CARGO_MANIFEST_DIR"))),
            "the build directory must allow execution"
        );
    }
}

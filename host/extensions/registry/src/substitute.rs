//! The rule for where a previous version or configuration may run.
//!
//! weir uses one in place of the chosen one in three cases: for a message on which a trial fails, after an automatic rollback,
//! and on an instance that cannot load the chosen one. Together with the rest of today's chain, that substitute could reject
//! or reveal what no chosen state does. It may therefore run only in a chain that its [outline](crate::outline) has.
//!
//! A failed trial takes back its class and not its commit, because the commit may have added a required binding, and later
//! commits may build on it.
//!
//! `mark` has what is stored, `marking` creates that, and this module decides.
//!
//! For example, one commit uploads version 2 and changes the configuration of subscription `eu`, but not that of `us`. After a
//! failed trial, version 1 serves `us`. It has never run with the new configuration of `eu`, which therefore pauses.

pub(crate) mod mark;
pub(crate) mod marking;

use std::sync::Arc;

use serde_json::Value;
use weir_text::ShellCommand;

use self::mark::{Substitution, Unchosen};
use crate::class_map::ClassMap;
use crate::entry::Entry;
use crate::outline::{Outline, Setting, Step, Use, revision};

/// Where a class is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// In an ordinary binding, as a consumer's filter, or as the lister.
    Ordinary,
    /// In a required binding, where a substitute could hide less.
    Required,
    /// In a required binding of the configuration file. A new instance cannot tell since when its file has had that.
    RequiredByFile,
}

/// One use of a class.
pub(crate) struct CheckedStep<'a> {
    pub classes: &'a ClassMap,
    pub entry: &'a Entry,
    /// The configuration of its binding, if that has one.
    pub config: Option<&'a Value>,
    pub chain: &'a dyn Use,
}

impl CheckedStep<'_> {
    /// Returns whether the last good version may evaluate a message on which the trial fails.
    pub(crate) fn may_fall_back(&self) -> bool {
        let Self { classes, entry, config, chain } = *self;
        let (Some(trial), Some(baseline)) = (&entry.trial, &entry.registration.baseline) else { return true };
        let class_config = entry.config_before_trial().unwrap_or(&entry.config).as_deref();
        let steps =
            chain.steps(&classes.revisions_with(entry.class(), &trial.last_good.sha256, class_config));
        // Each step falls back by itself, so two steps of one class could use different versions.
        let is_single = steps.iter().filter(|step| step.class == *entry.class()).count() <= 1;
        let has_config = config.is_some() || class_config == trial.last_good.config.as_deref();
        is_single && has_config && steps == chain.steps_in(&baseline.outline)
    }

    /// Returns why the chain must pause, if the active version or configuration is a substitute that may not run here.
    pub(crate) fn pause_reason(&self, place: Place) -> Option<String> {
        let registration = &self.entry.registration;
        if let Some(mark) = &registration.behind
            && !self.may_run(mark, place, None)
        {
            let risk = self.risk(mark, place);
            return Some(format!(
                "its latest change does not work on this instance, and {risk}; see `weir gateway status`"
            ));
        }
        let mark = registration.unconfirmed_rollback()?;
        if self.may_run(&mark, place, registration.own_uses.as_ref()) {
            return None;
        }
        Some(format!(
            "it failed its trial, and {}; correct it, or accept the rollback with `{}`",
            self.risk(&mark, place),
            ShellCommand::new("weir extension rollback").arg(self.entry.class()).flags("--accept")
        ))
    }

    /// `own_uses` are those on this instance when it saw the rollback.
    fn may_run(&self, mark: &Substitution, place: Place, own_uses: Option<&Arc<Outline>>) -> bool {
        if !mark.unchosen.has_version() && self.config.is_some() {
            // The step does not use the configuration of the class.
            return true;
        }
        if !self.was_chosen(mark, place, mark.after.as_ref()) {
            return false;
        }
        match own_uses {
            // This instance's file may have bindings that the publisher of the rollback lacks.
            Some(_) => self.was_chosen(mark, place, own_uses),
            // An instance that has not seen the rollback cannot tell since when its file has had a binding.
            None if mark.is_shared && place == Place::Ordinary && self.chain.has_file_binding() => {
                self.was_chosen(mark, place, None)
            }
            None => true,
        }
    }

    /// Returns whether someone has chosen the substitute for this chain. Without an outline from the time of the rollback,
    /// every binding dates from before it.
    fn was_chosen(&self, mark: &Substitution, place: Place, at_rollback: Option<&Arc<Outline>>) -> bool {
        let revision = revision(&mark.sha256, self.config.or(self.entry.config.as_deref()));
        let is_this_step = |step: &Step| {
            let fits_place = place == Place::Ordinary || matches!(step.setting, Setting::Required(_));
            step.class == *self.entry.class() && step.revision == revision && fits_place
        };
        let at_rollback = at_rollback.map(|outline| self.chain.steps_in(outline));
        let is_bound_since = at_rollback.as_ref().is_some_and(|steps| !steps.iter().any(is_this_step));
        match place {
            Place::RequiredByFile => false,
            // A binding or configuration from after the rollback was made for the substitute.
            _ if is_bound_since => true,
            Place::Required => false,
            Place::Ordinary if mark.unchosen == Unchosen::ConfigOfRequired => true,
            Place::Ordinary => {
                let before_trial = self.chain.steps_in(&mark.before);
                at_rollback.as_ref() == Some(&before_trial)
                    || self.chain.steps(&|class, config| self.classes.revision(class, config)) == before_trial
            }
        }
    }

    fn risk(&self, mark: &Substitution, place: Place) -> String {
        let substitute = match mark.unchosen.has_version() {
            true => format!("version {}", self.entry.registration.active.label()),
            false => "the previous configuration".to_owned(),
        };
        match place {
            Place::Ordinary => {
                format!("{substitute} may never have run with today's bindings and configurations")
            }
            Place::Required | Place::RequiredByFile => {
                format!("{substitute} could let through what a required binding now holds back")
            }
        }
    }
}

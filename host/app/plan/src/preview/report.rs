//! The result of a preview, of bounded size.

use std::collections::{BTreeMap, BTreeSet};

use weir_filter::{BindingId, Target};
use weir_model::{ChangePreview, SubscriptionChange, VerdictChange};
use weir_types::{Domain, Finding, TopicName};

use super::absent::Census;
use super::binding::{Review, Tally};
use super::changes::Changes;
use super::effects::Summary;
use crate::error::PlanError;

/// Maximum number of different texts of one kind, such as warnings about subscriptions.
const MAX_REMARKS: usize = 100;

/// Number of subjects that a text names, if it applies to several.
const MAX_SUBJECTS: usize = 5;

/// The results of one topic or RocketMQ group.
#[derive(Default)]
pub(super) struct Examined {
    pub(super) summaries: Vec<Summary>,
    pub(super) tallies: Vec<(BindingId, Tally)>,
    /// See [`ChangePreview::misdirected`].
    pub(super) misdirected: Vec<String>,
    /// Why they are incomplete.
    pub(super) gaps: BTreeSet<String>,
    /// Why no message could be read.
    pub(super) failure: Option<PlanError>,
}

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) preview: ChangePreview,
    /// For each affected binding, the sum over its topics of the subscription that changes most.
    pub(crate) verdicts: BTreeMap<BindingId, VerdictChange>,
    pub(super) tallies: BTreeMap<BindingId, Tally>,
    /// The first reason why the messages of a topic could not be read.
    pub(super) failure: Option<PlanError>,
    /// The number of topics and groups that have results or do not exist.
    pub(super) examined: usize,
    pub(super) census: Census,
    pub(super) missing: BTreeMap<TopicName, PlanError>,
    /// The bindings that are set for a pattern which covers no topic.
    pub(super) unmatched: Vec<BindingId>,
    warnings: Remarks,
    unintended_rejects: Remarks,
    misdirected: Remarks,
    gaps: Remarks,
}

impl Report {
    pub(super) fn add(&mut self, subject: &str, examined: Examined) {
        self.examined += usize::from(!examined.summaries.is_empty());
        let mut worst = BTreeMap::<&BindingId, &SubscriptionChange>::new();
        for Summary { row, bindings, .. } in &examined.summaries {
            for id in bindings {
                let known = worst.entry(id).or_insert(row);
                *known = std::cmp::max_by_key(row, *known, |it| (it.no_longer_accepted, it.different));
            }
        }
        for (id, row) in worst {
            let sum = self.verdicts.entry(id.clone()).or_default();
            sum.messages += row.after.messages;
            sum.different += row.different;
            sum.no_longer_accepted += row.no_longer_accepted;
            sum.note = examined.gaps.first().or(row.notes.first()).cloned().or(sum.note.take());
        }
        for Summary { row, warnings, unintended_rejects, .. } in examined.summaries {
            unintended_rejects.into_iter().for_each(|text| self.unintended_rejects.add(&row.name, text));
            warnings.into_iter().for_each(|warning| self.warnings.add(&row.name, warning));
            self.preview.subscriptions.push(row);
        }
        for (id, tally) in examined.tallies {
            self.tallies.entry(id).or_default().merge(tally);
        }
        examined.misdirected.into_iter().for_each(|text| self.misdirected.add(subject, text));
        examined.gaps.into_iter().for_each(|gap| self.gaps.add(&format!("part of {subject}"), gap));
        if let Some(error) = examined.failure {
            self.add_failure(subject, error);
        }
    }

    pub(super) fn add_missing(&mut self, topic: &TopicName, error: PlanError) {
        self.examined += 1;
        // A non-persistent topic exists only while it is in use.
        if topic.domain() == Domain::Persistent {
            self.missing.insert(topic.clone(), error);
        }
    }

    pub(super) fn add_failure(&mut self, subject: &str, error: PlanError) {
        self.skip(subject, error.reason.clone());
        self.failure.get_or_insert(error);
    }

    pub(super) fn skip(&mut self, subject: &str, reason: String) {
        self.census.has_gaps = true;
        self.gaps.add(subject, reason);
    }

    /// Adds the warnings about each binding, and completes the preview.
    pub(super) fn finish(&mut self, changes: &Changes, mut reviews: BTreeMap<BindingId, Review>) {
        let [mut mistakes, mut advice, mut overrides, mut unreviewed] = <[Remarks; 4]>::default();
        let is_complete = self.gaps.texts.is_empty();
        // The size is bounded, so missing topics must not displace what the messages show.
        let mut absent = Remarks::default();
        for (id, affected) in &changes.bindings {
            let (scope, mut review) = (affected.binding.scope(), reviews.remove(id).unwrap_or_default());
            if let (Some(tally), Some(Some(own))) = (self.tallies.get(id), affected.pinned.get()) {
                review.findings.extend(tally.warnings(own));
            }
            for finding in review.findings {
                match finding {
                    Finding::Effect(text) => mistakes.add(&scope, text),
                    Finding::Advice(text) => advice.add(&scope, text),
                }
            }
            review.overrides.into_iter().for_each(|text| overrides.add(&scope, text));
            if let Some(error) = review.failure {
                unreviewed.add(&scope, error.reason);
            }
            let missing = match &affected.binding.target {
                Target::Topic(topic) => self.missing.get(topic).cloned(),
                Target::Pattern(_) if is_complete && !self.verdicts.contains_key(id) => {
                    self.unmatched.extend(affected.is_set.then(|| id.clone()));
                    Some(PlanError::not_found(
                        "no persistent topic matches the pattern, or more specific bindings apply to all that do",
                    ))
                }
                Target::Pattern(_) | Target::Group(_) => None,
            };
            let sum = self.verdicts.entry(id.clone()).or_default();
            let may_be_partial = sum.messages == 0 || matches!(affected.binding.target, Target::Pattern(_));
            let gap = self.gaps.texts.first().filter(|_| may_be_partial).map(|gap| gap.text.clone());
            sum.note = missing.as_ref().map(|error| error.reason.clone()).or(sum.note.take()).or(gap);
            if let Some(error) = missing.filter(|_| affected.is_set) {
                absent.add(&scope, error.reason.clone());
                self.failure.get_or_insert(error);
            }
            if affected.may_weaken && sum.messages == 0 {
                unreviewed
                    .add(&scope, "there is no recent message to show whether it would hide less".to_owned());
            }
            sum.name = scope;
        }
        let is_single = changes.bindings.len() == 1 && changes.classes.is_empty();
        let named = |subjects: &str, text: &str| format!("{subjects}: {text}");
        let of_binding =
            |subjects: &str, text: &str| if is_single { text.to_owned() } else { named(subjects, text) };
        self.preview.warnings = [self.warnings.lines(named), mistakes.lines(of_binding)].concat();
        self.preview.advice = [advice.lines(of_binding), absent.lines(of_binding)].concat();
        self.preview.unintended_rejects = self.unintended_rejects.lines(named);
        self.preview.misdirected = self.misdirected.lines(named);
        self.preview.overrides = overrides.lines(of_binding);
        self.preview.unexamined = [
            self.gaps.lines(|subjects, reason| {
                format!("recent messages could not be checked for {subjects}: {reason}")
            }),
            unreviewed.lines(|subjects, reason| {
                format!("the binding of {subjects} was not fully checked: {reason}")
            }),
        ]
        .concat();
    }
}

/// Texts in the order of their first occurrence, each with what it applies to.
#[derive(Default)]
struct Remarks {
    texts: Vec<Remark>,
    omitted: usize,
}

struct Remark {
    text: String,
    subjects: Vec<String>,
    more: usize,
}

impl Remarks {
    fn add(&mut self, subject: &str, text: String) {
        let is_full = self.texts.len() == MAX_REMARKS;
        match self.texts.iter_mut().find(|known| known.text == text) {
            Some(known) if known.subjects.len() == MAX_SUBJECTS => known.more += 1,
            Some(known) => known.subjects.push(subject.to_owned()),
            None if is_full => self.omitted += 1,
            None => self.texts.push(Remark { text, subjects: vec![subject.to_owned()], more: 0 }),
        }
    }

    fn lines(&self, line: impl Fn(&str, &str) -> String) -> Vec<String> {
        let lines = self.texts.iter().map(|Remark { text, subjects, more }| match more {
            0 => line(&subjects.join(", "), text),
            _ => line(&format!("{} and {more} more", subjects.join(", ")), text),
        });
        lines
            .chain((self.omitted > 0).then(|| format!("{} more of this kind are not listed", self.omitted)))
            .collect()
    }
}

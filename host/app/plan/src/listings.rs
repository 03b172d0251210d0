//! The preview of a change of the lister, its configuration or its tables. It serves a sample of listings in both states.

mod suggested;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};
use weir_commit::Proposal;
use weir_listing::{Choice, Client, Query};
use weir_model::{Extension, ListingChange, build_label};
use weir_registry::{ConfiguredExtension, Registry};
use weir_table::TableName;
use weir_text::ShellCommand;
use weir_types::{ClassName, TopicName};

use crate::context::Instance;
use crate::error::{ErrorKind, PlanError, PlanResult};
use crate::preview::extent::CONCURRENCY;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The number of examples of lost topics, and of gained ones.
const MAX_EXAMPLES: usize = 3;

type Sample = Vec<(Client, Query)>;

/// The lister in one state.
pub struct Side {
    choice: Arc<Choice>,
    classes: Arc<Registry>,
}

/// The result of [`compare`].
pub struct Compared {
    /// The effect.
    pub change: ListingChange,
    /// Whether only tables change, and would hide most topics.
    has_bad_tables: bool,
    /// A listing that the lister in use answers, and on which its new version fails.
    failure_of_version: Option<String>,
}

impl Side {
    /// Returns the lister in use, as it is now.
    pub fn current(instance: &Instance) -> Self {
        let choice = instance.listing.choice();
        let chosen = (!choice.is_configured).then(|| (choice.class.clone(), choice.config.clone()));
        Self::new(instance, &instance.extensions, chosen)
    }

    /// Returns the lister of a proposal.
    pub fn planned(instance: &Instance, proposal: &Proposal) -> Self {
        Self::new(
            instance,
            proposal.classes.registry(),
            proposal.lister.clone().map(|it| (it.class, it.config)),
        )
    }

    fn new(instance: &Instance, classes: &Arc<Registry>, chosen: Option<(ClassName, Option<Value>)>) -> Self {
        let mut draft = classes.draft();
        // The rows of a table that has expired still show what its next version would change.
        for table in classes.tables().into_iter().filter(|it| it.max_age.is_some()) {
            if let Ok(name) = TableName::new(&table.name) {
                let _removed_meanwhile = draft.set_table_max_age(&name, None);
            }
        }
        let classes = Arc::clone(draft.registry());
        Self { choice: instance.listing.plan(Arc::clone(&classes), chosen), classes }
    }

    /// Returns the lister's class, and a digest of its version and configuration. Tables are left out, because jobs replace them at any time.
    pub fn revision(&self) -> String {
        let class = &self.choice.class;
        format!("{class}:{}", self.classes.snapshot().revision(class, self.choice.config.as_ref()))
    }

    /// Returns the names of the topics that a client gets.
    async fn list(
        &self,
        instance: &Instance,
        (client, query): &(Client, Query),
    ) -> PlanResult<BTreeSet<TopicName>> {
        let accepted = instance.listing.accept_planned(Arc::clone(&self.choice), client, query.clone())?;
        let names = instance.cluster.list(accepted).await?.topics;
        let bases = move |_: &Registry| {
            names.iter().filter_map(|name| Some(TopicName::new(name).ok()?.base())).collect()
        };
        instance.blocking(bases).await
    }
}

impl Compared {
    /// Refuses a new version of the lister that has failed, and tables that would hide most topics, as a table that lacks
    /// most rows is refused. Another lister or configuration usually narrows the listings on purpose.
    pub fn check(&self) -> PlanResult<()> {
        if let Some(failure) = &self.failure_of_version {
            return Err(PlanError::needs_force(format!(
                "nothing was changed, because with the new version {failure}. Correct it, or use --force"
            )));
        }
        if !self.has_bad_tables {
            return Ok(());
        }
        let ListingChange { summary, examples, .. } = &self.change;
        Err(PlanError::needs_force(format!(
            "nothing was changed, because the lister would hide most topics: {summary}; for example, {}. Check the file, \
             or use --force",
            examples.first().map_or("", String::as_str)
        )))
    }
}

/// Returns what the second state does to listings, or `None` if it has the same lister.
pub fn compare(instance: &Instance, sides: [Side; 2]) -> BoxFuture<'_, Option<Compared>> {
    Box::pin(async move {
        let [old, new] = &sides;
        let listers = [
            instance.listing.resolve(&old.choice).await.ok(),
            instance.listing.resolve(&new.choice).await.ok(),
        ];
        let settings = listers
            .each_ref()
            .map(|it| it.as_ref().map(|it| (it.class(), &it.identity().sha256, it.config())));
        let changes_only_tables = settings[0] == settings[1];
        let undo = undo(&sides, listers[0].as_deref());
        if changes_only_tables && undo.is_empty() {
            return None;
        }
        let deadline = Instant::now() + TIMEOUT;
        let (mut change, mut failure) = tally(instance, &sides, instance.listing.recent(), deadline).await;
        // An operator's own listing may be the only one, and be empty.
        let (were_empty, mut hides_most) = (change.listed == 0, change.loses_most());
        change.of_clients = true;
        if were_empty || changes_only_tables {
            let sample = timeout_at(deadline, suggested::sample(instance, &sides, &listers)).await;
            let (mut all, simulated) = tally(instance, &sides, sample.unwrap_or_default(), deadline).await;
            failure = failure.or(simulated);
            // The recent clients may be few: their topics may only move to others, and those of the others may be lost.
            let have_moved = all.lost > 0 && all.gained >= all.lost.div_ceil(2);
            hides_most = all.loses_most() || (hides_most && !have_moved);
            if were_empty && (change.gained == 0 || all.lost > 0) {
                change.examples.retain(|example| !all.examples.contains(example));
                all.examples.append(&mut change.examples);
                change = all;
            } else if all.loses_most() && !change.loses_most() {
                change = all;
            }
        }
        summarize(&mut change);
        let commands = undo.into_iter().map(|step| step.map(|command| command.to_string()));
        change.undo =
            commands.collect::<Option<Vec<_>>>().filter(|it| !it.is_empty()).map(|it| it.join(" && "));
        let is_new_version = matches!(settings, [Some(old), Some(new)] if old.0 == new.0 && old.1 != new.1);
        let failure_of_version = failure.filter(|_| is_new_version);
        Some(Compared { change, has_bad_tables: changes_only_tables && hides_most, failure_of_version })
    })
}

/// Also returns the first failure of the second lister itself, as opposed to the cluster or a limit.
async fn tally(
    instance: &Instance,
    [old, new]: &[Side; 2],
    sample: Sample,
    deadline: Instant,
) -> (ListingChange, Option<String>) {
    let work = sample.iter().map(|listing| {
        async move { (listing, old.list(instance, listing).await, new.list(instance, listing).await) }.boxed()
    });
    let mut results = stream::iter(Vec::from_iter(work)).buffered(CONCURRENCY);
    let (mut change, mut examples) = (ListingChange::default(), [Vec::new(), Vec::new()]);
    let (mut failure, mut failure_of_lister, mut unexamined) = (None, None, None);
    loop {
        let Ok(result) = timeout_at(deadline, results.next()).await else {
            unexamined = Some(format!("the preview stopped at the limit of {} s", TIMEOUT.as_secs()));
            break;
        };
        let Some((listing, before, after)) = result else { break };
        if let (Err(_), Err(error)) = (&before, &after) {
            unexamined.get_or_insert_with(|| error.reason.clone());
        } else if let Err(error) = &after {
            let text = || format!("the listing of {} fails: {}", describe(listing), error.reason);
            failure.get_or_insert_with(text);
            if error.kind == ErrorKind::Internal {
                failure_of_lister.get_or_insert_with(text);
            }
        }
        let [before, after] = [before, after].map(Result::unwrap_or_default);
        change.compared += u64::from(!before.is_empty() || !after.is_empty());
        change.listed += before.len() as u64;
        let [lost, gained] = &mut examples;
        for (only_in, other, total, examples, verb) in [
            (&before, &after, &mut change.lost, lost, "loses"),
            (&after, &before, &mut change.gained, gained, "gains"),
        ] {
            *total += only_in.difference(other).count() as u64;
            let first = only_in.difference(other).next().filter(|_| examples.len() < MAX_EXAMPLES);
            examples.extend(first.map(|topic| format!("{} {verb} {topic}", describe(listing))));
        }
    }
    change.examples = examples.concat();
    change.warnings.extend(failure);
    change.warnings.extend(unexamined.map(|reason| format!("some listings could not be compared: {reason}")));
    (change, failure_of_lister)
}

fn describe((client, query): &(Client, Query)) -> String {
    let role = client.role.iter().map(|role| format!("the role {role:.100}"));
    let properties =
        query.request.properties.iter().take(3).map(|(key, value)| format!("{key:.100}={value:.100}"));
    match Vec::from_iter(role.chain(properties)).join(", ") {
        traits if traits.is_empty() => "a client without a role or properties".to_owned(),
        traits => format!("a client with {traits}"),
    }
}

fn summarize(change: &mut ListingChange) {
    let ListingChange { compared, listed, lost, gained, .. } = *change;
    let clients = if change.of_clients { "recent clients" } else { "simulated clients" };
    let count = |number: u64, noun: &str| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
    let (topics, listings) = (count(listed, "topic"), count(compared, "listing"));
    let effect = match (listed, lost) {
        (0, _) => format!("had no topics, and gain {gained}"),
        (_, 0) => format!("keep their {topics}, and gain {gained}"),
        _ => format!("lose {lost} of their {topics}, and gain {gained}"),
    };
    change.summary = match compared {
        0 => "nothing could be compared, because weir has seen no client that gets a topic before or after the change, and \
              could simulate none"
            .to_owned(),
        _ => format!("{clients} {effect} ({listings} compared)"),
    };
    if change.loses_most() {
        change.warnings.insert(0, "clients would see fewer than half of their topics".to_owned());
    } else if listed > 0 && gained > listed {
        change.warnings.insert(0, "clients would see more than twice as many topics".to_owned());
    }
}

/// Returns a command for each thing that the first state's lister depends on, and that has changed. It is `None` if the
/// second state no longer has what the command would restore.
fn undo([old, new]: &[Side; 2], lister: Option<&ConfiguredExtension>) -> Vec<Option<ShellCommand>> {
    let (Choice { class, config, is_configured, .. }, mut commands) = (&*old.choice, Vec::new());
    for name in lister.iter().flat_map(|it| it.tables().keys()) {
        if let [Some(before), Some(after)] = [old, new].map(|side| side.classes.table(name.as_str()))
            && before.active.sha256 != after.active.sha256
        {
            let sha256 = &before.active.sha256;
            let rollback =
                ShellCommand::new("weir table rollback").arg(name).option("--to", build_label("", sha256));
            commands.push(after.previous.iter().any(|it| it.sha256 == *sha256).then_some(rollback));
        }
    }
    match [old, new].map(|side| side.classes.info(class)) {
        [Some(before), Some(after)] => {
            let Extension { version, sha256, .. } = &before.summary;
            if *sha256 != after.summary.sha256 {
                let rollback = ShellCommand::new("weir extension rollback").arg(class);
                let is_retained = after.previous.iter().any(|it| it.sha256 == *sha256);
                commands.push(is_retained.then(|| rollback.option("--to", build_label(version, sha256))));
            }
            if before.config != after.config && config.is_none() {
                let configure = ShellCommand::new("weir extension configure").arg(class);
                commands.push(Some(match &before.config {
                    Some(config) => configure.arg(config),
                    None => configure.flags("--clear"),
                }));
            }
        }
        [Some(_), None] => commands.push(None),
        [None, _] => {}
    }
    if (class, config, is_configured) != (&new.choice.class, &new.choice.config, &new.choice.is_configured) {
        let choose = ShellCommand::new("weir listing use").arg(class);
        commands.push(Some(match config {
            _ if *is_configured => ShellCommand::new("weir listing reset"),
            Some(config) => choose.option("--config", config),
            None => choose,
        }));
    }
    commands
}

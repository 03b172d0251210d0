//! What follows a rollback: the commands that recover rejected messages, or what `--rewind` has done.

use std::collections::BTreeSet;

use clap::Args;
use serde::Serialize;
use weir_client::Admin;
use weir_client::admin::model::{ErrorCode, OffsetReset, Recovery, Rewind, Rollback};
use weir_text::ShellCommand;

use super::failure::{Unconfirmed, Unfinished};
use super::global_options::GlobalOptions;
use super::output::{self, Format};
use super::preview;

const REPEATS: &str = "Rejected messages stay acknowledged until a rewind. These commands also repeat the accepted ones since then.";
const CUMULATIVE: &str = "If a consumer acknowledges cumulatively, keep it stopped while you run its command. Otherwise \
                          it can drop the messages as duplicates.";

#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Recover {
    /// Once every instance has the rollback, give each Pulsar subscription the messages that it has missed. Succeeds
    /// only if weir has established that they return.
    #[arg(long)]
    pub(super) rewind: bool,
}

impl Recover {
    /// Returns the client for the rollback.
    pub(super) fn admin(self, global: &GlobalOptions) -> anyhow::Result<Admin> {
        Ok(global.admin()?.recovering(self.rewind))
    }

    /// Prints the recovery. Fails afterwards if that is incomplete, or an instance has not confirmed the rollback.
    pub(super) fn report(
        self,
        global: &GlobalOptions,
        rollback: &Rollback<impl Serialize>,
    ) -> anyhow::Result<()> {
        let recovery = &rollback.recovery;
        let obstacle = obstacle(recovery);
        if global.output == Format::Table {
            if !recovery.resets.is_empty() || recovery.rewinds.iter().any(|it| !it.rewound) {
                output::paragraph(REPEATS);
                if let Some(obstacle) = obstacle {
                    output::line(&format!("Nothing was rewound, because {obstacle}."));
                }
            }
            recovery.rewinds.iter().for_each(print_rewind);
            self.print_rest(recovery);
        } else {
            output::json(rollback)?;
        }
        let problem = match obstacle {
            _ if !self.rewind => None,
            Some(obstacle) => Some(format!("nothing was rewound, because {obstacle}")),
            None => what_is_left(recovery),
        };
        match (problem, &recovery.unconfirmed) {
            (None, None) => Ok(()),
            // The server's warning has named the instances.
            (None, Some(_)) => {
                let problem = "an instance has not confirmed the rollback".to_owned();
                Err(Unconfirmed(Unfinished(ErrorCode::Unconfirmed, problem)).into())
            }
            (Some(problem), None) => Err(Unfinished(ErrorCode::Conflict, problem).into()),
            (Some(problem), Some(_)) => Err(Unfinished(ErrorCode::Unconfirmed, problem).into()),
        }
    }

    fn print_rest(self, recovery: &Recovery) {
        // A consumer that has not acknowledged anything yet has not shown how it does.
        if recovery.rewinds.iter().any(|rewind| !rewind.cumulative && !rewind.rewound) {
            output::line(CUMULATIVE);
        }
        for OffsetReset { topic, group, to, .. } in &recovery.resets {
            output::line(&format!("  {}", ShellCommand::reset_offset(topic, group, *to)));
            if *to == 0 {
                output::line("    where its backlog began is unknown, so this repeats all stored messages");
            }
        }
        if self.rewind && recovery.rewinds.is_empty() {
            output::line("found no Pulsar subscription to rewind");
        }
        preview::warn(&recovery.warnings);
        if !recovery.commands.is_empty() {
            output::paragraph("Unless the present state is intended, also run:");
            recovery.commands.iter().for_each(|command| output::line(&format!("  {command}")));
        }
    }
}

/// Returns why no subscription may be rewound now.
fn obstacle(recovery: &Recovery) -> Option<&'static str> {
    match (recovery.may_reveal, recovery.unconfirmed.is_some()) {
        (true, true) => Some(
            "a required binding is affected and an instance has not confirmed the rollback, so a rewind could reveal \
             hidden data; check `weir gateway status` and `weir filter list`, and then run the commands",
        ),
        (true, false) => Some(
            "a required binding is affected, so a rewind could reveal hidden data; check that the required bindings in \
             `weir filter list` hide what they must, and then run the commands",
        ),
        (false, true) => Some(
            "an instance has not confirmed the rollback, and could reject the messages again; wait until `weir gateway \
             status` shows that it has, or run `weir gateway forget NAME` if it has stopped, and then repeat the rollback \
             with --rewind and with --to for the version that it has restored",
        ),
        (false, false) => None,
    }
}

fn print_rewind(rewind: &Rewind) {
    let Rewind { topic, subscription, position, missing, .. } = rewind;
    let command = ShellCommand::new("weir subscription rewind")
        .arg(topic)
        .option("--subscription", subscription)
        .option("--to", position);
    if rewind.rewound {
        let returning = match rewind.returning {
            Some(0) => "has missed no message".to_owned(),
            Some(messages) => format!("gets {} back", output::pluralize(messages, "message", "messages")),
            None => "gets all messages since the mistake again".to_owned(),
        };
        output::line(&format!("  done: subscription {subscription} of {topic} {returning}"));
        match (&rewind.doubt, rewind.doubtful) {
            (Some(doubt), 0) => output::line(&format!("    {doubt}")),
            (Some(doubt), count) => {
                output::line(&format!("    {count} of them may be duplicates: {doubt}"));
            }
            (None, _) => {}
        }
    }
    if position.is_empty() {
        output::line(&format!("  subscription {subscription} of {topic} cannot be rewound"));
    } else if !rewind.rewound || rewind.busy || rewind.problem.is_some() {
        output::line(&format!("  {command}"));
    }
    match &rewind.problem {
        _ if position == Rewind::EARLIEST => output::line(
            "    where its backlog began is unknown, so this repeats all stored messages; --rewind does not run it",
        ),
        Some(problem) if rewind.rewound => output::line(&format!("    {problem}")),
        Some(problem) => output::line(&format!("    failed: {problem}")),
        None if missing.is_empty() && !rewind.rewound => {
            output::line("    the topic still retains those messages");
        }
        None => {}
    }
    if rewind.cumulative {
        output::line(
            "    its consumers acknowledge cumulatively, and one that keeps running drops these messages as duplicates; stop \
             them, run this command, and start them again",
        );
    } else if rewind.busy {
        output::line(if rewind.rewound {
            "    its consumers held messages whose acknowledgements can undo the recovery; stop them, and run this command"
        } else {
            "    its consumers hold messages whose acknowledgements can undo this; stop them first"
        });
    }
    for part in missing {
        output::line(&format!("    {part}"));
    }
}

/// Says why the recovery is not known to be complete, unless it is.
fn what_is_left(recovery: &Recovery) -> Option<String> {
    let mut problems = BTreeSet::new();
    for rewind in &recovery.rewinds {
        problems.insert(match &rewind.problem {
            _ if rewind.position == Rewind::EARLIEST => "a rewind to earliest is left for you to run",
            Some(_) if !rewind.rewound => "a rewind failed, so run its command",
            _ if rewind.cumulative => {
                "consumers acknowledge cumulatively, so stop them and run their rewind again"
            }
            _ if rewind.busy => "consumers held messages, so stop them and run their rewind again",
            Some(_) => "a consumer may undo its rewind, so stop it and run that again",
            None if rewind.rewound && rewind.missing.is_empty() => continue,
            None => "some messages may no longer be stored",
        });
    }
    if !recovery.resets.is_empty() {
        problems.insert("the offset reset of a RocketMQ group is left for you to run");
    }
    if !recovery.warnings.is_empty() || !recovery.commands.is_empty() {
        problems.insert("further messages may not return, as the warnings say");
    }
    (!problems.is_empty())
        .then(|| format!("the recovery is incomplete: {}", Vec::from_iter(problems).join("; ")))
}

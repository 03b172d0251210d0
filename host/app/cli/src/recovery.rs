//! The output about recoveries: the commands that return rejected messages, or what `--rewind` or `--missed-since` has done.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use serde::Serialize;
use weir_client::admin::model::{ErrorCode, OffsetReset, Recovery, Rewind, Rollback};
use weir_text::ShellCommand;

use super::failure::{Unconfirmed, Unfinished};
use super::global_options::GlobalOptions;
use super::output::{self, Format};
use super::preview;

const RUN_COMMANDS: &str = "To get the rejected messages back, run the commands below.";
const FORGOTTEN: &str = "A message arrives twice if weir has no record of its acknowledgement, as after a crash or an earlier recovery.";
const CUMULATIVE: &str = "If a consumer acknowledges cumulatively, keep it stopped while you run its command. Otherwise \
                          it can drop the messages as duplicates.";

#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Recover {
    /// Once every instance has the rollback, give each Pulsar subscription the messages that it has missed. Fails
    /// if you have to do anything else to get them.
    #[arg(long)]
    pub(super) rewind: bool,
}

impl Recover {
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
                output::paragraph(RUN_COMMANDS);
                // With --rewind, the error says it.
                if let Some(obstacle) = obstacle.filter(|_| !self.rewind) {
                    output::line(&format!("Do not run them yet, because {obstacle}."));
                }
                if recovery.may_reveal {
                    output::line(
                        "If a transform was wrong, omit --missed-since, so that the changed messages arrive again too.",
                    );
                }
            }
            print_rewinds(&recovery.rewinds);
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
                output::line(
                    "    This delivers every stored message again, because weir does not know where the backlog began.",
                );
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
            "a rewind could reveal hidden data: a required binding is affected, and an instance has not confirmed the \
             rollback. Check `weir gateway status` and `weir filter list`, and then run the commands",
        ),
        (true, false) => Some(
            "a rewind could reveal hidden data: a required binding is affected. Check that the required bindings in \
             `weir filter list` hide the right fields, and then run the commands",
        ),
        (false, true) => Some(
            "an instance has not confirmed the rollback, and could reject the messages again. Wait until `weir gateway \
             status` shows that it has, or run `weir gateway forget NAME` if it has stopped. Then run the commands",
        ),
        (false, false) => None,
    }
}

/// Prints the result of `--missed-since`. Fails afterwards if the recovery is incomplete.
pub(super) fn report_by_hand(global: &GlobalOptions, recovery: &Recovery) -> anyhow::Result<()> {
    output::result(global.output, recovery, |recovery| {
        print_rewinds(&recovery.rewinds);
        preview::warn(&recovery.warnings);
    })?;
    what_is_left(recovery).map_or(Ok(()), |left| Err(anyhow::Error::msg(left)))
}

fn print_rewinds(rewinds: &[Rewind]) {
    rewinds.iter().for_each(print_rewind);
    if rewinds.iter().any(|rewind| rewind.returning > Some(0) && rewind.doubt.is_none()) {
        output::line(FORGOTTEN);
    }
}

/// Returns the command that returns a subscription's missed messages. If the time of the mistake is unknown, it repeats all.
fn command(Rewind { topic, subscription, position, mistake_time, .. }: &Rewind) -> ShellCommand {
    let command =
        ShellCommand::new("weir subscription rewind").arg(topic).option("--subscription", subscription);
    let command = if position.is_empty() && mistake_time.is_some() {
        command
    } else {
        command.option("--to", position)
    };
    match mistake_time {
        Some(time) => command.option(
            "--missed-since",
            humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(*time)),
        ),
        None => command,
    }
}

fn print_rewind(rewind: &Rewind) {
    let Rewind { topic, subscription, position, missing, .. } = rewind;
    let command = command(rewind);
    if rewind.rewound {
        let returning = match rewind.returning {
            Some(0) => "has missed no stored message that its filters now accept".to_owned(),
            Some(messages) => format!("gets {} back", output::pluralize(messages, "message", "messages")),
            None => "gets its missed messages back".to_owned(),
        };
        output::line(&format!("  done: subscription {subscription} of {topic} {returning}"));
        if let Some(doubt) = rewind.doubt.as_ref().filter(|_| rewind.returning != Some(0)) {
            output::line(&format!("    messages may arrive twice, because {doubt}"));
        }
        rewind.note.iter().for_each(|note| output::line(&format!("    {note}")));
    }
    if position.is_empty() && !rewind.rewound && (!missing.is_empty() || rewind.mistake_time.is_none()) {
        output::line(&format!("  subscription {subscription} of {topic} cannot be rewound"));
    } else if !rewind.rewound || rewind.busy || rewind.problem.is_some() {
        output::line(&format!("  {command}"));
    }
    match &rewind.problem {
        _ if position == Rewind::EARLIEST => {
            output::line("    This can deliver every stored message again, so run it yourself.");
        }
        Some(problem) if rewind.rewound => output::line(&format!("    {problem}")),
        Some(problem) => output::line(&format!("    failed: {problem}")),
        None if missing.is_empty() && !rewind.rewound => {
            output::line("    The topic still retains those messages.");
        }
        None => {}
    }
    if rewind.recovered_at.is_some() {
        output::line("    An earlier request has returned them, so this would deliver them again.");
    }
    if rewind.cumulative {
        output::line(
            "    Its consumers acknowledge cumulatively, so they would drop these messages as duplicates. Stop them, run this \
             command, and start them again.",
        );
    } else if rewind.busy && rewind.rewound {
        output::line(
            "    Its consumers held messages, and their acknowledgements can undo the recovery. Stop them, and run this command.",
        );
    }
    for part in missing {
        output::line(&format!("    {part}"));
    }
}

/// Says what is left to do for a subscription, unless its messages are known to return.
fn left_for(rewind: &Rewind) -> Option<&'static str> {
    Some(match &rewind.problem {
        _ if rewind.position == Rewind::EARLIEST => "run the rewind to earliest yourself",
        Some(_) if !rewind.rewound => "a rewind failed, so run its command",
        _ if rewind.cumulative => {
            "consumers acknowledge cumulatively, so stop them and run their rewind again"
        }
        _ if rewind.busy => "consumers held messages, so stop them and run their rewind again",
        Some(_) => "some messages may not arrive, for the reason above",
        None if rewind.rewound && rewind.missing.is_empty() => return None,
        None => "some messages may no longer be stored",
    })
}

/// Says why the recovery is not known to be complete, unless it is.
fn what_is_left(recovery: &Recovery) -> Option<String> {
    let mut problems = BTreeSet::from_iter(recovery.rewinds.iter().filter_map(left_for));
    if !recovery.resets.is_empty() {
        problems.insert("reset the offsets of the RocketMQ group yourself");
    }
    if !recovery.warnings.is_empty() || !recovery.commands.is_empty() {
        problems.insert("further messages may not return, as the warnings say");
    }
    (!problems.is_empty())
        .then(|| format!("the recovery is incomplete: {}", Vec::from_iter(problems).join("; ")))
}

//! Offload status of a topic.

/// Status of a topic's most recent offload. It is held in memory, so a restart resets it to
/// [`NotRun`](Self::NotRun).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Status {
    /// No offload has been requested since the topic was loaded.
    #[default]
    NotRun,
    /// An offload is in progress.
    Running,
    /// The offload completed.
    Success {
        /// The first ledger that was not offloaded.
        first_unoffloaded: u64,
    },
    /// The offload failed, with the message of its first error.
    Error(String),
}

impl Status {
    /// Returns the value of the REST API's `status` field.
    pub fn word(&self) -> &'static str {
        match self {
            Self::NotRun => "NOT_RUN",
            Self::Running => "RUNNING",
            Self::Success { .. } => "SUCCESS",
            Self::Error(_) => "ERROR",
        }
    }

    /// Returns the value of the REST API's `lastError` field, which is empty unless the offload failed.
    pub fn last_error(&self) -> &str {
        match self {
            Self::Error(reason) => reason,
            Self::NotRun | Self::Running | Self::Success { .. } => "",
        }
    }

    /// Returns the status line that the CLI prints.
    pub fn tell(&self, topic: &str) -> String {
        match self {
            Self::NotRun => format!("Offload has not been run for {topic} since broker startup"),
            Self::Running => "Offload is currently running".to_owned(),
            Self::Success { .. } => "Offload was a success".to_owned(),
            Self::Error(_) => "Error in offload".to_owned(),
        }
    }

    /// Returns the error with which the CLI command exits, if the offload failed.
    pub fn failure(&self) -> Option<Failure<'_>> {
        match self {
            Self::Error(reason) => Some(Failure(reason)),
            Self::NotRun | Self::Running | Self::Success { .. } => None,
        }
    }
}

/// The error reported by a status query after a failed offload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Error offloading: {0}")]
pub struct Failure<'a>(&'a str);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wording_matches_pulsar() {
        let failed = Status::Error("the store is full".to_owned());
        for (status, word, last_error, line) in [
            (Status::NotRun, "NOT_RUN", "", "Offload has not been run for t since broker startup"),
            (Status::Running, "RUNNING", "", "Offload is currently running"),
            (Status::Success { first_unoffloaded: 3 }, "SUCCESS", "", "Offload was a success"),
            (failed.clone(), "ERROR", "the store is full", "Error in offload"),
        ] {
            assert_eq!((status.word(), status.last_error()), (word, last_error));
            assert_eq!(status.tell("t"), line);
            assert_eq!(status.failure().is_some(), status == failed);
        }
        assert_eq!(failed.failure().unwrap().to_string(), "Error offloading: the store is full");
    }
}

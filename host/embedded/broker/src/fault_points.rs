//! Fault injection points, at which tests simulate a panic, or a crash between two persisted states.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultPoint {
    /// Quarantine rows and their cursor are about to be written.
    BeforeRows,
    /// Quarantine rows and their cursor have been written, but no caller has been notified.
    AfterRows,
    /// A seek has been written, but the rows of the messages that it reopened still exist.
    AfterSeek,
    /// A dispatcher is about to read entries.
    BeforeDispatch,
}

/// The hook that runs at each fault point. Production code sets none.
pub(crate) struct FaultHook(Option<Box<dyn Fn(FaultPoint) + Send + Sync>>);

impl FaultHook {
    pub(crate) fn none() -> Self {
        Self(None)
    }

    #[cfg(test)]
    pub(crate) fn new(hook: impl Fn(FaultPoint) + Send + Sync + 'static) -> Self {
        Self(Some(Box::new(hook)))
    }

    pub(crate) fn trigger(&self, point: FaultPoint) {
        if let Some(hook) = &self.0 {
            hook(point);
        }
    }
}

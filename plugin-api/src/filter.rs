//! The [`MessageFilter`] trait.

use crate::config::Config;
use crate::field::Fields;
use crate::message::Message;
use crate::verdict::{Error, Verdict};

/// A filter that decides which messages a subscription receives.
///
/// The host creates one instance per artifact, configuration and filter worker, and calls it from one thread
/// at a time. Treat the instance's state as a cache: it is not shared with other workers, and it is lost when
/// the extension is replaced, panics or exceeds its deadline.
pub trait MessageFilter: Sized + Send + 'static {
    /// The configuration type. Use `()` if the filter has no settings.
    type Config: Config;

    /// The class name by which bindings refer to the filter, such as `com.example.LateFlights`. It can
    /// contain letters, digits and `._-`.
    const CLASS: &'static str;

    /// The message fields that the filter reads. The host passes no other fields to it.
    const READS: Fields;

    /// Creates an instance from a configuration.
    ///
    /// # Errors
    /// Return an error to reject the configuration. Its message is shown to the operator who set the
    /// configuration.
    fn new(config: Self::Config) -> Result<Self, Error>;

    /// Returns the fields that this instance reads. Override it if they depend on the configuration, and
    /// extend [`READS`](Self::READS) with [`and`](Fields::and) or [`and_configured`](Fields::and_configured).
    /// It is called once per instance.
    fn reads(&self) -> Fields {
        Self::READS
    }

    /// Evaluates one message and returns the verdict.
    ///
    /// # Errors
    /// Return an error if the message cannot be evaluated. An error is not a rejection: the binding's failure
    /// policy decides what happens to the message.
    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error>;
}

/// A configured filter and the fields that it reads.
pub(crate) struct Ready<F> {
    pub(crate) filter: F,
    /// `READS`, followed by the fields that the configuration added.
    pub(crate) reads: Fields,
}

impl<F: MessageFilter> Ready<F> {
    /// A reference to the constant, which lets the compiler resolve slots at compile time.
    pub(crate) const READS: &'static Fields = &F::READS;

    pub(crate) fn new(config: &str) -> Result<Self, Error> {
        let filter = F::new(F::Config::parse(config)?)?;
        let reads = Self::checked_reads(&filter)?;
        Ok(Self { filter, reads })
    }

    /// Returns the fields that a filter reads, or an error if they do not extend `READS`.
    pub(crate) fn checked_reads(filter: &F) -> Result<Fields, Error> {
        checked_reads(filter.reads(), Self::READS)
    }
}

/// Returns the fields that an instance reads, or an error if they do not extend the `declared` ones.
pub(crate) fn checked_reads(reads: Fields, declared: &Fields) -> Result<Fields, Error> {
    if !reads.begins_with(declared) {
        return Err(Error::new("reads() must start with Self::READS and can only append fields to it"));
    }
    Ok(reads)
}

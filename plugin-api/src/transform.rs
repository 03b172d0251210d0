//! The [`MessageTransform`] trait and its result.

use crate::{Config, Error, Fields, Message, MessageFilter, Verdict};

/// A transform, which changes the payload and the properties of messages before they are delivered. It runs in a
/// required binding, and is exported with `export!(transform MyTransform)`.
///
/// Instances are managed like those of a [`MessageFilter`]. A message can be transformed several times, and a retry
/// topic has copies of the result, so a second run should change nothing more.
///
/// ```
/// use weir_plugin_api::*;
///
/// struct Anonymous;
///
/// impl MessageTransform for Anonymous {
///     type Config = ();
///     const CLASS: &'static str = "demo.Anonymous";
///     const READS: Fields = Fields::NONE;
///
///     fn new((): ()) -> Result<Self, Error> {
///         Ok(Self)
///     }
///
///     fn transform(&mut self, _message: &Message) -> Result<Changes, Error> {
///         Ok(Changes::new().remove_property("user"))
///     }
/// }
///
/// export!(transform Anonymous);
/// # fn main() {}
/// ```
pub trait MessageTransform: Sized + Send + 'static {
    /// The configuration type. Use `()` if the transform has no settings.
    type Config: Config;

    /// The class name by which bindings refer to the transform.
    const CLASS: &'static str;

    /// The message fields that the transform reads. The host passes no other fields to it.
    const READS: Fields;

    /// Creates an instance from a configuration.
    ///
    /// # Errors
    /// Return an error to reject the configuration.
    fn new(config: Self::Config) -> Result<Self, Error>;

    /// See [`MessageFilter::reads`].
    fn reads(&self) -> Fields {
        Self::READS
    }

    /// Returns the changes to one message.
    ///
    /// # Errors
    /// Return an error if the message cannot be transformed. It is then not delivered.
    fn transform(&mut self, message: &Message<'_>) -> Result<Changes, Error>;
}

/// What a transform changes in a message. Its id, its keys and whatever is not named here stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Changes {
    payload: Option<Vec<u8>>,
    clears_properties: bool,
    /// In order. `None` removes the property.
    properties: Vec<(String, Option<String>)>,
}

impl Changes {
    /// Changes nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces the payload. Consumers read it with the message's schema, so it must be valid under that.
    pub fn payload(self, payload: impl Into<Vec<u8>>) -> Self {
        Self { payload: Some(payload.into()), ..self }
    }

    /// Adds or replaces a property.
    pub fn set_property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.properties.push((name.into(), Some(value.into())));
        self
    }

    /// Removes a property, if the message has it.
    pub fn remove_property(mut self, name: impl Into<String>) -> Self {
        self.properties.push((name.into(), None));
        self
    }

    /// Removes all properties, except those that are set afterwards.
    pub fn clear_properties(self) -> Self {
        Self { clears_properties: true, properties: Vec::new(), ..self }
    }

    /// Appends the record of `transform.apply` in `wit/weir.wit`.
    fn encode(&self, response: &mut Vec<u8>) {
        fn put(response: &mut Vec<u8>, bytes: Option<&[u8]>) {
            response.extend(bytes.map_or(u32::MAX, |bytes| bytes.len() as u32).to_le_bytes());
            response.extend_from_slice(bytes.unwrap_or_default());
        }
        response.push(u8::from(self.payload.is_some()) << 1 | u8::from(self.clears_properties) << 2);
        self.payload.iter().for_each(|payload| put(response, Some(payload)));
        response.extend((self.properties.len() as u32).to_le_bytes());
        for (name, value) in &self.properties {
            put(response, Some(name.as_bytes()));
            put(response, value.as_deref().map(str::as_bytes));
        }
    }
}

/// Runs a transform in the loop of a filter, and collects its response.
#[cfg_attr(
    not(target_family = "wasm"),
    expect(unreachable_pub, reason = "only a component's exports name it")
)]
pub struct Transforming<T> {
    transform: T,
    pub(crate) response: Vec<u8>,
}

impl<T: MessageTransform> MessageFilter for Transforming<T> {
    type Config = T::Config;
    const CLASS: &'static str = T::CLASS;
    const READS: Fields = T::READS;

    fn new(config: T::Config) -> Result<Self, Error> {
        Ok(Self { transform: T::new(config)?, response: Vec::new() })
    }

    fn reads(&self) -> Fields {
        self.transform.reads()
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        const FAILED: u8 = 1;
        let changes = self.transform.transform(message).inspect_err(|_| self.response.push(FAILED))?;
        changes.encode(&mut self.response);
        Ok(Verdict::Accept)
    }
}

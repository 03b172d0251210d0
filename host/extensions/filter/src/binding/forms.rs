//! The fields of a binding, and the three forms that have them: [`Binding`], [`BindingRequest`] and [`BindingEntry`].
//!
//! A macro copies the fields into each form. With serde's `flatten`, an unknown key would no longer be refused with the
//! list of known ones.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::json;
use weir_types::TopicName;

use super::{BindingError, FilterRef, OnFailure, Origin, Sees, Target};
use crate::required::RequiredName;

/// Declares the forms. A field's doc comment and `serde` attribute apply to all of them, and `in_file` is a `serde`
/// attribute for the configuration file alone.
macro_rules! binding_forms {
    ($(
        $(#[doc = $doc:tt])+
        $(#[serde $serde:tt])?
        $(#[in_file $in_file:tt])?
        $field:ident: $type:ty,
    )+) => {
        /// A rule that applies filters to the messages of some topics and subscriptions.
        ///
        /// This is the validated and stored form, so it is separate from [`weir_model::Binding`]. The REST API returns
        /// it as it is, and its JSON must stay readable as that type.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub struct Binding {
            /// The covered topics, serialized as a `topic`, `pattern` or `group` field.
            #[serde(flatten)]
            pub target: Target,
            $($(#[doc = $doc])+ $(#[serde $serde])? pub $field: $type,)+
            /// Where the binding was defined.
            pub origin: Origin,
        }

        /// A binding in a request or a manifest.
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields, rename_all = "kebab-case")]
        pub struct BindingRequest {
            topic: Option<TopicName>,
            pattern: Option<String>,
            /// RocketMQ `topic@group`.
            group: Option<String>,
            $($(#[doc = $doc])+ $(#[serde $serde])? $field: $type,)+
            /// Ignored, so that a listed binding can be sent back.
            #[serde(default, rename = "origin")]
            _origin: IgnoredAny,
            /// Ignored, so that a listed binding can be sent back.
            #[serde(default, rename = "revision")]
            _revision: IgnoredAny,
        }

        /// A `[[bindings]]` entry of the configuration file.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields, rename_all = "kebab-case")]
        pub struct BindingEntry {
            #[serde(default, skip_serializing_if = "Option::is_none")]
            topic: Option<TopicName>,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pattern: Option<String>,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            group: Option<String>,
            $($(#[doc = $doc])+ $(#[serde $serde])? $(#[serde $in_file])? pub $field: $type,)+
        }

        impl BindingRequest {
            /// Returns the binding.
            ///
            /// # Errors
            /// See [`Target::one_of`].
            pub fn into_binding(self) -> Result<Binding, BindingError> {
                let target = Target::one_of(self.topic, self.pattern, self.group)?;
                Ok(Binding { target, $($field: self.$field,)+ origin: Origin::Rest })
            }
        }

        impl BindingEntry {
            /// Returns the binding.
            ///
            /// # Errors
            /// See [`Target::one_of`].
            pub fn into_binding(self) -> Result<Binding, BindingError> {
                let target = Target::one_of(self.topic, self.pattern, self.group)?;
                Ok(Binding { target, $($field: self.$field,)+ origin: Origin::File })
            }

            /// Returns the keys of an entry, which a manifest's files use too.
            pub fn keys() -> Vec<String> {
                let fields = ["topic", "pattern", "group", $(stringify!($field)),+];
                fields.iter().map(|field| field.replace('_', "-")).collect()
            }
        }
    };
}

binding_forms! {
    /// The covered subscription, or `None` for all subscriptions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    subscription: Option<String>,

    /// The filters, in evaluation order. A valid binding has at least one.
    #[in_file(serialize_with = "serialize_filters")]
    filters: Vec<FilterRef>,

    /// The policy for messages on which a filter fails.
    #[serde(default)]
    on_failure: OnFailure,

    /// Whether the binding of a RocketMQ group also applies after a consumer's own expression or class.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    all_consumers: bool,

    /// The name of a required binding: `NAME` for a superuser's, or `NAME@TENANT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    required: Option<RequiredName>,

    /// The roles to which a required binding does not apply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    except_roles: Vec<String>,

    /// Patterns of further topics that hold copies of a required binding's messages. It changes the copies there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    copies_in: Vec<String>,

    /// Patterns of topics that hold no such copies, so that a message is delivered there whatever source it claims.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    no_copies_in: Vec<String>,

    /// Which value its filters mean, if `weir.Redact` changes one that they read. Without it, such a filter does not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sees: Option<Sees>,
}

/// Writes a filter without a configuration as its bare class name, such as `"demo.LateFlights"`.
fn serialize_filters<S: Serializer>(filters: &[FilterRef], serializer: S) -> Result<S::Ok, S::Error> {
    let entry =
        |filter: &FilterRef| if filter.config.is_some() { json!(filter) } else { json!(filter.class) };
    serializer.collect_seq(filters.iter().map(entry))
}

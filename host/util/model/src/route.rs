//! What the declaration of a route consists of. [`routes`](crate::routes) has the declarations.

use std::marker::PhantomData;

use serde::Serialize;

/// A route of weir's admin API. A value has the parameters of one request.
pub trait Route: Serialize {
    /// `()`, [`Json`], [`Wasm`] or [`File`].
    type Body;
    /// The JSON that a client reads, or [`NoContent`], [`Stream`] or [`File`]. A server can send further fields.
    type Response;
    /// The HTTP method.
    const METHOD: &'static str;
    /// The path below `/weir/v1`, with its parameters in braces.
    const PATH: &'static str;
    /// What it does, in one sentence.
    const SUMMARY: &'static str;
    /// Who may call it.
    const POLICY: Policy;

    /// Returns the values of the parameters in the path, in their order.
    fn path_values(&self) -> Vec<&str>;
}

/// A request body of JSON.
pub struct Json<T>(PhantomData<T>);

/// A request body with a component, and optionally its signature and configuration.
pub struct Wasm;

/// A request or response body of plain bytes.
pub struct File;

/// A response with one JSON value in each line, which can stay open.
pub struct Stream<T>(PhantomData<T>);

/// A response of which only the status counts.
pub type NoContent = serde::de::IgnoredAny;

/// The `revision` of the state that the caller of a change has seen, or [`NO_REVISION`]. The server refuses the change with
/// status 412 if the state has another revision by then.
pub type Expect = Option<String>;

/// The revision of something that does not exist.
pub const NO_REVISION: &str = "none";

/// Who may call a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// What it needs while authentication is on.
    pub need: Need,
    /// The most sensitive thing in its response.
    pub shows: Shows,
    /// What it does under a required binding, if it depends on the content of messages.
    pub required: Option<Rule>,
}

/// What a route needs while authentication is on. Names come from the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Nothing, not even credentials.
    Nothing,
    /// Any role.
    Role,
    /// Any role. The handler shows and changes only what belongs to the tenants of which the role is an admin.
    OwnTenants,
    /// One of `auth.metrics-roles`.
    Metrics,
    /// A superuser.
    Superuser,
    /// Admin of the tenant.
    TenantAdmin,
    /// Admin of the tenant in `CLASS@TENANT`. Superuser for any other class.
    ClassOwner,
    /// The same for `TABLE@TENANT`.
    TableOwner,
    /// Admin of the tenant of the query parameter `topic`. Superuser without one.
    TopicOwner,
    /// `consume` on the query parameters `topic` and `subscription`.
    Subscriber,
    /// `produce` or `consume` on the namespace.
    List,
    /// `produce` or `consume` on the topic.
    Lookup,
    /// `produce` on the topic.
    Produce,
    /// `consume` on the topic, with the rules of the subscription if the path has one.
    Consume,
}

/// What a response shows. That decides whether reading it takes the admin token, if there is one and authentication is off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shows {
    /// Names, states and counts, which need no token.
    Status,
    /// The names of topics. They need it on a gateway, which lists them with its own credentials.
    Topics,
    /// Configurations, artifacts, the history of changes, or the ids of messages and their failures.
    Secrets,
    /// What messages or the rows of tables contain. A read-only role cannot see that either.
    Content,
}

/// What a route that depends on the content of messages does for a caller to whom a required binding applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// It works on the messages as the bindings leave them.
    Obeyed,
    /// It has ids and verdicts. Errors of code that has seen originals are not quoted.
    NoContent,
    /// It is refused.
    Refused,
    /// It is refused if a role is exempt. It evaluates with the rights of a subscription, which may exceed the caller's.
    RefusedWithExemptions,
}

/// Returns the [`Policy`] for `NEED, shows WHAT, required RULE`. The last two parts are optional.
#[doc(hidden)]
#[macro_export]
macro_rules! policy {
    ($need:ident $(, required $rule:ident)?) => { $crate::policy!($need, shows Status $(, required $rule)?) };
    ($need:ident, shows $shows:ident $(, required $rule:ident)?) => {
        $crate::route::Policy {
            need: $crate::route::Need::$need,
            shows: $crate::route::Shows::$shows,
            required: $crate::policy!(@ $($rule)?),
        }
    };
    (@) => { None };
    (@ $rule:ident) => { Some($crate::route::Rule::$rule) };
}

/// Declares routes. Each becomes a struct with its parameters, which implements [`Route`]:
///
/// ```text
/// /// Summary.
/// Name(path_parameter): METHOD "/path/{path_parameter}" [policy] Body => Response { query_parameter: Type, flag: bool = false }
/// ```
macro_rules! declare_routes {
    ($(
        #[doc = $summary:literal]
        $name:ident $(($($segment:ident),+))?: $method:ident $path:literal [$($policy:tt)+] $body:ty => $response:ty {
            $($(#[$attribute:meta])* $field:ident: $type:ty $(= $default:literal)?),* $(,)?
        }
    )*) => {$(
        #[doc = $summary]
        #[doc = concat!("\n`", stringify!($method), " /weir/v1", $path, "`")]
        #[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
        #[serde(rename_all = "kebab-case")]
        pub struct $name {
            $($(#[serde(skip)] pub $segment: String,)+)?
            $($(#[$attribute])* $(#[doc = concat!(" Default: ", $default, ".")] #[serde(default)])? pub $field: $type,)*
        }

        impl $crate::route::Route for $name {
            type Body = $body;
            type Response = $response;
            const METHOD: &'static str = stringify!($method);
            const PATH: &'static str = $path;
            const SUMMARY: &'static str = $summary;
            const POLICY: $crate::route::Policy = $crate::policy!($($policy)+);

            fn path_values(&self) -> Vec<&str> {
                vec![$($(&self.$segment),+)?]
            }
        }
    )*};
}

pub(crate) use declare_routes;

//! The questions that `weir gateway check` and a new instance ask of a cluster. Each has a time limit.
//!
//! A lookup makes a broker load the topic's bundle. Each broker always owns its heartbeat namespace, so a lookup there
//! changes nothing, and still names the address that clients would get for that broker.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use tokio::time::Instant;
use weir_filter::{Binding, Target};
use weir_pulsar_common::RequestError;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{Command, CommandLookupTopic, LookupType};

use crate::cluster::allow_list::AddressError;
use crate::cluster::credentials::Presenter;
use crate::cluster::probe;
use crate::cluster::rest::Rest;
use crate::cluster::side_connection::{SideConnection, named_broker, unexpected};
use crate::cluster::{Cluster, ClusterAccess, unavailable, until};

/// Time allowed for one question.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const CHECK_CREDENTIALS: &str = "give the gateway a valid token in gateway.pulsar-token-file, or a certificate \
    in gateway.tls-cert-file; with gateway.pulsar-proxy-role, its role must be in the brokers' proxyRoles";

/// Questions to a cluster with a gateway's settings. Its connections do not appear in a gateway's status.
pub struct Survey {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) rest: Rest,
}

/// Something that keeps consumers from being served.
#[derive(Debug, thiserror::Error)]
#[error("{cause}; {remedy}")]
pub(crate) struct Fault {
    pub(crate) cause: String,
    pub(crate) remedy: &'static str,
}

/// Why a question has no good answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Setback {
    /// The configuration does not fit the cluster.
    #[error(transparent)]
    Mistake(Fault),
    /// That, or the cluster has an outage.
    #[error(transparent)]
    Unanswered(Fault),
    /// The cluster refuses the question, which says nothing about consumers.
    #[error("{}", .0.text)]
    Refused(RequestError),
}

impl Survey {
    /// Creates a survey. It does not contact the cluster until it is used.
    pub fn new(access: ClusterAccess) -> Self {
        let (cluster, rest) = access.into_clients();
        Self { cluster, rest }
    }

    pub(crate) fn admin_url(&self) -> Option<String> {
        self.rest.url_of("", None).ok().map(String::from)
    }

    /// Checks that the admin URL is that of a Pulsar admin API. Every role may list the clusters.
    pub(crate) async fn admin_api(&self) -> Result<(), Setback> {
        let response = self.rest.get_path::<Vec<String>>("clusters", None).await;
        let is_unauthorized = response.as_ref().is_err_and(|error| error.http_status == Some(401));
        let cause = match response {
            Ok(Some(_)) => return Ok(()),
            Err(error) if error.code == ServerError::AuthorizationError => {
                return Err(Setback::Refused(error));
            }
            Err(error) if !Rest::is_unknown_route(&error) => {
                error.text.split_whitespace().collect::<Vec<_>>().join(" ")
            }
            Ok(None) | Err(_) => format!("{} has no admin/v2/clusters", self.admin_url().unwrap_or_default()),
        };
        let cause = format!("cannot use the cluster's admin API (gateway.pulsar-admin-url): {cause}");
        Err(if is_unauthorized || self.cluster.identity.token().await.is_err() {
            Setback::Mistake(Fault { cause, remedy: CHECK_CREDENTIALS })
        } else if cause.contains("invalid peer certificate") {
            let remedy =
                "put the certificate's authority in gateway.tls-ca-file, and use a host that it is valid for";
            Setback::Mistake(Fault { cause, remedy })
        } else {
            let remedy =
                "set that key to the brokers' web service, such as http://broker:8080, without /admin/v2";
            Setback::Unanswered(Fault { cause, remedy })
        })
    }

    /// Returns the ids of the active brokers, sorted. Only a superuser may ask.
    pub(crate) async fn broker_ids(&self) -> Result<BTreeSet<String>, RequestError> {
        let ids = self.rest.get_path::<BTreeSet<String>>("brokers", None).await?;
        ids.filter(|ids| !ids.is_empty()).ok_or_else(|| unavailable("the admin API lists no brokers"))
    }

    /// Connects with the gateway's own credentials to the first address of the service URL that answers. Also returns
    /// that broker's version.
    pub(crate) async fn sign_in(&self) -> Result<(SideConnection, String), Setback> {
        let mut attempts = Vec::new();
        for seed in self.cluster.url.addresses() {
            attempts.push(Box::pin(in_time(self.sign_in_at(seed))));
        }
        select_ok(attempts).await.map(|(first, _)| first).map_err(|error| match error.code {
            ServerError::ServiceNotReady => unanswered(&error),
            // A gateway without credentials of its own can still relay those of its clients.
            _ if self.cluster.identity.is_proxy || self.cluster.identity.token_file.is_some() => {
                let cause = format!("the brokers refuse the gateway's credentials: {}", error.text);
                Setback::Mistake(Fault { cause, remedy: CHECK_CREDENTIALS })
            }
            _ => Setback::Refused(error),
        })
    }

    /// The same for one `host:port`, which must be trusted with the credentials.
    pub(crate) async fn sign_in_at(&self, broker: &str) -> Result<(SideConnection, String), RequestError> {
        let failed = |cause: std::io::Error| unavailable(format!("{broker}: {cause}"));
        let addresses = tokio::net::lookup_host(broker).await.map_err(failed)?.collect();
        let socket = self.cluster.connect(broker, addresses, Presenter::Gateway).await.map_err(failed)?;
        let mut connection = SideConnection::new(socket);
        match connection.request(self.cluster.own_credentials().await?.connect).await? {
            Command::Connected(connected) => Ok((connection, connected.server_version)),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the `host:port` to which the lookup of a topic leads first, if clients can be relayed to it.
    pub(crate) async fn route(&self, topic: &str) -> Result<String, Setback> {
        let request = CommandLookupTopic {
            topic: topic.to_owned(),
            advertised_listener_name: self.cluster.listener_name.clone(),
            ..CommandLookupTopic::default()
        };
        let (mut connection, _) = self.sign_in().await?;
        let response = in_time(connection.lookup(&request)).await.map_err(|error| match error.code {
            ServerError::ServiceNotReady => unanswered(&error),
            _ => Setback::Refused(error),
        })?;
        if response.response() == LookupType::Failed {
            let cause = format!("cannot look up {topic}: {}", response.message());
            let remedy = "set gateway.pulsar-listener-name to a name in the brokers' advertisedListeners";
            return Err(
                match self.cluster.listener_name.is_some() && response.message().contains("listener") {
                    true => Setback::Mistake(Fault { cause, remedy }),
                    false => Setback::Refused(RequestError::new(response.error(), cause)),
                },
            );
        }
        let broker = named_broker(&self.cluster, &response).map_err(|error| {
            let remedy = "use the other scheme, or choose another listener with gateway.pulsar-listener-name";
            Setback::Mistake(Fault { cause: error.text, remedy })
        })?;
        self.reach(broker).await.map(|()| broker.to_owned())
    }

    /// Checks that a client's connection can be relayed to a `host:port`. One that is not allowed is not contacted.
    async fn reach(&self, broker: &str) -> Result<(), Setback> {
        let unreachable = |cause: &str| {
            Setback::Unanswered(Fault {
                cause: format!("cannot reach the advertised address {broker}: {cause}"),
                remedy: "open the way from this host, or choose another listener with gateway.pulsar-listener-name; \
                         brokers that require a client certificate need gateway.pulsar-proxy-role",
            })
        };
        let addresses = self.cluster.allowed.resolve(broker).await.map_err(|error| match error {
            AddressError::Unresolved { cause, .. } => unreachable(&cause.to_string()),
            error => Setback::Mistake(Fault { cause: error.to_string(), remedy: "add it to that list" }),
        })?;
        let presenter = if self.cluster.identity.is_proxy { Presenter::Gateway } else { Presenter::Client };
        let answer = async {
            let answer = probe::ask_any(&self.cluster, broker, addresses, presenter).await;
            answer.map_err(|cause| unavailable(cause.to_string()))
        };
        in_time(answer).await.map_err(|error| unreachable(&error.text))
    }

    /// Like [`route`](Self::route), for a broker that the admin API has listed.
    pub(crate) async fn route_to_broker(&self, id: &str) -> Result<String, Setback> {
        match self.route(&format!("persistent://{}", heartbeat_topic(id))).await {
            // The error names the broker's registration, which the metadata store lacks.
            Err(Setback::Refused(error)) if error.text.contains("/loadbalance/brokers/") => {
                Err(Setback::Mistake(Fault {
                    cause: format!(
                        "the admin API lists the broker {id}, which the service URL's cluster does not have"
                    ),
                    remedy: "make gateway.pulsar-admin-url and gateway.pulsar-service-url name the same cluster",
                }))
            }
            routed => routed,
        }
    }
}

/// Returns the name, without its domain, of a topic that a broker always owns.
///
/// Source: Pulsar `NamespaceService.getHeartbeatNamespaceV2`.
pub(crate) fn heartbeat_topic(broker_id: &str) -> String {
    format!("pulsar/{broker_id}/healthcheck")
}

/// Returns the namespaces that bindings name literally.
pub(crate) fn namespaces_of(bindings: &[Binding]) -> BTreeSet<String> {
    let is_literal =
        |name: &&str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "-_".contains(c));
    let namespace = |binding: &Binding| match &binding.target {
        Target::Topic(topic) => Some(topic.namespace().to_string()),
        Target::Pattern(pattern) => {
            let mut names = pattern.rsplit("://").next()?.split('/').take_while(is_literal);
            Some(format!("{}/{}", names.next()?, names.next()?))
        }
        Target::Group(_) => None,
    };
    bindings.iter().filter_map(namespace).collect()
}

pub(crate) async fn in_time<T>(
    work: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, RequestError> {
    until(Instant::now() + TIMEOUT, work).await
}

fn unanswered(error: &RequestError) -> Setback {
    let cause = format!("cannot use gateway.pulsar-service-url: {}", error.text);
    Setback::Unanswered(Fault { cause, remedy: "check that key and the brokers' logs" })
}

//! Loads the certificates and keys that the configuration names.

use std::sync::Arc;

use anyhow::Context as _;
use weir_auth::{AuditLog, Authenticator};
use weir_bucket::Bucket;
use weir_net::FileError;
use weir_net::tls::{ClientTls, Encryption, ServerTls};
use weir_rocketmq::acl;

use super::shared_state;
use crate::config::{Config, RocketmqTls};

/// What the listeners and gateways need to secure their connections.
#[derive(Clone)]
pub struct Security {
    /// `[tls]`, if it has a certificate.
    pub(super) server_tls: Option<ServerTls>,
    /// `gateway.tls-*`, in gateway mode.
    pub(super) client_tls: Option<ClientTls>,
    pub(super) authenticator: Arc<Authenticator>,
    rocketmq_accounts: Option<acl::Accounts>,
    /// The gateway's own key for RocketMQ brokers.
    pub(super) rocketmq_credentials: Option<acl::Credentials>,
}

impl Security {
    /// Loads the files.
    ///
    /// # Errors
    /// Returns every file that cannot be used.
    pub fn open(config: &Config) -> Result<Self, Vec<FileError>> {
        let gateway = &config.gateway;
        let client_tls = config
            .needs_state()
            .then(|| ClientTls::open(&gateway.tls_ca_file, &gateway.tls_cert_file, &gateway.tls_key_file));
        match (
            ServerTls::open(&config.tls, config.limits.handshake_timeout),
            client_tls.transpose(),
            Authenticator::open(config.auth.clone(), config.accepts_certificates()),
            acl::Accounts::open(&config.auth.rocketmq_accounts_file),
            acl::Credentials::open(&gateway.rocketmq_credentials_file),
        ) {
            (
                Ok(server_tls),
                Ok(client_tls),
                Ok(authenticator),
                Ok(rocketmq_accounts),
                Ok(rocketmq_credentials),
            ) => {
                let authenticator = Arc::new(authenticator);
                Ok(Self { server_tls, client_tls, authenticator, rocketmq_accounts, rocketmq_credentials })
            }
            (server, client, keys, accounts, credentials) => {
                let errors = [server.err(), client.err(), keys.err(), accounts.err(), credentials.err()];
                Err(errors.into_iter().flatten().collect())
            }
        }
    }

    /// Returns what the RocketMQ listeners need.
    pub(super) fn for_rocketmq(&self, config: &Config, audit: &AuditLog) -> acl::Security {
        let tls = self.server_tls.clone();
        acl::Security {
            encryption: match config.listen.rocketmq_tls {
                RocketmqTls::Disabled => Encryption::Off,
                RocketmqTls::Permissive => tls.map_or(Encryption::Off, Encryption::Optional),
                RocketmqTls::Enforcing => {
                    Encryption::Required(tls.expect("the configuration has been validated"))
                }
            },
            proxies: config.listen.trusted_proxies(),
            accounts: self.rocketmq_accounts.clone(),
            authenticator: Arc::clone(&self.authenticator),
            audit: audit.clone(),
        }
    }
}

/// The subdirectory of the data directory that holds the audit log, unless it is in `gateway.state`.
pub(super) const AUDIT_DIR: &str = "audit";

/// Opens the audit log. Instances that share their extensions also share their log. Blocks.
pub(super) fn open_audit_log(config: &Config) -> anyhow::Result<AuditLog> {
    let directory = config.storage.data.join(AUDIT_DIR);
    std::fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let bucket = shared_state::bucket(config)?.unwrap_or_else(|| Bucket::directory(directory.clone()));
    Ok(AuditLog::new(bucket, directory))
}

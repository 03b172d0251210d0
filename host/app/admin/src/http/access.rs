//! The caller of a request, for handlers that check further permissions or record a change.

use std::collections::BTreeMap;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use tracing::info;
use weir_auth::{Announcer, Caller};
use weir_model::AuditRecord;
use weir_model::ErrorCode;
use weir_plan::Requester;
use weir_types::TopicName;
use weir_types::access::Permission;

use super::announced::Announced;
use super::errors::{ApiError, ApiResult};
use super::listener::Peer;
use crate::Shared;

/// A caller that has the permission of the route.
#[derive(Clone)]
pub(crate) struct Access {
    pub(crate) admin: Shared,
    pub(crate) peer: Peer,
    pub(crate) caller: Caller,
    /// False for a client without the admin token, if there is one and authentication is off.
    pub(crate) sees_configs: bool,
    /// False if the caller's rights are unproven, because authentication is off and an admin token guards the bindings.
    pub(crate) may_bind: bool,
}

impl FromRequestParts<Shared> for Access {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &Shared) -> ApiResult<Self> {
        Ok(parts.extensions.get::<Self>().expect("every request passes the guard").clone())
    }
}

impl Access {
    pub(crate) fn requester(&self) -> Requester {
        Requester {
            instance: self.admin.instance(),
            caller: self.caller.clone(),
            address: self.peer.address,
            may_bind: self.may_bind,
        }
    }

    /// Removes an extension's error from a reason, unless the caller has proven its rights. It can quote a message.
    pub(crate) fn screen(&self, reason: &mut String) {
        if !self.may_bind {
            weir_model::released::remove_last_failure(reason);
        }
    }

    /// Like [`screen`](Self::screen), for the reason of a pause.
    pub(crate) fn screen_pause(&self, code: Option<ErrorCode>, reason: &mut String) {
        use weir_model::ErrorCode::{
            MissingClass, MissingTable, PausedByOperator, Unavailable, UnusableChain,
        };
        if self.may_bind
            || matches!(
                code,
                Some(MissingClass | MissingTable | PausedByOperator | Unavailable | UnusableChain)
            )
        {
            return self.screen(reason);
        }
        "delivery waits for a filter; the reason can quote a message, so only weir's own routes and commands show it, with \
         the admin token"
            .clone_into(reason);
    }

    /// Returns from when on the caller may read a tenant's records, in milliseconds since the Unix epoch. Earlier ones are
    /// those of a deleted tenant of the same name. Blocks.
    pub(crate) fn records_since(&self, tenant: &str) -> ApiResult<u64> {
        let broker = self.admin.backend().embedded().filter(|_| !self.caller.is_superuser);
        Ok(broker.map_or(Ok(0), |broker| broker.tenant_created_at(tenant))?)
    }

    /// See [`Requester::require_originals`].
    pub(crate) async fn require_originals(&self, topic: &TopicName) -> ApiResult<()> {
        Ok(self.requester().require_originals(topic).await?)
    }

    /// See [`Requester::require_any_subscription`].
    pub(crate) async fn require_any_subscription(&self, topic: &TopicName) -> ApiResult<()> {
        Ok(self.requester().require_any_subscription(topic).await?)
    }

    /// Returns whether the caller has a permission. A gateway asks its cluster.
    pub(crate) async fn has(&self, permission: &Permission) -> ApiResult<bool> {
        Ok(self.caller.is_superuser
            || self.admin.backend().is_granted(self.caller.name(), permission).await?)
    }

    pub(crate) async fn require(&self, permission: &Permission) -> ApiResult<()> {
        if self.has(permission).await? {
            return Ok(());
        }
        info!(role = self.caller.name(), peer = %self.peer, needs = ?permission, "not authorized");
        let code = match permission {
            Permission::Superuser => ErrorCode::NeedsSuperuser,
            _ => ErrorCode::NeedsPermission,
        };
        Err(ApiError::new(StatusCode::FORBIDDEN, permission.refusal(self.caller.name())).with_code(code))
    }

    /// Requires an admin of `tenant`, or a superuser for what belongs to no tenant.
    pub(crate) async fn require_owner(&self, tenant: Option<&str>) -> ApiResult<()> {
        self.require(&tenant.map_or(Permission::Superuser, |it| Permission::TenantAdmin(it.to_owned()))).await
    }

    /// Keeps the items whose tenant the caller is an admin of. A superuser keeps all.
    pub(crate) async fn own<T>(
        &self,
        items: Vec<T>,
        tenant: impl Fn(&T) -> Option<String>,
    ) -> ApiResult<Vec<T>> {
        if self.caller.is_superuser {
            return Ok(items);
        }
        let (mut is_admin, mut own) = (BTreeMap::new(), Vec::new());
        for item in items {
            let Some(tenant) = tenant(&item) else { continue };
            if !is_admin.contains_key(&tenant) {
                let answer = self.has(&Permission::TenantAdmin(tenant.clone())).await?;
                is_admin.insert(tenant.clone(), answer);
            }
            own.extend(is_admin[&tenant].then_some(item));
        }
        Ok(own)
    }

    /// Counts an upload against `auth.uploads-per-minute`. While authentication is off, only the operator can upload.
    pub(crate) fn admit_upload(&self) -> ApiResult<()> {
        let authenticator = &self.admin.authenticator;
        match authenticator.is_enabled() {
            true => Ok(authenticator.admit_upload(self.caller.role.as_deref(), self.peer.address.ip())?),
            false => Ok(()),
        }
    }

    /// Stores the record of a change that the caller is about to make outside the plugin host, such as a grant.
    pub(crate) async fn announce(&self, action: &str, record: AuditRecord) -> ApiResult<Announced> {
        Announced::new(self.announcer(action, record)).await
    }

    /// Returns the recorder for an action by the caller.
    pub(crate) fn announcer(&self, action: &str, record: AuditRecord) -> Announcer {
        let role = self.caller.role.as_deref().map(str::to_owned);
        let record = AuditRecord { role, source: self.peer.to_string(), action: action.to_owned(), ..record };
        Announcer::new(&self.admin.audit, vec![record])
    }
}

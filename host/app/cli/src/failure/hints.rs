//! The command line's own remedies, which follow from the kind of an error.

use weir_client::admin::model::{ErrorCode, released};
use weir_client::{AdminError, ServerError};
use weir_text::ShellCommand;

/// Returns a hint for errors that always have the same remedy.
pub(super) fn hint(error: &anyhow::Error) -> Option<String> {
    error.chain().find_map(|cause| match (cause.downcast_ref::<AdminError>(), cause.downcast_ref()) {
        (Some(error), _) => admin_error_hint(error),
        (_, Some(error)) => client_error_hint(error),
        (None, None) => None,
    })
}

fn admin_error_hint(error: &AdminError) -> Option<String> {
    let question = match error {
        AdminError::Transport { source, .. }
            if source.is_connect() && source.url().is_some_and(|url| url.scheme() == "https") =>
        {
            "is weir running at that address, and is that its https:// port?"
        }
        AdminError::Transport { source, .. } if source.is_connect() => "is weir running at that address?",
        AdminError::Transport { source, .. } if source.is_timeout() => return None,
        AdminError::Transport { .. } => {
            "if weir has stopped during a change, that may be stored, so check before you repeat it. Otherwise, is that weir's \
             admin address? With TLS, it starts with https://."
        }
        AdminError::Answer { .. } => "is that weir's admin address? With TLS, it starts with https://.",
        AdminError::Certificate(_) => return Some(CERTIFICATE_HINT.to_owned()),
        AdminError::Refused { path, status, code, .. } => {
            return rejection_hint(path, status.as_u16(), *code);
        }
        _ => return None,
    };
    Some(format!("{question} Set another one with --url or WEIR_URL"))
}

fn client_error_hint(error: &weir_client::Error) -> Option<String> {
    let question = match error {
        weir_client::Error::Connect { .. } => "is weir running at that address?",
        weir_client::Error::Protocol(_) => "is that weir's Pulsar address?",
        _ if error.is_closed_in_handshake() => {
            "is that weir's Pulsar address? With TLS, it starts with pulsar+ssl://."
        }
        weir_client::Error::Certificate(_) => return Some(CERTIFICATE_HINT.to_owned()),
        weir_client::Error::TopicEnded { source, .. } => return client_error_hint(source),
        weir_client::Error::Server { error: ServerError::AuthenticationError, .. } => {
            return Some(format!("{CREDENTIALS_HINT}; the server's log says why it refused"));
        }
        weir_client::Error::Server { error: ServerError::AuthorizationError, .. } => {
            return Some(PERMISSION_HINT.to_owned());
        }
        weir_client::Error::Server { message, .. } if released::is_missing_namespace(message) => {
            return Some(NAMESPACE_HINT.to_owned());
        }
        _ => return None,
    };
    Some(format!("{question} Set another one with --service-url or WEIR_SERVICE_URL"))
}

const CERTIFICATE_HINT: &str = "--tls-ca-file or WEIR_CLIENT_TLS_CA_FILE must name the authority of the server's \
     certificate, and that certificate must be valid for the URL's host; a client certificate must come from an \
     authority in the server's tls.client-ca-file";

const CREDENTIALS_HINT: &str = "pass a valid token with --token, --token-file or WEIR_TOKEN, or a certificate \
     with --tls-cert-file and --tls-key-file";

const PERMISSION_HINT: &str = "this role lacks a permission; use the credentials of another role, or ask a \
     superuser or the tenant's admin for a grant";

const TENANT_CLASS_HINT: &str = "a class without a tenant belongs to the superusers; a tenant's admin registers \
     with --tenant TENANT, and names the class CLASS@TENANT in other commands";

/// Hint for a missing namespace. The CLI has no command that creates one.
const NAMESPACE_HINT: &str = "public/default exists by default; create other namespaces with PUT \
         /admin/v2/namespaces/TENANT/NAMESPACE";

/// Returns a hint for a rejected request: how to get access, or the command that lists the existing resources.
fn rejection_hint(path: &str, status: u16, code: ErrorCode) -> Option<String> {
    let segments: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    let hint = match (code, &segments[..]) {
        (ErrorCode::Unauthenticated, _) => &format!(
            "{CREDENTIALS_HINT}. `weir token create` makes tokens; a server without [auth] prints its admin \
             token on first startup and stores it in the file `token` in its data directory"
        ),
        (ErrorCode::NeedsSuperuser, ["weir", "v1", "extensions", ..]) => TENANT_CLASS_HINT,
        (ErrorCode::NeedsSuperuser, ["weir", "v1", "manifest", ..]) => {
            "a tenant's admin manages its part with --tenant TENANT"
        }
        (ErrorCode::NeedsSuperuser, ["weir", "v1", "tables", ..]) => {
            "a table without a tenant belongs to the superusers; a tenant's tables are named NAME@TENANT"
        }
        (ErrorCode::NeedsSuperuser | ErrorCode::NeedsPermission, _) => PERMISSION_HINT,
        (ErrorCode::Busy, _) => {
            "wait before trying again; the server's auth.failures-per-minute and auth.uploads-per-minute set the limits"
        }
        (ErrorCode::MissingClass, ["weir", "v1", "extensions", ..]) => {
            "weir extension list shows the registered classes"
        }
        (ErrorCode::MissingMessage, ["weir", "v1", "quarantine", ..]) => {
            "weir quarantine list TOPIC shows the quarantined messages"
        }
        (ErrorCode::MissingTable, ["weir", "v1", "tables", ..]) => "weir table list shows the tables",
        (ErrorCode::NotFound, ["weir", "v1", "bindings"]) => "weir filter list shows the bindings",
        (ErrorCode::MissingNamespace, ["admin", ..]) => NAMESPACE_HINT,
        (_, ["admin", "v2", _, tenant, namespace, ..]) if status == 404 => {
            let list = ShellCommand::new("weir topic list").arg(format!("{tenant}/{namespace}"));
            &format!("{list} shows the topics")
        }
        _ => return None,
    };
    Some(hint.to_owned())
}

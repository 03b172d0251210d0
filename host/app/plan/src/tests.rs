//! Tests of planning, with real classes, bindings and commits in front of a [`FakeCluster`].

mod bindings;
mod fake_cluster;
mod manifests;
mod previews;
mod recoveries;
mod rewinds;

use std::fmt::Debug;
use std::sync::Arc;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;
use weir_auth::{AuditLog, Caller};
use weir_bucket::Bucket;
use weir_commit::{Committer, Proposal};
use weir_filter::consumer_filter::Allowed;
use weir_filter::{Binding, BindingRequest, Bindings, Change};
use weir_inspect::DryRuns;
use weir_listing::Listing;
use weir_registry::{Options, Registry};

use self::fake_cluster::FakeCluster;
use crate::change::{Intent, make};
use crate::{ErrorKind, Instance, PlanResult, Requester};

const TOPIC: &str = "persistent://acme/shop/orders";

/// An instance, and the superuser who asks it for something.
struct Site {
    requester: Requester,
    cluster: Arc<FakeCluster>,
    runtime: Runtime,
    _directory: TempDir,
}

impl Site {
    fn new() -> Self {
        Self::with_bindings(&[])
    }

    /// Starts with bindings of either origin.
    fn with_bindings(initial: &[Binding]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [classes, audit, spool] = ["classes", "audit", "spool"].map(|name| {
            let path = directory.path().join(name);
            std::fs::create_dir(&path).unwrap();
            path
        });
        let mut builtins = weir_filter::builtins();
        builtins.push(weir_listing::property_equality());
        let extensions =
            Registry::open(Options { directory: classes, ..Options::default() }, builtins).unwrap();
        let bindings = Arc::new(Bindings::new(Arc::clone(&extensions)));
        let listing =
            Arc::new(Listing::new(Arc::clone(&extensions), Arc::default(), weir_listing::Config::default()));
        let cluster = Arc::new(FakeCluster::new(Listing::clone(&listing)));
        let instance = Instance {
            cluster: Arc::<FakeCluster>::clone(&cluster),
            own_broker: None,
            is_rocketmq_gateway_only: false,
            groups: Some(Arc::<FakeCluster>::clone(&cluster)),
            committer: Committer::open(Arc::clone(&bindings), Arc::clone(&listing), None, initial).unwrap(),
            extensions,
            bindings,
            listing,
            shared_state: None,
            recoveries: Arc::default(),
            audit: AuditLog::new(Bucket::directory(audit), spool),
            scans: DryRuns::default(),
            stop: CancellationToken::new(),
            has_authentication: true,
            consumer_filters: Allowed::All,
            max_artifact_size: 1 << 20,
        };
        let address = ([127, 0, 0, 1], 1).into();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build();
        Self {
            requester: Requester { instance, caller: Caller::UNRESTRICTED, address, may_bind: true },
            cluster,
            runtime: runtime.unwrap(),
            _directory: directory,
        }
    }

    fn instance(&self) -> &Instance {
        &self.requester.instance
    }

    /// Makes all further requests as the admin of the tenant `acme`.
    fn act_as_tenant(&mut self) {
        self.requester.caller = Caller { role: Some("acme".into()), is_superuser: false, expires: None };
    }

    /// Commits an edit with its checkpoint.
    fn commit(&self, edit: impl Fn(&mut Proposal) -> PlanResult<()>) -> PlanResult<()> {
        let _runtime = self.runtime.enter();
        make(self.instance(), Intent::Commit, |proposal| edit(proposal).map(|()| ((), ()))).unwrap().map(drop)
    }

    fn try_bind(&self, request: &Value) -> PlanResult<()> {
        let binding = serde_json::from_value::<BindingRequest>(request.clone()).unwrap().into_binding()?;
        self.runtime.block_on(crate::bindings::check(&self.requester, &binding))?;
        let changes = [Change::set(binding)];
        self.commit(|proposal| Ok(proposal.change_bindings(&changes, &[]).map_err(|(_, error)| error)?))
    }

    #[track_caller]
    fn bind(&self, request: &Value) {
        self.try_bind(request).unwrap();
    }
}

fn binding(request: &Value) -> Binding {
    serde_json::from_value::<BindingRequest>(request.clone()).unwrap().into_binding().unwrap()
}

fn cel(expression: &str) -> Value {
    json!({ "class": "weir.Cel", "config": { "expression": expression } })
}

/// Returns a binding of all subscriptions of [`TOPIC`].
fn bound(filter: Value) -> Value {
    json!({ "topic": TOPIC, "filters": Value::Array(vec![filter]) })
}

/// Returns the required binding `pii` of [`TOPIC`].
fn required(filter: Value) -> Value {
    with(bound(filter), "required", "pii")
}

fn redact(rule: Value) -> Value {
    json!({ "class": "weir.Redact", "config": { "fields": Value::Array(vec![rule]) } })
}

/// Returns a required binding that shows only the last characters of a field.
fn mask(path: &str, shown: u32) -> Value {
    required(redact(json!({ "path": path, "action": "keep-last", "count": shown })))
}

fn with(mut object: Value, key: &str, value: impl Into<Value>) -> Value {
    object[key] = value.into();
    object
}

#[track_caller]
fn assert_refused(result: PlanResult<impl Debug>, kind: ErrorKind, fragment: &str) {
    let error = result.expect_err(fragment);
    assert!(
        error.kind == kind && error.reason.contains(fragment),
        "expected {kind:?}, {fragment:?}: {error:?}"
    );
}

/// Asserts that one of the texts has the fragment, or without one that there is no text.
#[track_caller]
fn assert_mentions(texts: &[String], fragment: Option<&str>) {
    match fragment {
        Some(fragment) => {
            assert!(texts.iter().any(|text| text.contains(fragment)), "{fragment:?}: {texts:#?}");
        }
        None => assert!(texts.is_empty(), "{texts:#?}"),
    }
}

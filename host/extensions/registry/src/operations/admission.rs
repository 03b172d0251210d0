//! Admission: the stages through which an artifact passes, whether it is uploaded, dropped into the plugin directory, part of
//! a manifest, or a candidate. They change nothing.
//!
//! | Stage | What is known to hold |
//! | --- | --- |
//! | [`IncomingArtifact`] | Its size, its declared checksums, and the limits of its configuration |
//! | [`Screened`] | Its form and signature, and that its class has room for it. None of its code has run |
//! | [`Loaded`] | It compiles and links, and declares the expected class |
//! | [`Accepted`] | It is of the kind in use, and accepts the configurations |
//!
//! Only its code tells the class of a file, so the room for that is checked once it is loaded.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;

use serde_json::Value;
use tracing::warn;
use weir_runtime::in_shadow_mode;
use weir_text::Reason;
use weir_types::{ClassName, Form, Key, Kind};

use super::checks::{
    check_all_configs, check_class, check_class_config, check_kind, check_not_rolled_back, check_reference,
    check_source, check_tenant_limit, unchanged,
};
use super::draft::Draft;
use crate::config_cache::ConfigResult;
use crate::errors::{RegisterError, RegisterFailure};
use crate::lookup::reading::Reader;
use crate::records::{Origin, VersionRecord};
use crate::source::IncomingArtifact;
use crate::state::State;
use crate::version::Version;

/// What an artifact is admitted for.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// To become active by itself, with the bindings as they are.
    Activation,
    /// To become active with this class configuration. The bindings change in the same commit, so the caller checks them.
    Manifest(Option<&'a Value>),
    /// To run in shadow mode, which an artifact may do even if it was rolled back.
    Shadow,
}

#[derive(Clone, Copy)]
struct Request<'a> {
    state: &'a State,
    incoming: &'a IncomingArtifact,
    purpose: Purpose<'a>,
}

pub(super) struct Screened<'a> {
    request: Request<'a>,
    form: Form,
    /// The declared class, or else the one that its file has had.
    expected: Option<ClassName>,
}

pub(super) struct Loaded<'a> {
    request: Request<'a>,
    form: Form,
    version: Arc<Version>,
}

pub(super) struct Accepted {
    pub key: Key,
    pub record: VersionRecord,
    pub version: Arc<Version>,
    /// The class configuration that it will have.
    pub config: Option<Arc<Value>>,
    /// The version with that configuration.
    pub default: ConfigResult,
}

fn failure(class: Option<&ClassName>) -> impl Fn(RegisterError) -> RegisterFailure {
    move |error| RegisterFailure { class: class.cloned(), sha256: None, error }
}

/// Runs the checks that need no code.
pub(super) fn screen<'a>(
    state: &'a State,
    draft: &Draft,
    incoming: &'a IncomingArtifact,
    purpose: Purpose<'a>,
) -> Result<Screened<'a>, RegisterFailure> {
    let request = Request { state, incoming, purpose };
    let expected = incoming.declared.clone().or_else(|| match &incoming.origin {
        Origin::File(path) => state.lock().files.loaded(path).map(|record| record.class.clone()),
        Origin::Detached(_) | Origin::Upload(_) | Origin::BuiltIn => None,
    });
    let check = || {
        let form = state.loader()?.check_incoming(incoming)?;
        match (&incoming.declared, &expected) {
            (Some(class), _) => request.check_room(draft, class)?,
            // A rolled-back file is not compiled each time it is scanned.
            (None, Some(class)) => request.check_not_rolled_back(class)?,
            (None, None) => {}
        }
        Ok(form)
    };
    let form = check().map_err(failure(expected.as_ref()))?;
    Ok(Screened { request, form, expected })
}

impl<'a> Screened<'a> {
    /// Compiles or test-loads the artifact. Blocks.
    pub(super) fn load(self, draft: &Draft) -> Result<Loaded<'a>, RegisterFailure> {
        let Self { request, form, expected } = self;
        let version = request.open(form, expected.as_ref()).map_err(failure(expected.as_ref()))?;
        match &request.incoming.declared {
            Some(declared) => check_class(&version, declared).map_err(failure(Some(declared)))?,
            None => request.check_room(draft, version.class()).map_err(failure(Some(version.class())))?,
        }
        let key = request.incoming.key(version.class());
        check_lister(&key, &version, request.purpose).map_err(failure(Some(&key.class)))?;
        Ok(Loaded { request, form, version })
    }
}

impl Loaded<'_> {
    pub(super) fn class(&self) -> &ClassName {
        self.version.class()
    }

    /// Checks the version against its uses. Calls into the extension.
    pub(super) fn accept(self) -> Result<Accepted, RegisterFailure> {
        let Self { request, form, version } = self;
        let key = request.incoming.key(version.class());
        let config = request.config_of(&key);
        let default =
            request.check_uses(&key, &version, config.as_deref()).map_err(failure(Some(&key.class)))?;
        Ok(Accepted {
            record: request.incoming.record(version.description(), form),
            key,
            version,
            config,
            default,
        })
    }
}

impl Request<'_> {
    fn config_of(self, key: &Key) -> Option<Arc<Value>> {
        match self.purpose {
            Purpose::Manifest(config) => config.cloned().map(Arc::new),
            Purpose::Activation | Purpose::Shadow => {
                self.incoming.config.clone().or_else(|| self.state.lock().class_config(key))
            }
        }
    }

    /// Checks that a class may get this artifact, whatever its code does.
    fn check_room(self, draft: &Draft, class: &ClassName) -> Result<(), RegisterError> {
        let Self { state, incoming, .. } = self;
        let key = incoming.key(class);
        check_source(state, &state.lock(), &key, &incoming.origin)?;
        if unchanged(state, &key, &incoming.checksums)?.is_none() {
            self.check_not_rolled_back(class)?;
        }
        check_tenant_limit(state, draft, class)
    }

    fn check_not_rolled_back(self, class: &ClassName) -> Result<(), RegisterError> {
        if matches!(self.purpose, Purpose::Shadow) {
            return Ok(());
        }
        let config = self.config_of(&self.incoming.key(class));
        check_not_rolled_back(self.state, class, self.incoming, config.as_deref())
    }

    /// Loads the artifact and writes it to a temporary file, unless an earlier attempt has done so.
    fn open(self, form: Form, expected: Option<&ClassName>) -> Result<Arc<Version>, RegisterError> {
        let IncomingArtifact { bytes, checksums, origin, loading, .. } = self.incoming;
        if let Some(version) = loading.version.get() {
            return Ok(Arc::clone(version));
        }
        let loader = self.state.loader()?;
        let _permit = loader.permits.acquire();
        if let Some(version) = self.already_loaded() {
            return Ok(version);
        }
        thread::scope(|scope| {
            // Write and load concurrently: the write takes about as long as loading cached code.
            let stage = || loader.store.stage(&checksums.sha256, bytes);
            let staging = thread::Builder::new().spawn_scoped(scope, stage);
            let version =
                self.in_its_mode(|| loader.open(bytes, &checksums.sha256, form, origin, expected))?;
            let staged =
                staging.and_then(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
            *loading.staged.lock() = Some(staged.map_err(RegisterError::Store)?);
            Ok(Arc::clone(loading.version.get_or_init(|| Arc::new(version))))
        })
    }

    /// The same artifact may have been activated while this thread waited, or for another group. A candidate shares no code
    /// with the active version.
    fn already_loaded(self) -> Option<Arc<Version>> {
        let class = self.incoming.declared.as_ref().filter(|_| !matches!(self.purpose, Purpose::Shadow))?;
        let (key, sha256) = (self.incoming.key(class), &self.incoming.checksums.sha256);
        let active = self.state.classes.get(&key).filter(|entry| {
            entry.sha256() == *sha256 && entry.is_configured() && entry.registration.active.is_upload()
        });
        let loaded = active.and_then(|entry| entry.opened.clone().ok());
        loaded.or_else(|| self.state.classes.load().already_loaded(&key, sha256))
    }

    fn in_its_mode<T>(self, call: impl FnOnce() -> T) -> T {
        if matches!(self.purpose, Purpose::Shadow) { in_shadow_mode(call) } else { call() }
    }

    fn check_uses(
        self,
        key: &Key,
        version: &Version,
        config: Option<&Value>,
    ) -> Result<ConfigResult, RegisterError> {
        let Self { state, incoming, purpose } = self;
        let class = &key.class;
        check_reference(state, version)?;
        state.classes.load().check_group_limits(key, &incoming.checksums)?;
        let kinds = match purpose {
            _ if !key.is_installed() => [Some(Kind::Filter), None],
            Purpose::Shadow => [state.used_as(class), state.kind_of_step(class).or(Some(Kind::Filter))],
            Purpose::Activation | Purpose::Manifest(_) => [state.kind_to_replace(version), None],
        };
        kinds.into_iter().flatten().try_for_each(|kind| check_kind(version, kind))?;
        if matches!(purpose, Purpose::Manifest(_)) {
            return check_class_config(version, config);
        }
        let default = match (self.in_its_mode(|| check_all_configs(state, key, version, config)), purpose) {
            (Err(RegisterError::BindingConfigRejected(_, _, rejection)), Purpose::Activation)
                if incoming.force =>
            {
                warn!(class = %key, reason = &*rejection.reason, "extension is activated by force but rejects the configuration of a binding");
                check_class_config(version, config)?
            }
            (checked, _) => checked?,
        };
        if !key.is_installed() {
            // A group's registration cannot be configured later.
            let configured = default
                .clone()
                .map_err(|rejection| RegisterError::ConfigRejected(class.clone(), rejection))?;
            configured
                .check_reader(&Reader::Consumer)
                .map_err(|error| RegisterError::Rejected(Reason::of(&error)))?;
        }
        Ok(default)
    }
}

/// Refuses a class that is only a lister where it could never run.
fn check_lister(key: &Key, version: &Version, purpose: Purpose<'_>) -> Result<(), RegisterError> {
    let (class, kinds) = (&key.class, &version.description().kinds);
    let obstacle = match purpose {
        _ if !key.is_installed() || kinds.iter().any(|kind| *kind != Kind::Lister) => return Ok(()),
        _ if class.tenant().is_some() => "a lister cannot belong to a tenant, because it serves all clients",
        Purpose::Shadow => {
            "a lister cannot have a candidate or be replayed, because listings cannot be compared message by message"
        }
        Purpose::Activation | Purpose::Manifest(_) => return Ok(()),
    };
    Err(RegisterError::Rejected(format!("this version of {class} is a lister, and {obstacle}").into()))
}

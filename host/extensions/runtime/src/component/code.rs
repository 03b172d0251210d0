//! The code of a loaded component: instantiation, and replacement by optimized code while the component is in
//! use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tracing::warn;
use wasmtime::Store;
use wasmtime::component::{Component, InstancePre};
use weir_text::{Reason, reason};
use weir_types::{CallFailure, CallFailureKind, Field};

use super::deadline::Ticker;
use super::imports;
use super::instance_state::InstanceState;
use super::limits::Limiter;
use super::shared_memory::{MemoryAccount, Reservation};
use super::spare_time::{Loops, SpareTime};
use super::tracing_run::Purpose;
use super::{DESCRIBE_TIMEOUT, Exports, Guest, Runtime, Tier, failure, limits};
use crate::artifact::calls::returned_error;
use crate::artifact::{CompilerInfo, ComponentCost, Description, parse_fields};
use crate::guest_log::LogSource;
use crate::limits::Limits;

/// The active code of a loaded component, shared by its instances.
pub(crate) struct ComponentCode {
    linked: ArcSwap<LinkedComponent>,
    pub(crate) settings: InstanceSettings,
    /// The reason why the Winch code will not be replaced.
    tier_up_error: Mutex<Option<String>>,
}

/// What the instances of a component share, whichever compiler produced their code.
pub(crate) struct InstanceSettings {
    pub(super) limits: Limits,
    pub(crate) cost: Arc<ComponentCost>,
    pub(super) account: MemoryAccount,
    /// Identifies the instances in the guest log.
    pub(super) log_source: LogSource,
    /// Keeps the ticker running.
    _ticker: Arc<Ticker>,
}

/// A component with all imports resolved.
pub(super) struct LinkedComponent {
    pub(super) pre: InstancePre<InstanceState>,
    pub(super) exports: Exports,
    pub(super) tier: Tier,
    /// Set when optimized code is available. Checked once per call.
    pub(super) superseded: AtomicBool,
    /// What was too slow for one compiler's code may pass with the other's.
    pub(super) loops: Loops,
    /// The code and the initial memories, which are in an in-memory file.
    pub(super) _image: Reservation,
}

/// The code and configuration of an instance, from which it can be recreated.
pub(super) struct InstanceSource {
    pub(super) code: Arc<ComponentCode>,
    pub(super) linked: Arc<LinkedComponent>,
    pub(super) config: Arc<str>,
    /// Set if instantiating the optimized code failed. The existing instance then stays in use.
    pub(super) tier_up_failed: bool,
}

impl InstanceSettings {
    pub(super) fn new(runtime: &Runtime, limits: Limits, tenant: Option<&str>) -> Self {
        Self {
            limits,
            cost: Arc::default(),
            account: runtime.memory.account(tenant),
            log_source: LogSource::unknown().owned_by(tenant),
            _ticker: runtime.ticker.clone(),
        }
    }
}

impl ComponentCode {
    pub(super) fn new(linked: LinkedComponent, settings: InstanceSettings) -> Self {
        Self { linked: ArcSwap::from_pointee(linked), settings, tier_up_error: Mutex::default() }
    }

    pub(crate) fn class(&self) -> &str {
        &self.settings.log_source.class
    }

    /// Activates other code compiled from the same artifact. Instances switch to it on their next call.
    ///
    /// # Errors
    /// Fails if the new code does not describe itself like the previous code.
    pub(crate) fn replace(&self, component: &Component) -> Result<(), String> {
        let linked = LinkedComponent::new(component, Tier::Cranelift, &self.settings)
            .map_err(|reason| reason.to_string())?;
        let class = linked.describe(&self.settings).map_err(|reason| reason.to_string())?.class;
        if class.as_str() != self.settings.log_source.declared_class() {
            return Err(format!("the recompiled component declares a different class, {class}"));
        }
        self.linked.swap(Arc::new(linked)).superseded.store(true, Ordering::Release);
        Ok(())
    }

    /// Records why no optimized code will follow.
    pub(crate) fn abandon_tier_up(&self, reason: String) {
        *self.tier_up_error.lock() = Some(reason);
    }

    pub(super) fn compiled_by(&self) -> CompilerInfo {
        let tier = self.linked.load_full().tier;
        let note = match (tier, &*self.tier_up_error.lock()) {
            (Tier::Cranelift, _) => None,
            (Tier::Winch, None) => Some("faster code is being compiled".to_owned()),
            (Tier::Winch, Some(reason)) => Some(format!("it cannot be optimized: {reason}")),
        };
        CompilerInfo { compiler: tier.as_str(), note }
    }

    /// Creates and configures an instance. Also returns the fields that it will read.
    pub(super) fn configured(
        self: &Arc<Self>,
        config: &str,
        purpose: Purpose,
    ) -> Result<(Guest, InstanceSource, Vec<Field>), CallFailure> {
        let linked = self.linked.load_full();
        let mut guest = linked.instantiate(&self.settings, purpose)?;
        let configure =
            guest.function::<(String,), (Result<String, String>,)>(&linked.exports.configure, "configure")?;
        let timeout = self.settings.limits.creation_timeout();
        let (response,) = guest.call(&configure, (config.to_owned(),), timeout).map_err(|mut failure| {
            if failure.kind == CallFailureKind::Deadline {
                failure.reason = format!(
                    "creating an instance took longer than {timeout:?}; do less at startup, or set \
                     extensions.CLASS.deadline above that"
                )
                .into();
            }
            failure
        })?;
        let used = guest.store.data().time_budget.used();
        guest.spare = SpareTime::new(self.settings.limits.initialization.saturating_sub(used));
        let response = response.map_err(|reason| returned_error(&reason));
        if let Some(denial) = guest.denial() {
            return Err(failure::after_denial(denial, response.err(), false));
        }
        let fields = parse_fields(&response?)?;
        let source =
            InstanceSource { code: self.clone(), linked, config: config.into(), tier_up_failed: false };
        Ok((guest, source, fields))
    }
}

impl InstanceSource {
    /// Returns whether the instance should switch to optimized code before its next call.
    #[inline]
    pub(super) fn is_superseded(&self) -> bool {
        self.linked.superseded.load(Ordering::Relaxed) && !self.tier_up_failed
    }

    /// Creates a replacement instance from the optimized code. A failure is logged and not retried.
    #[cold]
    pub(super) fn tier_up<T>(
        &mut self,
        make: impl FnOnce(&Arc<ComponentCode>, &str) -> Result<T, CallFailure>,
    ) -> Option<T> {
        let made = make(&self.code, &self.config);
        if let Err(failure) = &made {
            warn!(class = self.code.class(), %failure, "cannot instantiate the Cranelift code; the instance continues with Winch code");
            self.tier_up_failed = true;
        }
        made.ok()
    }
}

impl LinkedComponent {
    pub(super) fn new(
        component: &Component,
        tier: Tier,
        settings: &InstanceSettings,
    ) -> Result<Self, Reason> {
        let InstanceSettings { limits, account, .. } = settings;
        let exports = Exports::find(component)?;
        limits::check(component, limits)?;
        let pre = imports::link(component, limits.grants)?;
        let range = component.image_range();
        let bytes = range.end.addr() - range.start.addr();
        let image = account.reserve(bytes).map_err(|reason| {
            reason!("the component's {bytes} bytes of compiled code do not fit: {reason}")
        })?;
        Ok(Self {
            pre,
            exports,
            tier,
            superseded: AtomicBool::new(false),
            loops: Loops::default(),
            _image: image,
        })
    }

    fn instantiate(&self, settings: &InstanceSettings, purpose: Purpose) -> Result<Guest, CallFailure> {
        let InstanceSettings { limits, cost, account, log_source, .. } = settings;
        let limiter = Limiter::new(limits.memory, account.clone(), Arc::clone(cost));
        let mut store =
            Store::new(self.pre.engine(), InstanceState::new(log_source.clone(), limiter, purpose));
        store.limiter(|state| &mut state.limiter);
        store.set_hostcall_fuel(limits::MAX_HOST_CALL_BYTES);
        store.set_max_component_handles(limits::MAX_HANDLES);
        // Instantiation runs the guest's start functions.
        store.epoch_deadline_callback(|mut store| Ok(store.data_mut().time_budget.poll()));
        InstanceState::begin_call(&mut store, limits.creation_timeout());
        let instance =
            self.pre.instantiate(&mut store).map_err(|error| failure::classify(&error, store.data_mut()))?;
        store.data_mut().end_of_call();
        let guest = Guest { store, instance, spare: SpareTime::default(), first_failure: None };
        match guest.denial() {
            Some(denial) => Err(failure::after_denial(denial, None, false)),
            None => Ok(guest),
        }
    }

    pub(super) fn describe(&self, settings: &InstanceSettings) -> Result<Description, Reason> {
        let failure = |CallFailure { kind, reason, .. }| match kind {
            CallFailureKind::Deadline => {
                reason!("describe did not return within {} s", DESCRIBE_TIMEOUT.as_secs())
            }
            kind => reason!("describe failed ({kind}): {reason}"),
        };
        let remedy = match rustix::process::getrlimit(rustix::process::Resource::As).current {
            Some(_) => {
                "; each instance reserves 4 GiB of virtual memory, so remove the limit on that (ulimit -v, LimitAS)"
            }
            None => "",
        };
        let mut guest = self.instantiate(settings, Purpose::Evaluation).map_err(
            |CallFailure { kind, reason, .. }| {
                reason!("cannot instantiate the component ({kind}): {reason}{remedy}")
            },
        )?;
        let describe =
            guest.function::<(), (String,)>(&self.exports.describe, "describe").map_err(failure)?;
        let (json,) = guest.call(&describe, (), DESCRIBE_TIMEOUT).map_err(failure)?;
        Ok(Description::parse(&json)?)
    }
}

//! The code of a loaded component: instantiation, and replacement by optimized code while the component is in
//! use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tracing::warn;
use wasmtime::component::{Component, InstancePre};
use wasmtime::{Engine, Store};
use weir_types::{CallFailure, CallFailureKind, Field};

use super::deadline::Ticker;
use super::imports;
use super::instance_state::InstanceState;
use super::limits::Limiter;
use super::{CONFIGURE_TIMEOUT, DESCRIBE_TIMEOUT, Exports, Guest, Tier, classify_failure, limits};
use crate::artifact::{CompilerInfo, ComponentCost, Description, OpenError, parse_fields};
use crate::guest_log::LogSource;
use crate::limits::Limits;

/// The active code of a loaded component, shared by its instances.
pub(crate) struct ComponentCode {
    linked: ArcSwap<LinkedComponent>,
    cost: Arc<ComponentCost>,
    log_source: LogSource,
    limits: Limits,
    /// The reason why the Winch code will not be replaced.
    tier_up_error: Mutex<Option<String>>,
}

/// A component with all imports resolved, and the resources that its instances need.
pub(super) struct LinkedComponent {
    pub(super) pre: InstancePre<InstanceState>,
    pub(super) cost: Arc<ComponentCost>,
    pub(super) ticker: Arc<Ticker>,
    pub(super) exports: Exports,
    /// Identifies the instances in the guest log.
    pub(super) log_source: LogSource,
    pub(super) tier: Tier,
    /// Set when optimized code is available. Checked once per call.
    pub(super) superseded: AtomicBool,
}

/// The code and configuration of an instance, from which it can be recreated.
#[derive(Clone)]
pub(super) struct InstanceSource {
    pub(super) code: Arc<ComponentCode>,
    pub(super) linked: Arc<LinkedComponent>,
    pub(super) config: Arc<str>,
    /// Set if instantiating the optimized code failed. The existing instance then stays in use.
    pub(super) tier_up_failed: bool,
}

impl ComponentCode {
    pub(super) fn new(linked: LinkedComponent, limits: Limits) -> Self {
        let (log_source, cost) = (linked.log_source.clone(), Arc::clone(&linked.cost));
        Self {
            linked: ArcSwap::from_pointee(linked),
            cost,
            log_source,
            limits,
            tier_up_error: Mutex::default(),
        }
    }

    /// Returns the resource use, summed over both tiers.
    pub(crate) fn cost(&self) -> &Arc<ComponentCost> {
        &self.cost
    }

    /// Returns the class name.
    pub(crate) fn class(&self) -> &str {
        &self.log_source.class
    }

    pub(super) fn limits(&self) -> Limits {
        self.limits
    }

    pub(super) fn linked(&self) -> Arc<LinkedComponent> {
        self.linked.load_full()
    }

    /// Activates other code compiled from the same artifact. Instances switch to it on their next call.
    ///
    /// # Errors
    /// Fails if the new code does not describe itself like the previous code.
    pub(crate) fn replace(&self, component: &Component) -> Result<(), OpenError> {
        let previous = self.linked();
        let (ticker, log_source, cost) =
            (previous.ticker.clone(), self.log_source.clone(), self.cost.clone());
        let linked =
            LinkedComponent::new(component, Tier::Cranelift, ticker, &self.limits, log_source, cost)?;
        let description = linked.describe(&self.limits)?;
        if description.class.as_str() != self.class() {
            return Err(OpenError::Rejected(format!(
                "the recompiled component declares a different class, {}",
                description.class
            )));
        }
        self.linked.store(Arc::new(linked));
        previous.superseded.store(true, Ordering::Release);
        Ok(())
    }

    /// Records why no optimized code will follow.
    pub(crate) fn abandon_tier_up(&self, reason: String) {
        *self.tier_up_error.lock() = Some(reason);
    }

    pub(super) fn compiled_by(&self) -> CompilerInfo {
        let tier = self.linked().tier;
        let note = match (tier, &*self.tier_up_error.lock()) {
            (Tier::Cranelift, _) => None,
            (Tier::Winch, None) => Some("compiling with Cranelift".to_owned()),
            (Tier::Winch, Some(reason)) => Some(format!("Cranelift code is unavailable: {reason}")),
        };
        CompilerInfo { compiler: tier.as_str(), note }
    }

    /// Creates and configures an instance. Also returns the fields that it will read.
    pub(super) fn configured(
        self: &Arc<Self>,
        config: &str,
    ) -> Result<(Guest, InstanceSource, Vec<Field>), CallFailure> {
        let linked = self.linked();
        let mut guest = linked.instantiate(&self.limits)?;
        let configure =
            guest.function::<(String,), (Result<String, String>,)>(&linked.exports.configure, "configure")?;
        let deadline = CONFIGURE_TIMEOUT.max(self.limits.deadline);
        match guest.call(&configure, (config.to_owned(),), deadline)?.0 {
            Ok(json) => {
                let source = InstanceSource {
                    code: self.clone(),
                    linked,
                    config: config.into(),
                    tier_up_failed: false,
                };
                Ok((guest, source, parse_fields(&json)?))
            }
            Err(reason) => Err(CallFailure::new(CallFailureKind::Error, super::truncate_reason(&reason))),
        }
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
        match make(&self.code, &self.config) {
            Ok(instance) => Some(instance),
            Err(failure) => {
                warn!(class = self.code.class(), %failure, "cannot instantiate the Cranelift code; the instance continues with Winch code");
                self.tier_up_failed = true;
                None
            }
        }
    }
}

impl LinkedComponent {
    /// Resolves the imports of a component.
    ///
    /// # Errors
    /// Fails if its imports or exports do not match the contract, or its initial size exceeds the limits.
    pub(super) fn new(
        component: &Component,
        tier: Tier,
        ticker: Arc<Ticker>,
        limits: &Limits,
        log_source: LogSource,
        cost: Arc<ComponentCost>,
    ) -> Result<Self, OpenError> {
        let engine: &Engine = component.engine();
        let exports = Exports::find(engine, component)?;
        limits::check(component, limits)?;
        let pre = imports::link(engine, component, limits.grants)?;
        Ok(Self { pre, cost, ticker, exports, log_source, tier, superseded: AtomicBool::new(false) })
    }

    fn instantiate(&self, limits: &Limits) -> Result<Guest, CallFailure> {
        let limiter = Limiter::new(limits.memory, Arc::clone(&self.cost));
        let mut store = Store::new(self.pre.engine(), InstanceState::new(self.log_source.clone(), limiter));
        store.limiter(|state| &mut state.limiter);
        store.set_hostcall_fuel(limits::MAX_HOST_CALL_BYTES);
        store.set_max_component_handles(limits::MAX_HANDLES);
        // Instantiation runs the guest's start functions.
        store.epoch_deadline_callback(|mut store| Ok(store.data_mut().time_budget.poll()));
        InstanceState::begin_call(&mut store, CONFIGURE_TIMEOUT.max(limits.deadline));
        match self.pre.instantiate(&mut store) {
            Ok(instance) => {
                store.data_mut().end_of_call();
                Ok(Guest { store, instance, first_failure: None })
            }
            Err(error) => Err(classify_failure(&error, store.data_mut())),
        }
    }

    pub(super) fn describe(&self, limits: &Limits) -> Result<Description, OpenError> {
        let failure = |failure: CallFailure| {
            OpenError::Rejected(match failure.kind {
                CallFailureKind::Deadline => {
                    format!("describe did not return within {} s", DESCRIBE_TIMEOUT.as_secs())
                }
                kind => format!("describe failed ({kind}): {}", failure.reason),
            })
        };
        let mut guest = self.instantiate(limits).map_err(|error| {
            OpenError::Rejected(format!(
                "cannot instantiate the component ({}): {}",
                error.kind, error.reason
            ))
        })?;
        let describe =
            guest.function::<(), (String,)>(&self.exports.describe, "describe").map_err(failure)?;
        let (json,) = guest.call(&describe, (), DESCRIBE_TIMEOUT).map_err(failure)?;
        Description::parse(&json)
    }
}

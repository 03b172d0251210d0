//! The code of a loaded component: instantiation, and replacement by optimized code while the component is in
//! use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tracing::warn;
use wasmtime::component::{Component, InstancePre};
use wasmtime::{Engine, Store};

use super::imports::{self, State};
use super::limits::Limiter;
use super::ticker::{Allowance, Ticker};
use super::{CONFIGURE_DEADLINE, DESCRIBE_DEADLINE, Exports, Guest, Tier, explain, limits};
use crate::artifact::{CompiledBy, Cost, Description, Limits, OpenError, fields_of};
use crate::filter::{Broke, BrokeKind};
use crate::message::Field;
use crate::said::Speaker;

/// The active code of a loaded component, shared by its instances.
pub(crate) struct Code {
    linked: ArcSwap<Linked>,
    cost: Arc<Cost>,
    speaker: Speaker,
    limits: Limits,
    /// The reason why the Winch code will not be replaced.
    stays: Mutex<Option<String>>,
}

/// A component with all imports resolved, and the resources that its instances need.
pub(super) struct Linked {
    pub(super) pre: InstancePre<State>,
    pub(super) cost: Arc<Cost>,
    pub(super) ticker: Arc<Ticker>,
    pub(super) exports: Exports,
    /// Identifies the instances in the guest log.
    pub(super) speaker: Speaker,
    pub(super) tier: Tier,
    /// Set when optimized code is available. Checked once per call.
    pub(super) superseded: AtomicBool,
}

/// The code and configuration of an instance, from which it can be recreated.
#[derive(Clone)]
pub(super) struct Origin {
    pub(super) code: Arc<Code>,
    pub(super) linked: Arc<Linked>,
    pub(super) config: Arc<str>,
    /// Set if instantiating the optimized code failed. The existing instance then stays in use.
    pub(super) settled: bool,
}

impl Code {
    pub(super) fn new(linked: Linked, limits: Limits) -> Self {
        let (speaker, cost) = (linked.speaker.clone(), Arc::clone(&linked.cost));
        Self { linked: ArcSwap::from_pointee(linked), cost, speaker, limits, stays: Mutex::default() }
    }

    /// Returns the resource use, summed over both tiers.
    pub(crate) fn cost(&self) -> &Arc<Cost> {
        &self.cost
    }

    /// Returns the class name.
    pub(crate) fn class(&self) -> &str {
        &self.speaker.class
    }

    pub(super) fn limits(&self) -> Limits {
        self.limits
    }

    pub(super) fn linked(&self) -> Arc<Linked> {
        self.linked.load_full()
    }

    /// Activates other code compiled from the same artifact. Instances switch to it on their next call.
    ///
    /// # Errors
    /// Fails if the new code does not describe itself like the previous code.
    pub(crate) fn replace(&self, component: &Component) -> Result<(), OpenError> {
        let before = self.linked();
        let (ticker, speaker, cost) = (before.ticker.clone(), self.speaker.clone(), self.cost.clone());
        let linked = Linked::new(component, Tier::Cranelift, ticker, &self.limits, speaker, cost)?;
        let described = linked.describe(&self.limits)?;
        if described.class.as_str() != self.class() {
            return Err(OpenError(format!(
                "the recompiled component declares a different class, {}",
                described.class
            )));
        }
        self.linked.store(Arc::new(linked));
        before.superseded.store(true, Ordering::Release);
        Ok(())
    }

    /// Records why no optimized code will follow.
    pub(crate) fn abandon_tier_up(&self, reason: String) {
        *self.stays.lock() = Some(reason);
    }

    pub(super) fn compiled_by(&self) -> CompiledBy {
        let tier = self.linked().tier;
        let note = match (tier, &*self.stays.lock()) {
            (Tier::Cranelift, _) => None,
            (Tier::Winch, None) => Some("compiling with Cranelift".to_owned()),
            (Tier::Winch, Some(reason)) => Some(format!("Cranelift code is unavailable: {reason}")),
        };
        CompiledBy { by: tier.as_str(), note }
    }

    /// Creates and configures an instance. Also returns the fields that it will read.
    pub(super) fn configured(self: &Arc<Self>, config: &str) -> Result<(Guest, Origin, Vec<Field>), Broke> {
        let linked = self.linked();
        let mut guest = linked.instantiate(&self.limits)?;
        let configure =
            guest.function::<(String,), (Result<String, String>,)>(&linked.exports.configure, "configure")?;
        let deadline = CONFIGURE_DEADLINE.max(self.limits.deadline);
        match guest.call(&configure, (config.to_owned(),), deadline)?.0 {
            Ok(json) => {
                let origin = Origin { code: self.clone(), linked, config: config.into(), settled: false };
                Ok((guest, origin, fields_of(&json)?))
            }
            Err(reason) => Err(Broke { kind: BrokeKind::Error, reason: super::cut(&reason) }),
        }
    }
}

impl Origin {
    /// Returns whether the instance should switch to optimized code before its next call.
    #[inline]
    pub(super) fn is_superseded(&self) -> bool {
        self.linked.superseded.load(Ordering::Relaxed) && !self.settled
    }

    /// Creates a replacement instance from the optimized code. A failure is logged and not retried.
    #[cold]
    pub(super) fn better<T>(&mut self, make: impl FnOnce(&Arc<Code>, &str) -> Result<T, Broke>) -> Option<T> {
        match make(&self.code, &self.config) {
            Ok(instance) => Some(instance),
            Err(broke) => {
                warn!(class = self.code.class(), %broke, "cannot instantiate the Cranelift code; the instance continues with Winch code");
                self.settled = true;
                None
            }
        }
    }
}

impl Linked {
    /// Resolves the imports of a component.
    ///
    /// # Errors
    /// Fails if its imports or exports do not match the contract, or its initial size exceeds the limits.
    pub(super) fn new(
        component: &Component,
        tier: Tier,
        ticker: Arc<Ticker>,
        limits: &Limits,
        speaker: Speaker,
        cost: Arc<Cost>,
    ) -> Result<Self, OpenError> {
        let engine: &Engine = component.engine();
        let exports = Exports::find(engine, component)?;
        limits::check(component, limits)?;
        let pre = imports::link(engine, component, limits.grants)?;
        Ok(Self { pre, cost, ticker, exports, speaker, tier, superseded: AtomicBool::new(false) })
    }

    fn instantiate(&self, limits: &Limits) -> Result<Guest, Broke> {
        let limiter = Limiter::new(limits.memory, Arc::clone(&self.cost));
        let mut store = Store::new(self.pre.engine(), State::new(self.speaker.clone(), limiter));
        store.limiter(|state| &mut state.limiter);
        store.set_hostcall_fuel(limits::HOST_CALL_BYTES);
        store.set_max_component_handles(limits::HANDLES);
        // Instantiation runs the guest's start functions.
        Allowance::watch(&mut store);
        Allowance::begin(&mut store, CONFIGURE_DEADLINE.max(limits.deadline));
        match self.pre.instantiate(&mut store) {
            Ok(instance) => {
                store.data_mut().end_of_call();
                Ok(Guest { store, instance, broken: None })
            }
            Err(error) => Err(explain(&error, store.data_mut())),
        }
    }

    pub(super) fn describe(&self, limits: &Limits) -> Result<Description, OpenError> {
        let broke = |broke: Broke| {
            OpenError(match broke.kind {
                BrokeKind::Deadline => {
                    format!("describe did not return within {} s", DESCRIBE_DEADLINE.as_secs())
                }
                kind => format!("describe failed ({kind}): {}", broke.reason),
            })
        };
        let mut guest = self.instantiate(limits).map_err(|error| {
            OpenError(format!("cannot instantiate the component ({}): {}", error.kind, error.reason))
        })?;
        let describe = guest.function::<(), (String,)>(&self.exports.describe, "describe").map_err(broke)?;
        let (json,) = guest.call(&describe, (), DESCRIBE_DEADLINE).map_err(broke)?;
        Description::parse(&json)
    }
}

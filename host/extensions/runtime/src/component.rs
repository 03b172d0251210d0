//! WebAssembly component runtime, with resource limits and call deadlines.
//!
//! Bottom-up: `shared_memory`, `limits` and `deadline` bound an instance, and `instance_state` holds its
//! host-side state. `clocks`, `topic_sets` and `imports` define the host functions, and `code` creates instances.
//! `columns` encodes a batch and `verdicts` decodes the response. `failure` and `backtrace` explain a failed
//! call, and `tracing_run` finds a loop in Python. `spare_time` lets calls overrun their deadlines. `filter` and
//! `lister` implement the traits.

use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use wasmtime::component::{
    Component, ComponentExportIndex, ComponentNamedList, Instance, Lift, Lower, TypedFunc,
};
use wasmtime::{Config, Engine, OptLevel, Store, Strategy};
use weir_text::{Reason, reason};
use weir_types::{CallFailure, Field, Kind, MessageFilter, MessageTransform, TopicLister};

use crate::artifact::calls::invalid_response;
use crate::artifact::{CompilerInfo, ComponentCost, ConfigureError, Description, LoadedArtifact};
use crate::guest_log::{LogSource, truncate_reason};
use crate::limits::{Limits, SharedLimits};

mod backtrace;
pub(crate) mod clocks;
mod code;
mod columns;
mod deadline;
mod failure;
mod filter;
mod imports;
mod instance_state;
mod limits;
mod lister;
mod shared_memory;
mod spare_time;
mod topic_sets;
mod tracing_run;
mod verdicts;

#[cfg(test)]
pub(crate) mod fuzzing;
#[cfg(test)]
mod tests;

pub(crate) use code::ComponentCode;
use code::{InstanceSettings, InstanceSource, LinkedComponent};
use deadline::Ticker;
use instance_state::InstanceState;
use shared_memory::SharedMemory;
use spare_time::{SpareTime, Suspicion};
use tracing_run::Purpose;

/// Time limit for `describe`, which only returns a constant.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The compiler that produced a component's code. Each tier's code runs only in its own engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// Single-pass compiler: fast compilation, slower code.
    Winch,
    /// Optimizing compiler.
    Cranelift,
}

impl Tier {
    /// Returns the name shown in extension listings.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Winch => "winch",
            Self::Cranelift => "cranelift",
        }
    }
}

/// The wasmtime engines of this process and the ticker that enforces call deadlines.
pub(crate) struct Runtime {
    /// `None` unless tiered compilation is on.
    winch: Option<Engine>,
    pub(crate) cranelift: Engine,
    ticker: Arc<Ticker>,
    memory: SharedMemory,
}

impl Runtime {
    #[cfg(test)]
    pub(crate) fn new(tiered_compilation: bool) -> Self {
        Self::with_limits(tiered_compilation, SharedLimits::default())
    }

    /// Starts the engines and the ticker. Winch is used only on x86-64, where wasmtime supports it fully.
    pub(crate) fn with_limits(tiered_compilation: bool, limits: SharedLimits) -> Self {
        let use_winch = tiered_compilation && cfg!(target_arch = "x86_64");
        let winch = use_winch.then(|| Self::compiling_engine(Tier::Winch).ok()).flatten();
        let cranelift = Self::compiling_engine(Tier::Cranelift)
            .expect("the engine settings are valid on every supported platform");
        // Each engine has its own epoch.
        let ticker = Arc::new(Ticker::start(winch.iter().chain([&cranelift]).cloned().collect()));
        Self { winch, cranelift, ticker, memory: SharedMemory::new(limits) }
    }

    /// Creates an engine without a ticker, which is suitable only for compiling.
    pub(crate) fn compiling_engine(tier: Tier) -> wasmtime::Result<Engine> {
        let mut config = Config::new();
        config
            .strategy(match tier {
                Tier::Winch => Strategy::Winch,
                Tier::Cranelift => Strategy::Cranelift,
            })
            // Use one core, so that a component that is expensive to compile cannot occupy the others.
            .parallel_compilation(false)
            // Extensions use no async tasks. Disabling their bookkeeping cuts a call from 341 ns to 109 ns.
            .concurrency_support(false)
            .epoch_interruption(true)
            // The stack is walked only after a trap.
            .wasm_backtrace_max_frames(Some(backtrace::CAPTURED_FRAMES))
            // Only the offsets in backtraces need the address map, and they are not shown.
            .generate_address_map(false);
        if tier == Tier::Winch {
            // Cranelift still compiles a trampoline for each exported function, and an interpreter has thousands.
            config.cranelift_opt_level(OptLevel::None);
        }
        Engine::new(&config)
    }

    /// Returns the engine for `tier`, if that compiler is in use.
    pub(crate) fn engine(&self, tier: Tier) -> Option<&Engine> {
        match tier {
            Tier::Winch => self.winch.as_ref(),
            Tier::Cranelift => Some(&self.cranelift),
        }
    }
}

/// A loaded component from which instances are created. Shared by all workers.
pub(crate) struct LoadedComponent {
    description: Description,
    /// Names the imports that trap.
    pub(crate) note: Option<String>,
    pub(crate) code: Arc<ComponentCode>,
}

/// Export indices of the contract's functions.
#[derive(Clone)]
struct Exports {
    describe: ComponentExportIndex,
    configure: ComponentExportIndex,
    judge: Option<ComponentExportIndex>,
    apply: Option<ComponentExportIndex>,
    answer: Option<ComponentExportIndex>,
}

impl LoadedComponent {
    /// Links a component compiled by `tier` and reads its description.
    ///
    /// # Errors
    /// Fails if its imports or exports do not match the contract, its initial size exceeds the limits, or
    /// `describe` fails.
    pub(crate) fn open(
        runtime: &Runtime,
        component: &Component,
        tier: Tier,
        limits: Limits,
        tenant: Option<&str>,
        sha256: &str,
    ) -> Result<Self, Reason> {
        let mut settings = InstanceSettings::new(runtime, limits, tenant);
        let linked = LinkedComponent::new(component, tier, &settings)?;
        let description = linked.describe(&settings)?;
        settings.log_source = LogSource::new(description.class.as_str(), &description.version)
            .with_digest(sha256)
            .owned_by(tenant);
        let Exports { judge, apply, answer, .. } = &linked.exports;
        for (kind, export, name) in [
            (Kind::Filter, judge, imports::FILTER),
            (Kind::Lister, answer, imports::LISTER),
            (Kind::Transform, apply, imports::TRANSFORM),
        ] {
            if description.kinds.contains(&kind) && export.is_none() {
                return Err(reason!(
                    "{} declares itself a {kind} but does not export {name}",
                    description.class
                ));
            }
        }
        let note = imports::describe_trapping(component);
        Ok(Self { description, note, code: Arc::new(ComponentCode::new(linked, settings)) })
    }
}

impl LoadedArtifact for LoadedComponent {
    fn description(&self) -> &Description {
        &self.description
    }

    fn compiled_by(&self) -> Option<CompilerInfo> {
        Some(self.code.compiled_by())
    }

    fn cost(&self) -> Arc<ComponentCost> {
        Arc::clone(&self.code.settings.cost)
    }

    fn notes(&self) -> Vec<String> {
        Vec::from_iter(self.note.clone())
    }

    fn is_component(&self) -> bool {
        true
    }

    fn configure(&self, config: &str) -> Result<Vec<Field>, ConfigureError> {
        let (_, _, fields) = self.code.configured(config, Purpose::Evaluation)?;
        Ok(fields)
    }

    fn filter(&self, config: &str, fields: &Arc<[Field]>) -> Result<Box<dyn MessageFilter>, CallFailure> {
        Ok(Box::new(filter::Evictable::new(&self.code, Kind::Filter, config, fields)?))
    }

    fn transform(
        &self,
        config: &str,
        fields: &Arc<[Field]>,
    ) -> Result<Box<dyn MessageTransform>, CallFailure> {
        Ok(Box::new(filter::Evictable::new(&self.code, Kind::Transform, config, fields)?))
    }

    fn lister(&self, config: &str) -> Result<Box<dyn TopicLister>, CallFailure> {
        Ok(Box::new(lister::ComponentLister::new(&self.code, config)?))
    }
}

impl Exports {
    fn find(component: &Component) -> Result<Self, String> {
        let find = |interface: &str, function: &str| {
            let interface = component.get_export_index(None, interface)?;
            component.get_export_index(Some(&interface), function)
        };
        let judge = find(imports::FILTER, "judge");
        let apply = find(imports::TRANSFORM, "apply");
        let answer = find(imports::LISTER, "answer");
        match (find(imports::META, "describe"), find(imports::META, "configure")) {
            (Some(describe), Some(configure)) if judge.is_some() || apply.is_some() || answer.is_some() => {
                Ok(Self { describe, configure, judge, apply, answer })
            }
            _ => Err(imports::wrong_world(component)),
        }
    }
}

/// A component instance and its store. Owned by one worker.
struct Guest {
    store: Store<InstanceState>,
    instance: Instance,
    spare: SpareTime,
    /// The first failure. A trapped instance rejects all later calls, and the state of an interrupted one
    /// cannot be trusted.
    first_failure: Option<CallFailure>,
}

impl Guest {
    fn function<P, R>(
        &mut self,
        export: &ComponentExportIndex,
        name: &str,
    ) -> Result<TypedFunc<P, R>, CallFailure>
    where
        P: ComponentNamedList + Lower,
        R: ComponentNamedList + Lift,
    {
        self.instance.get_typed_func(&mut self.store, export).map_err(|error| {
            let reason =
                format!("the type of the exported function {name} does not match the contract: {error:#}");
            invalid_response(truncate_reason(&reason))
        })
    }

    /// Returns why the latest call was denied memory, if the guest could notice that. Its result then does not count, and
    /// the instance must be replaced.
    ///
    /// A guest cannot notice that its garbage-collected heap did not grow: wasmtime collects and continues, or traps.
    /// wasmtime does not tell the limiter which memory grows, so the heap is recognized by its size.
    #[inline]
    fn denial(&self) -> Option<Reason> {
        let limiter = &self.store.data().limiter;
        let denial = limiter.denial()?;
        let heap = self.store.gc_heap_capacity();
        (heap == 0 || !limiter.has_denied_only(heap)).then_some(denial)
    }

    /// Makes a call for messages or a listing, which may use the instance's spare time. `input` stands for its only
    /// message or request, and is `None` for a batch.
    #[inline]
    fn serve<P, R>(
        &mut self,
        source: &InstanceSource,
        function: &TypedFunc<P, R>,
        params: P,
        deadline: Duration,
        input: Option<impl Hash>,
    ) -> Result<R, CallFailure>
    where
        P: ComponentNamedList + Lower,
        R: ComponentNamedList + Lift,
    {
        if let Some(failure) = &self.first_failure {
            return Err(failure.repeated());
        }
        let (loops, input) = (&source.linked.loops, input.map(|input| (&*source.config, input)));
        let suspicion = match self.store.data().purpose() {
            Purpose::Evaluation => loops.suspicion(input.as_ref()),
            Purpose::Tracing => Suspicion::None,
        };
        let allowance = self.spare.allowance(suspicion, input.is_none());
        let result = self.call(function, params, deadline.saturating_add(allowance));
        let overrun = self.store.data().time_budget.used().saturating_sub(deadline);
        if result.is_ok() && !overrun.is_zero() {
            let mut strain = source.code.settings.cost.strain.lock();
            strain.late_calls += 1;
            strain.repeated_late_calls += u64::from(self.spare.was_late());
        }
        self.spare.settle(overrun, result.as_ref().err().map(|failure| failure.kind), loops, input.as_ref());
        result
    }

    #[inline]
    fn call<P, R>(
        &mut self,
        function: &TypedFunc<P, R>,
        params: P,
        deadline: Duration,
    ) -> Result<R, CallFailure>
    where
        P: ComponentNamedList + Lower,
        R: ComponentNamedList + Lift,
    {
        if let Some(failure) = &self.first_failure {
            return Err(failure.repeated());
        }
        InstanceState::begin_call(&mut self.store, deadline);
        let result = function.call(&mut self.store, params);
        self.store.data_mut().end_of_call();
        result.map_err(|error| {
            let failure = failure::classify(&error, self.store.data_mut());
            self.first_failure = Some(failure.clone());
            failure
        })
    }
}

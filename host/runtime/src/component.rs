//! WebAssembly component runtime, with resource limits and call deadlines.
//!
//! Bottom-up: `limits` and `deadline` bound an instance, and `instance_state` holds its host-side state.
//! `topic_sets` and `imports` define the host functions, and `code` creates instances. `columns` encodes a
//! batch and `verdicts` decodes the response. `filter` and `lister` implement the two traits.

use std::sync::Arc;
use std::time::Duration;

use wasmtime::component::{
    Component, ComponentExportIndex, ComponentNamedList, Instance, Lift, Lower, TypedFunc,
};
use wasmtime::{Config, Engine, Store, Strategy, Trap};
use weir_types::{CallFailure, CallFailureKind, Field, Kind, MessageFilter, TopicLister};

use crate::artifact::{CompilerInfo, ComponentCost, ConfigureError, Description, LoadedArtifact, OpenError};
use crate::guest_log::{self, truncate_reason};
use crate::limits::Limits;

mod code;
mod columns;
mod deadline;
mod filter;
mod imports;
mod instance_state;
mod limits;
mod lister;
mod topic_sets;
mod verdicts;

#[cfg(test)]
pub(crate) mod fuzzing;
#[cfg(test)]
mod tests;

pub(crate) use code::ComponentCode;
use code::LinkedComponent;
use deadline::Ticker;
use instance_state::InstanceState;

/// Time limit for `describe`, which only returns a constant.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Minimum time limit for `configure`, which may compile patterns and build tables.
const CONFIGURE_TIMEOUT: Duration = Duration::from_secs(1);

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
    cranelift: Engine,
    ticker: Arc<Ticker>,
}

impl Runtime {
    /// Starts the engines and the ticker. Winch is used only on x86-64, where wasmtime supports it fully.
    pub(crate) fn new(tiered_compilation: bool) -> Self {
        let use_winch = tiered_compilation && cfg!(target_arch = "x86_64");
        let winch = use_winch.then(|| Self::compiling_engine(Tier::Winch).ok()).flatten();
        let cranelift = Self::compiling_engine(Tier::Cranelift)
            .expect("the engine settings are valid on every supported platform");
        // Each engine has its own epoch.
        let ticker = Arc::new(Ticker::start(winch.iter().chain([&cranelift]).cloned().collect()));
        Self { winch, cranelift, ticker }
    }

    /// Creates an engine without a ticker, which is suitable only for compiling.
    ///
    /// # Errors
    /// Fails if the compiler does not support this machine.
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
            // A backtrace lists guest function names, which stripped guests lack.
            .wasm_backtrace_max_frames(None)
            // Only backtraces use the address map.
            .generate_address_map(false);
        Engine::new(&config)
    }

    /// Returns the engine for `tier`, if that compiler is in use.
    pub(crate) fn engine(&self, tier: Tier) -> Option<&Engine> {
        match tier {
            Tier::Winch => self.winch.as_ref(),
            Tier::Cranelift => Some(&self.cranelift),
        }
    }

    pub(crate) fn cranelift(&self) -> &Engine {
        &self.cranelift
    }
}

/// A loaded component from which instances are created. Shared by all workers.
pub(crate) struct LoadedComponent {
    description: Description,
    code: Arc<ComponentCode>,
}

/// Export indices of the contract's functions.
#[derive(Clone)]
struct Exports {
    describe: ComponentExportIndex,
    configure: ComponentExportIndex,
    judge: Option<ComponentExportIndex>,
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
    ) -> Result<Self, OpenError> {
        let (ticker, log_source) = (runtime.ticker.clone(), guest_log::LogSource::unknown());
        let mut linked = LinkedComponent::new(component, tier, ticker, &limits, log_source, Arc::default())?;
        let description = linked.describe(&limits)?;
        linked.log_source = guest_log::LogSource::new(description.class.as_str(), &description.version);
        for (kind, export) in [(Kind::Filter, &linked.exports.judge), (Kind::Lister, &linked.exports.answer)]
        {
            if description.kinds.contains(&kind) && export.is_none() {
                return Err(OpenError::Rejected(format!(
                    "{} declares itself a {} but does not export {}",
                    description.class,
                    kind,
                    if kind == Kind::Filter { imports::FILTER } else { imports::LISTER },
                )));
            }
        }
        Ok(Self { description, code: Arc::new(ComponentCode::new(linked, limits)) })
    }

    /// Returns the code from which instances are created.
    pub(crate) fn code(&self) -> &Arc<ComponentCode> {
        &self.code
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
        Arc::clone(self.code.cost())
    }

    fn is_component(&self) -> bool {
        true
    }

    fn configure(&self, config: &str) -> Result<Vec<Field>, ConfigureError> {
        let (_, _, fields) = self.code.configured(config)?;
        Ok(fields)
    }

    fn filter(&self, config: &str, fields: &Arc<[Field]>) -> Result<Box<dyn MessageFilter>, CallFailure> {
        Ok(Box::new(filter::ComponentFilter::new(&self.code, config, fields)?))
    }

    fn lister(&self, config: &str) -> Result<Box<dyn TopicLister>, CallFailure> {
        Ok(Box::new(lister::ComponentLister::new(&self.code, config)?))
    }
}

impl Exports {
    fn find(engine: &Engine, component: &Component) -> Result<Self, OpenError> {
        let find = |interface: &str, function: &str| {
            let interface = component.get_export_index(None, interface)?;
            component.get_export_index(Some(&interface), function)
        };
        let judge = find(imports::FILTER, "judge");
        let answer = find(imports::LISTER, "answer");
        match (find(imports::META, "describe"), find(imports::META, "configure")) {
            (Some(describe), Some(configure)) if judge.is_some() || answer.is_some() => {
                Ok(Self { describe, configure, judge, answer })
            }
            _ => Err(OpenError::Rejected(imports::wrong_world(engine, component))),
        }
    }
}

/// A component instance and its store. Owned by one worker.
struct Guest {
    store: Store<InstanceState>,
    instance: Instance,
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
            CallFailure::new(
                CallFailureKind::InvalidResponse,
                truncate_reason(&format!(
                    "the type of the exported function {name} does not match the contract: {error:#}"
                )),
            )
        })
    }

    /// Calls a function with the time limit `deadline`.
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
            let failure = classify_failure(&error, self.store.data_mut());
            self.first_failure = Some(failure.clone());
            failure
        })
    }
}

/// Classifies a failed call and builds its error message.
fn classify_failure(error: &wasmtime::Error, state: &mut InstanceState) -> CallFailure {
    let last_error = state.take_last_error();
    let with_last_error = |message: String| match &last_error {
        Some(last_error) => format!("{message}; last error logged: {last_error}"),
        None => message,
    };
    if state.limiter.growth_denied() {
        let limit = state.limiter.limit();
        return CallFailure::new(
            CallFailureKind::Memory,
            with_last_error(format!("the component exceeded its memory limit of {limit} bytes")),
        );
    }
    match error.downcast_ref::<Trap>() {
        Some(Trap::Interrupt) => {
            CallFailure::new(CallFailureKind::Deadline, "the call exceeded its deadline")
        }
        Some(Trap::UnreachableCodeReached) => CallFailure::new(
            CallFailureKind::Trap,
            with_last_error("the component panicked or aborted".into()),
        ),
        // Rust and C keep their stack in linear memory, and it overflows past the lower bound.
        Some(trap @ Trap::MemoryOutOfBounds) => CallFailure::new(
            CallFailureKind::Trap,
            with_last_error(format!("{trap}; this may be a stack overflow from deep recursion")),
        ),
        Some(trap) => CallFailure::new(CallFailureKind::Trap, with_last_error(trap.to_string())),
        None => {
            let reason = truncate_reason(&format!("{error:#}"));
            let reason = match reason.contains(imports::CLOCKS) {
                true if reason.contains(imports::SLEEP_PREFIX) => {
                    format!("{reason}; {}", imports::NO_SLEEP_HINT)
                }
                true => format!("{reason}; {}", imports::CLOCK_GRANT_HINT),
                false => reason,
            };
            let kind =
                if limits::is_limit(&reason) { CallFailureKind::Memory } else { CallFailureKind::Trap };
            CallFailure { kind, reason: with_last_error(reason) }
        }
    }
}

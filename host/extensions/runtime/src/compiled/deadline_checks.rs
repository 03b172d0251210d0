//! Insertion of deadline checks where the compilers omit them.
//!
//! Both compilers check the epoch at the start of each function and loop, and Cranelift also after bulk fill
//! and copy instructions. That leaves two ways to run for minutes without a check: a sequence of bulk
//! instructions under Winch, and heavy work while unwinding a deep recursion. An empty loop has no effect and
//! is valid anywhere, so this module inserts one wherever a check is missing.

use wasm_encoder::Encode as _;
use wasmparser::{BinaryReader, FunctionBody, Operator};
use wasmtime::{Result, bail};

use crate::component::Tier;

/// Part of the cache key. Increment it when the placement of checks changes.
pub(super) const REVISION: u32 = 2;

/// An empty loop: `loop`, the empty block type, `end`.
const CHECK: [u8; 3] = [0x03, 0x40, 0x0b];

/// Functions larger than this get a check before they return. A stack holds tens of thousands of frames, and
/// that many smaller functions return within a fraction of a second.
const LONG_FUNCTION_BYTES: usize = 512;

/// Size of the magic number and version that precede the sections of a component or module.
const PREAMBLE_BYTES: usize = 8;

/// Component section ids.
const CORE_MODULE: u8 = 1;
const COMPONENT: u8 = 4;
/// Id of a module's code section.
const CODE: u8 = 10;

/// Maximum nesting depth of components. Toolchains produce two or three levels.
const MAX_NESTING: u32 = 100;

/// The target compiler and the current component nesting depth.
#[derive(Clone, Copy)]
struct Context {
    tier: Tier,
    nesting: u32,
}

/// Copies its input to the output and inserts checks.
type Rewrite = fn(BinaryReader<'_>, Context, &mut Vec<u8>) -> Result<()>;

/// Returns the component with the checks that `tier` omits. Does not validate it.
///
/// # Errors
/// Fails if sections or instructions cannot be parsed or are nested too deeply.
pub(super) fn with_checks(bytes: &[u8], tier: Tier) -> Result<Vec<u8>> {
    let mut checked = Vec::with_capacity(bytes.len());
    component(BinaryReader::new(bytes, 0), Context { tier, nesting: 0 }, &mut checked).map(|()| checked)
}

fn component(from: BinaryReader<'_>, context: Context, to: &mut Vec<u8>) -> Result<()> {
    if context.nesting == MAX_NESTING {
        bail!("components are nested more than {MAX_NESTING} levels deep");
    }
    let context = Context { nesting: context.nesting + 1, ..context };
    sections(from, &[(CORE_MODULE, module), (COMPONENT, component)], context, to)
}

fn module(from: BinaryReader<'_>, context: Context, to: &mut Vec<u8>) -> Result<()> {
    sections(from, &[(CODE, code)], context, to)
}

fn sections(
    mut from: BinaryReader<'_>,
    by_id: &[(u8, Rewrite)],
    context: Context,
    to: &mut Vec<u8>,
) -> Result<()> {
    to.extend_from_slice(from.read_bytes(PREAMBLE_BYTES)?);
    while !from.eof() {
        let id = from.read_u8()?;
        to.push(id);
        let rewrite =
            by_id.iter().find(|(of, _)| *of == id).map_or(copy_unchanged as Rewrite, |(_, rewrite)| *rewrite);
        sized(&mut from, rewrite, context, to)?;
    }
    Ok(())
}

/// Rewrites a size-prefixed item.
fn sized(from: &mut BinaryReader<'_>, rewrite: Rewrite, context: Context, to: &mut Vec<u8>) -> Result<()> {
    let mut content = Vec::new();
    rewrite(from.read_reader()?, context, &mut content)?;
    content.as_slice().encode(to);
    Ok(())
}

fn copy_unchanged(mut from: BinaryReader<'_>, _: Context, to: &mut Vec<u8>) -> Result<()> {
    to.extend_from_slice(from.read_bytes(from.bytes_remaining())?);
    Ok(())
}

fn code(mut from: BinaryReader<'_>, context: Context, to: &mut Vec<u8>) -> Result<()> {
    // The declared number of functions.
    from.read_var_u32()?.encode(to);
    while !from.eof() {
        sized(&mut from, function, context, to)?;
    }
    Ok(())
}

fn function(mut from: BinaryReader<'_>, context: Context, to: &mut Vec<u8>) -> Result<()> {
    let mut operators = FunctionBody::new(from.clone()).get_operators_reader()?;
    let is_long = from.bytes_remaining() > LONG_FUNCTION_BYTES;
    let mut depth = 0_u32;
    while !operators.eof() {
        let (operator, offset) = operators.read_with_offset()?;
        let may_take_long = may_collect(&operator) || (context.tier == Tier::Winch && is_bulk(&operator));
        if may_take_long || (is_long && may_return(&operator, depth)?) {
            to.extend_from_slice(from.read_bytes((offset - from.original_position()).try_into()?)?);
            to.extend_from_slice(&CHECK);
        }
        match operator {
            Operator::Block { .. }
            | Operator::Loop { .. }
            | Operator::If { .. }
            | Operator::TryTable { .. } => {
                depth += 1;
            }
            Operator::End => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    copy_unchanged(from, context, to)
}

/// Returns whether an instruction at block depth `depth` can return to the caller.
fn may_return(operator: &Operator<'_>, depth: u32) -> Result<bool> {
    Ok(match operator {
        Operator::Return | Operator::Throw { .. } | Operator::ThrowRef => true,
        // The callee may be an import, which has no epoch check.
        Operator::ReturnCall { .. }
        | Operator::ReturnCallIndirect { .. }
        | Operator::ReturnCallRef { .. } => true,
        Operator::End => depth == 0,
        Operator::Br { relative_depth }
        | Operator::BrIf { relative_depth }
        | Operator::BrOnNull { relative_depth }
        | Operator::BrOnNonNull { relative_depth }
        | Operator::BrOnCast { relative_depth, .. }
        | Operator::BrOnCastFail { relative_depth, .. } => *relative_depth == depth,
        Operator::BrTable { targets } => {
            targets.default() == depth || targets.targets().collect::<Result<Vec<_>, _>>()?.contains(&depth)
        }
        _ => false,
    })
}

/// Returns whether an instruction allocates on the garbage-collected heap. When the heap is nearly full,
/// every allocation copies all of it.
fn may_collect(operator: &Operator<'_>) -> bool {
    matches!(
        operator,
        Operator::StructNew { .. }
            | Operator::StructNewDefault { .. }
            | Operator::ArrayNew { .. }
            | Operator::ArrayNewDefault { .. }
            | Operator::ArrayNewFixed { .. }
            | Operator::ArrayNewData { .. }
            | Operator::ArrayNewElem { .. }
            | Operator::Throw { .. }
    )
}

/// Returns whether the run time of an instruction depends on a length operand.
fn is_bulk(operator: &Operator<'_>) -> bool {
    matches!(
        operator,
        Operator::MemoryFill { .. }
            | Operator::MemoryCopy { .. }
            | Operator::MemoryInit { .. }
            | Operator::TableFill { .. }
            | Operator::TableCopy { .. }
            | Operator::TableInit { .. }
    )
}

//! Has a component look at its deadline where the compilers would not.
//!
//! Both check the epoch where a function or a loop begins, and Cranelift before an instruction that fills or copies. That leaves two
//! ways to run for minutes without a check: such instructions one after the other under Winch, and much work on the way back from a
//! deep recursion. An empty loop means nothing and fits anywhere, so one is put where a check is missing.

use wasm_encoder::Encode as _;
use wasmparser::{BinaryReader, FunctionBody, Operator};
use wasmtime::{Result, bail};

use crate::component::Tier;

/// Part of what compiled code is kept under: grows when checks are put elsewhere.
pub(super) const REVISION: u32 = 2;

/// `loop`, without a type, `end`.
const CHECK: [u8; 3] = [0x03, 0x40, 0x0b];

/// A function of more bytes checks before it returns. A stack holds some ten thousand frames: of shorter ones, all are left within
/// a fraction of a second.
const LONG_FUNCTION: usize = 512;

/// Bytes of magic and version, in front of the sections of a component or a module.
const PREAMBLE: usize = 8;

/// Ids of a component's sections …
const CORE_MODULE: u8 = 1;
const COMPONENT: u8 = 4;
/// … and of a module's.
const CODE: u8 = 10;

/// How deep components may lie within each other. Tools nest two or three.
const MAX_NESTING: u32 = 100;

/// For whom it is written, and within how many components.
#[derive(Clone, Copy)]
struct Context {
    tier: Tier,
    nesting: u32,
}

/// Writes what it reads, with checks.
type Rewrite = fn(BinaryReader<'_>, Context, &mut Vec<u8>) -> Result<()>;

/// The same component, with the checks that this compiler leaves out. Nothing is validated.
///
/// # Errors
/// When its sections or instructions cannot be read, or lie too deep.
pub(super) fn with_checks(bytes: &[u8], tier: Tier) -> Result<Vec<u8>> {
    let mut checked = Vec::with_capacity(bytes.len());
    component(BinaryReader::new(bytes, 0), Context { tier, nesting: 0 }, &mut checked).map(|()| checked)
}

fn component(from: BinaryReader<'_>, at: Context, to: &mut Vec<u8>) -> Result<()> {
    if at.nesting == MAX_NESTING {
        bail!("components are nested more than {MAX_NESTING} deep");
    }
    let at = Context { nesting: at.nesting + 1, ..at };
    sections(from, &[(CORE_MODULE, module), (COMPONENT, component)], at, to)
}

fn module(from: BinaryReader<'_>, at: Context, to: &mut Vec<u8>) -> Result<()> {
    sections(from, &[(CODE, code)], at, to)
}

fn sections(
    mut from: BinaryReader<'_>,
    by_id: &[(u8, Rewrite)],
    at: Context,
    to: &mut Vec<u8>,
) -> Result<()> {
    to.extend_from_slice(from.read_bytes(PREAMBLE)?);
    while !from.eof() {
        let id = from.read_u8()?;
        to.push(id);
        let rewrite =
            by_id.iter().find(|(of, _)| *of == id).map_or(as_it_is as Rewrite, |(_, rewrite)| *rewrite);
        sized(&mut from, rewrite, at, to)?;
    }
    Ok(())
}

/// Rewrites what begins with its size.
fn sized(from: &mut BinaryReader<'_>, rewrite: Rewrite, at: Context, to: &mut Vec<u8>) -> Result<()> {
    let mut content = Vec::new();
    rewrite(from.read_reader()?, at, &mut content)?;
    content.as_slice().encode(to);
    Ok(())
}

fn as_it_is(mut from: BinaryReader<'_>, _: Context, to: &mut Vec<u8>) -> Result<()> {
    to.extend_from_slice(from.read_bytes(from.bytes_remaining())?);
    Ok(())
}

fn code(mut from: BinaryReader<'_>, at: Context, to: &mut Vec<u8>) -> Result<()> {
    // How many functions it says there are.
    from.read_var_u32()?.encode(to);
    while !from.eof() {
        sized(&mut from, function, at, to)?;
    }
    Ok(())
}

fn function(mut from: BinaryReader<'_>, at: Context, to: &mut Vec<u8>) -> Result<()> {
    let mut operators = FunctionBody::new(from.clone()).get_operators_reader()?;
    let is_long = from.bytes_remaining() > LONG_FUNCTION;
    let mut depth = 0_u32;
    while !operators.eof() {
        let (operator, offset) = operators.read_with_offset()?;
        let may_take_long = may_collect(&operator) || (at.tier == Tier::Winch && is_bulk(&operator));
        if may_take_long || (is_long && may_return(&operator, depth)?) {
            to.extend_from_slice(from.read_bytes(offset - from.original_position())?);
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
    as_it_is(from, at, to)
}

/// Whether an instruction within so many blocks may leave its function for the one that has called it.
fn may_return(operator: &Operator<'_>, depth: u32) -> Result<bool> {
    Ok(match operator {
        Operator::Return | Operator::Throw { .. } | Operator::ThrowRef => true,
        // What is called may be an import, which checks nothing.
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

/// Whether it allocates on the garbage-collected heap. When that is nearly full, every allocation copies all of it.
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

/// Whether it takes as long as an operand says.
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

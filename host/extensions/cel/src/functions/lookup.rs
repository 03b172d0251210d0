//! Lookups in lists and maps. The container is not paid for, so they take constant time, or pay for what they do.

#![expect(clippy::needless_pass_by_value, reason = "the library's signature")]

use std::cmp::Ordering;
use std::sync::Arc;

use cel::ExecutionError;
use cel::common::types::{CelList, CelOptional, CelString, Kind};
use cel::common::value::{CowVal, Val};

use super::compare::{equal, plain_order};
use super::{Args, CallResult, wrong_types};
use crate::failure::refused;
use crate::value::{self, alternative, any_alternative, boolean, has_fields, is_null, is_unset, kind};
use crate::{budget, topic};

type Found<'b, 'v> = Result<Option<&'b (dyn Val + 'v)>, ExecutionError>;

pub(super) fn has<'b, 'v>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    match unwrap(&*args[0]).0 {
        Some(operand) if !has_fields(operand) => {
            Err(refused(format!("has(...) needs an object, found {}", operand.get_type().name())))
        }
        operand => Ok(boolean(find_optional(operand, &*args[1])?.is_some())),
    }
}

/// A lookup in an optional gives an optional.
pub(super) fn lookup<'b, 'v, const IS_OPTIONAL: bool>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let (container, key) = (&*args[0], &*args[1]);
    let copy = |item: &(dyn Val + 'v)| budget::charge_value(item).map(|_| item.clone_as_boxed());
    match (unwrap(container), &args[0]) {
        ((container, is_optional), _) if is_optional || IS_OPTIONAL => {
            Ok(CowVal::owned(CelOptional::from(find_optional(container, key)?.map(copy).transpose()?)))
        }
        (_, CowVal::Borrowed(container)) => require(*container, key).map(CowVal::Borrowed),
        (_, CowVal::Owned(_)) => Ok(CowVal::Owned(copy(require(container, key)?)?)),
    }
}

/// The operator `in`.
pub(super) fn member<'b, 'v>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let (item, container) = (&*args[0], &*args[1]);
    let Some(list) = container.downcast_ref::<CelList>() else {
        let found = (kind(container) == Kind::Map).then(|| find(container, item));
        return Ok(boolean(found.ok_or_else(|| wrong_types("in", &[item, container]))??.is_some()));
    };
    budget::charge(budget::charge_value(item)?.saturating_mul(list.len()))?;
    // As for `||`, a match outweighs an error.
    let mut result = Ok(false);
    for candidate in list.inner() {
        match equal(item, &**candidate) {
            Ok(true) => return Ok(boolean(true)),
            Ok(false) => {}
            Err(error) => result = Err(error),
        }
    }
    result.map(boolean)
}

/// An item of another type, or with a note, may equal a value in another way, so it is compared with each.
pub(super) fn sorted_member<'b, 'v>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let item = &*args[0];
    let has_same_type =
        |list: &&CelList| list.first().is_some_and(|first| plain_order(&**first, item).is_some());
    let Some(list) = args[1].downcast_ref::<CelList>().filter(has_same_type) else { return member(args) };
    budget::charge_value(item)?;
    let found = list.inner().binary_search_by(|it| plain_order(&**it, item).unwrap_or(Ordering::Less));
    Ok(boolean(found.is_ok()))
}

pub(super) fn size<'b, 'v>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let value = if args[0].as_sizer().is_some() { &*args[0] } else { value::as_text(&*args[0]) };
    budget::charge(budget::own_cost(value))?;
    Ok(CowVal::owned(value.as_sizer().ok_or_else(|| wrong_types("size", &[value]))?.size()))
}

/// Returns the content of an optional or else the value itself, and whether it is an optional.
fn unwrap<'b, 'v>(value: &'b (dyn Val + 'v)) -> (Option<&'b (dyn Val + 'v)>, bool) {
    value.downcast_ref::<CelOptional>().map_or((Some(value), false), |optional| (optional.option(), true))
}

fn require<'b, 'v>(
    container: &'b (dyn Val + 'v),
    key: &dyn Val,
) -> Result<&'b (dyn Val + 'v), ExecutionError> {
    let omitted = || find(any_alternative(container)?, key).ok()?;
    find(container, key)?.or_else(omitted).ok_or_else(|| match kind(container) {
        Kind::List => refused("a list index is out of range"),
        _ => ExecutionError::NoSuchKey(Arc::new(value::text(key).unwrap_or_default().to_owned())),
    })
}

/// Finds what `has` would find.
fn find_optional<'b, 'v>(container: Option<&'b (dyn Val + 'v)>, key: &dyn Val) -> Found<'b, 'v> {
    let Some(container) = container.filter(|it| !(is_null(*it) && is_unset(*it))) else { return Ok(None) };
    Ok(find(container, key)?.filter(|item| kind(container) == Kind::List || !is_unset(*item)))
}

fn find<'b, 'v>(container: &'b (dyn Val + 'v), key: &dyn Val) -> Found<'b, 'v> {
    if let Some(list) = container.downcast_ref::<CelList>() {
        let whole = value::double(key).filter(|index| index.fract() == 0.0).map(|index| index as i128);
        let index = value::integer(key).or(whole).ok_or_else(|| wrong_types("[]", &[container, key]))?;
        return Ok(usize::try_from(index).ok().and_then(|index| list.get(index)).map(|item| &**item));
    }
    let map = container.as_indexer().filter(|_| kind(container) == Kind::Map);
    let map = map.ok_or_else(|| {
        refused(format!("cannot select a field or item of {}", container.get_type().name()))
    })?;
    let by_other_reading = || match topic::names(key) {
        Some(names) => names.into_iter().find_map(|name| map.get(&CelString::from(name)).ok()),
        None => map.get(alternative(key)?).ok(),
    };
    let by_alias = || map.get(&CelString::from(value::behind_alias(container, value::text(key)?)?)).ok();
    match map.get(key).or_else(|error| by_other_reading().or_else(by_alias).ok_or(error)) {
        Ok(CowVal::Borrowed(item)) => Ok(Some(item)),
        Err(ExecutionError::NoSuchKey(_)) => Ok(None),
        _ => Err(wrong_types("[]", &[container, key])),
    }
}

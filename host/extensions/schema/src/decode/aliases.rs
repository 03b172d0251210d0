//! The former names of a record's fields. A path may use one, but a whole value does not list them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::hints::Type;
use super::{Selection, Value};
use crate::avro::Field;

/// For each alias of a record that is not also the name of a field, the name of the member that it stands for. In older JSON,
/// the new name of a field is an alias too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aliases(Arc<BTreeMap<String, String>>);

impl Aliases {
    /// Returns `None` if there are none.
    pub(super) fn new<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Option<Self> {
        let names = BTreeMap::from_iter(pairs.map(|(alias, name)| (alias.to_owned(), name.to_owned())));
        (!names.is_empty()).then(|| Self(Arc::new(names)))
    }

    /// Returns the name of the member that an alias stands for.
    pub fn member(&self, alias: &str) -> Option<&str> {
        self.0.get(alias).map(String::as_str)
    }

    pub(super) fn names(&self) -> impl ExactSizeIterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns the selection with the members that its aliases stand for, if it has any.
    pub(super) fn widen(&self, selection: &Selection) -> Option<Selection> {
        let Selection::Members(names) = selection else { return None };
        let mut members = Vec::from_iter(names.iter().filter_map(|name| self.0.get(name)).cloned());
        if members.is_empty() {
            return None;
        }
        members.extend_from_slice(names);
        members.sort();
        Some(Selection::Members(members))
    }
}

impl<'a> Value<'a> {
    /// Returns a record with its entries.
    pub(super) fn record(entries: Vec<(Self, Self)>, aliases: Option<&Aliases>) -> Self {
        match aliases {
            Some(aliases) => Self::Aliased(Box::new(Self::Map(entries)), aliases.clone()),
            None => Self::Map(entries),
        }
    }
}

impl<'a> Type<'a> {
    /// Returns the field of this record of the latest schema for which `name` is an alias, unless the writer's record has a
    /// field of that name.
    pub(super) fn renamed_field(self, name: &str, writer: Option<Type<'_>>) -> Option<&'a Field> {
        self.aliases()?.member(name)?;
        self.field(name).filter(|_| !writer.is_some_and(|writer| writer.has_field(name)))
    }

    /// Returns the other name under which JSON of the writer's record has a field of this record of the latest schema. `name`
    /// is that field's name or alias.
    pub(super) fn written_name(self, name: &str, writer: Option<Type<'_>>) -> Option<&'a str> {
        let aliases = self.aliases()?;
        if writer.is_some_and(|writer| writer.has_field(name)) {
            return None;
        }
        let field = self.field(name)?;
        let former = field.aliases.iter().filter(|alias| aliases.member(alias) == Some(&field.name));
        let mut names = std::iter::once(&field.name).chain(former);
        let written = names.find(|name| writer.is_none_or(|writer| writer.has_field(name)));
        Some(written.unwrap_or(&field.name).as_str()).filter(|written| *written != name)
    }
}

/// The selected names that are aliases, each as the member that it stands for and its index in the selection.
#[derive(Default)]
pub(super) struct SelectedAliases<'a>(pub(super) Vec<(&'a str, usize)>);

impl<'a> SelectedAliases<'a> {
    /// `member` gives the other name by which the decoder knows a selected field of the latest record.
    #[inline]
    pub(super) fn new(
        latest: Option<Type<'a>>,
        wanted: &[(String, Selection)],
        member: impl Fn(Type<'a>, &str) -> Option<&'a str>,
    ) -> Self {
        let Some(latest) = latest.filter(|it| it.aliases().is_some()) else { return Self::default() };
        let members = wanted.iter().map(|(name, _)| member(latest, name));
        let mut found = Vec::from_iter(members.zip(0..).filter_map(|(member, index)| Some((member?, index))));
        found.sort_unstable();
        Self(found)
    }

    /// Returns the places of those that stand for a member.
    #[inline]
    pub(super) fn of(&self, member: &str) -> Range<usize> {
        self.0.partition_point(|(name, _)| *name < member)
            ..self.0.partition_point(|(name, _)| *name <= member)
    }
}

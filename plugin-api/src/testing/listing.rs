//! Hand-made topics and a request for a lister's unit tests.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use regex_lite::Regex;

use crate::lister::Host;
use crate::{Error, Mode, Request, TopicLister, Topics};

type Properties = BTreeMap<String, String>;
type Names = BTreeSet<String>;

/// The topics of a namespace and a client's request to list them, for a unit test.
///
/// Patterns are matched by `regex-lite`, which lacks Unicode classes. `weir try` uses the server's matcher.
#[derive(Clone, Debug)]
#[must_use]
pub struct TestListing {
    request: Request,
    topics: BTreeMap<String, Properties>,
}

impl TestListing {
    /// Creates a request for the persistent topics of an empty namespace, given as `tenant/namespace`.
    pub fn new(namespace: &str) -> Self {
        let namespace = namespace.to_owned();
        let request = Request { namespace, mode: Mode::Persistent, properties: BTreeMap::new(), role: None };
        Self { request, topics: BTreeMap::new() }
    }

    /// Adds a topic with its properties. A name without a domain is a persistent topic in the namespace.
    pub fn topic(mut self, name: &str, properties: &[(&str, &str)]) -> Self {
        let name = match name.contains("://") {
            true => name.to_owned(),
            false => format!("persistent://{}/{name}", self.request.namespace),
        };
        self.topics.insert(name, properties.iter().map(|&(key, value)| (key.into(), value.into())).collect());
        self
    }

    /// Sets a property that the client sends.
    pub fn property(mut self, name: &str, value: &str) -> Self {
        self.request.properties.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Sets the client's authenticated role.
    pub fn role(mut self, role: &str) -> Self {
        self.request.role = Some(role.to_owned());
        self
    }

    /// Sets the topic domains to list.
    pub fn mode(mut self, mode: Mode) -> Self {
        self.request.mode = mode;
        self
    }

    /// Returns the sorted full names of the topics that the lister shows to the client.
    ///
    /// # Errors
    /// Returns the lister's error.
    pub fn list(&self, lister: &mut impl TopicLister) -> Result<Vec<String>, Error> {
        let sets = Sets { listing: self, sets: RefCell::default() };
        Ok(lister.answer(&self.request, &Topics::new(&sets))?.names(0, u32::MAX))
    }

    /// Returns whether a topic is in the requested namespace and mode.
    fn covers(&self, topic: &str) -> bool {
        let is_in = |domain| topic.starts_with(&format!("{domain}://{}/", self.request.namespace));
        match self.request.mode {
            Mode::Persistent => is_in("persistent"),
            Mode::NonPersistent => is_in("non-persistent"),
            Mode::All => is_in("persistent") || is_in("non-persistent"),
        }
    }
}

/// The topic sets of one listing. A handle is an index.
struct Sets<'a> {
    listing: &'a TestListing,
    sets: RefCell<Vec<Names>>,
}

impl Sets<'_> {
    fn add(&self, mut names: Names) -> u32 {
        names.retain(|name| self.listing.covers(name));
        let mut sets = self.sets.borrow_mut();
        sets.push(names);
        sets.len() as u32 - 1
    }

    fn get(&self, handle: u32) -> Names {
        self.sets.borrow()[handle as usize].clone()
    }

    fn select(&self, is_selected: impl Fn(&str, &Properties) -> bool) -> u32 {
        let selected = self.listing.topics.iter().filter(|(name, properties)| is_selected(name, properties));
        self.add(selected.map(|(name, _)| name.clone()).collect())
    }
}

impl Host for Sets<'_> {
    fn all(&self) -> u32 {
        self.select(|_, _| true)
    }
    fn with_property(&self, key: &str, value: &str) -> u32 {
        self.select(|_, properties| properties.get(key).is_some_and(|found| found == value))
    }
    fn matching(&self, pattern: &str) -> Result<u32, Error> {
        let pattern = Regex::new(&format!("^(?:{})$", without_domain(pattern)))?;
        Ok(self.select(|name, _| pattern.is_match(without_domain(name))))
    }
    fn named(&self, names: &str) -> Result<u32, Error> {
        Ok(self.add(names.lines().map(str::to_owned).collect()))
    }
    fn names(&self, of: u32, start: u32, limit: u32) -> String {
        self.get(of).into_iter().skip(start as usize).take(limit as usize).collect::<Vec<_>>().join("\n")
    }
    fn intersect(&self, one: u32, other: u32) -> Result<u32, Error> {
        Ok(self.add(&self.get(one) & &self.get(other)))
    }
    fn unite(&self, one: u32, other: u32) -> Result<u32, Error> {
        Ok(self.add(&self.get(one) | &self.get(other)))
    }
    fn without(&self, one: u32, other: u32) -> Result<u32, Error> {
        Ok(self.add(&self.get(one) - &self.get(other)))
    }
    fn forget(&self, _set: u32) {}
    fn in_table(&self, table: &str, column: &str, value: &str, topic_column: &str) -> Result<u32, Error> {
        let cells = super::TestTable::with(table, |table| table.matches(column, value, topic_column))?;
        let namespace = format!("{}/", self.listing.request.namespace);
        let names = |name: &str| {
            let short = name.strip_prefix("persistent://");
            [Some(name), short, short.and_then(|it| it.strip_prefix(&namespace))]
                .map(|it| it.map(str::to_owned))
        };
        Ok(self.select(|name, _| names(name).iter().flatten().any(|it| cells.contains(it))))
    }
}

fn without_domain(name: &str) -> &str {
    name.split_once("://").map_or(name, |(_, rest)| rest)
}

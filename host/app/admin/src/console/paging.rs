//! Searching and paging of long lists.

use crate::http::errors::{ApiResult, check_limit};

const DEFAULT_LIMIT: usize = 50;
const MAX_LIMIT: usize = 500;

/// The part of a list that a request asks for.
pub(super) struct Page {
    /// In lower case.
    search: String,
    offset: usize,
    limit: usize,
}

impl Page {
    pub(super) fn new(
        search: Option<String>,
        offset: Option<usize>,
        limit: Option<usize>,
    ) -> ApiResult<Self> {
        let limit = check_limit(limit, DEFAULT_LIMIT, MAX_LIMIT)?;
        Ok(Self { search: search.unwrap_or_default().to_lowercase(), offset: offset.unwrap_or(0), limit })
    }

    /// Returns the number of items whose text contains the searched one, and those of them that are on the page.
    pub(super) fn select<T>(
        &self,
        items: impl Iterator<Item = T>,
        text: impl Fn(&T) -> String,
    ) -> (usize, Vec<T>) {
        let (mut total, mut page) = (0, Vec::new());
        for item in
            items.filter(|it| self.search.is_empty() || text(it).to_lowercase().contains(&self.search))
        {
            if total >= self.offset && page.len() < self.limit {
                page.push(item);
            }
            total += 1;
        }
        (total, page)
    }
}

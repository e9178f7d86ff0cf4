//! Reads all objects of a prefix, a page at a time.

use super::{ListOptions, Revision, Store, StoreError, Stored};

/// Each page shows the state at the time it is read, unless [`Scan::at`] says otherwise. Ends after an error.
#[derive(Debug)]
pub struct Scan<'s> {
    store: &'s Store,
    /// `None`: there are no further pages.
    next_page: Option<ListOptions>,
    page: std::vec::IntoIter<Stored>,
}

impl<'s> Scan<'s> {
    pub(super) fn new(store: &'s Store, prefix: &str, chunk_rows: usize) -> Scan<'s> {
        let next_page = Some(ListOptions {
            prefix: prefix.to_owned(),
            limit: Some(chunk_rows),
            ..ListOptions::default()
        });
        let page = Vec::new().into_iter();
        Scan {
            store,
            next_page,
            page,
        }
    }

    /// Reads all pages at one revision.
    #[must_use]
    pub fn at(mut self, revision: Revision) -> Scan<'s> {
        if let Some(options) = &mut self.next_page {
            options.at = Some(revision);
        }
        self
    }
}

impl Iterator for Scan<'_> {
    type Item = Result<Stored, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.page.len() == 0 {
            let options = self.next_page.take()?;
            let page = match self.store.list(&options) {
                Ok(page) => page,
                Err(error) => return Some(Err(error)),
            };
            let after = page.items.last().map(|item| item.key.clone());
            self.next_page = page.more.then_some(ListOptions { after, ..options });
            self.page = page.items.into_iter();
        }
        self.page.next().map(Ok)
    }
}

//! The only part of an informer that knows its kind. The rest is compiled once.

use crate::ClientError;
use crate::read_object::{Reading, Unreadable};
use crate::typed::{PageMetadata, PageSink, read_items};
use serde::de::DeserializeOwned;

pub(super) trait ObjectSink: Send {
    /// Decodes and keeps an object. Returns whether it is readable.
    fn add(&mut self, reading: &Reading<'_>, json: &[u8]) -> bool;
    fn reset(&mut self);
}

impl<K: DeserializeOwned + Send> ObjectSink for Vec<Result<K, Unreadable>> {
    fn add(&mut self, reading: &Reading<'_>, json: &[u8]) -> bool {
        let object = reading.decode(json);
        let is_readable = object.is_ok();
        self.push(object);
        is_readable
    }

    fn reset(&mut self) {
        *self = Vec::new();
    }
}

/// Passes the items of a list to a sink.
pub(super) struct Pages<'a> {
    pub collection: &'a str,
    pub sink: &'a mut dyn ObjectSink,
    /// The items' JSON, if the list is saved.
    pub copies: Option<Vec<Vec<u8>>>,
}

impl PageSink for Pages<'_> {
    fn add_page(&mut self, page: &[u8]) -> Result<PageMetadata, ClientError> {
        read_items(page, &mut |json| {
            self.sink.add(&Reading::of(self.collection, json), json);
            if let Some(copies) = &mut self.copies {
                copies.push(json.to_vec());
            }
        })
    }

    fn reset(&mut self) {
        self.sink.reset();
        if let Some(copies) = &mut self.copies {
            copies.clear();
        }
    }
}

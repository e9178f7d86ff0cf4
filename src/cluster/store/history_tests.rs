//! Tests how long the history keeps changes for watches that have not read them.

use super::usage_tests::{open, put};
use super::*;
use std::time::Duration;

/// More than the history's limit, with the value before it.
const LARGE: Option<usize> = Some(900_000);

fn unread(watch: &mut Watch) -> Result<usize, StoreError> {
    std::iter::from_fn(|| watch.poll().transpose())
        .try_fold(0, |count, change| change.map(|_| count + 1))
}

#[test]
fn a_large_change_stays_until_it_is_read() {
    let applier = open();
    let store = applier.store();
    let mut watch = store.watch("a/", store.revision()).unwrap();
    (0..3).for_each(|_| put(&applier, "a/1", LARGE));
    assert_eq!(unread(&mut watch).unwrap(), 3);
    assert!(
        store.watch("a/", Revision(0)).is_err(),
        "it was not released"
    );
}

#[test]
fn a_watch_of_other_objects_keeps_nothing() {
    let applier = open();
    let mut watch = applier.store().watch("b/", Revision(0)).unwrap();
    (0..3).for_each(|_| put(&applier, "a/1", LARGE));
    assert!(applier.store().watch("a/", Revision(0)).is_err());
    assert_eq!(unread(&mut watch).unwrap(), 0);
}

#[test]
fn a_stalled_watch_keeps_only_so_much() {
    let applier = open();
    let mut watch = applier.store().watch("a/", Revision(0)).unwrap();
    (0..20).for_each(|_| put(&applier, "a/1", LARGE));
    assert!(unread(&mut watch).is_err());
}

#[tokio::test(start_paused = true)]
async fn a_stalled_watch_keeps_changes_only_so_long() {
    let applier = open();
    let mut watch = applier.store().watch("a/", Revision(0)).unwrap();
    (0..3).for_each(|_| put(&applier, "a/1", LARGE));
    tokio::time::advance(Duration::from_mins(1)).await;
    put(&applier, "b/1", Some(1));
    assert!(unread(&mut watch).is_err());
}

//! Tests the running total, and pages that end by their size.

use super::tests::Memory;
use super::*;

pub fn put(applier: &Applier, key: &str, bytes: Option<usize>) {
    let (store, key) = (applier.store(), Key(key.into()));
    let current = store.get(&key).unwrap();
    let expect = current.map_or(Expect::Absent, |stored| Expect::Revision(stored.revision));
    let op = match bytes {
        Some(bytes) => {
            let body = Body {
                json: vec![b'x'; bytes].into(),
                revision_at: 0,
            };
            Op::Put { key, body, expect }
        }
        None => Op::Delete { key, expect },
    };
    applier.apply([&Txn { ops: vec![op] }], &[]).unwrap();
}

pub fn open() -> Applier {
    Applier::open(Arc::new(Memory::default()), 100, 1 << 20)
        .unwrap()
        .0
}

#[test]
fn the_total_follows_every_change() {
    let applier = open();
    let weigh: Weigh = |_, json| json.iter().map(|byte| u64::from(*byte == b'x')).sum();
    let total = || applier.store().total_weight(weigh).unwrap();
    for (key, bytes) in [("a", 1), ("b", 20), ("c", 300)] {
        put(&applier, key, Some(bytes));
    }
    applier.flush().unwrap();
    put(&applier, "a", Some(2));
    put(&applier, "b", None);
    assert_eq!(total(), 302);
    put(&applier, "c", Some(100));
    put(&applier, "a", None);
    put(&applier, "d", Some(5));
    assert_eq!(total(), 105);
    put(&applier, "r/n/1", Some(7));
    put(&applier, "r/n/2", Some(200));
    let largest = applier.store().largest_collections(weigh, 1).unwrap();
    let expected = CollectionUsage {
        weight: 207,
        objects: 2,
    };
    assert_eq!(largest, [("r/n".to_owned(), expected)]);
    applier
        .replace(std::iter::empty(), Revision(99), &[])
        .unwrap();
    assert_eq!(total(), 0);
}

#[test]
fn pages_end_by_their_size_and_miss_nothing() {
    let applier = open();
    for key in ["a", "b", "c", "d", "e"] {
        put(&applier, key, Some(PAGE_BYTES_MAX / 2));
    }
    applier.flush().unwrap();
    put(&applier, "a", None);
    put(&applier, "b", None);
    put(&applier, "cc", Some(1));
    let store = applier.store();
    let page = store
        .list(&ListOptions {
            limit: Some(100),
            ..ListOptions::default()
        })
        .unwrap();
    assert_eq!((page.items.len(), page.more), (1, true));
    let keys: Vec<String> = store
        .scan("", 100)
        .map(|item| item.unwrap().key.0)
        .collect();
    assert_eq!(keys, ["c", "cc", "d", "e"]);
}

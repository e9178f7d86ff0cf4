//! Tests that lists of summaries agree with lists of objects, and read no values.

use super::engine::{Batch, Engine, EngineError, Rows};
use super::tests::Memory;
use super::*;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::sync::atomic::AtomicUsize;

#[derive(Debug, Default)]
struct Counting {
    rows: Memory,
    reads: AtomicUsize,
    /// Changes a Secret after the next range has been read.
    racing: Mutex<Option<Arc<Applier>>>,
}

impl Engine for Counting {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.rows.get(key)
    }
    fn range(&self, from: &[u8], to: &[u8]) -> Rows<'_> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        let rows = self.rows.range(from, to);
        if let Some(applier) = self.racing.lock().take() {
            put(&applier, 0, Some(2));
            applier.flush().unwrap();
        }
        rows
    }
    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.rows.write(batch)
    }
    fn flush(&self) -> Result<(), EngineError> {
        Ok(())
    }
    fn size_on_disk(&self) -> Result<u64, EngineError> {
        Ok(0)
    }
}

/// A Secret of 140 kB, so that a step reads two. `None` deletes it.
fn put(applier: &Applier, number: usize, annotation_bytes: Option<usize>) {
    let key = Key(format!("secrets/n{}/{number}", number / 3));
    let current = applier.store().get(&key).unwrap();
    let expect = current.map_or(Expect::Absent, |stored| Expect::Revision(stored.revision));
    let op = match annotation_bytes {
        Some(bytes) => {
            let (note, data) = ("n".repeat(bytes), "d".repeat(140_000));
            let json = format!(
                r#"{{"metadata":{{"resourceVersion":"","note":"{note}"}},"data":"{data}","type":"t"}}"#
            );
            let body = Body {
                json: json.into(),
                revision_at: 32,
            };
            Op::Put { key, body, expect }
        }
        None => Op::Delete { key, expect },
    };
    applier.apply([&Txn { ops: vec![op] }], &[]).unwrap();
}

fn below(prefix: &str, at: Option<Revision>) -> ListOptions {
    ListOptions {
        prefix: prefix.to_owned(),
        at,
        ..ListOptions::default()
    }
}

#[test]
fn a_list_of_summaries_reads_no_rows() {
    let engine = Arc::new(Counting::default());
    let (applier, _) = Applier::open(engine.clone(), 100, 1 << 20).unwrap();
    let store = applier.store();
    (0..5).for_each(|number| put(&applier, number, Some(1)));
    applier.flush().unwrap();
    while !store.build_summaries("secrets/").unwrap() {}
    put(&applier, 0, Some(2));
    put(&applier, 1, None);
    applier.flush().unwrap();

    engine.reads.store(0, Ordering::Relaxed);
    let items = store
        .list_summaries(&below("secrets/", None))
        .unwrap()
        .items;
    assert_eq!((items.len(), engine.reads.load(Ordering::Relaxed)), (4, 0));
    assert_eq!(
        serde_json::from_slice::<Value>(&items[0].json).unwrap(),
        json!({"metadata": {"resourceVersion": "6", "note": "nn"}, "type": "t"})
    );
    assert!(store.estimate_length(&items[0]) > 140_000);
}

#[test]
fn a_write_during_a_step_is_not_missed() {
    let engine = Arc::new(Counting::default());
    let applier = Arc::new(Applier::open(engine.clone(), 100, 1 << 20).unwrap().0);
    let store = applier.store();
    put(&applier, 0, Some(1));
    applier.flush().unwrap();

    *engine.racing.lock() = Some(applier);
    while !store.build_summaries("secrets/").unwrap() {}
    let page = store.list_summaries(&below("secrets/", None)).unwrap();
    assert_eq!(page.items[0].revision, Revision(2));
}

#[derive(Debug, Clone)]
enum Step {
    Put(usize, Option<usize>),
    Flush,
    Build,
}

fn step() -> impl Strategy<Value = Step> {
    let annotation = prop_oneof![Just(None), Just(Some(1)), Just(Some(5000))];
    prop_oneof![
        3 => (0..6_usize, annotation).prop_map(|(number, bytes)| Step::Put(number, bytes)),
        1 => Just(Step::Flush),
        1 => Just(Step::Build),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn completed_summaries_are_the_objects_at_each_revision(
        steps in proptest::collection::vec(step(), 1..40),
        prefix in prop_oneof![Just("secrets/"), Just("secrets/n0/"), Just("secrets/n1/4")],
    ) {
        let (applier, _) = Applier::open(Arc::new(Memory::default()), 100, 1 << 30).unwrap();
        let store = applier.store();
        for step in steps {
            match step {
                Step::Put(number, bytes) => put(&applier, number, bytes),
                Step::Flush => applier.flush().unwrap(),
                Step::Build => drop(store.build_summaries(prefix).unwrap()),
            }
        }
        for at in (0..=store.revision().0).map(Revision) {
            let options = below(prefix, Some(at));
            let mut items = store.list_summaries(&options).unwrap().items;
            for item in &mut items {
                item.json = store.complete(item, at).unwrap();
            }
            prop_assert!(items == store.list(&options).unwrap().items);
        }
    }
}

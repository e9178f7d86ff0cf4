//! Tests transactions that are applied while the engine is written.

use super::engine::{Batch, Rows};
use super::tests::Memory;
use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Barrier;
use std::task::{Context, Waker};
use std::time::Duration;

/// Stops in the next write if `pauses` is set.
#[derive(Debug)]
struct Slow {
    rows: Arc<Memory>,
    pauses: AtomicBool,
    pause: Barrier,
    was_read: AtomicBool,
    /// Beyond what the usual flush needs.
    spare_bytes: Mutex<u64>,
}

impl Engine for Slow {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.was_read.store(true, Ordering::SeqCst);
        self.rows.get(key)
    }
    fn may_contain(&self, key: &[u8]) -> bool {
        self.rows.get(key).unwrap().is_some()
    }
    fn range(&self, from: &[u8], to: &[u8]) -> Rows<'_> {
        self.rows.range(from, to)
    }
    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        if self.pauses.swap(false, Ordering::SeqCst) {
            self.pause.wait();
            self.pause.wait();
        }
        self.rows.write(batch)
    }
    fn flush(&self) -> Result<(), EngineError> {
        Ok(())
    }
    fn has_space(&self, extra_bytes: u64) -> bool {
        extra_bytes <= *self.spare_bytes.lock()
    }
    fn size_on_disk(&self) -> Result<u64, EngineError> {
        Ok(0)
    }
}

fn open() -> (Arc<Slow>, Applier) {
    let engine = Arc::new(Slow {
        rows: Arc::default(),
        pauses: false.into(),
        pause: Barrier::new(2),
        was_read: false.into(),
        spare_bytes: u64::MAX.into(),
    });
    (
        engine.clone(),
        Applier::open(engine, 100, 1 << 20).unwrap().0,
    )
}

#[derive(Debug, Clone, Copy)]
enum Verb {
    Put,
    Delete,
    Check,
}

/// The revision of each key.
type Model = BTreeMap<String, Revision>;

/// Applies each step as a transaction that expects the model's state.
fn apply(applier: &Applier, model: &mut Model, steps: &[(Verb, u16)], tag: &[u8]) {
    for (verb, number) in steps {
        let name = number.to_string();
        let (key, expect) = (
            Key(name.clone()),
            model
                .get(&name)
                .copied()
                .map_or(Expect::Absent, Expect::Revision),
        );
        let body = Body {
            json: Bytes::from_static(b"<>"),
            revision_at: 1,
        };
        let op = match verb {
            Verb::Put => Op::Put { key, body, expect },
            Verb::Delete => Op::Delete { key, expect },
            Verb::Check => Op::Check { key, expect },
        };
        let outcomes = applier.apply(&[Txn { ops: vec![op] }], tag).unwrap();
        let [TxnOutcome::Committed { revision }] = outcomes[..] else {
            panic!("{outcomes:?}")
        };
        match verb {
            Verb::Put => model.insert(name, revision),
            Verb::Delete => model.remove(&name),
            Verb::Check => None,
        };
    }
}

fn listed(applier: &Applier) -> Model {
    let items = applier.store().list(&ListOptions::default()).unwrap().items;
    items
        .into_iter()
        .map(|item| (item.key.0, item.revision))
        .collect()
}

fn after_a_crash(engine: &Slow) -> (Model, Vec<u8>) {
    let (applier, tag) = Applier::open(engine.rows.clone(), 0, 0).unwrap();
    (listed(&applier), tag)
}

fn steps() -> impl Strategy<Value = Vec<(Verb, u16)>> {
    let verb = prop_oneof![Just(Verb::Put), Just(Verb::Delete), Just(Verb::Check)];
    proptest::collection::vec((verb, 0..3_u16), 1..10)
}

proptest! {
    #[test]
    fn changes_during_a_flush_do_not_wait_and_belong_to_the_next(before in steps(), during in steps()) {
        let ((engine, applier), mut model) = (open(), Model::new());
        let applier = Arc::new(applier);
        apply(&applier, &mut model, &before, b"before");
        let flushed = model.clone();
        engine.pauses.store(true, Ordering::SeqCst);
        let (flusher, writer) = (applier.clone(), applier.clone());
        let flush = std::thread::spawn(move || flusher.flush());
        engine.pause.wait();
        let (sender, applied) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            apply(&writer, &mut model, &during, b"during");
            sender.send(model)
        });
        let applied = applied.recv_timeout(Duration::from_secs(20));
        engine.pause.wait();
        let mut model = applied.unwrap();
        flush.join().unwrap().unwrap();
        prop_assert_eq!(&listed(&applier), &model);
        prop_assert_eq!(after_a_crash(&engine), (flushed, b"before".to_vec()));
        applier.flush().unwrap();
        prop_assert_eq!(after_a_crash(&engine), (model.clone(), b"during".to_vec()));
        // No checked row is out of date.
        apply(&applier, &mut model, &[0, 1, 2].map(|key| (Verb::Check, key)), b"");
    }
}

#[test]
fn a_checked_row_is_read_from_the_engine_once() {
    let ((engine, applier), mut model) = (open(), Model::new());
    apply(&applier, &mut model, &[(Verb::Put, 1)], b"");
    let reads = [(); 2].map(|()| {
        applier.flush().unwrap();
        engine.was_read.store(false, Ordering::SeqCst);
        apply(&applier, &mut model, &[(Verb::Check, 1)], b"");
        engine.was_read.load(Ordering::SeqCst)
    });
    assert_eq!(reads, [true, false]);
}

#[test]
fn a_half_full_buffer_asks_for_a_flush_and_a_full_one_is_written() {
    let ((engine, applier), mut model) = (open(), Model::new());
    let mut half_full = std::pin::pin!(applier.half_full());
    let mut is_asking = || {
        half_full
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_ready()
    };
    let steps: Vec<_> = (0..2048).map(|key| (Verb::Put, key)).collect();
    assert!(!is_asking());
    apply(&applier, &mut model, &steps[..1023], b"");
    assert!(!is_asking());
    apply(&applier, &mut model, &steps[1023..2047], b"");
    assert!(is_asking());
    assert_eq!(after_a_crash(&engine).0, Model::new());
    apply(&applier, &mut model, &steps[2047..], b"");
    assert_eq!(after_a_crash(&engine).0, model);
}

#[test]
fn try_apply_does_nothing_if_it_needs_a_row_from_the_engine() {
    let ((engine, applier), mut model) = (open(), Model::new());
    apply(&applier, &mut model, &[(Verb::Put, 1)], b"");
    applier.flush().unwrap();
    apply(&applier, &mut model, &[(Verb::Put, 2)], b"");
    let [flushed, buffered, absent] = ["1", "2", "3"].map(|name| {
        let key = Key(name.to_owned());
        let expect = model
            .get(name)
            .copied()
            .map_or(Expect::Absent, Expect::Revision);
        Txn {
            ops: vec![Op::Delete { key, expect }],
        }
    });
    engine.was_read.store(false, Ordering::SeqCst);

    assert!(applier.try_apply([&buffered, &flushed], b"").is_none());
    assert_eq!(listed(&applier), model);

    applier
        .try_apply([&buffered, &absent], b"")
        .unwrap()
        .unwrap();
    model.remove("2");
    assert_eq!(listed(&applier), model);
    assert!(!engine.was_read.load(Ordering::SeqCst));
}

#[test]
fn large_deletions_wait_for_the_space_that_they_take() {
    const MIB: u64 = 1 << 20;
    let ((engine, applier), mut model) = (open(), Model::new());
    for number in 0..4 {
        let op = Op::Put {
            key: Key(number.to_string()),
            body: Body {
                json: vec![b' '; MIB as usize].into(),
                revision_at: 1,
            },
            expect: Expect::Absent,
        };
        applier.apply(&[Txn { ops: vec![op] }], b"").unwrap();
    }
    applier.flush().unwrap();
    model.extend(listed(&applier));

    *engine.spare_bytes.lock() = 0;
    apply(&applier, &mut model, &[(Verb::Put, 9)], b"");
    assert!(applier.has_space() && !applier.should_delay_flush(MIB));

    let deletions = [0, 1, 2].map(|key| (Verb::Delete, key));
    apply(&applier, &mut model, &deletions, b"");
    *engine.spare_bytes.lock() = 5 * MIB;
    applier.flush().unwrap_err();
    assert_eq!(after_a_crash(&engine).0.len(), 4);

    *engine.spare_bytes.lock() = 7 * MIB;
    assert!(applier.should_delay_flush(2 * MIB));
    applier.flush().unwrap();
    assert_eq!(after_a_crash(&engine).0, model);
    assert!(!applier.should_delay_flush(u64::MAX));
}

//! Tests lists, history and watches against a model that keeps every past state.
use super::engine::{Batch, Engine, EngineError, Rows};
use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// An in-memory engine.
#[derive(Debug, Default)]
pub struct Memory(Mutex<BTreeMap<Vec<u8>, Bytes>>);

impl Engine for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.lock().get(key).cloned())
    }
    fn range(&self, from: &[u8], to: &[u8]) -> Rows<'_> {
        if from >= to {
            return Box::new(std::iter::empty());
        }
        let map = self.0.lock();
        let rows: Vec<_> = map
            .range(from.to_vec()..to.to_vec())
            .map(|(k, v)| Ok((Bytes::copy_from_slice(k), v.clone())))
            .collect();
        Box::new(rows.into_iter())
    }
    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        let mut map = self.0.lock();
        for (key, value) in batch.rows {
            match value {
                Some(value) => map.insert(key, Bytes::from(value)),
                None => map.remove(&key),
            };
        }
        Ok(())
    }
    fn flush(&self) -> Result<(), EngineError> {
        Ok(())
    }
    fn size_on_disk(&self) -> Result<u64, EngineError> {
        Ok(0)
    }
}

const KEYS: [&str; 6] = ["a/", "a/1", "a/2", "a/\u{10ffff}", "b/1", "c"];

#[derive(Debug, Clone)]
enum Step {
    /// Puts (true) or deletes these keys in one transaction.
    Change(Vec<(usize, bool)>),
    Flush,
    Compact(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let change = proptest::collection::btree_map(0..KEYS.len(), any::<bool>(), 1..4);
    prop_oneof![
        8 => change.prop_map(|keys| Step::Change(keys.into_iter().collect())),
        1 => Just(Step::Flush),
        1 => (0..30_u64).prop_map(Step::Compact),
    ]
}

type State = BTreeMap<String, (u64, Bytes)>;

fn shown(page: &Page) -> Vec<(String, u64, Bytes)> {
    let item = |s: &Stored| (s.key.0.clone(), s.revision.0, s.json.clone());
    page.items.iter().map(item).collect()
}

proptest! {
    #[test]
    fn every_revision_in_history_is_as_it_was(
        steps in proptest::collection::vec(step(), 1..40),
        entries_max in 0..60_usize,
        prefix in prop_oneof![Just(""), Just("a/"), Just("b"), Just("zz")],
        after in proptest::option::of(0..KEYS.len()),
        limit in proptest::option::of(0..4_usize),
    ) {
        let (applier, _) = Applier::open(Arc::new(Memory::default()), entries_max, 1 << 20).unwrap();
        let store = applier.store();
        let mut states = vec![State::new()];
        for step in &steps {
            match step {
                Step::Flush => applier.flush().unwrap(),
                Step::Compact(revision) => store.compact(Revision(*revision)),
                Step::Change(keys) => {
                    let mut state = states.last().unwrap().clone();
                    let revision = states.len() as u64;
                    let mut ops = Vec::new();
                    for (key, is_put) in keys {
                        let key = KEYS[*key].to_owned();
                        let held = state.get(&key).map(|(revision, _)| Expect::Revision(Revision(*revision)));
                        let expect = held.unwrap_or(Expect::Absent);
                        if *is_put {
                            let body = Body { json: Bytes::from_static(b"<>"), revision_at: 1 };
                            ops.push(Op::Put { key: Key(key.clone()), body, expect });
                            state.insert(key, (revision, Bytes::from(format!("<{revision}>"))));
                        } else if held.is_some() {
                            ops.push(Op::Delete { key: Key(key.clone()), expect });
                            state.remove(&key);
                        }
                    }
                    let changed = !ops.is_empty();
                    let outcome = applier.apply(&[Txn { ops }], b"tag").unwrap().remove(0);
                    if changed {
                        states.push(state);
                    }
                    let revision = Revision(states.len() as u64 - 1);
                    prop_assert_eq!(outcome, TxnOutcome::Committed { revision });
                }
            }
        }
        let floor = store.shared.window().floor().0;
        for (revision, state) in states.iter().enumerate() {
            let at = Some(Revision(revision as u64));
            let after = after.map(|key| Key(KEYS[key].to_owned()));
            let options = ListOptions { prefix: prefix.to_owned(), at, after: after.clone(), limit, counts_remaining: true };
            let listed = store.list(&options);
            if (revision as u64) < floor {
                let compacted = matches!(listed, Err(StoreError::Compacted { .. }));
                prop_assert!(compacted);
                continue;
            }
            let page = listed.unwrap();
            let all: Vec<_> = state
                .iter()
                .filter(|(key, _)| key.starts_with(prefix) && after.as_ref().is_none_or(|after| **key > after.0))
                .map(|(key, (revision, json))| (key.clone(), *revision, json.clone()))
                .collect();
            let cut = limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX).min(all.len());
            prop_assert_eq!(shown(&page), &all[..cut]);
            prop_assert_eq!(page.more, cut < all.len());
            if let Some(remaining) = page.remaining {
                prop_assert_eq!(remaining, (all.len() - cut) as u64);
            }
            // Replaying a watch from here must give the newest state.
            let mut replayed = state.clone();
            let mut watch = store.watch("", Revision(revision as u64)).unwrap();
            while let Some(change) = watch.poll().unwrap() {
                let key = change.key.0;
                let before = replayed.get(&key).map(|(_, json)| json.clone());
                prop_assert_eq!(before, change.before);
                match change.after {
                    Some(json) => replayed.insert(key, (change.revision.0, json)),
                    None => replayed.remove(&key),
                };
            }
            prop_assert_eq!(&replayed, states.last().unwrap());
            prop_assert_eq!(watch.progress().0, states.len() as u64 - 1);
        }
    }

    #[test]
    fn rows_survive_the_disk(revision: u64, created: u64, json: Vec<u8>) {
        let row = Row { revision: Revision(revision), created: Revision(created), json: Bytes::from(json) };
        prop_assert_eq!(Row::decode(Bytes::from(row.encode())).unwrap(), row);
    }

    #[test]
    fn damaged_rows_are_refused(bytes: Vec<u8>) {
        let _ = Row::decode(Bytes::from(bytes));
    }
}

#[test]
fn a_watch_that_falls_behind_is_told() {
    let (applier, _) = Applier::open(Arc::new(Memory::default()), 2, 1 << 20).unwrap();
    let mut watch = applier.store().watch("", Revision(0)).unwrap();
    // One more than eight times the limit.
    for n in 0..17 {
        let body = Body {
            json: Bytes::new(),
            revision_at: 0,
        };
        let op = Op::Put {
            key: Key(n.to_string()),
            body,
            expect: Expect::Absent,
        };
        applier.apply(&[Txn { ops: vec![op] }], b"").unwrap();
    }
    let told = watch.poll();
    assert!(
        matches!(
            told,
            Err(StoreError::Compacted {
                oldest: Revision(15),
                ..
            })
        ),
        "{told:?}"
    );
}

/// Whether `change` wakes a watch that waits.
fn is_woken(watch: &mut Watch, change: impl FnOnce()) -> bool {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Context, Wake, Waker};
    struct Woken(AtomicBool);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::SeqCst);
        }
    }
    let woken = Arc::new(Woken(false.into()));
    let waker = Waker::from(woken.clone());
    let mut next = std::pin::pin!(watch.next());
    let polled = next.as_mut().poll(&mut Context::from_waker(&waker));
    assert!(polled.is_pending());
    change();
    woken.0.load(Ordering::SeqCst)
}

#[test]
fn changes_of_other_resources_and_namespaces_neither_wake_a_watch_nor_end_it() {
    let (applier, _) = Applier::open(Arc::new(Memory::default()), 2, 1 << 20).unwrap();
    let create = |key: String| {
        let (json, revision_at, expect) = (Bytes::new(), 0, Expect::Absent);
        let (key, body) = (Key(key), Body { json, revision_at });
        let ops = vec![Op::Put { key, body, expect }];
        applier.apply(&[Txn { ops }], b"").unwrap();
    };
    let mut watch = applier.store().watch("pods/a/", Revision(0)).unwrap();
    assert!(!is_woken(&mut watch, || {
        (0..2).for_each(|n| create(format!("secrets/a/{n}")));
        (2..5).for_each(|n| create(format!("pods/ab/{n}")));
    }));
    assert!(is_woken(&mut watch, || create("pods/a/web".into())));
    assert_eq!(watch.poll().unwrap().unwrap().revision, Revision(6));
    (5..10).for_each(|n| create(format!("secrets/a/{n}")));
    assert_eq!(
        (watch.poll().unwrap(), watch.progress()),
        (None, Revision(11))
    );
    create("pods/a/missed".into());
    (10..30).for_each(|n| create(format!("secrets/a/{n}")));
    assert!(matches!(watch.poll(), Err(StoreError::Compacted { .. })));
}

/// Puts a pod on a node, or deletes it. Returns the node that it had.
fn place_pod(applier: &Applier, pod: u8, node: Option<u8>) -> Option<u8> {
    let key = Key(format!("pods/a/{pod}"));
    let stored = applier.store().get(&key).unwrap();
    let expect = (stored.as_ref()).map_or(Expect::Absent, |old| Expect::Revision(old.revision));
    let op = match node {
        None => Op::Delete { key, expect },
        Some(node) => {
            let json = Bytes::from(format!(r#"{{"node":"{node}","revision":""}}"#));
            let revision_at = json.len() as u32 - 2;
            let body = Body { json, revision_at };
            Op::Put { key, body, expect }
        }
    };
    applier.apply(&[Txn { ops: vec![op] }], b"").unwrap();
    stored.map(|old| old.json[9] - b'0')
}

const ON_NODE_0: FieldValue<'static> = FieldValue {
    pointer: "/node",
    value: "0",
};

#[test]
fn pods_of_other_nodes_neither_wake_a_watch_nor_end_it() {
    let (applier, _) = Applier::open(Arc::new(Memory::default()), 2, 1 << 20).unwrap();
    let watch = applier
        .store()
        .watch_by_field("pods/", ON_NODE_0, Revision(0));
    let mut watch = watch.unwrap();
    let steps = [1, 1, 1, 1, 0, 0, 1, 1].map(Some).into_iter();
    let woken = steps.chain([Some(0), None]).map(|node| {
        let is_woken = is_woken(&mut watch, || {
            place_pod(&applier, 0, node);
        });
        assert_eq!(watch.poll().unwrap().is_some(), is_woken);
        u8::from(is_woken)
    });
    assert_eq!(woken.collect::<Vec<_>>(), [0, 0, 0, 0, 1, 1, 1, 0, 1, 1]);
    for pod in 0..5 {
        place_pod(&applier, pod, Some(1));
    }
    assert_eq!(
        (watch.poll().unwrap(), watch.progress()),
        (None, Revision(15))
    );
}

proptest! {
    #[test]
    fn a_watch_by_field_gets_each_of_its_changes_or_ends(
        steps in prop::collection::vec((0..4u8, prop::option::of(0..3u8), prop::bool::weighted(0.2)), 4..60),
        started_after in 0..4usize,
    ) {
        let (applier, _) = Applier::open(Arc::new(Memory::default()), 6, 1 << 20).unwrap();
        let (store, mut watch, mut expected) = (applier.store(), None, Vec::new());
        for (number, (pod, node, reads)) in steps.into_iter().enumerate() {
            if number == started_after {
                watch = Some(store.watch_by_field("pods/", ON_NODE_0, Revision(0)).unwrap());
            }
            if [place_pod(&applier, pod, node), node].contains(&Some(0)) {
                expected.push(store.revision());
            }
            let Some(watch) = watch.as_mut().filter(|_| reads) else { continue };
            loop {
                match watch.poll() {
                    Ok(Some(change)) => expected.retain(|revision| *revision != change.revision),
                    Ok(None) => break,
                    Err(error) => {
                        let is_lost = |revision: &Revision| revision.0 + 6 <= store.revision().0;
                        prop_assert!(expected.iter().any(is_lost), "{error}");
                        return Ok(());
                    }
                }
            }
            prop_assert_eq!(&expected, &[]);
        }
    }
}

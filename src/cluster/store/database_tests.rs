//! Large values in files of their own: against a model, and with damage, crashes and concurrent writes.

use super::database::{Database, LARGE_VALUE_BYTES, Layout};
use super::digest_engine::{DigestEngine, Trust, all_rows};
use super::engine::{Batch, Engine, EngineError};
use super::migration::{ConversionError, convert};
use super::sled_database::wait_until_unlocked;
use super::{Applier, Body, Expect, Key, Op, Revision, SledEngine, StdDisk, Txn};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

const CACHE_BYTES: u64 = 1 << 20;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn open(dir: &Path) -> Result<DigestEngine, EngineError> {
    DigestEngine::open(&StdDisk, dir, CACHE_BYTES, Trust::Never)
}

fn large(fill: u8) -> Vec<u8> {
    vec![fill; LARGE_VALUE_BYTES]
}

fn set(engine: &dyn Engine, key: u8, value: Option<Vec<u8>>) {
    let rows = vec![(vec![key], value)];
    engine.write(Batch { rows }).unwrap();
}

fn contents(engine: &dyn Engine) -> Model {
    let rows = all_rows(engine, &[]).map(Result::unwrap);
    let rows = rows.map(|(key, value)| (key.to_vec(), value.to_vec()));
    rows.filter(|(key, _)| key.len() == 1).collect()
}

fn value_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("values")).into_iter().flatten();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

#[derive(Debug, Clone)]
enum Step {
    Write(Vec<(u8, Option<usize>)>),
    Reopen,
    Rewrite,
    Convert(Layout),
}

fn step() -> impl Strategy<Value = Step> {
    let bytes = prop::sample::select(vec![
        0,
        34,
        LARGE_VALUE_BYTES - 1,
        LARGE_VALUE_BYTES,
        70_000,
    ]);
    let rows = prop::collection::vec((0..6_u8, prop::option::weighted(0.7, bytes)), 1..5);
    prop_oneof![
        8 => rows.prop_map(Step::Write),
        1 => Just(Step::Reopen),
        1 => Just(Step::Rewrite),
        1 => Just(Step::Convert(Layout::Pages)),
        2 => Just(Step::Convert(Layout::ValueFiles)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn the_rows_follow_a_model_and_each_large_one_has_one_file(steps in prop::collection::vec(step(), 1..20)) {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("db");
        let mut engine = SledEngine::open(&dir, CACHE_BYTES).unwrap();
        let (mut model, mut layout) = (Model::new(), Layout::ValueFiles);

        for (number, step) in steps.into_iter().enumerate() {
            match step {
                Step::Write(rows) => {
                    let mut batch = Batch::default();
                    for (key, bytes) in rows {
                        let value = bytes.map(|bytes| vec![255 - number as u8; bytes]);
                        model.remove(&vec![key]);
                        model.extend(value.clone().map(|value| (vec![key], value)));
                        batch.rows.push((vec![key], value));
                    }
                    engine.write(batch).unwrap();
                }
                Step::Reopen => engine.reload().unwrap(),
                Step::Rewrite => engine.shrink().unwrap(),
                Step::Convert(wanted) => {
                    drop(engine);
                    convert(&dir, wanted, Trust::Always).unwrap();
                    (engine, layout) = (SledEngine::open(&dir, CACHE_BYTES).unwrap(), wanted);
                }
            }
            engine.flush().unwrap();

            prop_assert!(contents(&engine) == model);
            let large = model.values().filter(|value| layout.has_own_file(value.len()));
            prop_assert_eq!(value_files(&dir).len(), large.count());
        }
    }
}

#[test]
fn a_damaged_file_is_an_error_for_a_reader_and_at_the_start() {
    type Damage = fn(&Path, &Path);
    let damages: [Damage; 4] = [
        |file, _| fs::write(file, [large(1), vec![0]].concat().split_off(1)).unwrap(),
        |file, _| fs::write(file, [1]).unwrap(),
        |file, _| fs::remove_file(file).unwrap(),
        |file, other| fs::write(file, fs::read(other).unwrap()).unwrap(),
    ];
    for damage in damages {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path()).unwrap();
        set(&engine, 1, Some(large(1)));
        set(&engine, 2, Some(large(2)));
        engine.flush().unwrap();
        let files = value_files(dir.path());
        damage(&files[0], &files[1]);

        assert_eq!(engine.get(&[2]).unwrap().unwrap(), large(2));
        let error = engine.get(&[1]).unwrap_err();
        assert!(error.0.contains("values/0"), "{error}");
        assert!(engine.failure().is_some() && engine.verify(&|_| {}).is_err());
        drop(engine);
        open(dir.path()).unwrap_err();
        assert!(files[1].exists());
    }
}

#[test]
fn a_power_cut_before_the_flush_finds_the_old_file_and_leaves_none_behind() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, cut) = (parent.path().join("db"), parent.path().join("cut"));
    let copy = |from: PathBuf, to: PathBuf| {
        let copied = Command::new("cp").arg("-aT").args([from, to]).status();
        assert!(copied.unwrap().success());
    };
    let engine = open(&dir).unwrap();
    set(&engine, 1, Some(large(1)));
    engine.flush().unwrap();

    // The pages of the last flush, and the files of a later moment.
    copy(dir.clone(), cut.clone());
    coracle_host::remove_dir_all(cut.join("values")).unwrap();
    set(&engine, 1, Some(large(2)));
    copy(dir.join("values"), cut.join("values"));

    let engine = open(&cut).unwrap();
    assert_eq!(engine.get(&[1]).unwrap().unwrap(), large(1));
    assert_eq!(value_files(&cut).len(), 2);
    set(&engine, 2, Some(vec![2]));
    assert_eq!(value_files(&cut), [cut.join("values/0")]);
}

#[test]
fn a_reader_follows_rows_whose_files_go_while_it_reads() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Database::open(dir.path(), CACHE_BYTES, Layout::ValueFiles).unwrap();
    for key in 1..=4 {
        set(&engine, key, Some(large(key)));
    }
    let stale = |key: u8| engine.pages.get(&[key]).unwrap().unwrap();
    let rows = [2, 3, 4].map(stale);

    set(&engine, 2, Some(large(9)));
    set(&engine, 3, None);
    set(&engine, 4, Some(vec![9]));
    engine.flush().unwrap();

    let read = |(key, row)| engine.resolve(&[key], row).unwrap().map(Vec::from);
    let found: Vec<_> = (2..).zip(rows).map(read).collect();
    assert_eq!(found, [Some(large(9)), None, Some(vec![9])]);
}

#[test]
fn a_damaged_database_is_not_converted() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("db");
    let engine = open(&dir).unwrap();
    set(&engine, 1, Some(large(1)));
    engine.flush().unwrap();
    drop(engine);
    wait_until_unlocked(&dir).unwrap();
    fs::write(dir.join("values/0"), large(2)).unwrap();

    let error = convert(&dir, Layout::Pages, Trust::Never).unwrap_err();
    assert!(matches!(error, ConversionError::Unreadable(_)), "{error}");
    assert_eq!(Layout::of(&dir).unwrap(), Some(Layout::ValueFiles));
}

#[test]
fn deleting_large_objects_takes_no_space_and_frees_theirs() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Arc::new(open(dir.path()).unwrap());
    let (applier, _) = Applier::open(Arc::clone(&engine) as _, 0, 0).unwrap();
    let key = Key("large".to_owned());
    let apply = |op| applier.apply(&[Txn { ops: vec![op] }], b"").unwrap();
    apply(Op::Put {
        key: key.clone(),
        body: Body {
            json: vec![b' '; 4 << 20].into(),
            revision_at: 1,
        },
        expect: Expect::Absent,
    });
    applier.flush().unwrap();
    assert!(engine.size_on_disk().unwrap() > 4 << 20);

    let expect = Expect::Revision(Revision(1));
    apply(Op::Delete { key, expect });
    assert!(!applier.should_delay_flush(u64::MAX / 2));
    applier.flush().unwrap();
    assert!(engine.size_on_disk().unwrap() < 1 << 20);
    assert!(value_files(dir.path()).is_empty());
}

#[test]
fn deleting_large_values_causes_no_rewrite() {
    let parent = tempfile::tempdir().unwrap();
    let engine = open(&parent.path().join("db")).unwrap();
    set(&engine, 1, Some(vec![1; 9 << 20]));
    set(&engine, 1, None);
    engine.flush().unwrap();

    // A rewrite would fail at this.
    fs::create_dir_all(parent.path().join("db.old/in-the-way")).unwrap();
    engine.shrink().unwrap();
}

//! Kills the real log and sled at every sync, rename, unlink and truncation of several workloads. The store must open
//! afterwards, without a repair, and have every acknowledged write.
//!
//! A first run lists the calls of a workload. It is run again for each, from a copy of the same directory. Write number
//! `n` gets revision `n` and has a known key and value: a store's revision says exactly what it must contain.

use crate::kill_switch;
use crate::semantics::{commit, profile, put, runtime};
use bytes::Bytes;
use coracle_profile::StoreProfile;
use coracle_raft::{LocalMember, Member, MessageHandler, NodeId, PeerError, PeerTransport, Raft};
use coracle_store::digest_engine::Trust;
use coracle_store::migration::convert;
use coracle_store::{Expect, Key, Layout, ListOptions};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// If this variable is `WORKLOAD STEP ARGUMENT`, this binary runs that step in its working directory.
pub const CHILD: &str = "CORACLE_CRASH_POINT";

/// Runs at a time. They also wait for heartbeats.
const THREADS: usize = 4;
const STEP_TIMEOUT: Duration = Duration::from_mins(1);
const LEADER: NodeId = 11;
const FOLLOWER: NodeId = 12;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Workload {
    /// The first start, periodic flushes, and a clean stop.
    Create,
    /// Purges that remove every file of the log.
    PurgeAll,
    /// Purges of full files, while the entries' effects are only in memory. Such values have files of their own.
    PurgeLarge,
    RotateKeys,
    /// A follower gets a snapshot in place of its state and log.
    Snapshot,
    /// The same with a slow call: the installation and the purge of the old log run in different threads.
    SlowSnapshot,
    /// The stopped store goes back to the previous data format, and forward again.
    Convert,
}

use Workload::{Convert, Create, PurgeAll, PurgeLarge, RotateKeys, SlowSnapshot, Snapshot};
const WORKLOADS: [Workload; 7] = [
    Create,
    PurgeAll,
    PurgeLarge,
    RotateKeys,
    Snapshot,
    SlowSnapshot,
    Convert,
];

impl Workload {
    fn has_follower(self) -> bool {
        matches!(self, Snapshot | SlowSnapshot)
    }

    fn profile(self) -> StoreProfile {
        StoreProfile {
            log_entries: match self {
                PurgeAll => 1,
                Snapshot | SlowSnapshot => 6,
                _ => 200,
            },
            log_bytes: 4 << 20,
            flush_ms: if self == Create { 1 } else { 3_600_000 },
            ..profile()
        }
    }

    /// The key and the value of a write.
    fn write(self, number: u64) -> (String, String) {
        match (self, number % 4) {
            (PurgeLarge, _) => (
                "maps/large".to_owned(),
                format!("{number}{}", "-".repeat(900_000)),
            ),
            (Convert, key @ (1 | 2)) => (format!("maps/{key}"), number.to_string().repeat(20_000)),
            (_, key @ (0 | 1)) => (format!("secrets/{key}"), number.to_string()),
            (_, key) => (format!("maps/{key}"), number.to_string()),
        }
    }
}

type Handlers = Arc<Mutex<BTreeMap<NodeId, MessageHandler>>>;

struct Transport(NodeId, Handlers);

impl PeerTransport for Transport {
    fn call(
        &self,
        to: NodeId,
        request: Bytes,
        _: Duration,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let (from, handler) = (self.0, self.1.lock().unwrap().get(&to).cloned());
        Box::pin(async move {
            let why = "it is off".to_owned();
            let handler = handler.ok_or(PeerError::NotSent { to, why })?;
            Ok(handler.handle(from, request).await)
        })
    }
}

struct Cluster {
    workload: Workload,
    handlers: Handlers,
    leader: Raft,
    follower: Option<Raft>,
}

impl Cluster {
    async fn open(workload: Workload) -> Cluster {
        let handlers = Handlers::default();
        let open = async |number: NodeId| {
            let name = number.to_string();
            let dir = std::path::absolute(&name).unwrap();
            let member = Member {
                name,
                ..Member::default()
            };
            let (me, profile) = (LocalMember { number, member }, workload.profile());
            let transport = Arc::new(Transport(number, Arc::clone(&handlers)));
            let raft = Raft::open(&dir, &profile, me, transport).await.unwrap();
            handlers
                .lock()
                .unwrap()
                .insert(number, raft.message_handler());
            raft
        };
        let follower = if workload.has_follower() {
            Some(open(FOLLOWER).await)
        } else {
            None
        };
        let leader = open(LEADER).await;
        leader.create_cluster().await.unwrap();
        Cluster {
            workload,
            handlers,
            leader,
            follower,
        }
    }

    /// Prints `acknowledged REVISION` after each write.
    async fn write(&self, count: usize) {
        let store = &self.leader.store;
        for _ in 0..count {
            let number = store.revision().0 + 1;
            let (key, value) = self.workload.write(number);
            let held = store.get(&Key(key.clone())).unwrap();
            let expect = held.map_or(Expect::Absent, |held| Expect::Revision(held.revision));
            assert_eq!(
                commit(&self.leader, put(&key, &value, expect)).await.0,
                number
            );
            println!("acknowledged {number}");
        }
    }

    /// Writes until the log is purged beyond its present end.
    async fn write_until_purged(&self) {
        let end = self.leader.status().last_log;
        while self.leader.status().purged <= end {
            self.write(1).await;
        }
    }

    async fn wait_for_follower(&self) {
        let Some(follower) = &self.follower else {
            return;
        };
        while follower.status().applied < self.leader.status().applied {
            assert_eq!(follower.status().ended, None);
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Leaves the directory that the runs start from, as a crash would.
    async fn prepare(self) {
        if let Some(follower) = &self.follower {
            follower.join(&[LEADER], STEP_TIMEOUT).await.unwrap();
        }
        self.write(if self.workload == PurgeLarge { 3 } else { 5 })
            .await;
        if self.follower.is_some() {
            self.wait_for_follower().await;
            self.handlers.lock().unwrap().clear();
            self.write_until_purged().await;
        }
        if self.workload == Convert {
            self.handlers.lock().unwrap().clear();
            self.leader.close().await;
        }
    }

    async fn run(self) {
        match self.workload {
            Convert => unreachable!("its store stays closed"),
            Create => {
                self.write(3).await;
                self.handlers.lock().unwrap().clear();
                self.leader.close().await;
            }
            PurgeAll | PurgeLarge => {
                self.write_until_purged().await;
                self.write_until_purged().await;
            }
            RotateKeys => {
                let encryption = self.leader.encryption_at_rest();
                let (rotated, ()) = tokio::join!(encryption.rotate(), self.write(4));
                rotated.unwrap();
                assert_eq!(encryption.rotate().await.unwrap().keys.len(), 1);
                self.write(2).await;
            }
            Snapshot | SlowSnapshot => {
                self.wait_for_follower().await;
                self.write(1).await;
            }
        }
    }

    async fn check(self, acknowledged: u64) {
        let found = self.leader.store.revision().0;
        assert!(found >= acknowledged, "found only {found} writes");
        let mut expected = BTreeMap::new();
        for number in found.saturating_sub(3).max(1)..=found {
            let (key, value) = self.workload.write(number);
            let json =
                format!(r#"{{"metadata":{{"resourceVersion":"{number}"}},"data":"{value}"}}"#);
            expected.insert(key, Bytes::from(json));
        }
        self.wait_for_follower().await;
        for raft in self.follower.iter().chain([&self.leader]) {
            let items = raft.store.list(&ListOptions::default()).unwrap().items;
            let held: BTreeMap<_, _> = items.into_iter().map(|one| (one.key.0, one.json)).collect();
            assert!(held == expected, "wrong objects at revision {found}");
        }
        self.write(1).await;

        let set_aside = Path::new(&LEADER.to_string()).join("damaged/db");
        assert!(!set_aside.exists(), "the state was rebuilt");
    }
}

fn convert_leader(layout: Layout) {
    let database = coracle_raft::database_directory(Path::new(&LEADER.to_string()));
    let database = std::path::absolute(database).unwrap();
    convert(&database, layout, Trust::Never).unwrap();
    assert_eq!(Layout::of(&database).unwrap(), Some(layout));
}

pub fn child(task: &str) -> ! {
    let [workload, step, argument] = task.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{CHILD}={task}");
    };
    let workload = WORKLOADS
        .into_iter()
        .find(|one| format!("{one:?}") == workload);
    let workload = workload.unwrap();
    if step == "run" {
        let stall = if workload == SlowSnapshot { 50 } else { 0 };
        kill_switch::arm(argument.to_owned(), Duration::from_millis(stall));
    }
    // The log warns when it repairs itself.
    let warnings = tracing_subscriber::fmt().with_env_filter("coracle_raft::log=warn");
    warnings.with_writer(std::io::stderr).init();
    if workload == Convert && step == "run" {
        convert_leader(Layout::Pages);
        convert_leader(Layout::ValueFiles);
        std::process::exit(0)
    }
    if workload == Convert && step == "check" {
        convert_leader(Layout::ValueFiles);
    }

    let runtime = runtime();
    runtime.block_on(async {
        let work = async {
            let cluster = Cluster::open(workload).await;
            match step {
                "prepare" => cluster.prepare().await,
                "run" => cluster.run().await,
                _ => cluster.check(argument.parse().unwrap()).await,
            }
        };
        tokio::time::timeout(STEP_TIMEOUT, work).await.unwrap();
    });
    std::process::exit(0)
}

fn start(workload: Workload, step: &str, argument: &str, dir: &Path) -> Output {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.env(CHILD, format!("{workload:?} {step} {argument}"));
    command.current_dir(dir).output().unwrap()
}

/// The rest of each line with this prefix.
fn printed(output: &Output, prefix: &str) -> Vec<String> {
    let text = String::from_utf8_lossy(&output.stdout);
    let lines = text.lines().filter_map(|line| line.strip_prefix(prefix));
    lines.map(str::to_owned).collect()
}

#[track_caller]
fn assert_clean(output: &Output, context: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && errors.is_empty(),
        "{context}: {}: {errors}",
        output.status
    );
}

/// A kill leaves the same files on any file system, and syncs in memory take no time.
fn directory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").unwrap()
}

/// Runs the workload on a copy of `base`, which has `written` writes, until `call`. Then checks the store.
fn run_until(workload: Workload, call: &str, base: &Path, written: &str) -> Output {
    let dir = directory();
    let copied = Command::new("cp")
        .arg("-aT")
        .args([base, dir.path()])
        .status();
    assert!(copied.unwrap().success());
    let run = start(workload, "run", call, dir.path());
    let context = format!("{workload:?}, killed at {call}");
    if run.status.signal() != Some(libc::SIGKILL) {
        assert_clean(&run, &context);
    }
    let acknowledged = printed(&run, "acknowledged ").pop();
    let acknowledged = acknowledged.as_deref().unwrap_or(written);
    assert_clean(
        &start(workload, "check", acknowledged, dir.path()),
        &context,
    );
    run
}

/// Returns the calls at which the workload was killed. Timing changes the number of calls a little, so a run may lack
/// the last ones of the list, or have more, which are added.
fn kill_at_each_call(workload: Workload) -> Vec<String> {
    let base = directory();
    let mut written = "0".to_owned();
    if workload != Create {
        let prepared = start(workload, "prepare", "", base.path());
        assert_clean(&prepared, &format!("preparing {workload:?}"));
        written = printed(&prepared, "acknowledged ").pop().unwrap();
    }
    let run = |call: &str| run_until(workload, call, base.path(), &written);
    let listed = printed(&run("none"), "call ");
    let is_tried: Mutex<BTreeMap<String, bool>> =
        Mutex::new(listed.into_iter().map(|call| (call, false)).collect());
    let next = || {
        let mut is_tried = is_tried.lock().unwrap();
        let (call, is_tried) = is_tried.iter_mut().find(|(_, is_tried)| !**is_tried)?;
        *is_tried = true;
        Some(call.clone())
    };
    let work = || {
        let mut killed = Vec::new();
        while let Some(call) = next() {
            let output = run(&call);
            killed.extend(printed(&output, "killed at "));
            for call in printed(&output, "call ") {
                is_tried.lock().unwrap().entry(call).or_default();
            }
        }
        killed
    };
    std::thread::scope(|scope| {
        let threads = [(); THREADS].map(|()| scope.spawn(work));
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect()
    })
}

pub fn kill_at_every_sync() {
    let mut calls = BTreeMap::<String, usize>::new();
    for workload in WORKLOADS {
        let killed = kill_at_each_call(workload);
        println!("{workload:?}: {} crash points", killed.len());
        for (name, _) in killed.iter().filter_map(|call| call.split_once('#')) {
            *calls.entry(name.to_owned()).or_default() += 1;
        }
    }
    println!("{} crash points: {calls:?}", calls.values().sum::<usize>());
    for kind in ["fsync", "fdatasync", "sync_file_range", "rename", "unlink"] {
        assert!(calls.keys().any(|call| call.contains(kind)), "no {kind}");
    }
}

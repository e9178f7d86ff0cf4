use super::*;
use axum::body::Body;
use coracle_client::informer::{Scope, informer_at};
use coracle_client::{Client, ClientError, Transport};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use http::{Request, Response};
use serde_json::{Value, json};

fn object(name: &str, version: u64) -> Value {
    json!({"metadata": {"name": name, "resourceVersion": version.to_string()}})
}

fn bytes(name: &str) -> Vec<u8> {
    object(name, 0).to_string().into_bytes()
}

/// The earlier ones count as killed.
fn next_process(run_dir: &Path) -> SavedLists {
    SavedLists::take_over(run_dir, CancellationToken::new(), Ok)
}

/// `None`: there is no such list.
fn saved_names(run_dir: &Path, key: &str) -> Option<String> {
    let (_, lists) = ListFile::read(&run_dir.join(FILE)).ok()?;
    Some(lists.get(key)?.keys().map(String::as_str).collect())
}

/// Lists `a` and `b`. Its watch deletes `a` and adds `c`.
struct Server;

impl Transport for Server {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        let text = if request.uri().to_string().contains("watch=1") {
            let deleted = json!({"type": "DELETED", "object": object("a", 6)});
            let added = json!({"type": "ADDED", "object": object("c", 7)});
            format!("{deleted}\n{added}\n")
        } else {
            let items = [object("a", 1), object("b", 2)];
            json!({"metadata": {"resourceVersion": "5"}, "items": items}).to_string()
        };
        Box::pin(std::future::ready(Ok(Response::new(Body::from(text)))))
    }
}

#[tokio::test]
async fn an_informer_resumes_with_what_it_has_delivered_and_waits_for_the_store() {
    let (a, b, c) = (object("a", 1), object("b", 2), object("c", 7));
    let states = [
        (5, vec![a, b.clone()]),
        (6, vec![b.clone()]),
        (7, vec![b, c]),
    ];
    let follow = |lists: &SavedLists| {
        let client = Client::new(Server).with_saver(Some(Arc::new(lists.clone())));
        informer_at::<Value>(&client, "/things".to_owned(), Scope::default())
    };

    for (delivered, (revision, expected)) in (1..).zip(states) {
        let run_dir = tempfile::tempdir().unwrap();
        let lists = next_process(run_dir.path());
        lists.catch_up(0);
        let mut killed = follow(&lists);
        assert_eq!(killed.by_ref().take(delivered).count().await, delivered);

        let lists = next_process(run_dir.path());
        let mut events = follow(&lists);
        assert!(matches!(events.next().await, Some(Event::Restarted(all)) if all == expected));
        assert_eq!(lists.inherited_revision(), revision);
        assert!(events.next().now_or_never().is_none());

        lists.catch_up(revision);
        assert!(matches!(events.next().await, Some(Event::Restarted(_))));
    }
}

#[test]
fn a_reader_that_lags_does_not_turn_a_list_back() {
    let run_dir = tempfile::tempdir().unwrap();
    let lists = next_process(run_dir.path());
    let [mut ahead, mut behind] = ["k", "k"].map(|key| lists.open(key.to_owned()));

    ahead.record("1", Event::Restarted(vec![bytes("open")]));
    ahead.record("2", Event::Deleted(bytes("open")));
    behind.record("1", Event::Restarted(vec![bytes("open")]));
    assert_eq!(saved_names(run_dir.path(), "k").unwrap(), "");

    drop(ahead);
    behind.record("2", Event::Deleted(bytes("open")));
    behind.record("3", Event::Applied(bytes("guarded")));
    assert_eq!(saved_names(run_dir.path(), "k").unwrap(), "/guarded");
}

#[test]
fn a_list_that_nobody_updates_is_dropped() {
    let run_dir = tempfile::tempdir().unwrap();
    let is_saved = |key| saved_names(run_dir.path(), key).is_some();
    let stop = CancellationToken::new();
    let lists = SavedLists::take_over(run_dir.path(), stop.clone(), Ok);
    let [ended, kept, unclaimed] = ["ended", "kept", "unclaimed"].map(|key| {
        let mut list = lists.open(key.to_owned());
        list.record("1", Event::Restarted(Vec::new()));
        list
    });

    drop(ended);
    stop.cancel();
    drop((kept, unclaimed));
    assert!(!is_saved("ended") && is_saved("kept") && is_saved("unclaimed"));

    let lists = next_process(run_dir.path());
    let _kept = lists.open("kept".to_owned());
    lists.catch_up(1);
    assert!(is_saved("kept") && !is_saved("unclaimed"));
}

#[test]
fn a_change_that_cannot_be_saved_leaves_no_file() {
    let run_dir = tempfile::tempdir().unwrap();
    let mut list = next_process(run_dir.path()).open("k".to_owned());
    list.record("1", Event::Restarted(vec![bytes("open")]));

    assert!(list.is_saving());
    list.record("2", Event::Applied(vec![b' '; 5 << 20]));
    assert!(!list.is_saving());
    let problem = &host_problems::report()["SavedRulesOutdated/file"];
    assert!(problem.predicate.contains("more than 4 MiB"), "{problem:?}");
    assert!(problem.remedy.starts_with("delete unused"), "{problem:?}");
    list.record("3", Event::Restarted(Vec::new()));
    assert!(!run_dir.path().join(FILE).exists());
}

#[test]
fn refused_lists_do_not_reach_a_later_process() {
    let run_dir = tempfile::tempdir().unwrap();
    let mut list = next_process(run_dir.path()).open("k".to_owned());
    list.record("1", Event::Restarted(Vec::new()));

    let refusing = SavedLists::take_over(run_dir.path(), CancellationToken::new(), |_| Err("no"));
    assert!(!refusing.has_inherited("k") && refusing.inherited_revision() == 0);
    assert!(!next_process(run_dir.path()).has_inherited("k"));
}

#[test]
fn an_empty_start_waits_for_no_revision() {
    let run_dir = tempfile::tempdir().unwrap();
    let mut list = next_process(run_dir.path()).open("k".to_owned());
    list.record("9", Event::Restarted(Vec::new()));

    let lists = next_process(run_dir.path());
    lists.start_empty();
    assert!(!lists.has_inherited("k") && lists.inherited_revision() == 0);
    assert_eq!(saved_names(run_dir.path(), "k"), None);
}

#[test]
fn the_file_stays_only_for_a_next_process_or_a_running_node() {
    let run_dir = tempfile::tempdir().unwrap();
    let file = run_dir.path().join(FILE);
    next_process(run_dir.path());

    SavedListsGuard::new(run_dir.path()).keep();
    let running = coracle_host::lock_directory(run_dir.path()).unwrap();
    drop(SavedListsGuard::new(run_dir.path()));
    assert!(file.exists());

    drop(running);
    drop(SavedListsGuard::new(run_dir.path()));
    assert!(!file.exists());
}

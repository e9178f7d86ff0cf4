//! Follows a project's workloads for a caller that waits. It watches them, so its work depends on their changes and not on the
//! length of the wait. Whenever a watch fails, it lists them instead.

use crate::project::{Project, label, name_of, with_kind};
use crate::workload::Workload;
use axum::body::Body;
use coracle_client::{Client, Lines, object_path};
use coracle_diagnosis::gather::fetch;
use coracle_object::json_fields::{FieldsMut, text};
use coracle_records::compose::{PROJECT, SERVICE};
use coracle_restores::objects::{DEPLOYMENT, Kind, POD, POLL};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// A server that has lost its power closes no watch, so silence leads to a list.
const SILENCE_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Tracker<'a> {
    project: &'a Project,
    selector: String,
    /// By name.
    deployments: BTreeMap<String, Value>,
    /// By the name of their Deployment, and by their own.
    pods: BTreeMap<String, BTreeMap<String, Value>>,
    /// The names of the workloads that are older than these objects.
    outdated: BTreeSet<String>,
    /// Sorted by name.
    workloads: Vec<Workload>,
    /// Of the last lists.
    versions: Pair<String>,
    watches: Option<Pair<Lines>>,
    /// A user may have the right to list, but not to watch.
    may_watch: bool,
    last_news: Instant,
}

#[derive(Default)]
struct Pair<T> {
    deployments: T,
    pods: T,
}

impl<'a> Tracker<'a> {
    /// It is empty until [`Tracker::list`]. Without `names`, it follows all Deployments.
    pub fn new(project: &'a Project, names: &[&str]) -> Tracker<'a> {
        let mut selector = format!("{PROJECT}={}", project.name);
        if !names.is_empty() {
            selector = format!("{selector},{SERVICE} in ({})", names.join(","));
        }
        Tracker {
            project,
            selector,
            deployments: BTreeMap::new(),
            pods: BTreeMap::new(),
            outdated: BTreeSet::new(),
            workloads: Vec::new(),
            versions: Pair::default(),
            watches: None,
            may_watch: true,
            last_news: Instant::now(),
        }
    }

    pub fn workloads(&self) -> &[Workload] {
        &self.workloads
    }

    /// Whether the workloads come from a list. Otherwise the pods may be older than the status that counts them.
    pub fn is_listed(&self) -> bool {
        self.watches.is_none()
    }

    pub async fn list(&mut self) -> Result<(), anyhow::Error> {
        self.watches = None;
        self.deployments.clear();
        self.pods.clear();
        self.workloads.clear();

        // In this order, the pods are at least as new as the status that counts them.
        self.versions = Pair {
            deployments: self.list_kind(DEPLOYMENT).await?,
            pods: self.list_kind(POD).await?,
        };
        self.last_news = Instant::now();
        self.rebuild()
    }

    /// Waits for a moment, and takes in what has changed.
    pub async fn advance(&mut self) -> Result<(), anyhow::Error> {
        let end = Instant::now() + POLL;
        if self.may_watch && self.watches.is_none() {
            self.watches = self.open_watches().await;
            self.may_watch = self.watches.is_some();
        }

        let has_failed = timeout_at(end, self.follow()).await.is_ok();
        if has_failed || self.last_news.elapsed() > SILENCE_MAX {
            sleep_until(end).await;
            return self.list().await;
        }
        self.rebuild()
    }

    fn path(&self, Kind(group, plural): Kind, query: &[(&str, &str)]) -> String {
        let path = object_path(
            group,
            "v1",
            plural,
            Some(&self.project.namespace_name),
            None,
            None,
        );
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("labelSelector", &self.selector)
            .extend_pairs(query)
            .finish();
        format!("{path}?{query}")
    }

    /// Returns the list's version.
    async fn list_kind(&mut self, kind: Kind) -> Result<String, anyhow::Error> {
        let mut list = fetch(&self.project.client, &self.path(kind, &[]), &[]).await?;
        if let Value::Array(objects) = list.field_mut("items").take() {
            for object in objects {
                self.insert(kind, object);
            }
        }
        Ok(text(&list, "/metadata/resourceVersion").to_owned())
    }

    async fn open_watches(&mut self) -> Option<Pair<Lines>> {
        let Pair { deployments, pods } = &self.versions;
        let [deployments, pods] =
            [(DEPLOYMENT, deployments), (POD, pods)].map(|(kind, version)| {
                self.path(kind, &[("watch", "1"), ("resourceVersion", version)])
            });

        let client = &self.project.client;
        Some(Pair {
            deployments: open_watch(client, deployments).await?,
            pods: open_watch(client, pods).await?,
        })
    }

    /// Returns only when a watch has ended or failed. Cancel-safe.
    async fn follow(&mut self) -> Option<()> {
        loop {
            let watches = self.watches.as_mut()?;
            let (kind, line) = tokio::select! {
                line = watches.deployments.next() => (DEPLOYMENT, line),
                line = watches.pods.next() => (POD, line),
            };

            let mut event: Value = serde_json::from_slice(&line?.ok()?).ok()?;
            let object = event.field_mut("object").take();
            match text(&event, "/type") {
                "ADDED" | "MODIFIED" => self.insert(kind, object),
                "DELETED" => self.remove(kind, &object),
                _ => return None,
            }
            self.last_news = Instant::now();
        }
    }

    fn insert(&mut self, kind: Kind, object: Value) {
        let name = name_of(&object).to_owned();
        if kind == DEPLOYMENT {
            self.outdated.insert(name.clone());
            self.deployments
                .insert(name, with_kind(object, "Deployment", kind));
        } else {
            let deployment = label(&object, SERVICE).to_owned();
            self.outdated.insert(deployment.clone());
            self.pods
                .entry(deployment)
                .or_default()
                .insert(name, object);
        }
    }

    fn remove(&mut self, kind: Kind, object: &Value) {
        let name = name_of(object);
        if kind == DEPLOYMENT {
            self.outdated.insert(name.to_owned());
            self.deployments.remove(name);
        } else if let Some(pods) = self.pods.get_mut(label(object, SERVICE)) {
            self.outdated.insert(label(object, SERVICE).to_owned());
            pods.remove(name);
        }
    }

    fn rebuild(&mut self) -> Result<(), anyhow::Error> {
        for name in std::mem::take(&mut self.outdated) {
            let at = self
                .workloads
                .partition_point(|workload| workload.name() < name.as_str());
            if self
                .workloads
                .get(at)
                .is_some_and(|workload| workload.name() == name)
            {
                self.workloads.remove(at);
            }

            if let Some(deployment) = self.deployments.get(&name) {
                let pods = self.pods.get(&name).into_iter().flat_map(BTreeMap::values);
                self.workloads
                    .insert(at, Workload::new(deployment.clone(), pods)?);
            }
        }
        Ok(())
    }
}

async fn open_watch(client: &Client, path: String) -> Option<Lines> {
    let request = http::Request::get(path).body(Body::empty()).ok()?;
    Some(Lines::new(client.request(request).await.ok()?.into_body()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wait::{Goal, until};
    use coracle_client::{ClientError, Transport};
    use futures::StreamExt;
    use futures::future::{BoxFuture, ready};
    use http::{Request, Response};
    use serde_json::json;
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[derive(Debug, Clone, Copy)]
    enum Watch {
        Works,
        IsAhead,
        IsForbidden,
        IsSilent,
        Ends,
    }

    /// Its Deployment has observed one more generation each second, and is done after 12 s.
    struct Server {
        start: Instant,
        watch: Watch,
        lists: Arc<AtomicUsize>,
    }

    fn deployment(observed: u64) -> Value {
        json!({"metadata": {"name": "web", "generation": 12}, "status": {"observedGeneration": observed}})
    }

    impl Transport for Server {
        fn call(
            &self,
            request: Request<Body>,
        ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
            let (start, uri) = (self.start, request.uri().to_string());
            let events = |lead: u64| {
                Body::from_stream(futures::stream::repeat(()).then(move |()| async move {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    let event = json!({"type": "MODIFIED", "object": deployment(start.elapsed().as_secs() + lead)});
                    Ok::<_, Infallible>(format!("{event}\n"))
                }))
            };
            let silence =
                Body::from_stream(futures::stream::pending::<Result<String, Infallible>>());

            let (code, body) = match (uri.contains("watch"), uri.contains("/pods"), self.watch) {
                (false, true, _) => (200, json!({"items": []}).to_string().into()),
                (false, false, _) => {
                    self.lists.fetch_add(1, Ordering::Relaxed);
                    let list = json!({"items": [deployment(start.elapsed().as_secs())]});
                    (200, list.to_string().into())
                }
                (true, _, Watch::IsForbidden) => (403, Body::empty()),
                (true, _, Watch::Ends) => (200, Body::empty()),
                (true, true, _) | (true, _, Watch::IsSilent) => (200, silence),
                (true, false, Watch::Works) => (200, events(0)),
                (true, false, Watch::IsAhead) => (200, events(4)),
            };
            Box::pin(ready(Ok(Response::builder()
                .status(code)
                .body(body)
                .unwrap())))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_lists_only_to_be_sure() {
        for (watch, lists_max, seconds_max) in [
            (Watch::Works, 2, 12),
            (Watch::IsAhead, 6, 13),
            (Watch::IsSilent, 4, 17),
            (Watch::IsForbidden, 42, 12),
            (Watch::Ends, 42, 12),
        ] {
            let (start, lists) = (Instant::now(), Arc::new(AtomicUsize::new(0)));
            let project = Project {
                name: "shop".to_owned(),
                client: Client::new(Server {
                    start,
                    watch,
                    lists: lists.clone(),
                }),
                namespace_name: "shop".to_owned(),
                namespace: None,
                report: Arc::new(|_, _| {}),
                notify: |_| {},
            };
            until(&project, &["web"], Goal::Stopped).await.unwrap();

            let (seconds, lists) = (start.elapsed().as_secs(), lists.load(Ordering::Relaxed));
            assert!(
                (12..=seconds_max).contains(&seconds),
                "{watch:?}: {seconds} s"
            );
            assert!(lists <= lists_max, "{watch:?}: {lists} lists");
        }
    }
}

//! Reads an application as the user, and decides on the steps of an order.

mod lifecycle;
mod removal;
mod revisions;
mod rights;
mod selection;

use crate::project::{Project, ensure_unmanaged};
use crate::rollouts::WorkloadKind;
use crate::task::{Step, Task};
use crate::workload::Workload;
use anyhow::{bail, ensure};
use coracle_client::Client;
use coracle_manifests::compose::change::new_run;
use coracle_orders::application::{Order, Verb};
use coracle_orders::plan::{Header, Plan, Right};
use coracle_orders::{Preview, Subject};
use coracle_restores::objects::is_terminating;
use coracle_restores::projects::RESTORES_BINDS;
use futures::future::BoxFuture;
use selection::Selection;
use serde_json::Value;
use std::collections::BTreeSet;

struct Application {
    project: Project,
    services: Vec<Workload>,
    /// The workloads that are no services of the project.
    others: Vec<(WorkloadKind, Value)>,
}

#[derive(Default)]
struct Draft {
    steps: Vec<Step>,
    preview: Preview,
    /// The workloads that the steps change or wait for.
    scope: BTreeSet<String>,
    /// A state that the person can mend. The verb is offered, so that they learn of it.
    obstacle: Option<anyhow::Error>,
}

impl Draft {
    /// Adds a sentence about these workloads, unless there are none.
    fn describe<'a>(&mut self, prefix: &str, titles: impl IntoIterator<Item = &'a str>) {
        let titles: Vec<&str> = titles.into_iter().collect();
        if !titles.is_empty() {
            (self.preview.steps).push(format!("{prefix}: {}.", titles.join(", ")));
        }
    }

    /// The same for services that change.
    fn change(&mut self, prefix: &str, workloads: &[&Workload]) {
        let services = workloads.iter().flat_map(|workload| workload.services());
        self.describe(prefix, services.map(String::as_str));
        self.preview.changes.extend(names(workloads));
        self.scope.extend(names(workloads));
    }
}

fn names(workloads: &[&Workload]) -> Vec<String> {
    let name = |workload: &&Workload| workload.name().to_owned();
    workloads.iter().map(name).collect()
}

pub fn plan<'a>(
    client: &'a Client,
    order: &'a Order,
) -> BoxFuture<'a, Result<Plan<Task>, anyhow::Error>> {
    Box::pin(async move {
        let application = Application::read(client, order).await?;
        let draft = application.draft(order).await?;
        if let Some(obstacle) = draft.obstacle {
            return Err(obstacle);
        }

        // An empty scope means all, also if the named workloads need no step.
        let mut scope = BTreeSet::new();
        if !order.names.is_empty() {
            scope.extend(draft.scope.into_iter().chain(order.names.iter().cloned()));
        }
        let task = Task {
            namespace: order.namespace.clone(),
            project: application.project.name,
            grace_seconds: order.grace_seconds,
            run: new_run(),
            time: coracle_object::clock::now(),
            steps: draft.steps,
        };
        let header = Header {
            title: format!("{} of {}", noun(order.verb), order.namespace),
            subject: Subject::application(&order.namespace),
            scope,
            is_exclusive: false,
            deletes_data: task.deletes_data(),
            rights: rights::of(&task.steps, &order.namespace),
        };
        Ok(Plan {
            header,
            preview: draft.preview,
            task,
        })
    })
}

type Offer = (Verb, BTreeSet<Right>);

/// The verbs that would change the application or this workload, each with the rights that it needs.
pub fn offers<'a>(
    client: &'a Client,
    namespace: &'a str,
    name: Option<&'a str>,
) -> BoxFuture<'a, Result<Vec<Offer>, anyhow::Error>> {
    Box::pin(async move {
        let verbs: &[Verb] = match name {
            Some(_) => &[Verb::Restart, Verb::Undo],
            None => &[
                Verb::Start,
                Verb::Restart,
                Verb::Update,
                Verb::Stop,
                Verb::Remove,
            ],
        };
        let names = Vec::from_iter(name.map(str::to_owned));
        let mut order = Order::new(namespace, Verb::Start, names);
        let application = Application::read(client, &order).await?;

        let mut offers = Vec::new();
        for verb in verbs {
            order.verb = *verb;
            match application.draft(&order).await {
                Ok(draft) if !draft.preview.steps.is_empty() => {
                    offers.push((*verb, rights::of(&draft.steps, namespace)));
                }
                Err(error)
                    if error
                        .downcast_ref()
                        .is_some_and(coracle_client::ClientError::is_transient) =>
                {
                    return Err(error);
                }
                _ => {}
            }
        }
        Ok(offers)
    })
}

fn noun(verb: Verb) -> &'static str {
    match verb {
        Verb::Start => "start",
        Verb::Restart => "restart",
        Verb::Update => "update",
        Verb::Undo => "rollback",
        Verb::Stop => "stop",
        Verb::Kill => "kill",
        Verb::Remove | Verb::Prune => "removal",
    }
}

impl Application {
    async fn read(client: &Client, order: &Order) -> Result<Application, anyhow::Error> {
        let name = order.compose.as_ref().map(|compose| &*compose.project);
        let project = Project::read(client, &order.namespace, name).await?;
        let services = match project.name.as_str() {
            "" => Vec::new(),
            _ => project.workloads().await?,
        };

        let mut others = Vec::new();
        for kind in WorkloadKind::ALL.into_iter().filter(|_| name.is_none()) {
            for object in project.objects().list(kind.resource(), "").await? {
                let uid = object.pointer("/metadata/uid");
                let is_it = |service: &Workload| service.deployment.pointer("/metadata/uid") == uid;
                if !services.iter().any(is_it) {
                    others.push((kind, object));
                }
            }
        }
        Ok(Application {
            project,
            services,
            others,
        })
    }

    async fn draft(&self, order: &Order) -> Result<Draft, anyhow::Error> {
        self.ensure_changeable(order).await?;
        let selection = Selection::of(self, order)?;
        match order.verb {
            Verb::Start => lifecycle::start(&selection),
            Verb::Restart => lifecycle::restart(&selection),
            Verb::Stop => lifecycle::stop(&selection),
            Verb::Kill => lifecycle::kill(&selection),
            Verb::Update => revisions::update(&selection),
            Verb::Undo => revisions::undo(&selection).await,
            Verb::Remove => removal::remove(&selection).await,
            Verb::Prune => removal::prune(&selection).await,
        }
    }

    async fn ensure_changeable(&self, order: &Order) -> Result<(), anyhow::Error> {
        let (project, name) = (&self.project, &order.namespace);
        let starts = matches!(order.verb, Verb::Start | Verb::Restart | Verb::Update);
        if starts && project.annotation(RESTORES_BINDS).is_some() {
            bail!(
                "the restore of {name} has not ended: wait for it, or run `coracle compose -p {} start`",
                project.name
            );
        }
        if order.compose.is_some() {
            return project.ensure_changeable().await;
        }

        let Some(namespace) = &project.namespace else {
            bail!("there is no namespace {name}");
        };
        ensure!(
            !is_terminating(namespace),
            "namespace {name} is being deleted"
        );
        let services = self.services.iter().map(|service| &service.deployment);
        for workload in services.chain(self.others.iter().map(|(_, object)| object)) {
            project.ensure_not_copied(name, workload)?;
            if !matches!(order.verb, Verb::Restart | Verb::Undo) {
                ensure_unmanaged(name, workload)?;
            }
        }
        Ok(())
    }
}

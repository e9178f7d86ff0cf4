//! The part of `up` that changes the project: the preflight, the claim, the images, and then the plan's steps.

use super::Up;
use crate::compose::changes::is_deployment;
use crate::compose::deployed::{label, name_of};
use crate::compose::{copy_pod, orders, pull, unnamed_volumes, wait};
use crate::volume::job::{IMAGE, POD};
use coracle_applications::lifecycle;
use coracle_applications::workload::{CREATED, Container, Workload};
use coracle_compose::plan::{Request, Step, Survey, Wanted};
use coracle_manifests::compose::change::new_run;
use coracle_manifests::compose::preflight::{self, Preflight};
use coracle_manifests::objects::Objects;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{FieldsMut, integer, text};
use coracle_orders::application::{Compose, Verb};
use coracle_records::compose::{SERVICE, STOPPED_REPLICAS};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// A longer check of the new images and files is announced.
const QUIET_PREFLIGHT: Duration = Duration::from_secs(3);

impl Up<'_> {
    /// The live objects to delete.
    async fn unused_objects(&self) -> Result<Vec<Value>, anyhow::Error> {
        let mut others = self.live.iter().map(Workload::name);
        let is_whole = !self.args.create.no_recreate
            && others.all(|name| self.changes.names.contains(&name) || self.is_removed(name));

        let supporting = self.plan.deployed.supporting_objects().await?.into_iter();
        let unused = supporting.map(|(_, object)| object).filter(|object| {
            let service = label(object, SERVICE);
            self.is_removed(service)
                || !self.is_kept(service) && self.changes.is_unused(object, is_whole)
        });
        let removed = self
            .removed()
            .into_iter()
            .map(|workload| workload.deployment.clone());
        Ok(unused.chain(removed).collect())
    }

    async fn preflight(&self, survey: &Survey) -> Result<(), anyhow::Error> {
        let client = &self.plan.deployed.session.client;
        let preflight = Preflight::new(client, survey, self.plan.binds.pending.is_none()).await?;
        // An interrupted command may have left an older result.
        preflight.discard().await?;

        let mut outcome = preflight.wait(QUIET_PREFLIGHT).await?;
        if outcome == preflight::Outcome::Pending && !self.hides_pulls {
            eprintln!("The node is fetching the new images. The services keep running meanwhile.");
        }
        while outcome == preflight::Outcome::Pending {
            outcome = preflight.wait(QUIET_PREFLIGHT).await?;
        }

        preflight.discard().await?;
        match outcome {
            preflight::Outcome::Failed(why) => anyhow::bail!("nothing was changed, because {why}"),
            preflight::Outcome::Unchecked(warning) => {
                self.confirm(&format!("A service would stop, but {warning}."))?;
            }
            _ => {}
        }
        Ok(())
    }

    pub async fn apply(&self) -> Result<(), anyhow::Error> {
        let Up { plan, changes, .. } = self;
        let deployed = &plan.deployed;
        let mut survey = self.survey.clone();
        if deployed.namespace.is_some() {
            survey.removed = self.unused_objects().await?;
            Box::pin(self.preflight(&self.with_imports(survey.clone()))).await?;
        }

        // A conversion gives the claim another volume, which has no marks.
        let services: Vec<String> = self
            .selected()
            .flat_map(Workload::services)
            .cloned()
            .collect();
        Box::pin(unnamed_volumes::renew_removed(
            deployed, &services, self.live,
        ))
        .await?;

        plan.convert_claim(self.args.copy_image.as_deref().unwrap_or(IMAGE))
            .await?;
        plan.create_claim().await?;
        let pulled = self.update_images().await?;
        plan.binds.move_data(deployed, plan.node()).await?;
        let has_stopped = Box::pin(self.prepare_replacements(&pulled)).await?;
        // Each of them has stopped services.
        if deployed.namespace.is_some()
            && (has_stopped || plan.binds.pending.is_some() || plan.conversion.is_some())
        {
            survey = Survey {
                removed: survey.removed,
                ..plan.survey(&changes.objects).await?
            };
        }

        let request = self.request(pulled).await?;
        if self.args.no_start {
            without_starts(&mut survey, &request);
        }
        self.execute(&survey.steps(&request)).await?;
        if !self.args.no_start && !self.outdated.is_empty() {
            let start = orders::order(deployed, Verb::Start, &self.outdated, Compose::default());
            orders::carry_out(deployed, start).await?;
        }
        if self.args.no_start {
            for wanted in survey
                .wanted
                .iter()
                .filter(|wanted| is_deployment(&wanted.object))
            {
                wait::report(
                    &Workload::new(wanted.object.clone(), &[])?.title(),
                    "Created",
                );
            }
        }
        Ok(())
    }

    /// Returns whether it has stopped the containers that are replaced. Otherwise they end with their pods.
    async fn prepare_replacements(&self, pulled: &BTreeSet<String>) -> Result<bool, anyhow::Error> {
        let deployed = &self.plan.deployed;
        let is_replaced = |workload: &Workload| {
            let name = workload.name();
            self.changes.names.contains(&name)
                && (self.survey.replaces_pods_of(name)
                    || pulled.contains(name)
                    || self.is_forced(workload))
        };
        let replaced: Vec<&Workload> = self.live.iter().filter(|live| is_replaced(live)).collect();
        let mut names: Vec<&str> = replaced.iter().map(|workload| workload.name()).collect();
        if !names.is_empty() {
            copy_pod::discard_all(deployed, &names).await?;
        }

        names.extend(self.removed().into_iter().map(Workload::name));
        if names.is_empty() || self.args.timeout.is_none() && !self.args.renew_anon_volumes {
            return Ok(false);
        }
        let mut stopping = deployed.workloads().await?;
        stopping.retain(|workload| names.contains(&workload.name()));
        self.stop(&stopping).await?;

        // A successor of a stopped pod would count as the same container, and get its files.
        for workload in deployed.workloads().await? {
            for pod in workload
                .stopped
                .iter()
                .filter(|_| names.contains(&workload.name()))
            {
                deployed.objects().discard(POD, name_of(pod)).await?;
            }
        }

        if self.args.renew_anon_volumes {
            for container in replaced
                .into_iter()
                .flat_map(|workload| self.renewed(workload))
            {
                unnamed_volumes::renew(deployed, container).await?;
            }
        }
        // The survey of `--no-recreate` must stay as it is, and only orphans have stopped then.
        Ok(!self.args.create.no_recreate)
    }

    /// One container of each service. A service that only shares the network of a named one keeps its volumes.
    fn renewed<'a>(&self, workload: &'a Workload) -> impl Iterator<Item = &'a Container> {
        let named = &self.args.create.services;
        let has_named = workload.services().any(|name| named.contains(name));
        workload.containers.iter().filter(move |container| {
            container.index == 1 && (!has_named || named.contains(&container.service))
        })
    }

    /// `pulled`: the Deployments whose images have changed.
    async fn request(&self, pulled: BTreeSet<String>) -> Result<Request, anyhow::Error> {
        let mut recreated = pulled;
        let forced = self
            .changes
            .wanted
            .iter()
            .filter(|workload| self.is_forced(workload));
        recreated.extend(forced.map(|workload| workload.name().to_owned()));

        let mut live = self.plan.deployed.workloads().await?;
        live.retain(|workload| {
            !self.args.no_start && self.changes.names.contains(&workload.name())
        });
        Ok(Request {
            run: new_run(),
            is_command: true,
            recreated,
            restarted: live.iter().flat_map(lifecycle::stuck_pods).collect(),
        })
    }

    async fn execute(&self, steps: &[Step]) -> Result<(), anyhow::Error> {
        let deployed = &self.plan.deployed;
        let mut api = Objects::without_origin(&deployed.session.client);
        let removed = self.removed();
        if !api
            .execute_on_server(&deployed.session.namespace, steps)
            .await?
        {
            api.execute(steps).await?;
        }

        for workload in removed {
            // A pod on a lost node would never end.
            for pod in workload
                .pods
                .iter()
                .filter(|pod| has_condition(pod, "Ready") || !has_condition(pod, "ContainersReady"))
            {
                deployed.objects().delete(POD, name_of(pod)).await?;
            }
            wait::report(&workload.title(), "Removed");
        }
        Ok(())
    }

    /// Records the pulled and the imported images. Returns the Deployments whose pods have other ones.
    async fn update_images(&self) -> Result<BTreeSet<String>, anyhow::Error> {
        let mut changed = self.pull().await?;

        // An import may have moved a tag after `coracle compose pull`.
        if !self.imports.entries.is_empty() {
            self.imports.record(self.plan.deployed.objects()).await?;
        }
        changed.extend(self.imports.outdated.iter().cloned());
        Ok(changed)
    }

    /// Returns the Deployments whose images have changed, now or by `coracle compose pull`.
    async fn pull(&self) -> Result<BTreeSet<String>, anyhow::Error> {
        let deployed = &self.plan.deployed;
        let mut pulled = pull::pulled_images(deployed);
        let is_pulled = |workload: &Workload| {
            workload
                .containers
                .iter()
                .any(|container| pulled.contains(text(&container.spec, "/image")))
        };
        let deployments = |is_due: &dyn Fn(&Workload) -> bool| -> Vec<Value> {
            let due = self
                .selected()
                .filter(|workload| is_due(workload) && !self.is_kept(workload.name()));
            due.map(|workload| workload.deployment.clone()).collect()
        };
        let pulling = deployments(&|workload| self.pulls(workload));
        let updating = deployments(&|workload| self.pulls(workload) || is_pulled(workload));
        if updating.is_empty() {
            return Ok(BTreeSet::new());
        }
        let changed = pull::update(
            deployed,
            &updating,
            &pulling,
            self.plan.node(),
            self.hides_pulls,
        )
        .await?;

        // A service that this command leaves out may have the same image.
        let others = self.live.iter().filter(|workload| {
            !self.changes.names.contains(&workload.name()) || self.is_kept(workload.name())
        });
        let waiting: Vec<&str> = others
            .flat_map(|workload| &workload.containers)
            .map(|container| text(&container.spec, "/image"))
            .collect();
        let before = pulled.len();
        pulled.retain(|reference| waiting.contains(&reference.as_str()));
        if pulled.len() < before {
            pull::note_pulled(deployed, &pulled).await?;
        }
        Ok(changed)
    }
}

/// New and changed Deployments get no replicas, and the others stay as they are.
fn without_starts(survey: &mut Survey, request: &Request) {
    survey.wanted.retain(|wanted| {
        !is_deployment(&wanted.object)
            || wanted.has_new_template()
            || request.recreated.contains(wanted.name())
    });
    for Wanted { object, .. } in survey
        .wanted
        .iter_mut()
        .filter(|wanted| is_deployment(&wanted.object))
    {
        let replicas = integer(object, "/spec/replicas");
        object.set(["spec", "replicas"], 0);
        object.set(
            ["metadata", "annotations", STOPPED_REPLICAS],
            replicas.to_string(),
        );
        object.set(["metadata", "annotations", CREATED], "true");
    }
}

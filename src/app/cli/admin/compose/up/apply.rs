//! The part of `up` that changes the project: the preflight, the claim, the images, and then the plan's steps.

use super::Up;
use crate::admin::compose::changes::is_deployment;
use crate::admin::compose::deployed::{label, name_of};
use crate::admin::compose::{pull, wait};
use crate::admin::volume::job::{IMAGE, POD};
use coracle_applications::lifecycle;
use coracle_applications::workload::{CREATED, Workload};
use coracle_compose::plan::{Request, Step, Survey, Wanted};
use coracle_manifests::compose::change::new_run;
use coracle_manifests::compose::preflight::{self, Preflight};
use coracle_manifests::objects::Objects;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{FieldsMut, integer, text};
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
        let is_whole =
            others.all(|name| self.changes.names.contains(&name) || self.is_removed(name));

        let supporting = self.plan.deployed.supporting_objects().await?.into_iter();
        let unused = supporting.map(|(_, object)| object).filter(|object| {
            self.is_removed(label(object, SERVICE)) || self.changes.is_unused(object, is_whole)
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
        if outcome == preflight::Outcome::Pending {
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

    pub(super) async fn apply(&self) -> Result<(), anyhow::Error> {
        let Up { plan, changes, .. } = self;
        let deployed = &plan.deployed;
        let mut survey = self.survey.clone();
        if deployed.namespace.is_some() {
            survey.removed = self.unused_objects().await?;
            Box::pin(self.preflight(&survey)).await?;
        }

        plan.convert_claim(self.args.copy_image.as_deref().unwrap_or(IMAGE))
            .await?;
        plan.create_claim().await?;
        let pulled = self.pull().await?;
        plan.binds.move_data(deployed, plan.node()).await?;
        // Both have stopped the services.
        if deployed.namespace.is_some()
            && (plan.binds.pending.is_some() || plan.conversion.is_some())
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
            let due = self.selected().filter(|workload| is_due(workload));
            due.map(|workload| workload.deployment.clone()).collect()
        };
        let pulling = deployments(&|workload| self.pulls(workload));
        let updating = deployments(&|workload| self.pulls(workload) || is_pulled(workload));
        if updating.is_empty() {
            return Ok(BTreeSet::new());
        }
        let changed = pull::update(deployed, &updating, &pulling, self.plan.node()).await?;

        // A service that this command leaves out may have the same image.
        let others = self
            .live
            .iter()
            .filter(|workload| !self.changes.names.contains(&workload.name()));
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

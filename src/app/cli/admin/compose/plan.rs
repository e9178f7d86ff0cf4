//! The objects of a project, fitted to the cluster and checked by it before anything changes.

use super::context::{Context, names_in, warn};
use super::deployed::{Deployed, claim_nodes, label, name_of};
use super::options::{Remembered, TranslateArgs};
use crate::admin::image;
use crate::admin::volume::job::CLAIM;
use crate::admin::volume::replace::{ReplicateArgs, replicate};
use anyhow::{Context as _, anyhow, ensure};
use coracle_compose::existing::{Unchanged, fit, holds_data};
use coracle_compose::translate::{Refusals, TranslateOptions, Translation, translate};
use coracle_compose::{Disk, Project};
use coracle_diagnosis::gather::fetch;
use coracle_kubectl::connect::items;
use coracle_manifests::manifest::ObjectId;
use coracle_manifests::objects::Objects;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_object::storage::LOCAL_PATH_CLASS;
use coracle_records::compose::{self, RUNS_COMPOSE};
use serde_json::Value;
use std::collections::BTreeSet;

/// Stands in for a new namespace in a dry run. Every cluster has it, and it is nearly empty.
const SPARE_NAMESPACE: &str = "kube-node-lease";

pub struct Plan {
    pub project: Project,
    pub deployed: Deployed,
    pub translation: Translation,
    default_node: Option<String>,
    /// The size of the replicated volume that the local claim must get first.
    pub conversion: Option<String>,
    flags: Remembered,
}

impl Plan {
    /// Services besides the `needed` ones are left out if they are refused.
    pub async fn for_project(
        context: &Context,
        project: Project,
        needed: &[String],
        args: &TranslateArgs,
    ) -> Result<Plan, anyhow::Error> {
        let deployed = Deployed::find(&context.client, &project.name).await?;
        deployed.ensure_changeable().await?;
        let flags = Remembered::read(&deployed)?.with(args, &project);
        let data_node = local_data_node(&deployed).await?;

        let known = deployed.pinned_node()?.or(data_node.clone());
        let here = coracle_node::name_of(&context.client.data_dir);
        let found = image::node(&deployed.session.client, known, here).await;
        let default_node = found.as_ref().ok().cloned();

        let options = TranslateOptions {
            default_node: default_node.clone(),
            ..flags.options(args)
        };
        let translation = translate_needed(&project, needed, options)?;
        warn(&translation.warnings);
        if let (Some(path), None) = (&translation.pinned_by, &translation.node) {
            found.with_context(|| format!("{path} ties the project to one node"))?;
        }

        let mut plan = Plan {
            project,
            deployed,
            translation,
            default_node,
            conversion: None,
            flags,
        };
        for object in plan
            .translation
            .objects
            .iter()
            .filter(|object| holds_data(object))
        {
            match fitted(&plan.deployed, object).await?.unchanged {
                Some(Unchanged::Local { size, .. }) => plan.conversion = Some(size),
                other => warn(other.as_slice()),
            }
        }
        plan.check_node(data_node).await?;
        Ok(plan)
    }

    /// The node that the project must run on, or else the default one.
    pub fn node(&self) -> Option<&str> {
        self.translation
            .node
            .as_deref()
            .or(self.default_node.as_deref())
    }

    async fn check_node(&self, data_node: Option<String>) -> Result<(), anyhow::Error> {
        let mut nodes = items(fetch(&self.deployed.session.client, "/api/v1/nodes", &[]).await?);
        if let Some(wanted) = &self.translation.node {
            nodes.retain(|node| name_of(node) == wanted);
            ensure!(
                !nodes.is_empty(),
                "the cluster has no node {wanted}: choose another with --node"
            );
            if let Some(path) = &self.translation.pinned_by
                && let Some(old) = self.deployed.pinned_node()?.filter(|old| old != wanted)
            {
                eprintln!(
                    "Warning: {path} and other host paths are not copied from node {old} to {wanted}."
                );
            }
            if let Some(node) = data_node.filter(|_| self.conversion.is_none()) {
                ensure!(
                    node == *wanted,
                    "the project's data is on node {node}: add --replicated SIZE to move it to {wanted}"
                );
            }
        }

        ensure!(
            nodes.iter().any(|node| label(node, RUNS_COMPOSE) == "true"),
            "the project needs a node with Coracle 0.3.0 or later: see `coracle upgrade --help`"
        );
        Ok(())
    }

    /// Reports all objects that the server refuses. Returns the Deployments that are new or get another template.
    pub async fn dry_run(&self, objects: &[Value]) -> Result<BTreeSet<String>, anyhow::Error> {
        let mut api = Objects::without_origin(&self.deployed.session.client);
        let mut changed = BTreeSet::new();
        let mut errors = Vec::new();

        for object in objects {
            let Fitted {
                mut wanted, live, ..
            } = fitted(&self.deployed, object).await?;
            if self.deployed.namespace.is_none() && text(object, "/kind") != "Namespace" {
                wanted.set(["metadata", "namespace"], SPARE_NAMESPACE);
            }

            let template = ["spec", "template"];
            match api.dry_run(wanted).await {
                Ok(result) if result.field(template) == live.field(template) => {}
                Ok(result) => {
                    changed.insert(name_of(&result).to_owned());
                }
                Err(error) => errors.push(
                    error
                        .message
                        .replace(SPARE_NAMESPACE, &self.translation.namespace),
                ),
            }
        }

        ensure!(
            errors.is_empty(),
            "the cluster refuses the project, and nothing was changed:\n{}",
            errors.join("\n")
        );
        Ok(changed)
    }

    /// Services may start without their data in a new project, and wherever a bind has got another place.
    pub fn warn_of_uncopied_data(&self) -> Result<(), anyhow::Error> {
        if self.deployed.namespace.is_none() {
            eprintln!(
                "Project {} is new, and its claim is empty. `coracle compose import` copies data from Docker.",
                self.project.name
            );
            return Ok(());
        }

        for path in self.flags.added_since(&Remembered::read(&self.deployed)?) {
            eprintln!(
                "Warning: no files of {path} are copied between the board and the claim; see `coracle compose import --help`."
            );
        }
        Ok(())
    }

    /// Does the [`Plan::conversion`], with a Job of this image.
    pub async fn convert_claim(&self, image: &str) -> Result<(), anyhow::Error> {
        let Some(size) = &self.conversion else {
            return Ok(());
        };
        let objects = self.deployed.objects();
        let claim = objects.get(CLAIM, compose::CLAIM).await?;
        ensure!(
            !text(&claim, "/spec/volumeName").is_empty(),
            "the project's local claim has no volume to copy yet: run `coracle compose down -v` first"
        );
        Box::pin(replicate(
            objects,
            ReplicateArgs::new(compose::CLAIM, size, image),
        ))
        .await
    }

    /// Applies the Namespace and the claim, and remembers the flags.
    pub async fn create_claim(&self) -> Result<(), anyhow::Error> {
        for object in self
            .translation
            .objects
            .iter()
            .filter(|object| holds_data(object))
        {
            self.apply(fitted(&self.deployed, object).await?.wanted)
                .await?;
        }
        self.flags.write(&self.deployed).await
    }

    pub async fn apply(&self, object: Value) -> Result<(), anyhow::Error> {
        let mut api = Objects::without_origin(&self.deployed.session.client);
        api.apply(object)
            .await
            .map_err(|error| anyhow!(error.message))
    }

    /// Says where the data lives, and whether the project can move.
    pub async fn print_storage(&self) -> Result<(), anyhow::Error> {
        let claim = self.deployed.objects().get(CLAIM, compose::CLAIM).await?;
        let name = format!("{}/{}", self.translation.namespace, compose::CLAIM);
        let size = text(&claim, "/spec/resources/requests/storage");
        match (
            local_data_node(&self.deployed).await?,
            text(&claim, "/spec/storageClassName"),
        ) {
            (Some(node), _) => println!(
                "The data is in claim {name}, only on node {node}. `up --replicated SIZE` copies it to other nodes."
            ),
            (None, coracle_replication::CLASS) => println!(
                "The data is in the replicated claim {name} of {size}. `coracle volume ls` shows its copies."
            ),
            (None, class) => println!("The data is in claim {name} of the class {class}."),
        }

        self.flags.print();
        match (&self.translation.node, &self.translation.pinned_by) {
            (Some(node), Some(path)) => {
                println!("The project is pinned to node {node} by {path}, and does not fail over.");
            }
            (Some(node), None) => {
                println!("The project is pinned to node {node}, and does not fail over.");
            }
            (None, _) => {}
        }
        Ok(())
    }
}

fn translate_needed(
    project: &Project,
    needed: &[String],
    mut options: TranslateOptions,
) -> Result<Translation, Refusals> {
    translate(project, &options, &Disk).or_else(|refusals| {
        let is_refused = |service: &String| {
            let prefix = format!("services.{service}.");
            refusals
                .0
                .iter()
                .any(|refusal| format!("{}.", refusal.key).starts_with(&prefix))
        };
        let others = names_in(project, "services")
            .into_iter()
            .filter(|service| !needed.contains(service));
        options.without.extend(others.filter(is_refused));
        translate(project, &options, &Disk)
    })
}

struct Fitted {
    wanted: Value,
    /// Null if the object is new.
    live: Value,
    unchanged: Option<Unchanged>,
}

/// Fails if a foreign object has that name.
async fn fitted(deployed: &Deployed, object: &Value) -> Result<Fitted, anyhow::Error> {
    let mut api = Objects::without_origin(&deployed.session.client);
    let live = api.get(&ObjectId::of(object)).await?;

    let mut wanted = object.clone();
    let unchanged = match &live {
        Some(live) => fit(&mut wanted, live)?,
        None => None,
    };
    Ok(Fitted {
        wanted,
        live: live.unwrap_or_default(),
        unchanged,
    })
}

/// The node of the project's claim, if that is local and has a volume.
async fn local_data_node(deployed: &Deployed) -> Result<Option<String>, anyhow::Error> {
    Ok(
        match deployed.objects().find(CLAIM, compose::CLAIM).await? {
            Some(claim) if text(&claim, "/spec/storageClassName") == LOCAL_PATH_CLASS => {
                claim_nodes(deployed.objects()).await?.pop()
            }
            _ => None,
        },
    )
}

//! The objects of a project, fitted to the cluster and checked by it before anything changes.

use super::binds::{Binds, Whereabouts};
use super::context::{Context, names_in, warn};
use super::deployed::{Deployed, claim_nodes, name_of};
use super::options::{Remembered, TranslateArgs};
use super::{backups, export, nodes};
use crate::image;
use crate::setting_changes::SettingChanges;
use crate::volume::job::CLAIM;
use crate::volume::orders::{self, Earlier};
use anyhow::{Context as _, anyhow, bail, ensure};
use coracle_applications::workload::Workload;
use coracle_compose::existing::{Unchanged, fit, holds_data};
use coracle_compose::plan::Survey;
use coracle_compose::translate::{Refusals, TranslateOptions, Translation, translate};
use coracle_compose::{Disk, Project};
use coracle_manifests::compose::change::new_seed;
use coracle_manifests::compose::check_volume_names;
use coracle_manifests::manifest::ObjectId;
use coracle_manifests::objects::Objects;
use coracle_object::json_fields::text;
use coracle_object::storage::LOCAL_PATH_CLASS;
use coracle_orders::volume::{NewVolume, Order, Replicate};
use coracle_records::compose;
use serde_json::Value;

pub struct Plan {
    pub project: Project,
    pub deployed: Deployed,
    pub translation: Translation,
    default_node: Option<String>,
    /// Before the command.
    claim: Option<Value>,
    /// The size of the replicated volume that the local claim must get first.
    pub conversion: Option<String>,
    /// `None`: this user may not list them.
    pub nodes: Option<Vec<Value>>,
    pub options: TranslateOptions,
    pub binds: Binds,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Only this one moves the data of binds.
    Up,
    Run,
    Import {
        is_bind: bool,
    },
    Export,
}

impl Plan {
    /// Services besides the `needed` ones are left out if they are refused.
    pub async fn for_project(
        context: &Context,
        project: Project,
        needed: &[String],
        args: &TranslateArgs,
        purpose: Purpose,
    ) -> Result<Plan, anyhow::Error> {
        args.check_paths(&project)?;
        let deployed = Deployed::find(&context.client, &project.name).await?;
        deployed.ensure_changeable().await?;
        let nodes = nodes::all(&deployed.session).await?;
        let data_node = local_data_node(&deployed, nodes.is_some()).await?;

        let known = deployed.pinned_node()?.or(data_node.clone());
        let here = nodes::this_board(
            nodes.as_deref().unwrap_or_default(),
            &context.client.data_dir,
        );
        let claim = deployed.objects().find(CLAIM, compose::CLAIM).await?;
        let whereabouts = Whereabouts {
            claim: claim.as_ref(),
            here: here.as_deref(),
            home: known.as_deref(),
            may_change_namespace: deployed.namespace.is_none() || nodes.is_some(),
        };
        let binds = Binds::plan(context, &deployed, &project, args, purpose, whereabouts).await?;
        let known = here.clone().filter(|_| !binds.direct.is_empty()).or(known);
        let found = image::node(&deployed.session.client, known, here).await;
        let default_node = found.as_ref().ok().cloned();

        let options = TranslateOptions {
            default_node: default_node.clone(),
            ..binds.flags.options(args)
        };
        let translation = translate_needed(&project, needed, options.clone())?;
        warn(&translation.warnings);
        if let (Some(path), None) = (&translation.pinned_by, &translation.node) {
            found.with_context(|| format!("{path} ties the project to one node"))?;
        }

        let mut plan = Plan {
            project,
            deployed,
            translation,
            default_node,
            claim,
            conversion: None,
            nodes,
            options,
            binds,
        };
        for object in plan
            .translation
            .objects
            .iter()
            .filter(|object| holds_data(object))
        {
            match fitted(&plan.deployed, object).await?.unchanged {
                Some(Unchanged::Local { size, .. })
                    if purpose == Purpose::Up || args.replicated.is_none() =>
                {
                    plan.conversion = Some(size);
                }
                Some(unchanged) if args.replicated.is_some() => {
                    bail!("leave out --replicated: {unchanged}")
                }
                other => warn(other.as_slice()),
            }
        }
        // The data of a second volume with one name must stay within reach.
        if purpose != Purpose::Export {
            let names =
                check_volume_names(&plan.deployed.session.client, &plan.translation.objects);
            Box::pin(names)
                .await
                .map_err(|error| anyhow!(error.message))?;
        }
        plan.check_node(data_node)?;
        Ok(plan)
    }

    /// A command must not succeed for a service that it names and leaves out.
    pub fn ensure_not_left_out(&self, services: &[String]) -> Result<(), anyhow::Error> {
        for service in services {
            ensure!(
                self.translation.deployments.contains_key(service),
                "service {service} is left out: run `coracle compose up -d --without=`, or remove it from `x-coracle.without`"
            );
        }
        Ok(())
    }

    /// The node that the project must run on, or else the default one.
    pub fn node(&self) -> Option<&str> {
        self.translation
            .node
            .as_deref()
            .or(self.default_node.as_deref())
    }

    fn check_node(&self, data_node: Option<String>) -> Result<(), anyhow::Error> {
        let Some((nodes, wanted)) = self.nodes.as_ref().zip(self.translation.node.as_ref()) else {
            return Ok(());
        };

        ensure!(
            nodes.iter().any(|node| name_of(node) == wanted),
            "the cluster has no node {wanted}: choose another with --node"
        );
        if let Some(node) = data_node.filter(|_| self.conversion.is_none()) {
            ensure!(
                node == *wanted,
                "the project's data is on node {node}: add --replicated SIZE to move it to {wanted}"
            );
        }
        Ok(())
    }

    /// Reports all objects and pods that the server refuses.
    pub async fn survey(&self, objects: &[Value]) -> Result<Survey, anyhow::Error> {
        let mut sent = Vec::new();
        for object in objects
            .iter()
            .filter(|object| !self.is_present_namespace(object))
        {
            sent.push(if holds_data(object) {
                fitted(&self.deployed, object).await?.wanted
            } else {
                object.clone()
            });
        }

        let mut api = Objects::without_origin(&self.deployed.session.client);
        let is_new = self.deployed.namespace.is_none();
        let mut found = api
            .survey(&self.translation.namespace, is_new, sent, &new_seed())
            .await?;
        warn(&found.warnings);
        let refused = found.refused_objects.into_iter().chain(found.refused_pods);
        let errors: Vec<String> = refused.map(|error| error.message).collect();
        ensure!(
            errors.is_empty(),
            "the cluster refuses the project, and nothing was changed:\n{}",
            errors.join("\n")
        );

        found
            .survey
            .wanted
            .retain(|wanted| !holds_data(&wanted.object));
        Ok(found.survey)
    }

    /// The `admin` of a namespace may not change it.
    fn is_present_namespace(&self, object: &Value) -> bool {
        text(object, "/kind") == "Namespace"
            && self.deployed.namespace.is_some()
            && self.nodes.is_none()
    }

    /// Says for each bind that gets another place that its services would start without its data.
    pub fn data_left_behind(&self, live: &[Workload]) -> Result<Vec<String>, anyhow::Error> {
        let mut warnings = Vec::new();
        // The record of the node outlasts the paths that have pinned the project.
        let is_unpinned =
            !live.is_empty() && live.iter().all(|one| one.options.pinned_by.is_none());
        if let (Some(path), Some(new)) = (&self.translation.pinned_by, &self.translation.node)
            && let Some(old) = self
                .deployed
                .pinned_node()?
                .filter(|old| old != new && !is_unpinned)
        {
            warnings.push(format!(
                "{path} and other host paths are not copied from node {old} to {new}."
            ));
        }
        if self.claim.is_none() || self.binds.pending.is_some() {
            return Ok(warnings);
        }

        let recorded = Remembered::read(&self.deployed)?;
        for (source, is_in_claim) in self.binds.flags.moved_since(&recorded, &self.project) {
            if is_in_claim && self.binds.is_on_board && !export::has_data(&source)? {
                continue;
            }
            let (places, verb) = if is_in_claim {
                ("into the claim", "import")
            } else {
                ("out of the claim", "export")
            };
            warnings.push(format!(
                "The services would start without their data, because no files of {} are copied {places}; see `coracle compose {verb}`.",
                source.display()
            ));
        }
        Ok(warnings)
    }

    /// The remembered settings that the command changes. `None`: there are none.
    pub fn changed_settings(&self) -> Result<Option<String>, anyhow::Error> {
        let is_replicated =
            |claim: &&Value| text(claim, "/spec/storageClassName") != LOCAL_PATH_CLASS;
        let size = |claim| text(claim, "/spec/resources/requests/storage").to_owned();
        let mut wanted = self
            .translation
            .objects
            .iter()
            .find(|object| text(object, "/kind") == "PersistentVolumeClaim")
            .cloned()
            .unwrap_or_default();
        if let (Some(live), None) = (&self.claim, &self.conversion) {
            fit(&mut wanted, live)?;
        }
        let [old_size, new_size] =
            [self.claim.as_ref(), Some(&wanted)].map(|claim| claim.filter(is_replicated).map(size));

        let mut changes = SettingChanges::default();
        changes.value("replicated", old_size, new_size);
        changes.value("binds", self.binds.modes.0, self.binds.modes.1);
        self.binds
            .flags
            .compare(&Remembered::read(&self.deployed)?, &mut changes);

        let text = changes.to_string();
        Ok((text != SettingChanges::default().to_string()).then_some(text))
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

        let order = Order::Replicate(Replicate {
            namespace: objects.namespace.to_owned(),
            claim: compose::CLAIM.to_owned(),
            new: NewVolume {
                size: Some(size.clone()),
                class: None,
            },
            image: Some(image.to_owned()),
        });
        let session = &self.deployed.session;
        Box::pin(orders::carry_out(session, order, Earlier::OnlyIfOpen)).await
    }

    /// Applies the Namespace and the claim, and remembers the flags.
    pub async fn create_claim(&self) -> Result<(), anyhow::Error> {
        for object in self
            .translation
            .objects
            .iter()
            .filter(|object| holds_data(object) && !self.is_present_namespace(object))
        {
            self.apply(fitted(&self.deployed, object).await?.wanted)
                .await?;
        }
        // Until the binds' data has moved, the project must remember where it is.
        let flags = self
            .binds
            .pending
            .as_ref()
            .map_or(&self.binds.flags, |pending| &pending.flags_before);
        if *flags != Remembered::read(&self.deployed)? {
            flags.write(&self.deployed).await?;
        }
        Ok(())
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
        let data = if self.translation.pinned_by.is_some() {
            "The volumes are"
        } else {
            "The data is"
        };
        match (
            local_data_node(&self.deployed, self.nodes.is_some()).await?,
            text(&claim, "/spec/storageClassName"),
        ) {
            (Some(node), _) => println!(
                "{data} in claim {name}, only on node {node}. `up --replicated SIZE` copies it to other nodes."
            ),
            (None, coracle_replication::CLASS) => println!(
                "{data} in the replicated claim {name} of {size}. `coracle volume ls` shows its copies."
            ),
            (None, class) => println!("{data} in claim {name} of the class {class}."),
        }

        backups::print_coverage(&self.deployed, &claim).await?;
        self.binds.flags.print();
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

/// Services besides the `needed` ones are left out if they are refused.
pub fn translate_needed(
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
    Ok(Fitted { wanted, unchanged })
}

/// The node of the project's claim, if that is local and has a volume. A user who may not know the nodes can choose none.
async fn local_data_node(
    deployed: &Deployed,
    knows_nodes: bool,
) -> Result<Option<String>, anyhow::Error> {
    Ok(
        match deployed.objects().find(CLAIM, compose::CLAIM).await? {
            Some(claim)
                if knows_nodes && text(&claim, "/spec/storageClassName") == LOCAL_PATH_CLASS =>
            {
                claim_nodes(deployed.objects()).await?.pop()
            }
            _ => None,
        },
    )
}

//! Checks an order as its user. Only a Job can read a repository or a volume, so that is left to the task.

use crate::claim::ClaimName;
use crate::task::Task;
use crate::{project, replicate};
use anyhow::{anyhow, ensure};
use coracle_client::Client;
use coracle_object::names::{check_label, check_subdomain};
use coracle_orders::Preview;
use coracle_orders::plan::{Header, Plan, Right};
use coracle_orders::volume::{FinishRestore, Order, Replicate, Restore, RestoreAll};
use coracle_records::compose;
use coracle_records::replacement::{NAMESPACE as SYSTEM, operation_name};
use coracle_replication::DRIVER;
use coracle_restores::objects::{CLAIM, Objects};
use coracle_restores::operations::Operations;
use coracle_restores::order::temporary_claim;
use coracle_restores::place;
use coracle_restores::verdict::{Scheduled, scheduled_claims};
use futures::future::BoxFuture;
use k8s_openapi::api::storage::v1::StorageClass;
use std::collections::BTreeSet;

struct Draft<'a> {
    client: &'a Client,
    claims: Vec<ClaimName>,
    preview: Preview,
    rights: BTreeSet<Right>,
}

pub fn plan<'a>(
    client: &'a Client,
    order: &'a Order,
) -> BoxFuture<'a, Result<Plan<Task>, anyhow::Error>> {
    Box::pin(async move {
        let mut draft = Draft {
            client,
            claims: Vec::new(),
            preview: Preview::default(),
            rights: BTreeSet::new(),
        };
        match order {
            Order::Replicate(order) => draft.replicate(order).await?,
            Order::Restore(order) => draft.restore(order).await?,
            Order::RestoreAll(order) => draft.restore_all(order).await?,
            Order::FinishRestore(order) => draft.finish_restore(order).await?,
        }

        draft.preview.changes = draft.claims.iter().map(ClaimName::to_string).collect();
        Ok(Plan {
            header: Header {
                title: order.title(),
                subject: order.subject(),
                scope: BTreeSet::new(),
                is_exclusive: true,
                deletes_data: false,
                rights: draft.rights,
            },
            preview: draft.preview,
            task: Task {
                order: order.clone(),
                claims: draft.claims,
            },
        })
    })
}

fn check_names(namespace: &str, name: &str) -> Result<(), anyhow::Error> {
    let checked = check_label(namespace).and_then(|()| check_subdomain(name));
    checked.map_err(|cause| anyhow!("{namespace}/{name} is no name of a claim: {cause}"))
}

impl<'a> Draft<'a> {
    fn objects<'b>(&self, namespace: &'b str) -> Objects<'b>
    where
        'a: 'b,
    {
        Objects {
            client: self.client,
            namespace,
            notify: &|_| {},
        }
    }

    fn add_claim(&mut self, namespace: &str, name: &str) -> Result<(), anyhow::Error> {
        check_names(namespace, name)?;
        self.claims.push(ClaimName {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        });
        Ok(())
    }

    fn need(&mut self, verbs: &[&str], resource: &str, namespace: &str) {
        let right = |verb: &&str| Right::new(verb, resource, namespace);
        self.rights.extend(verbs.iter().map(right));
    }

    fn need_jobs(&mut self, namespace: &str) {
        self.need(&["create", "delete"], "jobs.batch", namespace);
    }

    /// For the request to the replacement controller, and the temporary claim.
    fn need_replacement(&mut self, namespace: &str, claim: &str) {
        self.need(&["create"], "configmaps", SYSTEM);
        let record = operation_name(namespace, claim);
        let right = |verb| Right::new(verb, "configmaps", SYSTEM).named(&record);
        self.rights.extend(["patch", "delete"].map(right));
        self.need(&["create", "delete"], "persistentvolumeclaims", namespace);
    }

    fn need_repository(&mut self, namespace: &str, is_in_system: bool) {
        let namespace = if is_in_system { SYSTEM } else { namespace };
        self.need_jobs(namespace);
        self.need(&["create", "update"], "secrets", namespace);
        self.need(&["get"], "pods/log", namespace);
    }

    /// The Jobs that reach the board's directories run in `kube-system`.
    fn need_binds(&mut self, namespace: &str) {
        self.need_jobs(SYSTEM);
        self.need(&["get"], "pods/log", SYSTEM);
        self.need(&["list"], "nodes", "");
        self.need(&["patch"], "deployments.apps", namespace);
        self.need(&["patch", "delete"], "pods", namespace);
        let annotate = Right::new("patch", "namespaces", namespace);
        self.rights.insert(annotate.named(namespace));
    }

    async fn replicate(&mut self, order: &Replicate) -> Result<(), anyhow::Error> {
        let Replicate {
            namespace, claim, ..
        } = order;
        self.add_claim(namespace, claim)?;
        let (objects, class) = (self.objects(namespace), replicate::class(order));
        let found: StorageClass = self.client.get(None, class).await?;
        ensure!(
            found.provisioner == DRIVER,
            "the class {class} is not replicated"
        );

        // An earlier replacement may be swapping the claim, and the task attaches to it.
        if !Operations::of(objects, claim).exists().await? {
            let old = objects.find(CLAIM, claim).await?;
            temporary_claim(&replicate::replacement(order), old.as_ref())?;
        }

        self.need_replacement(namespace, claim);
        self.need_jobs(namespace);
        self.preview.steps.extend([
            format!("The workloads of claim {claim} stop while its files are copied to a new volume of the class {class}."),
            "The claim gets the new volume, and its old one is kept.".to_owned(),
        ]);
        Ok(())
    }

    async fn restore(&mut self, order: &Restore) -> Result<(), anyhow::Error> {
        let Restore {
            namespace, claim, ..
        } = order;
        self.add_claim(namespace, claim)?;
        let of = order.of.as_deref();
        let (original_namespace, original) = place::original(namespace, claim, of);
        check_names(original_namespace, original)?;
        let is_id = |id: &String| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        ensure!(
            order.snapshot.as_ref().is_none_or(is_id),
            "--snapshot must be an ID from `coracle volume backups`"
        );

        let objects = self.objects(namespace);
        let candidates = place::candidates(objects, &order.place, claim, of).await?;
        let exists = objects.find(CLAIM, claim).await?.is_some();
        ensure!(
            order.replace || !exists,
            "claim {claim} exists; name a new one, or use --replace"
        );
        self.need_replacement(namespace, claim);
        self.need_repository(namespace, candidates.are_opened_in_system());

        let backup = match &order.snapshot {
            Some(id) => format!("the backup {id}"),
            None => "the newest good backup".to_owned(),
        };
        let steps = &mut self.preview.steps;
        steps.push(format!("A new volume is filled from {backup}."));
        if !exists {
            steps.push(format!("Claim {claim} is created with it."));
            return Ok(());
        }

        steps.push("The claim's workloads stop until it has that volume.".to_owned());
        self.preview.warnings.push(format!(
            "Claim {claim} goes back to the backup. Newer files stay only in its old volume, which is kept."
        ));
        if project::with_binds(objects, claim).await?.is_some() {
            self.need_binds(namespace);
            let record = project::direct_binds(objects).await?;
            let writable = record.binds.iter().filter(|bind| !bind.is_read_only);
            self.preview.warnings.extend(writable.map(|bind| {
                let (source, node) = (&bind.source, &record.node);
                format!("{source} on {node} is replaced too, and kept beside the restored one.")
            }));
        }
        Ok(())
    }

    async fn restore_all(&mut self, order: &RestoreAll) -> Result<(), anyhow::Error> {
        let only = order.namespace.as_deref();
        let objects = self.objects(only.unwrap_or(SYSTEM));
        check_label(objects.namespace).map_err(|cause| anyhow!("invalid namespace: {cause}"))?;

        for (namespace, claim) in scheduled_claims(objects, only.is_none()).await? {
            let is_consented = order.consented.contains(&format!("{namespace}/{claim}"));
            if !order.consented.is_empty() && !is_consented {
                continue;
            }
            self.add_claim(&namespace, &claim)?;
            self.need_replacement(&namespace, &claim);

            // The task reports what is wrong with one claim, and goes on with the others.
            let objects = self.objects(&namespace);
            if let Ok(Some(scheduled)) = Scheduled::find(objects, &claim).await {
                self.need_repository(&namespace, scheduled.repository.is_of_cluster);
            }
            if let Ok(Some(_)) = project::with_binds(objects, &claim).await {
                self.need_binds(&namespace);
            }
        }
        ensure!(
            !self.claims.is_empty(),
            "no claim has a schedule of backups"
        );

        let count = self.claims.len();
        let preview = &mut self.preview;
        (preview.notes).push(format!("Looking at the volumes of {count} claims."));
        (preview.steps).push("Those that have lost their data are restored.".to_owned());
        if order.replace {
            let warning = "The intact claims go back to their backups too.";
            preview.warnings.push(warning.to_owned());
        }
        Ok(())
    }

    async fn finish_restore(&mut self, order: &FinishRestore) -> Result<(), anyhow::Error> {
        let namespace = &order.namespace;
        self.add_claim(namespace, compose::CLAIM)?;
        project::ensure_filled(self.objects(namespace)).await?;

        self.need_binds(namespace);
        let step = "The restored direct binds move to their node, and the project starts.";
        self.preview.steps.push(step.to_owned());
        Ok(())
    }
}

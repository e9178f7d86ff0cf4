//! The steps of a renaming. Each can be repeated.

use anyhow::{bail, ensure};
use coracle_client::{Client, ClientError, PatchType, optional};
use coracle_diagnosis::cluster::stored_silences;
use coracle_diagnosis::problem::ObjectName;
use coracle_hub_api::rollout::{RolloutState, StateError};
use coracle_hub_api::site::{REENROL_ANNOTATION, SITES};
use coracle_hub_api::{Approval, Site};
use coracle_orders::progress::Progress;
use coracle_records::site::FORGET_ANNOTATION;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::{Duration, Instant};

const STEPS_DONE: &str = "steps";
const POLL: Duration = Duration::from_millis(300);
/// For the owner of a finalizer to let a deleted Site go.
const DELETION_TIMEOUT: Duration = Duration::from_mins(5);

/// The Sites are as the plan has seen them.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    pub(super) site: Site,
    pub(super) new_name: String,
    /// It has the new name so far.
    pub(super) holder: Option<Site>,
    /// `Some`: the site replaces the holder, whose key stays revoked under this name.
    pub(super) revoked_name: Option<String>,
}

#[derive(Clone, Copy)]
enum Step {
    FreeName,
    Approve,
    RemoveOldName,
}

impl Task {
    pub async fn run(&self, client: &Client, progress: &Progress) -> Result<(), anyhow::Error> {
        let done: Option<usize> = progress.recall(STEPS_DONE)?;
        if done.is_none() {
            self.ensure_unchanged(client).await?;
            progress.set_shielded(true).await;
        }

        let steps = [Step::FreeName, Step::Approve, Step::RemoveOldName];
        for (index, step) in steps.into_iter().enumerate().skip(done.unwrap_or(0)) {
            progress.remember(STEPS_DONE, index).await;
            match step {
                Step::FreeName => self.free_name(client, progress).await?,
                Step::Approve => self.approve(client, progress).await?,
                Step::RemoveOldName => self.remove_old_name(client, progress).await?,
            }
        }

        let (name, key) = (&self.new_name, &self.site.spec.key);
        progress.say(format!("site {name} approved, with the key {key}"));
        Ok(())
    }

    /// The order may have waited for a leader.
    async fn ensure_unchanged(&self, client: &Client) -> Result<(), anyhow::Error> {
        let expected = [
            (self.site.name(), Some(&self.site)),
            (&self.new_name, self.holder.as_ref()),
        ];
        for (name, seen) in expected {
            let present = find(client, name).await?;
            let identity = |site: &Site| (site.uid().to_owned(), site.spec.clone());
            ensure!(
                present.as_ref().map(identity) == seen.map(identity),
                "the site {name} has changed since the order, so nothing was changed"
            );
        }
        Ok(())
    }

    async fn free_name(&self, client: &Client, progress: &Progress) -> Result<(), anyhow::Error> {
        let Some(holder) = &self.holder else {
            return Ok(());
        };
        let Some(revoked_name) = &self.revoked_name else {
            return remove(client, holder).await;
        };

        let name = holder.name();
        ensure_copy(client, holder, revoked_name, Approval::Revoked).await?;
        progress.say(format!("site {name} revoked, and kept as {revoked_name}"));
        progress.say(format!(
            "If releases have secrets for it, seal them again for the sealing key in `coracle site show {name}`."
        ));

        // Stored before the old Site goes, so that a renaming can finish a replacement that has failed.
        let labels = holder.metadata.labels.clone().unwrap_or_default();
        let patch = json!({"metadata": {"labels": labels}, "spec": {"key": self.site.spec.key}});
        client
            .patch::<Site>(None, self.site.name(), None, PatchType::Merge, &patch)
            .await?;

        remove(client, holder).await?;
        move_silences(client, progress, name, None).await
    }

    async fn approve(&self, client: &Client, progress: &Progress) -> Result<(), anyhow::Error> {
        let (old_name, name) = (self.site.name(), self.new_name.as_str());
        // It has the holder's labels by now, and perhaps a newer report.
        let site = find(client, old_name).await?;
        let Some(site) = site.filter(|site| site.spec == self.site.spec) else {
            bail!("the site {old_name} has been changed or removed meanwhile");
        };

        // A site that has given way may have enrolled again.
        if let (Some(holder), Some(present)) = (&self.holder, find(client, name).await?)
            && present.spec.approval == Approval::Pending
            && present.spec.key == holder.spec.key
        {
            remove(client, &present).await?;
        }

        // A skip must hold from the new Site's first moment.
        let copy = |state: &mut RolloutState| state.copy_site(old_name, name);
        self.update_rollouts(client, progress, &copy).await?;
        ensure_copy(client, &site, name, Approval::Approved).await?;

        // Without its report, a site that is offline would drop out of its wave.
        if site.was_approved() {
            let patch = json!({"status": site.status});
            client
                .patch::<Site>(None, name, Some("status"), PatchType::Merge, &patch)
                .await?;
            move_silences(client, progress, old_name, Some(name)).await?;
        }

        // The hub has dropped the turn of a name that had no Site yet.
        self.update_rollouts(client, progress, &copy).await
    }

    async fn remove_old_name(
        &self,
        client: &Client,
        progress: &Progress,
    ) -> Result<(), anyhow::Error> {
        remove(client, &self.site).await?;
        let forget = |state: &mut RolloutState| state.forget_site(self.site.name());
        self.update_rollouts(client, progress, &forget).await
    }

    /// A refusal is only a warning, because a user who may approve sites need not steer rollouts.
    async fn update_rollouts(
        &self,
        client: &Client,
        progress: &Progress,
        change: &(dyn Fn(&mut RolloutState) + Sync),
    ) -> Result<(), anyhow::Error> {
        if self.site.spec.approval == Approval::Pending {
            return Ok(());
        }
        match RolloutState::update(client, change).await {
            Err(StateError::Api(error)) if error.is_transient() => return Err(error.into()),
            Err(error) => progress.warn(format!("any skips in rollouts stay as they are: {error}")),
            Ok(()) => {}
        }
        Ok(())
    }
}

async fn find(client: &Client, name: &str) -> Result<Option<Site>, ClientError> {
    optional(client.get(None, name).await)
}

/// Returns when this Site is gone. Its name may belong to another one by then.
async fn remove(client: &Client, site: &Site) -> Result<(), anyhow::Error> {
    let (name, began) = (site.name(), Instant::now());
    while let Some(present) = find(client, name).await?
        && present.uid() == site.uid()
    {
        if present.metadata.deletion_timestamp.is_none() {
            site.delete(client).await?;
            continue;
        }
        ensure!(
            began.elapsed() < DELETION_TIMEOUT,
            "a finalizer keeps the deleted site {name}"
        );
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

async fn ensure_copy(
    client: &Client,
    site: &Site,
    name: &str,
    approval: Approval,
) -> Result<(), anyhow::Error> {
    let mut copy = site.clone();
    copy.spec.approval = approval;
    if let Some(present) = find(client, name).await? {
        ensure!(
            present.spec == copy.spec,
            "the name {name} belongs to another site"
        );
        return Ok(());
    }

    let annotations = copy.metadata.annotations.get_or_insert_default();
    annotations.remove(FORGET_ANNOTATION);
    annotations.remove(REENROL_ANNOTATION);
    let body = crate::manifest(name, &copy);
    let content = Some(("application/json", &body));
    client
        .send_value(http::Method::POST, SITES, content)
        .await?;
    Ok(())
}

/// Without `to` they end, so that they hide no fault of a later site with that name.
async fn move_silences(
    client: &Client,
    progress: &Progress,
    from: &str,
    to: Option<&str>,
) -> Result<(), anyhow::Error> {
    let object = |name| ObjectName::new("Site", "", name);
    let now = coracle_object::clock::now().as_second();
    match stored_silences::transfer(client, now, &object(from), to.map(object)).await {
        Err(error) if error.downcast_ref().is_some_and(ClientError::is_transient) => {
            return Err(error);
        }
        Err(error) => progress.warn(format!(
            "any silences of site/{from} stay as they are: {error:#}"
        )),
        Ok(()) => {}
    }
    Ok(())
}

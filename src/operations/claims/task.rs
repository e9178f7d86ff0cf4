//! The run of an order on the leader, and its outcome.

use crate::claim::{Claim, ClaimName, Context, Phase};
use crate::redaction::Redaction;
use crate::{project, replicate, restore};
use anyhow::bail;
use coracle_client::Client;
use coracle_client::retry::{OUTAGE_MAX, Retries};
use coracle_orders::progress::{Progress, RESULT};
use coracle_orders::volume::{Order, Outcome, Outcomes, RestoreAll};
use coracle_records::replacement::Source;
use coracle_restores::objects::Objects;
use coracle_restores::place::original;
use coracle_restores::repository::Repository;
use coracle_restores::verdict::{INSPECTIONS_MAX, restore_command};
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};

/// Of the errors of all claims together. The record has each twice, and must fit into a Secret.
const ERROR_CHARS_MAX: usize = 64_000;

#[derive(Clone, Serialize, Deserialize)]
pub struct Task {
    pub(crate) order: Order,
    pub(crate) claims: Vec<ClaimName>,
}

/// An error ends a claim's part for good, so requests wait for the end of an outage.
fn retrying(client: &Client) -> Client {
    client.clone().with_retries(Retries {
        limit: OUTAGE_MAX,
        notify: |_| {},
    })
}

impl Task {
    pub fn run<'a>(
        &'a self,
        client: &'a Client,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<(), anyhow::Error>> {
        Box::pin(async move {
            let client = retrying(client);
            let mut claims = self.recall(&client, progress).await?;

            Box::pin(self.begin(&mut claims)).await;

            let mut completions = Vec::new();
            for claim in &mut claims {
                completions.push(Box::pin(claim.complete()));
            }
            join_all(completions).await;
            self.conclude(&claims, progress).await
        })
    }

    pub fn clean_up<'a>(
        &'a self,
        client: &'a Client,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<(), anyhow::Error>> {
        Box::pin(async move {
            let client = retrying(client);
            let mut claims = self.recall(&client, progress).await?;

            let mut cancellations = Vec::new();
            for claim in &mut claims {
                cancellations.push(Box::pin(claim.cancel()));
            }
            join_all(cancellations).await.into_iter().collect()
        })
    }

    async fn recall<'a>(
        &'a self,
        client: &'a Client,
        progress: &'a Progress,
    ) -> Result<Vec<Claim<'a>>, anyhow::Error> {
        let (source, board) = match &self.order {
            Order::Replicate(_) => (Source::OldVolume, None),
            Order::Restore(order) => (Source::Backup, order.board.as_ref()),
            Order::RestoreAll(order) => (Source::Backup, order.board.as_ref()),
            Order::FinishRestore(order) => (Source::Backup, order.board.as_ref()),
        };
        let context = Context {
            client,
            progress,
            source,
            board,
            names_claims: matches!(self.order, Order::RestoreAll(_)),
            error_chars_max: ERROR_CHARS_MAX / self.claims.len().max(1),
        };

        let mut claims = Vec::new();
        for id in &self.claims {
            let redaction = self.redaction(client, id).await;
            claims.push(Claim::recall(context, id, redaction)?);
        }
        Ok(claims)
    }

    async fn redaction(&self, client: &Client, id: &ClaimName) -> Redaction {
        let mut redaction = Redaction::default();
        let of = match &self.order {
            Order::Replicate(_) | Order::FinishRestore(_) => return redaction,
            Order::RestoreAll(_) => None,
            Order::Restore(order) => {
                redaction.add_place(&order.place);
                order.of.as_deref()
            }
        };

        let (namespace, name) = original(&id.namespace, &id.name, of);
        let objects = Objects {
            client,
            namespace,
            notify: &|_| {},
        };
        // No Job gets the credentials of a schedule that cannot be read.
        if let Ok(stored) = Repository::of_claim(objects, name).await {
            redaction.add_repository(&stored);
        }
        redaction
    }

    async fn begin(&self, claims: &mut [Claim<'_>]) {
        let only = claims.first_mut().filter(|claim| claim.is_to_begin());
        let (begun, claim) = match (&self.order, only) {
            (Order::RestoreAll(order), _) => return begin_all(claims, order).await,
            (_, None) => return,
            (Order::Replicate(order), Some(claim)) => (replicate::begin(claim, order).await, claim),
            (Order::Restore(order), Some(claim)) => (restore::begin_one(claim, order).await, claim),
            (Order::FinishRestore(order), Some(claim)) => {
                (project::finish(claim, order.replace).await, claim)
            }
        };
        claim.stop_at_error(begun).await;
    }

    /// Stores the outcomes, and fails unless all of it has happened.
    async fn conclude(
        &self,
        claims: &[Claim<'_>],
        progress: &Progress,
    ) -> Result<(), anyhow::Error> {
        let mut outcomes = Outcomes::new();
        let mut failures = Vec::new();
        for claim in claims {
            let (id, Phase::Ended(outcome)) = (claim.id, &claim.checkpoint.phase) else {
                bail!("claim {} has no outcome", claim.id);
            };
            outcomes.insert(id.to_string(), outcome.clone());

            let failure = match outcome {
                Outcome::Replaced | Outcome::Kept => continue,
                Outcome::Failed(message) => message.clone(),
                Outcome::NeedsConsent(warning) => {
                    let command = restore_command(&id.namespace, &id.name);
                    format!("{warning} Confirm with `{command}`")
                }
            };
            failures.push((id, failure));
        }
        progress.remember(RESULT, outcomes).await;

        match (&self.order, failures.first()) {
            (_, None) => Ok(()),
            (Order::RestoreAll(_), Some(_)) => {
                let lines = failures.iter().map(|(id, why)| format!("{id}: {why}"));
                let lines = lines.collect::<Vec<_>>().join("\n");
                bail!("these claims were not restored:\n{lines}")
            }
            (_, Some((_, failure))) => bail!("{failure}"),
        }
    }
}

/// All are judged first, so that a workload with several claims stays stopped until it has them all.
async fn begin_all(claims: &mut [Claim<'_>], order: &RestoreAll) {
    let mut judgements: Vec<BoxFuture<'_, _>> = Vec::new();
    for claim in claims {
        if claim.is_to_begin() {
            judgements.push(Box::pin(async move {
                let decision = restore::decide(claim, order).await;
                (claim, decision)
            }));
        }
    }
    let judging = futures::stream::iter(judgements).buffered(INSPECTIONS_MAX);
    let judged: Vec<_> = judging.collect::<Vec<_>>().boxed().await;

    for (claim, decision) in judged {
        let begun = match decision {
            Ok(decision) => Box::pin(restore::begin_decided(claim, decision, order)).await,
            Err(error) => Err(error),
        };
        claim.stop_at_error(begun).await;
    }
}

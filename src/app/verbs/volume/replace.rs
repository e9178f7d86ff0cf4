//! `coracle volume replicate` and `cancel`.

use super::job::{CLAIM, IMAGE, JOB, objects};
use super::orders::{self, Earlier};
use crate::operation;
use anyhow::ensure;
use coracle_kubectl::connect::Session;
use coracle_orders::volume::{NewVolume, Order, Replicate};
use coracle_orders::{State, Subject};
use coracle_records::replacement::temporary_name;
use coracle_restores::migration::{await_swap, interrupted_claim};
use coracle_restores::operations::Operations;

#[derive(Debug, Default, clap::Args)]
pub struct NewClaim {
    /// The size of the new volume, such as 5Gi. Without it: that of the claim.
    #[arg(long)]
    size: Option<String>,
    /// The StorageClass of the new volume. Without it, a restore takes that of the claim, or else that of its backups.
    #[arg(long)]
    class: Option<String>,
}

impl NewClaim {
    pub fn volume(&self) -> NewVolume {
        NewVolume {
            size: self.size.clone(),
            class: self.class.clone(),
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct ReplicateArgs {
    claim: String,
    #[command(flatten)]
    new: NewClaim,
    /// An image with sh, cp and sync.
    #[arg(long, default_value = IMAGE)]
    image: String,
}

pub async fn replicate(session: &Session, args: ReplicateArgs) -> Result<(), anyhow::Error> {
    let order = Replicate {
        namespace: session.namespace.clone(),
        claim: args.claim,
        new: args.new.volume(),
        image: Some(args.image),
    };
    orders::carry_out(session, Order::Replicate(order), Earlier::AlsoIfDone).await
}

/// Ends a replacement, or the report of one that has failed.
pub async fn cancel(session: &Session, claim: &str) -> Result<(), anyhow::Error> {
    let objects = objects(session);
    let operations = Operations::of(objects, claim);
    let volume_before = operations.volume_of_claim().await?;

    let subject = Subject::claim(&session.namespace, claim);
    let mut ordered = operation::known(&session.client).await?;
    ordered.retain(|known| known.subject == subject && known.state != State::Done);
    for known in &ordered {
        operation::dismiss(&session.client, &known.id).await?;
    }

    if operations.exists().await? {
        operations.remove().await?;
    } else if ordered.is_empty() {
        ensure!(
            interrupted_claim(objects, claim).await?.is_some(),
            "claim {claim} is not being replicated, restored, imported or exported"
        );
        if !await_swap(objects, claim).await? {
            objects.delete(JOB, &temporary_name(claim)).await?;
            objects.delete(CLAIM, &temporary_name(claim)).await?;
        }
    }

    match operations.volume_of_claim().await? {
        Some(volume) if Some(&volume) != volume_before.as_ref() => {
            println!("It was too late to cancel: claim {claim} has the volume {volume}.");
        }
        _ => println!("Cancelled. Claim {claim} stays as it is."),
    }
    Ok(())
}

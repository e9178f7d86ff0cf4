//! Asks for the copy of a claim's files into a replicated volume.

use crate::claim::Claim;
use coracle_backup_jobs::jobs::{claim_volume, container, job_spec};
use coracle_object::json_fields::FieldsMut;
use coracle_orders::volume::Replicate;
use coracle_records::replacement::{NEW_VOLUME_FOR, temporary_name};
use coracle_replication::CLASS;
use coracle_restores::objects::IMAGE;
use coracle_restores::order::{NewVolume, Order, start};

const COPY: &str = include_str!("copy.sh");

pub fn class(order: &Replicate) -> &str {
    order.new.class.as_deref().unwrap_or(CLASS)
}

/// The request to the replacement controller.
pub fn replacement(order: &Replicate) -> Order<'_> {
    let claim = order.claim.as_str();
    let volumes = [
        claim_volume("old", claim, true),
        claim_volume("data", &temporary_name(claim), false),
    ];
    let image = order.image.as_deref().unwrap_or(IMAGE);
    let mut job = job_spec(vec![container("copy", image, COPY, &[])], &volumes);
    // The node then mounts its binary.
    job.set(
        ["template", "metadata", "annotations", NEW_VOLUME_FOR],
        claim,
    );

    Order {
        claim,
        new: NewVolume {
            size: order.new.size.as_deref(),
            class: Some(class(order)),
        },
        former_class: None,
        job,
        repository: None,
        nodes: Vec::new(),
        content: String::new(),
        may_replace: true,
    }
}

pub async fn begin(claim: &mut Claim<'_>, order: &Replicate) -> Result<(), anyhow::Error> {
    claim.begin().await?;
    let started = start(claim.objects(), &replacement(order)).await?;
    claim.await_controller(started).await;
    Ok(())
}

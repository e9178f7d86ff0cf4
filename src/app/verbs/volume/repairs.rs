//! Ends the warning about the repairs of e2fsck.

use coracle_client::ClientError;
use coracle_diagnosis::claims::claim_conditions::REPAIRED;
use coracle_kubectl::connect::Session;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

/// `name`: a claim, or its PersistentVolume.
pub async fn accept(session: &Session, name: &str) -> Result<(), ClientError> {
    let claim = match find_claim(session, name).await {
        Ok(Some(claim)) => claim,
        Err(error) if !error.is_not_found() => return Err(error),
        // A released volume has no claim.
        _ => return Ok(()),
    };
    coracle_client::claim_conditions::set_condition(&session.client, &claim, REPAIRED, None).await
}

async fn find_claim(
    session: &Session,
    name: &str,
) -> Result<Option<PersistentVolumeClaim>, ClientError> {
    let client = &session.client;
    match client.get(Some(&session.namespace), name).await {
        Err(error) if error.is_not_found() => {}
        claim => return claim.map(Some),
    }

    let volume: PersistentVolume = client.get(None, name).await?;
    let Some(reference) = volume.spec.and_then(|spec| spec.claim_ref) else {
        return Ok(None);
    };
    let name = reference.name.unwrap_or_default();
    let claim: PersistentVolumeClaim = client.get(reference.namespace.as_deref(), &name).await?;
    Ok((claim.metadata.uid == reference.uid).then_some(claim))
}

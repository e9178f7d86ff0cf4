//! Ends a restore that has left a project stopped, with its direct binds in the claim.

use super::deployed::Deployed;
use super::nodes;
use crate::volume::orders::{self, Earlier};
use crate::{confirm, operation};
use coracle_kubectl::connect::Session;
use coracle_orders::volume::{FinishRestore, Order, Outcome};
use coracle_records::compose::CLAIM;
use coracle_restores::projects::RESTORES_BINDS;
use coracle_restores::verdict::restore_command;
use std::path::Path;

/// The node on whose board this command runs.
pub async fn board(session: &Session, data_dir: &Path) -> Result<Option<String>, anyhow::Error> {
    let nodes = nodes::all(session).await?.unwrap_or_default();
    Ok(nodes::this_board(&nodes, data_dir))
}

/// No service may start before this.
pub async fn finish(deployed: &Deployed, data_dir: &Path) -> Result<(), anyhow::Error> {
    if deployed.annotation(RESTORES_BINDS).is_none() {
        return Ok(());
    }

    let session = &deployed.session;
    let mut order = FinishRestore {
        namespace: session.namespace.clone(),
        replace: false,
        board: board(session, data_dir).await?,
    };
    let first = Order::FinishRestore(order.clone());
    let ended = orders::run(session, first, Earlier::OnlyIfOpen).await?;
    let Some(Outcome::NeedsConsent(warning)) = orders::outcomes(&ended)?.into_values().next()
    else {
        return operation::outcome(session, ended).await;
    };

    let command = restore_command(&session.namespace, CLAIM);
    confirm::ask(&warning, &format!("`{command}`"))?;
    order.replace = true;
    orders::carry_out(session, Order::FinishRestore(order), Earlier::OnlyIfOpen).await
}

//! Upgrades a node whose binary a package has replaced already.

use super::error::{UpgradeError, in_file};
use super::record::with_suffix;
use super::{Request, upgrade_with_lease};
use std::fs;

pub enum PackageTrial {
    /// The node is ready with this version.
    Passed(String),
    /// Nothing shows that the old binary is better, so the package's stays. It may be what mends the node.
    Inconclusive(UpgradeError),
}

/// Tries the binary, which is the installed one. It is rejected only if the node is ready with the old one, and not with it.
pub async fn upgrade_from_package(
    request: &Request<'_>,
    node: &str,
) -> Result<PackageTrial, UpgradeError> {
    // The trial puts the old binary back in its place.
    let spare = with_suffix(request.binary, "new");
    coracle_host::remove_if_present(&spare)
        .and_then(|()| fs::hard_link(request.binary, &spare))
        .map_err(in_file(&spare))?;

    let trial = match upgrade_with_lease(request, node).await {
        Ok(version) => Ok(PackageTrial::Passed(version)),
        Err(error @ UpgradeError::RolledBack { .. }) => Err(error),
        Err(error) => {
            fs::rename(&spare, request.binary).map_err(in_file(request.binary))?;
            Ok(PackageTrial::Inconclusive(error))
        }
    };

    // A rename leaves both names if they are links to one file.
    coracle_host::remove_if_present(&spare).map_err(in_file(&spare))?;
    trial
}

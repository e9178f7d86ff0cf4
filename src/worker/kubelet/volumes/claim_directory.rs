//! The directories of local claims.

use coracle_records::replacement::temporary_name;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Any user may write, as in k3s.
const MODE: u32 = 0o777;

/// Durably, because a claim whose directory a power cut has undone would count as lost.
pub fn create_directory(path: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(MODE))?;

    // Its parent may be new too.
    let mut directories = path.ancestors().take(3);
    directories.try_for_each(|directory| std::fs::File::open(directory)?.sync_all())
}

/// Whether the provisioner has named this directory of a node's claims.
pub fn is_claim_directory(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.starts_with("pvc-"))
        && path.with_file_name("").ends_with("storage")
}

/// Returns the claim that a directory was made for, as `NAMESPACE/NAME`. A restore makes it under a temporary claim's name.
pub fn claim_of_directory(path: &Path) -> Option<String> {
    let (_, claim) = path.file_name()?.to_str()?.split_once('_')?;
    let (namespace, name) = claim.split_once('_')?;
    let name = name.strip_prefix(&temporary_name("")).unwrap_or(name);
    is_claim_directory(path).then(|| format!("{namespace}/{name}"))
}

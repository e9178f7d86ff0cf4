//! The data directory as a whole: its format, the repair of its small files, and its disk.

pub mod disk;
pub mod format;
mod full_disk;
pub mod host_record;
pub(crate) mod late_duties;
mod presence;
pub mod private_directory;
pub mod private_file;
pub(crate) mod reserve;
pub(crate) mod run_dir_health;
pub mod scrub;
pub(crate) mod scrub_schedule;
mod service_unit;
pub(crate) mod small_files;
pub(crate) mod storage_health;

pub use full_disk::FullDiskStart;
pub use presence::remove_mark;
pub(crate) use presence::{check_never_used, leave_mark};

use coracle_host::lock_directory;
use coracle_upgrade::node::check_installed;
use coracle_upgrade::node::guard::is_on_trial;
use std::path::Path;

/// Makes the directory fit to be read: refuses an upgrade from too old a release and a newer format, migrates an older
/// format, and repairs small files.
pub fn prepare(data_dir: &Path) -> Result<(), anyhow::Error> {
    if is_on_trial(data_dir) {
        check_installed(data_dir)?;
    }

    presence::check_mounted(data_dir)?;
    if !data_dir.is_dir() {
        return Ok(());
    }
    let _lock = lock_directory(data_dir)?;
    coracle_relocation::location::check_usable(data_dir)?;
    check_and_migrate(data_dir)?;
    small_files::repair(data_dir);
    Ok(())
}

/// The caller has locked the directory.
pub(crate) fn check_and_migrate(data_dir: &Path) -> Result<(), anyhow::Error> {
    format::check(data_dir)?;
    crate::migration::keep_previous_layout(data_dir)?;
    crate::migration::migrate(data_dir)
}

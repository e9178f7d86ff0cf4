//! The builds of Coracle that a bench compares.

use std::path::PathBuf;
use std::sync::LazyLock;

pub struct Build {
    pub name: String,
    /// `None` is the program under test.
    pub binary: Option<PathBuf>,
}

/// The program under test, then those of `CORACLE_PEER_BIN`, which is a list like `PATH`.
pub static BUILDS: LazyLock<Vec<Build>> = LazyLock::new(|| {
    let own = Build {
        name: "Coracle".to_owned(),
        binary: None,
    };
    let list = std::env::var_os("CORACLE_PEER_BIN").unwrap_or_default();
    let peers = std::env::split_paths(&list).filter_map(|binary| {
        Some(Build {
            name: binary.file_name()?.to_string_lossy().into_owned(),
            binary: Some(binary),
        })
    });
    [own].into_iter().chain(peers).collect()
});

//! Keeps the names of the run directory, bridge and cgroup across restarts.

use coracle_node::data_dir::host_record::HostRecord;
use std::path::PathBuf;

/// Names of the node's resources on this host.
#[derive(Debug, PartialEq, Eq)]
pub struct HostNames {
    pub run_dir: PathBuf,
    pub bridge: String,
    pub cgroup_root: String,
}

impl HostNames {
    /// The `requested` names, or those of the last start. With other names the node would not find the containers that
    /// still run.
    pub fn choose(
        before: Option<HostRecord>,
        requested: (Option<PathBuf>, Option<String>, Option<String>),
    ) -> HostNames {
        let is_new = before.is_none();
        let before = before.unwrap_or_else(|| HostRecord::with_defaults(None));
        let before = HostNames {
            run_dir: before.run_dir,
            bridge: before.network.bridge,
            cgroup_root: before.cgroup_root,
        };
        let (run_dir, bridge, cgroup_root) = requested;
        let names = HostNames {
            run_dir: run_dir.unwrap_or_else(|| before.run_dir.clone()),
            bridge: bridge.unwrap_or_else(|| before.bridge.clone()),
            cgroup_root: cgroup_root.unwrap_or_else(|| before.cgroup_root.clone()),
        };
        if !is_new && names != before {
            tracing::warn!(
                "the node used other names until now (--run-dir {} --bridge {} --cgroup-root {}): it does not manage containers that \
                 still run under the old names; they run until this machine is rebooted",
                before.run_dir.display(),
                before.bridge,
                before.cgroup_root
            );
        }
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn names_are_kept_across_restarts() {
        let mut before = HostRecord::with_defaults(Some(Path::new("/run/other")));
        before.network.bridge = "br7".to_owned();
        let names = |run_dir: &str, bridge: &str, cgroup_root: &str| HostNames {
            run_dir: run_dir.into(),
            bridge: bridge.to_owned(),
            cgroup_root: cgroup_root.to_owned(),
        };
        let nothing = (None, None, None);
        assert_eq!(
            HostNames::choose(None, nothing.clone()),
            names("/run/coracle", "cor0", "coracle")
        );
        assert_eq!(
            HostNames::choose(Some(before.clone()), nothing),
            names("/run/other", "br7", "coracle")
        );
        let requested = (None, Some("br8".to_owned()), Some("pods".to_owned()));
        assert_eq!(
            HostNames::choose(Some(before), requested),
            names("/run/other", "br8", "pods")
        );
    }
}

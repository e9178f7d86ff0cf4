//! Whether mounts can propagate between the host and the pods that need it, such as those of storage drivers. systemd
//! makes all mounts shared; other init systems leave them private.

use super::{Check, Level};
use coracle_host::mounts::{self, Mount};
use k8s_openapi::api::core::v1::Pod;
use std::path::Path;

/// `None` if no pod of the cluster needs it.
pub fn check(mounts: &[Mount], pods: &[Pod]) -> Option<Check> {
    const WHAT: &str = "mount propagation";
    let mut needed = pods.iter().flat_map(propagating_paths).peekable();
    needed.peek()?;
    let private = needed.find_map(|(pod, path)| {
        let mount = mounts::containing(mounts, Path::new(path))?;
        (!mount.is_shared).then_some((pod, path, mount.point.display()))
    });
    Some(match private {
        None => Check::ok(WHAT, "possible for all pods that need it"),
        Some((pod, path, point)) => {
            let name = |text: &Option<String>| text.clone().unwrap_or_default();
            let metadata = &pod.metadata;
            let finding = format!(
                "pod {}/{} needs it for {path}, but {point} is not a shared mount",
                name(&metadata.namespace),
                name(&metadata.name)
            );
            let remedy =
                format!("run `mount --make-rshared {point}` at each boot, before the node starts");
            Check::new(Level::Warn, WHAT, finding, remedy)
        }
    })
}

/// The host's paths that a pod mounts with propagation.
fn propagating_paths(pod: &Pod) -> impl Iterator<Item = (&Pod, &str)> {
    let spec = pod.spec.iter();
    let volumes = spec.clone().flat_map(|spec| spec.volumes.iter().flatten());
    let propagates = move |volume: &str| {
        let containers = spec.clone().flat_map(|spec| {
            let init = spec.init_containers.iter().flatten();
            spec.containers.iter().chain(init)
        });
        let mut mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
        mounts.any(|mount| {
            let propagation = mount.mount_propagation.as_deref();
            mount.name == volume && propagation.is_some_and(|kind| kind != "None")
        })
    };
    volumes.filter_map(move |volume| {
        let path = &volume.host_path.as_ref()?.path;
        propagates(&volume.name).then_some((pod, path.as_str()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn private_mounts_are_named() {
        let pod = |propagation: Option<&str>, path: &str| -> Pod {
            serde_json::from_value(json!({
                "metadata": {"namespace": "kube-system", "name": "csi"},
                "spec": {"volumes": [{"name": "v", "hostPath": {"path": path}}, {"name": "w"}],
                    "containers": [{"name": "c", "volumeMounts": [{"name": "w", "mountPath": "/w"},
                        {"name": "v", "mountPath": "/v", "mountPropagation": propagation}]}]}
            }))
            .unwrap()
        };
        let mounts =
            "27 1 8:1 / / rw - ext4 /dev/a rw\n30 27 0:5 / /mnt rw shared:7 - tmpfs none rw\n";
        for (propagation, path, level) in [
            (None, "/var", None),
            (Some("None"), "/var", None),
            (Some("Bidirectional"), "/mnt/a", Some(Level::Ok)),
            (Some("HostToContainer"), "/var", Some(Level::Warn)),
        ] {
            let check = check(&mounts::parse(mounts.as_bytes()), &[pod(propagation, path)]);
            assert_eq!(check.as_ref().map(|check| check.level), level, "{path}");
            if level == Some(Level::Warn) {
                let line = check.unwrap().line();
                assert!(line.contains("kube-system/csi needs it for /var"), "{line}");
                assert!(line.contains("`mount --make-rshared /`"), "{line}");
            }
        }
    }
}

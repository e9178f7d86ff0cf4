//! Completes `config.json` for an OCI runtime of the host. libcontainer leaves these parts to this crate: privileges, the
//! terminal, and the propagation of mounts.

use crate::types::{ContainerSpec, Mount, Propagation};
use coracle_object::json_fields::FieldsMut;
use serde_json::{Value, json};

pub fn set_capabilities(process: &mut Value, names: &[String]) {
    let sets = json!({"bounding": names, "effective": names, "permitted": names});
    process.set("capabilities", sets);
}

pub fn complete(
    config: &mut Value,
    container: &ContainerSpec,
    bind_mounts: &[Mount],
    capabilities: &[String],
    seccomp: Option<Value>,
) {
    let process = config.field_mut("process");
    process.set("terminal", container.tty);
    set_capabilities(process, capabilities);
    if let Some(filter) = seccomp {
        config.set(["linux", "seccomp"], filter);
    }
    let mounts = config
        .field_mut("mounts")
        .as_array_mut()
        .into_iter()
        .flatten();
    let binds = mounts.filter(|mount| mount["type"] == "bind");
    for (entry, mount) in binds.zip(bind_mounts) {
        let option = match mount.propagation {
            Propagation::None => "rprivate",
            Propagation::HostToContainer => "rslave",
            Propagation::Bidirectional => "rshared",
        };
        if let Some(options) = entry.field_mut("options").as_array_mut() {
            options.push(option.into());
        }
    }
}

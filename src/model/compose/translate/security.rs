//! Users, privileges, kernel namespaces and sysctls.

use super::add_all;
use super::container::Container;
use super::setting::Setting;
use super::workloads::{Workload, referenced};
use coracle_object::json_fields::FieldsMut;
use coracle_records::sysctls::Namespace;
use serde_json::{Value, json};

/// The key `user` of a service or hook. Unset variables leave `:` or `1000:`, which Docker accepts.
pub fn user_of(owner: &Setting) -> String {
    let user = owner.get("user").text().trim_end_matches(':');
    if user.starts_with(':') {
        format!("0{user}")
    } else {
        user.to_owned()
    }
}

pub fn set_context(service: &Setting, container: &mut Container) {
    let mut context = Value::Null;

    let user = user_of(service);
    let numbers: Result<Vec<i32>, _> = user.split(':').map(str::parse).collect();
    match numbers.as_deref() {
        Ok(ids) if ids.len() <= 2 && ids.iter().all(|id| *id >= 0) => {
            for (field, id) in ["runAsUser", "runAsGroup"].into_iter().zip(ids) {
                context.set(field, *id);
            }
        }
        Ok(_) => service.get("user").refuse("must be USER or USER:GROUP"),
        Err(_) => container.options.user = (!user.is_empty()).then_some(user),
    }
    let groups = service.get("group_add").texts().into_iter();
    container.options.groups = groups
        .filter(|group| !group.is_empty())
        .map(str::to_owned)
        .collect();

    for (key, field) in [
        ("privileged", "privileged"),
        ("read_only", "readOnlyRootFilesystem"),
    ] {
        if service.get(key).is_set() {
            context.set(field, true);
        }
    }
    for (key, field) in [("cap_add", "add"), ("cap_drop", "drop")] {
        let setting = service.get(key);
        let names = setting.texts().into_iter();
        let names = names.map(|name| name.to_uppercase().trim_start_matches("CAP_").into());
        add_all(&mut context, ["capabilities", field], names);
    }
    for option in service.get("security_opt").children() {
        set_option(service, &option, &mut context);
    }

    if !context.is_null() {
        container.spec.set("securityContext", context);
    }
}

fn set_option(service: &Setting, option: &Setting, context: &mut Value) {
    let is_privileged = service.get("privileged").is_set();
    match option
        .text()
        .split_once([':', '='])
        .unwrap_or((option.text(), "true"))
    {
        ("no-new-privileges", "true") if is_privileged => {
            option.refuse("cannot be combined with `privileged`; remove one");
        }
        ("no-new-privileges", "true") => context.set("allowPrivilegeEscalation", false),
        ("no-new-privileges", "false") => {}
        ("systempaths", "unconfined") if is_privileged => {}
        ("seccomp", "unconfined") => context.set(["seccompProfile", "type"], "Unconfined"),
        ("apparmor", "unconfined") => context.set(["appArmorProfile", "type"], "Unconfined"),
        ("apparmor", "docker-default") => {
            context.set(["appArmorProfile", "type"], "RuntimeDefault");
        }
        ("apparmor", name) if !name.is_empty() => {
            context.set(
                "appArmorProfile",
                json!({"type": "Localhost", "localhostProfile": name}),
            );
        }
        ("label", "disable") => context.set(["seLinuxOptions", "type"], "spc_t"),
        _ => option
            .refuse("use no-new-privileges, seccomp:unconfined, apparmor:PROFILE or label:disable"),
    }
}

pub fn set_namespaces(workload: &Workload, spec: &mut Value) {
    let service = &workload.service;
    for key in ["pid", "ipc", "uts", "cgroup", "userns_mode"] {
        let mode = service.get(key);
        match (key, mode.text()) {
            ("pid", "host") => spec.set("hostPID", true),
            ("ipc", "host") => spec.set("hostIPC", true),
            (_, "" | "private") | ("userns_mode", "host") | ("ipc", "shareable") => {}
            ("uts", "host") if workload.uses_host_network() => {}
            ("ipc", other) if referenced(other, &workload.network_users).is_some() => {
                check_shared_ipc(workload, &mode);
            }
            ("uts" | "ipc", other) if other != "none" => {
                mode.refuse(format!("also needs `network_mode: {other}`"));
            }
            (_, other) => mode.refuse(format!(
                "a pod cannot have the mode {other:?}; remove the key"
            )),
        }
    }
}

fn check_shared_ipc(workload: &Workload, mode: &Setting) {
    let is_on_host = |service: &Setting| service.get("ipc").text() == "host";
    if workload.uses_host_network() || workload.network_users.iter().any(is_on_host) {
        mode.refuse(
            "cannot be shared beside the host's namespaces; give both services `ipc: host`",
        );
    }
}

/// Users of one network that share an IPC namespace all get the owner's.
pub fn shares_ipc(workload: &Workload) -> bool {
    let users = &workload.network_users;
    users.iter().any(|user| {
        referenced(user.get("ipc").text(), users)
            .is_some_and(|other| [user.key(), other.key()].contains(&workload.service.key()))
    })
}

pub fn set_sysctls(workload: &Workload, spec: &mut Value) {
    let mut entries = Vec::new();
    for sysctl in workload.service.get("sysctls").children() {
        let (name, value) = (sysctl.key(), sysctl.text());
        let is_of_pod = match Namespace::of(name) {
            Some(Namespace::Network) => !workload.uses_host_network(),
            Some(Namespace::Ipc) => workload.service.get("ipc").text() != "host",
            None => false,
        };

        if !is_of_pod {
            sysctl.refuse("would change the whole board; set it there, in /etc/sysctl.d");
        }
        entries.push(json!({"name": name, "value": value}));
    }
    add_all(spec, ["securityContext", "sysctls"], entries);
}

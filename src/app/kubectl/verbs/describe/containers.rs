//! Describes containers, of pods with their state or of pod templates.

use super::page::{Page, date, or_none, scalar};
use coracle_object::json_fields::{at, boolean, integer, list, map, present, text};
use serde_json::Value;

/// `depth`: 0 for a pod, 1 for a pod template.
pub fn write(page: &mut Page, pod: &Value, depth: usize) {
    for (title, group, statuses) in [
        (
            "Init Containers:",
            "/spec/initContainers",
            "/status/initContainerStatuses",
        ),
        (
            "Containers:",
            "/spec/containers",
            "/status/containerStatuses",
        ),
        (
            "Ephemeral Containers:",
            "/spec/ephemeralContainers",
            "/status/ephemeralContainerStatuses",
        ),
    ] {
        let containers = list(pod, group);
        if !containers.is_empty() {
            page.line(depth, title);
        }
        for item in containers {
            let name = text(item, "/name");
            let status = list(pod, statuses)
                .iter()
                .find(|status| text(status, "/name") == name);
            // kubectl indents the names in a template by one more space, but nothing below them.
            let space = " ".repeat(depth);
            page.line(1, &format!("{space}{name}:"));
            container(page, pod, item, status.unwrap_or(&Value::Null));
        }
    }
}

fn container(page: &mut Page, pod: &Value, container: &Value, status: &Value) {
    if status.is_object() {
        page.field(2, "Container ID", text(status, "/containerID"));
    }
    page.field(2, "Image", text(container, "/image"));
    if status.is_object() {
        page.field(2, "Image ID", text(status, "/imageID"));
    }
    ports(page, container, "Port", "/containerPort");
    ports(page, container, "Host Port", "/hostPort");
    let profile = at(container, "/securityContext/seccompProfile").unwrap_or_default();
    if present(profile, "/type") {
        page.field(2, "SeccompProfile", text(profile, "/type"));
    }
    if present(profile, "/localhostProfile") {
        page.field(3, "LocalhostProfile", text(profile, "/localhostProfile"));
    }
    for (label, pointer) in [("Command:", "/command"), ("Args:", "/args")] {
        let arguments = list(container, pointer);
        if !arguments.is_empty() {
            page.line(2, label);
        }
        for line in arguments
            .iter()
            .flat_map(|argument| lines(&scalar(argument)))
        {
            page.line(3, &line);
        }
    }
    if !text(container, "/restartPolicy").is_empty() {
        page.field(2, "Restart Policy", text(container, "/restartPolicy"));
    }
    if status.is_object() {
        state(page, "State", &status["state"]);
        if present(status, "/lastState/terminated") {
            state(page, "Last State", &status["lastState"]);
        }
        let ready = if boolean(status, "/ready") {
            "True"
        } else {
            "False"
        };
        page.field(2, "Ready", ready);
        let restarts = integer(status, "/restartCount");
        page.field(2, "Restart Count", &restarts.to_string());
    }
    for (label, pointer) in [
        ("Limits:", "/resources/limits"),
        ("Requests:", "/resources/requests"),
    ] {
        let amounts = map(container, pointer);
        if !amounts.is_empty() {
            page.line(2, label);
        }
        for (name, amount) in amounts {
            page.field(3, name, &scalar(amount));
        }
    }
    super::probes::write(page, container);
    environment(page, pod, container);
    mounts(page, container);
}

/// Splits into lines; like kubectl, returns one empty line for an empty text.
fn lines(text: &str) -> Vec<String> {
    text.split('\n').map(str::to_owned).collect()
}

fn ports(page: &mut Page, container: &Value, label: &str, field: &str) {
    let ports: Vec<String> = list(container, "/ports")
        .iter()
        .map(|port| {
            let name = match text(port, "/name") {
                "" => String::new(),
                name => format!(" ({name})"),
            };
            format!("{}/{}{name}", integer(port, field), text(port, "/protocol"))
        })
        .collect();
    let several = if ports.len() > 1 { "s" } else { "" };
    let label = format!("{label}{several}");
    page.field(2, &label, or_none(&ports.join(", ")));
}

fn mounts(page: &mut Page, container: &Value) {
    let mut mounts: Vec<&Value> = list(container, "/volumeMounts").iter().collect();
    mounts.sort_by_key(|mount| text(mount, "/mountPath"));
    if mounts.is_empty() {
        page.field(2, "Mounts", "<none>");
    } else {
        page.line(2, "Mounts:");
    }
    for mount in mounts {
        let mut access = if boolean(mount, "/readOnly") {
            "ro"
        } else {
            "rw"
        }
        .to_owned();
        let below = match text(mount, "/subPath") {
            "" => text(mount, "/subPathExpr"),
            below => below,
        };
        if !below.is_empty() {
            access = format!("{access},path={below:?}");
        }
        let (path, name) = (text(mount, "/mountPath"), text(mount, "/name"));
        page.line(3, &format!("{path} from {name} ({access})"));
    }
    let devices = list(container, "/volumeDevices");
    if !devices.is_empty() {
        page.line(2, "Devices:");
    }
    for device in devices {
        let (path, name) = (text(device, "/devicePath"), text(device, "/name"));
        page.line(3, &format!("{path} from {name}"));
    }
}

fn state(page: &mut Page, label: &str, state: &Value) {
    if present(state, "/running") {
        page.field(2, label, "Running");
        page.field(3, "Started", &date(text(state, "/running/startedAt")));
    } else if present(state, "/terminated") {
        page.field(2, label, "Terminated");
        let ended = &state["terminated"];
        for (label, pointer) in [("Reason", "/reason"), ("Message", "/message")] {
            if !text(ended, pointer).is_empty() {
                page.field(3, label, text(ended, pointer));
            }
        }
        page.field(3, "Exit Code", &integer(ended, "/exitCode").to_string());
        if integer(ended, "/signal") != 0 {
            page.field(3, "Signal", &integer(ended, "/signal").to_string());
        }
        page.field(3, "Started", &date(text(ended, "/startedAt")));
        page.field(3, "Finished", &date(text(ended, "/finishedAt")));
    } else {
        page.field(2, label, "Waiting");
        for (label, pointer) in [
            ("Reason", "/waiting/reason"),
            ("Message", "/waiting/message"),
        ] {
            if !text(state, pointer).is_empty() {
                page.field(3, label, text(state, pointer));
            }
        }
    }
}

fn environment(page: &mut Page, pod: &Value, container: &Value) {
    let sources = list(container, "/envFrom");
    if !sources.is_empty() {
        page.line(2, "Environment Variables from:");
    }
    for source in sources {
        let (kind, pointer) = if present(source, "/secretRef") {
            ("Secret", "/secretRef")
        } else {
            ("ConfigMap", "/configMapRef")
        };
        let optional = boolean(source, &format!("{pointer}/optional"));
        let name = text(source, &format!("{pointer}/name"));
        let prefix = match text(source, "/prefix") {
            "" => String::new(),
            prefix => format!(" with prefix '{prefix}'"),
        };
        let (kind, optional) = (format!("{kind}{prefix}"), format!("Optional: {optional}"));
        page.row(3, [name, &kind, &optional]);
    }
    let variables = list(container, "/env");
    if variables.is_empty() {
        page.field(2, "Environment", "<none>");
        return;
    }
    page.line(2, "Environment:");
    for variable in variables {
        let name = text(variable, "/name");
        let source = &variable["valueFrom"];
        if let Some((kind, reference)) = [
            ("in secret", &source["secretKeyRef"]),
            ("of config map", &source["configMapKeyRef"]),
        ]
        .into_iter()
        .find(|(_, reference)| reference.is_object())
        {
            let (key, of) = (text(reference, "/key"), text(reference, "/name"));
            let value = format!("<set to the key '{key}' {kind} '{of}'>");
            let optional = format!("Optional: {}", boolean(reference, "/optional"));
            page.row(3, [&format!("{name}:"), &value, &optional]);
            continue;
        }
        let value = if present(source, "/fieldRef") {
            let path = text(source, "/fieldRef/fieldPath");
            let version = text(source, "/fieldRef/apiVersion");
            format!("{} ({version}:{path})", field_ref_value(pod, path))
        } else if present(source, "/resourceFieldRef") {
            format!(" ({})", text(source, "/resourceFieldRef/resource"))
        } else {
            text(variable, "/value").to_owned()
        };
        page.field(3, name, &value);
    }
}

/// The value of a pod's field path such as `metadata.labels['app']`; empty for a template.
fn field_ref_value<'a>(pod: &'a Value, path: &str) -> &'a str {
    if !present(pod, "/status") {
        return "";
    }
    match path {
        "metadata.name" => text(pod, "/metadata/name"),
        "metadata.namespace" => text(pod, "/metadata/namespace"),
        "metadata.uid" => text(pod, "/metadata/uid"),
        _ => {
            let entry = path
                .strip_suffix("']")
                .and_then(|path| path.split_once("['"));
            let found = entry
                .and_then(|(of, key)| map(pod, &format!("/{}", of.replace('.', "/"))).get(key));
            found.and_then(Value::as_str).unwrap_or_default()
        }
    }
}

//! Warnings about accepted pods and pod templates, with the wording and order of upstream's `pkg/api/pod/warnings.go`.

use super::app_armor;
use crate::kinds::common_warnings::{claim_storage, fractional_bytes, non_canonical_address};
use crate::kinds::deprecated_labels;
use coracle_object::json_fields::{Fields, integer, list, map, present, text};
use coracle_object::names;
use serde_json::Value;
use std::collections::{HashMap, HashSet};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const NO_SELECTOR: &str = "a null labelSelector results in matching no pod";
const SECCOMP_OF_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP_OF_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";
const SECCOMP: &str = r#"non-functional in v1.27+; use the "seccompProfile" field instead"#;

const ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        r#"non-functional in v1.16+; use the "priorityClassName" field instead"#,
    ),
    (
        "security.alpha.kubernetes.io/sysctls",
        r#"non-functional in v1.11+; use the "sysctls" field instead"#,
    ),
    (
        "security.alpha.kubernetes.io/unsafe-sysctls",
        r#"non-functional in v1.11+; use the "sysctls" field instead"#,
    ),
];

pub fn of_pod(pod: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Err(rule) = names::check_label(text(pod, "/metadata/name")) {
        warnings.push(format!(
            "metadata.name: this is used in the Pod's hostname, which can result in surprising behavior; a DNS label is recommended: [{rule}]"
        ));
    }
    collect(pod, "", &mut warnings);
    warnings
}

/// Warnings about the template at `at` (`spec.template`).
pub fn of_template(template: &Value, at: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    collect(template, &format!("{at}."), &mut warnings);
    // For pods there is no warning: the API copies the annotation to the field that the kubelet reads.
    for (container, _) in containers(template, "") {
        if let Some((key, value)) = app_armor::annotation(template, container)
            && container
                .field(["securityContext", "appArmorProfile"])
                .is_null()
            && !app_armor::equals_pod_profile(template, value)
        {
            warnings.push(format!(
                r#"{at}.metadata.annotations[{key}]: deprecated since v1.30; use the "appArmorProfile" field instead"#
            ));
        }
    }
    warnings
}

/// All containers and their paths.
fn containers<'a>(pod: &'a Value, at: &str) -> Vec<(&'a Value, String)> {
    let groups = ["initContainers", "containers", "ephemeralContainers"];
    let of_group = |group: &'static str| {
        let containers = list(pod, &format!("/spec/{group}")).iter().enumerate();
        containers.map(move |(index, one)| (one, format!("{at}spec.{group}[{index}]")))
    };
    groups.into_iter().flat_map(of_group).collect()
}

/// Collects the warnings that pods and templates share. `at` is empty or ends with a dot.
fn collect(pod: &Value, at: &str, warnings: &mut Vec<String>) {
    let spec = &pod["spec"];
    labels(spec, at, warnings);
    let annotations = map(pod, "/metadata/annotations");
    for (key, advice) in ANNOTATIONS {
        if annotations.contains_key(key) {
            warnings.push(format!("{at}metadata.annotations[{key}]: {advice}"));
        }
    }
    volumes(spec, at, warnings);
    duplicates(spec, at, "hostAliases", "ip", warnings);
    duplicates(spec, at, "imagePullSecrets", "name", warnings);
    for (index, secret) in list(spec, "/imagePullSecrets").iter().enumerate() {
        if text(secret, "/name").is_empty() {
            warnings.push(format!(
                "{at}spec.imagePullSecrets[{index}].name: invalid empty name \"\""
            ));
        }
    }
    fractional_amounts(&spec["overhead"], &format!("{at}spec.overhead"), warnings);
    if annotations.contains_key(SECCOMP_OF_POD) && !present(spec, "/securityContext/seccompProfile")
    {
        warnings.push(format!(
            "{at}metadata.annotations[{SECCOMP_OF_POD}]: {SECCOMP}"
        ));
    }
    let containers = containers(pod, at);
    for (container, here) in &containers {
        let key = format!("{SECCOMP_OF_CONTAINER}{}", text(container, "/name"));
        if annotations.contains_key(&key) && !present(container, "/securityContext/seccompProfile")
        {
            warnings.push(format!("{at}metadata.annotations[{key}]: {SECCOMP}"));
        }
        for group in ["limits", "requests"] {
            let amounts = container.field(["resources", group]);
            fractional_amounts(amounts, &format!("{here}.resources.{group}"), warnings);
        }
        variables(container, here, warnings);
    }
    ports(&containers, warnings);
    for sort in ["podAffinity", "podAntiAffinity"] {
        let affinity = spec.field(["affinity", sort]);
        for (when, term, path) in [
            (REQUIRED, "", ""),
            (PREFERRED, "/podAffinityTerm", ".podAffinityTerm"),
        ] {
            for (index, entry) in list(affinity, &format!("/{when}")).iter().enumerate() {
                if !present(entry, &format!("{term}/labelSelector")) {
                    warnings.push(format!(
                        "{at}spec.affinity.{sort}.{when}[{index}]{path}.labelSelector: {NO_SELECTOR}"
                    ));
                }
            }
        }
    }
    for (index, server) in list(spec, "/dnsConfig/nameservers").iter().enumerate() {
        let here = format!("{at}spec.dnsConfig.nameservers[{index}]");
        warnings.extend(non_canonical_address(
            server.as_str().unwrap_or_default(),
            &here,
        ));
    }
    for (index, alias) in list(spec, "/hostAliases").iter().enumerate() {
        let here = format!("{at}spec.hostAliases[{index}].ip");
        warnings.extend(non_canonical_address(text(alias, "/ip"), &here));
    }
}

/// Warns about deprecated node labels, and about selectors that match no pods.
fn labels(spec: &Value, at: &str, warnings: &mut Vec<String>) {
    for label in map(spec, "/nodeSelector").keys() {
        if let Some(advice) = deprecated_labels::deprecation(label) {
            warnings.push(format!("{at}spec.nodeSelector[{label}]: {advice}"));
        }
    }
    let affinity = spec.field(["affinity", "nodeAffinity"]);
    let here = format!("{at}spec.affinity.nodeAffinity");
    let terms = list(affinity, &format!("/{REQUIRED}/nodeSelectorTerms"));
    for (index, term) in terms.iter().enumerate() {
        let here = format!("{here}.{REQUIRED}.nodeSelectorTerms[{index}]");
        warnings.extend(deprecated_labels::in_expressions(term, &here, false));
    }
    for (index, preferred) in list(affinity, &format!("/{PREFERRED}")).iter().enumerate() {
        let here = format!("{here}.{PREFERRED}[{index}].preference");
        let term = &preferred["preference"];
        warnings.extend(deprecated_labels::in_expressions(term, &here, true));
    }
    let constraints = list(spec, "/topologySpreadConstraints");
    for (index, constraint) in constraints.iter().enumerate() {
        let here = format!("{at}spec.topologySpreadConstraints[{index}]");
        let key = text(constraint, "/topologyKey");
        if let Some(advice) = deprecated_labels::deprecation(key) {
            warnings.push(format!("{here}.topologyKey: {key} is {advice}"));
        }
        if !present(constraint, "/labelSelector") {
            warnings.push(format!("{here}.labelSelector: {NO_SELECTOR}"));
        }
    }
}

/// Warns about list items with the same value of `field`.
fn duplicates(spec: &Value, at: &str, group: &str, field: &str, warnings: &mut Vec<String>) {
    let mut seen = HashSet::new();
    for (index, item) in list(spec, &format!("/{group}")).iter().enumerate() {
        let value = text(item, &format!("/{field}"));
        if !seen.insert(value) {
            warnings.push(format!(
                "{at}spec.{group}[{index}].{field}: duplicate {field} {value:?}"
            ));
        }
    }
}

fn fractional_amounts(amounts: &Value, at: &str, warnings: &mut Vec<String>) {
    for name in ["memory", "ephemeral-storage"] {
        warnings.extend(fractional_bytes(&amounts[name], || format!("{at}[{name}]")));
    }
}

/// Warns if an environment variable is set twice, unless its value refers to the previous one.
fn variables(container: &Value, at: &str, warnings: &mut Vec<String>) {
    let mut seen = HashSet::new();
    for (index, variable) in list(container, "/env").iter().enumerate() {
        let (name, value) = (text(variable, "/name"), text(variable, "/value"));
        if seen.insert(name) {
            continue;
        }
        let before = format!("$({name})");
        if present(variable, "/valueFrom") || value == before || !value.contains(&before) {
            warnings.push(format!(
                "{at}.env[{index}]: hides previous definition of {name:?}, which may be dropped when using apply"
            ));
        }
    }
}

/// Warns about duplicate ports of all containers, which share the pod's IP address.
fn ports(containers: &[(&Value, String)], warnings: &mut Vec<String>) {
    let all = || {
        containers.iter().flat_map(|(container, at)| {
            let ports = list(container, "/ports").iter().enumerate();
            ports.map(move |(index, port)| (port, format!("{at}.ports[{index}]")))
        })
    };
    let protocol = |port: &Value| match text(port, "/protocol") {
        "" => "TCP".to_owned(),
        other => other.to_owned(),
    };
    let mut seen: HashMap<(i64, String), Vec<(&Value, String)>> = HashMap::new();
    for (port, at) in all() {
        let (address, of_host) = (text(port, "/hostIP"), integer(port, "/hostPort"));
        let number = integer(port, "/containerPort");
        if !address.is_empty() && of_host == 0 {
            warnings.push(format!(
                "{at}: hostIP set without hostPort: {{Name:{} HostPort:0 ContainerPort:{number} Protocol:{} HostIP:{address}}}",
                text(port, "/name"),
                protocol(port)
            ));
        }
        let same = seen.entry((number, protocol(port))).or_default();
        for (other, there) in same.iter() {
            let (theirs, of_theirs) = (text(other, "/hostIP"), integer(other, "/hostPort"));
            let problem = if address == theirs && of_host == of_theirs {
                "duplicate"
            } else if of_host == 0 || of_theirs == 0 {
                "overlapping"
            } else if of_host == of_theirs && address.is_empty() != theirs.is_empty() {
                "dangerously ambiguous"
            } else {
                continue;
            };
            warnings.push(format!("{at}: {problem} port definition with {there}"));
        }
        same.push((port, at));
    }
    let mut named: HashMap<&str, String> = HashMap::new();
    for (port, at) in all() {
        let name = text(port, "/name");
        if let Some(other) = named.get(name) {
            warnings.push(format!(
                "{at}: duplicate port name {name:?} with {other}, services and probes that select ports by name will use {other}"
            ));
        } else if !name.is_empty() {
            named.insert(name, at);
        }
    }
}

/// Warns about conflicting file paths in a volume.
fn volumes(spec: &Value, at: &str, warnings: &mut Vec<String>) {
    let volumes = list(spec, "/volumes");
    for (index, volume) in volumes.iter().enumerate() {
        if let Some(claim) = volume.pointer("/ephemeral/volumeClaimTemplate/spec") {
            let here = format!("{at}spec.volumes[{index}].ephemeral.volumeClaimTemplate.spec");
            warnings.extend(claim_storage(claim, &here));
        }
    }
    for volume in volumes {
        let name = text(volume, "/name");
        let mut warn = |kind: &str, overlaps: Vec<String>| {
            for overlap in overlaps {
                warnings.push(format!(
                    "volume {name:?} ({kind}): overlapping paths: {overlap}"
                ));
            }
        };
        for (source, kind, key) in [
            ("configMap", "ConfigMap", "/name"),
            ("secret", "Secret", "/secretName"),
            ("downwardAPI", "DownwardAPI", ""),
        ] {
            let own = &volume[source];
            let kind = described(kind, if key.is_empty() { "" } else { text(own, key) });
            warn(&kind, overlaps(paths(own, "")));
        }
        let sources = list(volume, "/projected/sources").iter();
        let are_empty = sources.clone().filter(|source| map(source, "").is_empty());
        let all = sources.flat_map(|source| {
            let kinds = source.as_object().into_iter().flatten();
            kinds.flat_map(|(kind, own)| match kind.as_str() {
                "configMap" => paths(own, &described("ConfigMap", text(own, "/name"))),
                "secret" => paths(own, &described("Secret", text(own, "/name"))),
                "downwardAPI" => paths(own, "DownwardAPI"),
                "serviceAccountToken" => {
                    vec![(text(own, "/path"), "ServiceAccountToken".to_owned())]
                }
                _ => Vec::new(),
            })
        });
        warn("Projected", overlaps(all.collect()));
        for _ in are_empty {
            warnings.push(format!(
                "volume {name:?} (Projected) has no sources provided"
            ));
        }
    }
}

fn described(kind: &str, name: &str) -> String {
    if name.is_empty() {
        kind.to_owned()
    } else {
        format!("{kind} {name:?}")
    }
}

fn paths<'a>(source: &'a Value, from: &str) -> Vec<(&'a str, String)> {
    let items = list(source, "/items").iter();
    items
        .map(|item| (text(item, "/path"), from.to_owned()))
        .collect()
}

/// Pairs of paths where one equals the other or is a parent directory of it.
fn overlaps(paths: Vec<(&str, String)>) -> Vec<String> {
    let describe = |(path, from): &(&str, String)| {
        if from.is_empty() {
            format!("{path:?}")
        } else {
            format!("{path:?} ({from})")
        }
    };
    let above = |one: &str, other: &str| {
        let rest = other.strip_prefix(one);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let mut before: Vec<(&str, String)> = Vec::new();
    let mut found = Vec::new();
    for (path, from) in paths {
        let item = (path.trim_end_matches('/'), from);
        if item.0.is_empty() {
            continue;
        }
        for other in &before {
            if above(item.0, other.0) || above(other.0, item.0) {
                found.push(format!("{} with {}", describe(&item), describe(other)));
            }
        }
        before.push(item);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn of(spec: &Value) -> String {
        let mut pod = json!({"metadata": {"name": "a"}, "spec": {"containers": [{"name": "c"}]}});
        json_patch::merge(&mut pod["spec"], spec);
        of_pod(&pod).join("; ")
    }

    #[test]
    fn warnings_match_upstream() {
        let container = |fields: Value| json!({"containers": [fields]});
        for (spec, want) in [
            (json!({}), ""),
            (
                container(json!({"resources": {"limits": {"memory": "128m", "cpu": "100m"}}})),
                r#"spec.containers[0].resources.limits[memory]: fractional byte value "128m" is invalid, must be an integer"#,
            ),
            (
                json!({"imagePullSecrets": [{"name": ""}]}),
                r#"spec.imagePullSecrets[0].name: invalid empty name """#,
            ),
            (
                json!({"imagePullSecrets": [{"name": "a"}, {"name": "a"}]}),
                r#"spec.imagePullSecrets[1].name: duplicate name "a""#,
            ),
            (
                json!({"nodeSelector": {"beta.kubernetes.io/os": "linux"}}),
                r#"spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use "kubernetes.io/os" instead"#,
            ),
            (
                json!({"topologySpreadConstraints": [{"topologyKey": "zone"}]}),
                "spec.topologySpreadConstraints[0].labelSelector: a null labelSelector results in matching no pod",
            ),
            (
                json!({"affinity": {"podAffinity": {PREFERRED: [{"podAffinityTerm": {}}]}}}),
                "spec.affinity.podAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].podAffinityTerm.labelSelector: a null labelSelector results in matching no pod",
            ),
            (
                container(
                    json!({"env": [{"name": "A", "value": "1"}, {"name": "A", "value": "$(A)2"}, {"name": "A", "value": "3"}]}),
                ),
                r#"spec.containers[0].env[2]: hides previous definition of "A", which may be dropped when using apply"#,
            ),
            (
                json!({"dnsConfig": {"nameservers": ["2001:DB8::1"]}}),
                r#"spec.dnsConfig.nameservers[0]: IPv6 address "2001:DB8::1" should be in RFC 5952 canonical format ("2001:db8::1")"#,
            ),
            (
                json!({"volumes": [{"name": "v", "configMap": {"name": "m", "items": [{"path": "a/b"}, {"path": "a/"}, {"path": "ab"}]}}]}),
                r#"volume "v" (ConfigMap "m"): overlapping paths: "a" with "a/b""#,
            ),
            (
                json!({"volumes": [{"name": "v", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}, {"secret": {"name": "s", "items": [{"path": "t"}]}}]}}]}),
                r#"volume "v" (Projected): overlapping paths: "t" (Secret "s") with "t" (ServiceAccountToken)"#,
            ),
        ] {
            assert_eq!(of(&spec), want, "{spec}");
        }
    }

    #[test]
    fn duplicate_ports() {
        let both = |one: Value, other: Value| of(&json!({"containers": [{"ports": [one, other]}]}));
        let port = |change: Value| {
            let mut port = json!({"containerPort": 80, "protocol": "TCP"});
            json_patch::merge(&mut port, &change);
            port
        };
        for (one, other, want) in [
            (json!({}), json!({"protocol": "UDP"}), ""),
            (
                json!({}),
                json!({}),
                "spec.containers[0].ports[1]: duplicate port definition with spec.containers[0].ports[0]",
            ),
            (
                json!({}),
                json!({"hostPort": 80}),
                "spec.containers[0].ports[1]: overlapping port definition with spec.containers[0].ports[0]",
            ),
            (
                json!({"hostPort": 80}),
                json!({"hostPort": 80, "hostIP": "10.0.0.1"}),
                "spec.containers[0].ports[1]: dangerously ambiguous port definition with spec.containers[0].ports[0]",
            ),
            (
                json!({"hostPort": 80, "hostIP": "10.0.0.2"}),
                json!({"hostPort": 80, "hostIP": "10.0.0.1"}),
                "",
            ),
            (
                json!({"name": "web"}),
                json!({"name": "web", "containerPort": 81}),
                r#"spec.containers[0].ports[1]: duplicate port name "web" with spec.containers[0].ports[0], services and probes that select ports by name will use spec.containers[0].ports[0]"#,
            ),
        ] {
            assert_eq!(both(port(one), port(other.clone())), want, "{other}");
        }
    }

    #[test]
    fn template_warnings_have_full_paths() {
        let template = json!({
            "metadata": {"annotations": {"container.apparmor.security.beta.kubernetes.io/c": "unconfined"}},
            "spec": {"containers": [{"name": "c"}], "hostAliases": [{"ip": "10.0.0.1"}, {"ip": "10.0.0.1"}]},
        });
        assert_eq!(
            of_template(&template, "spec.template"),
            [
                r#"spec.template.spec.hostAliases[1].ip: duplicate ip "10.0.0.1""#,
                r#"spec.template.metadata.annotations[container.apparmor.security.beta.kubernetes.io/c]: deprecated since v1.30; use the "appArmorProfile" field instead"#,
            ]
        );
    }
}

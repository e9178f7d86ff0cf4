//! A container's environment variables.
//! <https://kubernetes.io/docs/tasks/inject-data-application/define-environment-variable-container/>

use super::budget::{Budget, ENTRY_BYTES};
use super::expansion::{check_length, expand};
use super::fields::{field, resource};
use super::{ConfigError, NodeInfo, Sources};
use coracle_oci::ImageConfig;
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, EnvVarSource, FileKeySelector, Pod, Secret,
};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Default PATH of container runtimes, if the image sets none.
const PATH_DEFAULT: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Inputs for a container's environment.
pub struct Inputs<'a> {
    pub pod: &'a Pod,
    pub container: &'a Container,
    pub image: &'a ImageConfig,
    pub sources: &'a Sources,
    pub node: &'a NodeInfo,
    pub hostname: &'a str,
    pub pod_ip: &'a str,
    /// Service variables; the pod's own variables override them.
    pub services: &'a [(String, String)],
}

/// The variables by name, from the image, services, `envFrom` and `env`; later sources override earlier ones. The
/// second map omits the image's: `$(NAME)` in values and commands refers only to those.
pub fn environment(
    inputs: &Inputs,
) -> Result<(Vec<String>, BTreeMap<String, String>), ConfigError> {
    let budget = &inputs.sources.budget;
    let mut variables = Variables {
        order: Vec::new(),
        own: BTreeMap::new(),
        defaults: BTreeMap::new(),
        budget,
    };
    let terminal = (inputs.container.tty == Some(true)).then_some(("TERM", "xterm"));
    let of_image = inputs.image.env.iter();
    // A name without `=` sets nothing, as in containerd.
    let of_image = of_image.filter_map(|variable| variable.split_once('='));
    let usual = [("PATH", PATH_DEFAULT), ("HOSTNAME", inputs.hostname)];
    for (name, value) in usual.into_iter().chain(terminal).chain(of_image) {
        budget.charge(name.len() + value.len() + ENTRY_BYTES)?;
        if variables.defaults.insert(name, value).is_none() {
            variables.order.push(name.to_owned());
        }
    }
    for (name, value) in inputs.services {
        variables.copy("", name, value.as_bytes())?;
    }
    env_from(inputs, &mut variables)?;
    let mut files = ParsedFiles::new();
    for variable in inputs.container.env.iter().flatten() {
        let name = &variable.name;
        if let Some(source) = &variable.value_from {
            if let Some(value) = value_from(inputs, source, &mut files)? {
                variables.copy("", name, value.as_bytes())?;
            }
        } else {
            let text = variable.value.as_deref().unwrap_or_default();
            let value = expand(text, &variables.own, budget, || describe(name))?;
            budget.charge(name.len())?;
            variables.set(name.clone(), value);
        }
    }
    Ok((variables.list()?, variables.own))
}

fn describe(name: &str) -> String {
    format!("variable {name:.100}")
}

struct Variables<'a> {
    /// The names, in the order in which they were first set.
    order: Vec<String>,
    own: BTreeMap<String, String>,
    /// Those of the runtime and the image.
    defaults: BTreeMap<&'a str, &'a str>,
    budget: &'a Budget,
}

impl Variables<'_> {
    fn copy(&mut self, prefix: &str, name: &str, value: &[u8]) -> Result<(), ConfigError> {
        // Invalid bytes grow when they are replaced.
        let value = String::from_utf8_lossy(value);
        let bytes = prefix.len() + name.len() + value.len();
        self.budget.charge(bytes + ENTRY_BYTES)?;
        self.set(format!("{prefix}{name}"), value.into_owned());
        Ok(())
    }

    fn set(&mut self, name: String, value: String) {
        if !self.own.contains_key(&name) && !self.defaults.contains_key(name.as_str()) {
            self.order.push(name.clone());
        }
        self.own.insert(name, value);
    }

    /// `NAME=value` for each. The length is checked only here, because a later source may override a long value.
    fn list(&self) -> Result<Vec<String>, ConfigError> {
        let values = self.order.iter().filter_map(|name| {
            let own = self.own.get(name).map(String::as_str);
            Some((name, own.or(self.defaults.get(name.as_str()).copied())?))
        });
        let list = values.map(|(name, value)| {
            check_length(name.len() + 1 + value.len(), || describe(name))?;
            Ok([name, "=", value].concat())
        });
        list.collect()
    }
}

fn env_from(inputs: &Inputs, variables: &mut Variables) -> Result<(), ConfigError> {
    for source in inputs.container.env_from.iter().flatten() {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        if let Some(reference) = &source.config_map_ref {
            let optional = reference.optional == Some(true);
            if let Some(map) = config_map(inputs.sources, &reference.name, optional)? {
                for (key, value) in map.data.iter().flatten() {
                    variables.copy(prefix, key, value.as_bytes())?;
                }
            }
        }
        if let Some(reference) = &source.secret_ref {
            let optional = reference.optional == Some(true);
            if let Some(secret) = secret(inputs.sources, &reference.name, optional)? {
                for (key, value) in secret.data.iter().flatten() {
                    variables.copy(prefix, key, &value.0)?;
                }
            }
        }
    }
    Ok(())
}

/// The variables of files, by volume and path, so that each file is parsed once.
type ParsedFiles = BTreeMap<(String, String), BTreeMap<String, String>>;

/// `None` if an optional source is missing.
fn value_from(
    inputs: &Inputs,
    source: &EnvVarSource,
    files: &mut ParsedFiles,
) -> Result<Option<String>, ConfigError> {
    let namespace = inputs.pod.metadata.namespace.as_deref().unwrap_or_default();
    if let Some(reference) = &source.field_ref {
        return field(
            inputs.pod,
            &reference.field_path,
            inputs.node,
            inputs.pod_ip,
        )
        .map(Some);
    }
    if let Some(reference) = &source.resource_field_ref {
        return resource(inputs.pod, inputs.container, reference, inputs.node).map(Some);
    }
    if let Some(reference) = &source.config_map_key_ref {
        let optional = reference.optional == Some(true);
        let Some(map) = config_map(inputs.sources, &reference.name, optional)? else {
            return Ok(None);
        };
        let value = map.data.as_ref().and_then(|d| d.get(&reference.key));
        return match value {
            Some(value) => Ok(Some(value.clone())),
            None if optional => Ok(None),
            None => Err(ConfigError(format!(
                "couldn't find key {} in ConfigMap {namespace}/{}",
                reference.key, reference.name
            ))),
        };
    }
    if let Some(reference) = &source.secret_key_ref {
        let optional = reference.optional == Some(true);
        let Some(secret) = secret(inputs.sources, &reference.name, optional)? else {
            return Ok(None);
        };
        let value = secret.data.as_ref().and_then(|d| d.get(&reference.key));
        return match value {
            Some(value) => Ok(Some(String::from_utf8_lossy(&value.0).into_owned())),
            None if optional => Ok(None),
            None => Err(ConfigError(format!(
                "couldn't find key {} in Secret {namespace}/{}",
                reference.key, reference.name
            ))),
        };
    }
    if let Some(reference) = &source.file_key_ref {
        return from_file(inputs, reference, files);
    }
    Err(ConfigError(
        "an environment variable's valueFrom has no supported source; use fieldRef, resourceFieldRef, configMapKeyRef, secretKeyRef or fileKeyRef"
            .to_string(),
    ))
}

fn from_file(
    inputs: &Inputs,
    reference: &FileKeySelector,
    files: &mut ParsedFiles,
) -> Result<Option<String>, ConfigError> {
    let optional = reference.optional == Some(true);
    let (volume, path, key) = (&reference.volume_name, &reference.path, &reference.key);
    let file = (volume.clone(), path.clone());
    let Some(text) = inputs.sources.env_files.get(&file) else {
        if optional {
            return Ok(None);
        }
        return Err(ConfigError(format!(
            "file {path:?} not found in volume {volume:?}"
        )));
    };
    let variables = match files.entry(file) {
        Entry::Occupied(parsed) => parsed.into_mut(),
        Entry::Vacant(entry) => entry
            .insert(super::env_file::parse(text).map_err(|why| {
                ConfigError(format!("file {path:?} of volume {volume:?}: {why}"))
            })?),
    };
    match variables.get(key).cloned() {
        None if !optional => Err(ConfigError(format!(
            "environment variable key {key:?} not found in file {path:?} of volume {volume:?}"
        ))),
        value => Ok(value),
    }
}

pub fn config_map<'a>(
    sources: &'a Sources,
    name: &str,
    optional: bool,
) -> Result<Option<&'a ConfigMap>, ConfigError> {
    match sources.config_maps.get(name) {
        None if !optional => Err(ConfigError(format!("configmap \"{name}\" not found"))),
        found => Ok(found),
    }
}

pub fn secret<'a>(
    sources: &'a Sources,
    name: &str,
    optional: bool,
) -> Result<Option<&'a Secret>, ConfigError> {
    match sources.secrets.get(name) {
        None if !optional => Err(ConfigError(format!("secret \"{name}\" not found"))),
        found => Ok(found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::ips::NodeIps;
    use serde_json::json;

    fn built(container: serde_json::Value, sources: &Sources) -> Result<Vec<String>, ConfigError> {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "p", "namespace": "n", "uid": "u", "labels": {"app": "web"}},
            "spec": {"containers": []}
        }))
        .unwrap();
        let container: Container = serde_json::from_value(container).unwrap();
        let image = ImageConfig {
            env: ["PATH=/bin", "FROM=image", "UNSET"]
                .map(str::to_owned)
                .to_vec(),
            ..ImageConfig::default()
        };
        let node = NodeInfo {
            name: "node".to_string(),
            ip: NodeIps::new([10, 0, 0, 1].into()),
            cpu_milli: 4000,
            memory_bytes: 1 << 30,
            disk: crate::host::disk_size::DiskSize::unreserved(1 << 33),
            ..NodeInfo::default()
        };
        environment(&Inputs {
            pod: &pod,
            container: &container,
            image: &image,
            sources,
            node: &node,
            hostname: "p",
            pod_ip: "10.42.0.9",
            services: &[
                ("K_SERVICE_HOST".to_string(), "10.43.0.1".to_string()),
                ("P_k".to_string(), "hidden".to_string()),
            ],
        })
        .map(|(list, _)| list)
    }

    fn sources() -> Sources {
        let map: ConfigMap =
            serde_json::from_value(json!({"data": {"k": "v", "FROM": "map"}})).unwrap();
        let secret: Secret = serde_json::from_value(json!({"data": {"s": "c2VjcmV0"}})).unwrap();
        Sources {
            config_maps: BTreeMap::from([("cm".to_string(), map)]),
            secrets: BTreeMap::from([("sec".to_string(), secret)]),
            env_files: BTreeMap::from([(
                ("vol".to_string(), "f".to_string()),
                "A='1'\n".to_string(),
            )]),
            ..Sources::default()
        }
    }

    #[test]
    fn later_sources_win_and_refer_to_earlier_ones() {
        let list = built(
            json!({"name": "c",
                "envFrom": [{"prefix": "P_", "configMapRef": {"name": "cm"}}, {"configMapRef": {"name": "cm"}}],
                "env": [
                    {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
                    {"name": "URL", "value": "http://$(IP)/$(P_k)@$(K_SERVICE_HOST)"},
                    {"name": "PW", "valueFrom": {"secretKeyRef": {"name": "sec", "key": "s"}}},
                    {"name": "FILE", "valueFrom": {"fileKeyRef": {"volumeName": "vol", "path": "f", "key": "A"}}},
                    {"name": "NO_FILE", "valueFrom": {"fileKeyRef": {"volumeName": "vol", "path": "g", "key": "A", "optional": true}}},
                    {"name": "NONE", "valueFrom": {"secretKeyRef": {"name": "no", "key": "s", "optional": true}}}
                ]}),
            &sources(),
        )
        .unwrap();
        assert_eq!(
            list,
            [
                "PATH=/bin",
                "HOSTNAME=p",
                "FROM=map",
                "K_SERVICE_HOST=10.43.0.1",
                "P_k=v",
                "P_FROM=map",
                "k=v",
                "IP=10.42.0.9",
                "URL=http://10.42.0.9/v@10.43.0.1",
                "PW=secret",
                "FILE=1"
            ]
        );
    }

    #[test]
    fn missing_sources_have_upstreams_messages() {
        for (env, expected) in [
            (
                json!({"configMapKeyRef": {"name": "x", "key": "k"}}),
                "configmap \"x\" not found",
            ),
            (
                json!({"configMapKeyRef": {"name": "cm", "key": "z"}}),
                "couldn't find key z in ConfigMap n/cm",
            ),
            (
                json!({"fileKeyRef": {"volumeName": "vol", "path": "f", "key": "B"}}),
                "environment variable key \"B\" not found in file \"f\" of volume \"vol\"",
            ),
            (
                json!({"fileKeyRef": {"volumeName": "vol", "path": "g", "key": "B"}}),
                "file \"g\" not found in volume \"vol\"",
            ),
            (
                json!({"secretKeyRef": {"name": "x", "key": "k"}}),
                "secret \"x\" not found",
            ),
            (
                json!({"secretKeyRef": {"name": "sec", "key": "z"}}),
                "couldn't find key z in Secret n/sec",
            ),
        ] {
            let container = json!({"name": "c", "env": [{"name": "V", "valueFrom": env}]});
            assert_eq!(built(container, &sources()).unwrap_err().0, expected);
        }
    }

    #[test]
    fn variables_that_multiply_are_refused() {
        let refusal = |field: &str, list: Vec<serde_json::Value>| {
            let mut sources = sources();
            let data = json!({"data": {"k": "x".repeat(100_000)}});
            let large = serde_json::from_value(data).unwrap();
            sources.config_maps.insert("large".to_owned(), large);
            built(json!({"name": "c", field: list}), &sources)
                .unwrap_err()
                .0
        };
        let double =
            |n: u32| json!({"name": format!("V{}", n + 1), "value": format!("$(V{n})$(V{n})")});
        let message = refusal("env", (0..60).map(double).collect());
        assert!(
            message.starts_with("variable V15 is too large"),
            "{message}"
        );
        let key = json!({"configMapKeyRef": {"name": "large", "key": "k"}});
        let copy = |n: u32| json!({"name": format!("V{n}"), "valueFrom": key});
        assert!(refusal("env", (0..200).map(copy).collect()).contains("16 MiB"));
        let all = |n: u32| json!({"prefix": format!("P{n}"), "configMapRef": {"name": "large"}});
        assert!(refusal("envFrom", (0..200).map(all).collect()).contains("16 MiB"));
        let long = json!({"prefix": "P".repeat(40_000), "configMapRef": {"name": "large"}});
        assert!(refusal("envFrom", vec![long]).contains("128 KiB"));
    }
}

//! The changes that `set` makes to an object.

use crate::verbs::apply::three_way;
use crate::verbs::create::quantities;
use crate::verbs::new_object::parse_labels;
use anyhow::Context;
use coracle_object::json_fields::{FieldsMut, list, text};
use serde_json::{Map, Value, json};

#[derive(Debug)]
pub enum Change {
    /// Pairs of container name (`*` for all) and image.
    Images(Vec<(String, String)>),
    Environment {
        containers: String,
        set: Vec<(String, String)>,
        remove: Vec<String>,
        overwrite: bool,
    },
    Resources {
        containers: String,
        limits: Map<String, Value>,
        requests: Map<String, Value>,
    },
    ServiceAccount(String),
    Selector(Value),
    Subjects(Vec<Value>),
}

pub fn images(pairs: &[String]) -> Result<Change, anyhow::Error> {
    anyhow::ensure!(!pairs.is_empty(), "at least one image update is required");
    let images = pairs
        .iter()
        .map(|pair| {
            pair.split_once('=')
                .map(|(name, image)| (name.to_owned(), image.to_owned()))
                .with_context(|| format!("expected container=image, not {pair}"))
        })
        .collect::<Result<Vec<_>, _>>()?;
    anyhow::ensure!(
        images.len() == 1 || images.iter().all(|(name, _)| name != "*"),
        "all containers are already specified by *, but saw more than one container_name=container_image pairs"
    );
    Ok(Change::Images(images))
}

pub fn environment(
    containers: &str,
    pairs: &[String],
    overwrite: bool,
) -> Result<Change, anyhow::Error> {
    let (mut set, mut remove) = (Vec::new(), Vec::new());
    for pair in pairs {
        match (pair.split_once('='), pair.strip_suffix('-')) {
            (Some((name, value)), _) if !name.is_empty() => {
                set.push((name.to_owned(), value.to_owned()));
            }
            (None, Some(name)) if !name.is_empty() => remove.push(name.to_owned()),
            _ => anyhow::bail!("environment variables must be of the form key=value, not {pair}"),
        }
    }
    Ok(Change::Environment {
        containers: containers.to_owned(),
        set,
        remove,
        overwrite,
    })
}

pub fn resources(containers: &str, limits: &str, requests: &str) -> Result<Change, anyhow::Error> {
    anyhow::ensure!(
        !(limits.is_empty() && requests.is_empty()),
        "you must specify an update to requests or limits (in the form of --requests/--limits)"
    );
    Ok(Change::Resources {
        containers: containers.to_owned(),
        limits: quantities(limits)?,
        requests: quantities(requests)?,
    })
}

pub fn selector(pairs: &[String]) -> Result<Change, anyhow::Error> {
    anyhow::ensure!(!pairs.is_empty(), "one selector is required");
    Ok(Change::Selector(parse_labels(&pairs.join(","))?))
}

/// JSON pointer to the pod spec in an object of this kind.
fn pod_spec(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "Pod" => "/spec",
        "CronJob" => "/spec/jobTemplate/spec/template/spec",
        "Deployment"
        | "ReplicaSet"
        | "StatefulSet"
        | "DaemonSet"
        | "Job"
        | "ReplicationController" => "/spec/template/spec",
        _ => return None,
    })
}

/// Matches a name against a pattern in which `*` stands for any characters.
fn matches_pattern(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((start, rest)) => name.strip_prefix(start).is_some_and(|name| {
            (0..=name.len()).any(|at| name.get(at..).is_some_and(|end| matches_pattern(rest, end)))
        }),
    }
}

/// Applies `change` to all containers and init containers whose name matches.
fn each_container(
    spec: &mut Value,
    pattern: &str,
    mut change: impl FnMut(&mut Value) -> Result<(), anyhow::Error>,
) -> Result<bool, anyhow::Error> {
    let mut found = false;
    for field in ["containers", "initContainers"] {
        let containers = spec.get_mut(field).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            if matches_pattern(pattern, text(container, "/name")) {
                found = true;
                change(container)?;
            }
        }
    }
    Ok(found)
}

impl Change {
    pub fn apply(&self, object: &mut Value) -> Result<(), anyhow::Error> {
        let kind = text(object, "/kind").to_owned();
        match self {
            Change::Selector(selector) => {
                anyhow::ensure!(
                    kind == "Service",
                    "setting a selector is only supported for Services"
                );
                object.set(["spec", "selector"], selector.clone());
                return Ok(());
            }
            Change::Subjects(subjects) => {
                anyhow::ensure!(
                    matches!(kind.as_str(), "RoleBinding" | "ClusterRoleBinding"),
                    "setting subjects is only supported for RoleBinding/ClusterRoleBinding"
                );
                let mut all = list(object, "/subjects").to_vec();
                for subject in subjects {
                    if !all.contains(subject) {
                        all.push(subject.clone());
                    }
                }
                object.set("subjects", all);
                return Ok(());
            }
            _ => {}
        }
        let spec = pod_spec(&kind)
            .and_then(|pointer| object.pointer_mut(pointer))
            .with_context(|| {
                format!("the object is not a pod or does not have a pod template: {kind}")
            })?;
        self.apply_to_spec(spec)
    }

    fn apply_to_spec(&self, spec: &mut Value) -> Result<(), anyhow::Error> {
        match self {
            Change::Images(images) => {
                for (name, image) in images {
                    let found = each_container(spec, name, |container| {
                        container.set("image", json!(image));
                        Ok(())
                    })?;
                    anyhow::ensure!(found, "unable to find container named \"{name}\"");
                }
            }
            Change::Environment {
                containers,
                set,
                remove,
                overwrite,
            } => {
                let found = each_container(spec, containers, |container| {
                    let env = updated_variables(list(container, "/env"), set, remove, *overwrite)?;
                    if env.is_empty() {
                        container.as_object_mut().map(|fields| fields.remove("env"));
                    } else {
                        container.set("env", env);
                    }
                    Ok(())
                })?;
                if !found {
                    eprintln!(
                        "Warning: the object does not have any containers matching \"{containers}\""
                    );
                }
            }
            Change::Resources {
                containers,
                limits,
                requests,
            } => {
                let found = each_container(spec, containers, |container| {
                    for (field, amounts) in [("limits", limits), ("requests", requests)] {
                        for (name, amount) in amounts {
                            container.set(["resources", field, name], amount.clone());
                        }
                    }
                    Ok(())
                })?;
                anyhow::ensure!(found, "unable to find container named {containers}");
            }
            Change::ServiceAccount(name) => {
                spec.set("serviceAccountName", json!(name));
                // The deprecated field; the server keeps both equal.
                if !spec["serviceAccount"].is_null() {
                    spec.set("serviceAccount", json!(name));
                }
            }
            Change::Selector(_) | Change::Subjects(_) => {}
        }
        Ok(())
    }
}

/// The updated variables. Existing ones keep their position; removals are applied before additions.
fn updated_variables(
    existing: &[Value],
    set: &[(String, String)],
    remove: &[String],
    overwrite: bool,
) -> Result<Vec<Value>, anyhow::Error> {
    let variable = |(name, value): &(String, String)| json!({"name": name, "value": value});
    let mut env: Vec<Value> = Vec::new();
    for old in existing {
        let name = text(old, "/name");
        if remove.iter().any(|removed| removed == name) {
            continue;
        }
        match set.iter().find(|(new, _)| new == name) {
            Some(_) if !overwrite => {
                anyhow::bail!(
                    "'{name}' already has a value ({}), and --overwrite is false",
                    text(old, "/value")
                )
            }
            Some(new) => env.push(variable(new)),
            None => env.push(old.clone()),
        }
    }
    for new in set {
        let exists = env.iter().any(|old| text(old, "/name") == new.0);
        if !exists && !remove.contains(&new.0) {
            env.push(variable(new));
        }
    }
    Ok(env)
}

/// The output of `set env --list`.
pub fn variables_text(object: &Value) -> String {
    use std::fmt::Write;
    let mut out = String::new();
    let kind = text(object, "/kind");
    let Some(spec) = pod_spec(kind).and_then(|pointer| object.pointer(pointer)) else {
        return out;
    };
    for container in list(spec, "/containers")
        .iter()
        .chain(list(spec, "/initContainers"))
    {
        let name = text(object, "/metadata/name");
        // Writing to a string does not fail.
        let _ = writeln!(
            out,
            "# {kind} {name}, container {}",
            text(container, "/name")
        );
        for variable in list(container, "/env") {
            let name = text(variable, "/name");
            let _ = match variable.get("valueFrom") {
                None => writeln!(out, "{name}={}", text(variable, "/value")),
                Some(from) => writeln!(out, "# {name} from {from}"),
            };
        }
    }
    out
}

/// A patch with only the changed fields, like kubectl's, so that concurrent changes to other fields are kept.
pub fn patch(before: &Value, after: &Value) -> Value {
    three_way::patch(Some(before), after, before)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    fn deployment() -> Value {
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": {"spec": {"containers": [
            {"name": "main", "image": "a"}, {"name": "side", "image": "b", "env": [{"name": "A", "value": "b"}]}
        ]}}}})
    }

    #[test]
    fn templates_change() {
        let mut object = deployment();
        images(&words("main=c"))
            .unwrap()
            .apply(&mut object)
            .unwrap();
        environment("si*", &words("A- C=d"), true)
            .unwrap()
            .apply(&mut object)
            .unwrap();
        resources("*", "cpu=1", "")
            .unwrap()
            .apply(&mut object)
            .unwrap();
        Change::ServiceAccount("sa".to_owned())
            .apply(&mut object)
            .unwrap();
        assert_eq!(
            object["spec"]["template"]["spec"],
            json!({"serviceAccountName": "sa", "containers": [
                {"name": "main", "image": "c", "resources": {"limits": {"cpu": "1"}}},
                {"name": "side", "image": "b", "env": [{"name": "C", "value": "d"}], "resources": {"limits": {"cpu": "1"}}},
            ]})
        );
        assert_eq!(variables_text(&deployment()).lines().last(), Some("A=b"));
    }

    #[test]
    fn errors_are_reported() {
        let mut object = deployment();
        assert!(
            images(&words("nobody=c"))
                .unwrap()
                .apply(&mut object)
                .is_err()
        );
        assert!(images(&words("*=a b=c")).is_err());
        assert!(
            environment("*", &words("A=c"), false)
                .unwrap()
                .apply(&mut object)
                .is_err()
        );
        assert!(environment("*", &words("A"), true).is_err());
        assert!(resources("*", "", "").is_err());
        assert!(selector(&words("a=b")).unwrap().apply(&mut object).is_err());
        assert!(
            Change::ServiceAccount("a".to_owned())
                .apply(&mut json!({"kind": "Service"}))
                .is_err()
        );
    }

    #[test]
    fn a_patch_holds_only_what_changed() {
        let mut before = deployment();
        before["metadata"] = json!({"name": "web", "resourceVersion": "7"});
        let mut after = before.clone();
        let change = environment("*", &words("A- C=d"), true).unwrap();
        change.apply(&mut after).unwrap();
        let variable = json!({"name": "C", "value": "d"});
        assert_eq!(
            patch(&before, &after),
            json!({"spec": {"template": {"spec": {
                "$setElementOrder/containers": [{"name": "main"}, {"name": "side"}],
                "containers": [
                    {"name": "main", "env": [variable]},
                    {
                        "name": "side",
                        "$setElementOrder/env": [{"name": "C"}],
                        "env": [variable, {"$patch": "delete", "name": "A"}],
                    },
                ],
            }}}})
        );
    }

    #[test]
    fn patterns() {
        for (pattern, name, expected) in [
            ("*", "", true),
            ("a*c", "abc", true),
            ("a*c", "ab", false),
            ("a", "ab", false),
            ("*b*", "abc", true),
        ] {
            assert_eq!(matches_pattern(pattern, name), expected, "{pattern} {name}");
        }
    }
}

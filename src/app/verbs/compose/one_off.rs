//! Turns the objects of a service into those of a command that runs once. Pure.
//!
//! They get names of their own, so that the service's pods, names and ports stay as they are.

use super::deployed::{annotation, label, name_of};
use anyhow::Context;
use coracle_compose::names::anonymous_directory;
use coracle_compose::translate::CHECKSUM;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_records::compose::{ALIASES, POD_OPTIONS, PodOptions, Restart, SERVICE};
use coracle_records::compose_control::{AWAITS_ATTACH, ONE_OFF};
use coracle_records::compose_network::{Memberships, NETWORKS};
use serde_json::{Value, json};

#[derive(Clone, Copy)]
pub struct Settings<'a> {
    /// As in the file.
    pub service: &'a str,
    /// The name of its Deployment and its container.
    pub deployment: &'a str,
    pub name: &'a str,
    pub is_attached: bool,
    pub awaits_dependencies: bool,
    pub has_aliases: bool,
}

pub struct OneOff {
    pub pod: Value,
    /// Its Secrets, Services and NetworkPolicy.
    pub others: Vec<Value>,
}

impl Settings<'_> {
    pub fn convert(self, objects: &[Value]) -> Result<OneOff, anyhow::Error> {
        let own = objects
            .iter()
            .filter(|object| label(object, SERVICE) == self.deployment);
        let (deployments, mut others): (Vec<Value>, Vec<Value>) = own
            .cloned()
            .partition(|object| text(object, "/kind") == "Deployment");
        let deployment = deployments
            .first()
            .context("the service has no Deployment")?;
        let mut pod = self.pod(deployment)?;

        for object in &mut others {
            let name = self.rename(name_of(object));
            object.set(["metadata", "name"], name);
            if let Some(text) = annotation(object, NETWORKS).filter(|_| !self.has_aliases) {
                let mut memberships: Memberships = serde_json::from_str(text)?;
                memberships
                    .networks
                    .values_mut()
                    .for_each(|membership| membership.names.clear());
                object.set(
                    ["metadata", "annotations", NETWORKS],
                    json!(memberships).to_string(),
                );
                remove(object, "/metadata/annotations", ALIASES);
            }
        }
        for object in others.iter_mut().chain([&mut pod]) {
            self.redirect(object);
            object.set(["metadata", "labels", ONE_OFF], self.deployment);
        }
        Ok(OneOff { pod, others })
    }

    fn rename(self, name: &str) -> String {
        match name.strip_prefix(self.deployment) {
            Some(suffix) => format!("{}{suffix}", self.name),
            None => format!("{}-{name}", self.name),
        }
    }

    /// Makes selectors and references to Secrets lead to the new objects.
    fn redirect(self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.redirect(item)),
            Value::Object(fields) => {
                for (key, field) in fields {
                    match key.as_str() {
                        SERVICE => *field = self.name.into(),
                        "secretName" => *field = self.rename(text(field, "")).into(),
                        "secretRef" | "secretKeyRef" => {
                            field.set("name", self.rename(text(field, "/name")));
                        }
                        // The keys of a Secret are the user's.
                        "data" => {}
                        _ => self.redirect(field),
                    }
                }
            }
            _ => {}
        }
    }

    fn pod(self, deployment: &Value) -> Result<Value, anyhow::Error> {
        let mut pod = deployment.field(["spec", "template"]).clone();
        let mut options = PodOptions::parse(annotation(&pod, POD_OPTIONS).unwrap_or("{}"))?;
        // The service keeps its address while it runs.
        for own in &mut options.subnet_addresses {
            own.is_fixed = false;
        }

        // The service may be running, and its volumes without a name are its own.
        let anonymous = format!("{}/", anonymous_directory(self.service));
        let mut container = list(&pod, "/spec/containers")
            .first()
            .cloned()
            .unwrap_or_default();
        let (left_out, mounts): (Vec<Value>, Vec<Value>) = list(&container, "/volumeMounts")
            .iter()
            .cloned()
            .partition(|mount| text(mount, "/subPath").starts_with(&anonymous));
        container.set("volumeMounts", mounts);
        container.set("stdinOnce", self.is_attached);
        remove(&mut container, "", "readinessProbe");
        for own in options.containers.values_mut() {
            own.filled_from_image.retain(|target| {
                left_out
                    .iter()
                    .all(|mount| text(mount, "/mountPath") != target)
            });
            own.image_volumes = None;
            own.image_health_check = None;
            (own.restart, own.restarts_max) = (Restart::No, None);
        }
        if !self.awaits_dependencies {
            options.depends_on.clear();
        }

        // It has no key, so it would tell of the Secrets.
        remove(&mut pod, "/metadata/annotations", CHECKSUM);
        pod.set("apiVersion", "v1");
        pod.set("kind", "Pod");
        pod.set(["metadata", "name"], self.name);
        pod.set(
            ["metadata", "namespace"],
            text(deployment, "/metadata/namespace"),
        );
        pod.set(
            ["metadata", "annotations", POD_OPTIONS],
            json!(options).to_string(),
        );
        if self.is_attached {
            pod.set(["metadata", "annotations", AWAITS_ATTACH], "true");
        }
        pod.set(["spec", "containers"], json!([container]));
        pod.set(["spec", "restartPolicy"], "Never");
        Ok(pod)
    }
}

pub fn remove(object: &mut Value, pointer: &str, key: &str) {
    if let Some(fields) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        fields.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_compose::translate::{TranslateOptions, translate};
    use coracle_compose::{LoadOptions, Memory, load};

    #[test]
    fn a_one_off_shares_only_named_volumes_with_its_service() {
        let yaml = "services: {web: {image: x, restart: always, environment: {A: b}, volumes: ['db:/n', '/own', './c:/c:ro']}}\nvolumes: {db: }";
        let files = Memory::default()
            .with("/app/compose.yaml", yaml)
            .with("/app/c", "text");
        let project = load(
            &LoadOptions {
                working_directory: "/app".into(),
                ..LoadOptions::default()
            },
            &files,
        )
        .unwrap();
        let objects = translate(&project, &TranslateOptions::default(), &files)
            .unwrap()
            .objects;
        let settings = Settings {
            service: "web",
            deployment: "web",
            name: "web-run-1",
            is_attached: true,
            awaits_dependencies: true,
            has_aliases: false,
        };
        let OneOff { pod, others } = settings.convert(&objects).unwrap();

        assert!(
            others
                .iter()
                .all(|object| name_of(object).starts_with("web-run-1")
                    && label(object, SERVICE) == "web-run-1")
        );
        let all = json!([pod, others]).to_string();
        for shared in ["anonymous", "\"web-env\"", "\"web-files", "app-web-1"] {
            assert!(!all.contains(shared), "{shared} in {all}");
        }
        assert!(
            all.contains("volumes/db") && all.contains(r#"\"restart\":\"no\""#),
            "{all}"
        );
    }
}

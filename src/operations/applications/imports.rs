//! Finds the services whose tags an import has moved. As Docker does after `docker load`, `up` gives them the new images.
//!
//! The cluster's record decides, because the project's node may not have such an image yet.

use crate::images::{
    Present, containers, find_project_node, has_other_image, is_name_of, tagged_containers,
};
use crate::project::Project;
use anyhow::Context as _;
use coracle_object::json_fields::text;
use coracle_oci::{Image, ImageConfig, Reference};
use coracle_records::compose::SERVICE;
use coracle_records::compose_state::{PinnedImage, ProjectRecord, RECORD};
use coracle_records::imported_images::{Name, NameState, Record};
use coracle_restores::objects::{NODE, POD, annotation};
use serde_json::Value;

/// What decides whether a service has the image that its imported tag means.
struct Facts<'a> {
    imports: &'a Record,
    /// That of the project.
    node: &'a Value,
    project: &'a ProjectRecord,
    pods: &'a [Value],
}

/// The imported images that the pods or the project's record lack. The references in `pulled` are left to the registry.
pub async fn newer(
    project: &Project,
    imports: &Record,
    deployments: &[Value],
    pulled: &[&str],
    default_node: Option<&str>,
) -> Result<Present, anyhow::Error> {
    let mut tagged = deployments.iter().flat_map(tagged_containers);
    let has_import = tagged.any(|one| bindings(imports, text(one, "/image")).next().is_some());
    let Some(namespace) = project.namespace.as_ref().filter(|_| has_import) else {
        return Ok(Present::default());
    };

    let objects = project.objects();
    let Some(node) = find_project_node(objects, deployments, default_node).await? else {
        return Ok(Present::default());
    };
    let record = ProjectRecord::parse(annotation(namespace, RECORD)).with_context(|| {
        let name = objects.namespace;
        format!("annotation {RECORD} of namespace {name} is damaged")
    })?;

    let facts = Facts {
        imports,
        node: &objects.get(NODE, &node).await?,
        project: &record,
        pods: &objects.list(POD, SERVICE).await?,
    };
    Ok(facts.newer(deployments, pulled))
}

/// One for each architecture.
fn bindings<'a>(imports: &'a Record, reference: &str) -> impl Iterator<Item = &'a Name> + use<'a> {
    let tag = Reference::parse(reference)
        .map(|name| name.store_key())
        .ok();
    (imports.names.iter())
        .filter(move |name| Some(&name.tag) == tag.as_ref() && name.state == NameState::Binding)
}

impl Facts<'_> {
    fn newer(&self, deployments: &[Value], pulled: &[&str]) -> Present {
        let mut newer = Present::default();
        for deployment in deployments {
            for container in tagged_containers(deployment) {
                let name = text(container, "/name");
                let reference = text(container, "/image");
                let image = self.image(reference);
                let Some(image) = image.filter(|_| !pulled.contains(&reference)) else {
                    continue;
                };

                let is_outdated = self.pods.iter().any(|pod| lacks(pod, name, &image));
                if is_outdated {
                    let deployment = text(deployment, "/metadata/name");
                    newer.outdated.insert(deployment.to_owned());
                }

                // The record outlasts the pods, and a new service takes the entry of another one.
                let is_old = |entry: &PinnedImage| {
                    entry.reference == reference && !is_name_of(&entry.pinned, &image)
                };
                if is_outdated || self.project.images.iter().any(is_old) {
                    let entry = PinnedImage::new(name, reference, image.status_id(reference));
                    newer.entries.extend(entry);
                }
            }
        }
        newer
    }

    /// It has only its ID and its digests.
    fn image(&self, reference: &str) -> Option<Image> {
        let node = text(self.node, "/metadata/name");
        let architecture = text(self.node, "/status/nodeInfo/architecture");
        let name = bindings(self.imports, reference)
            .find(|name| name.architecture == architecture && !name.disputed_by.contains(node))?;

        let imported = self.imports.image(&name.id, architecture)?;
        Some(Image {
            id: imported.id.clone(),
            tags: Vec::new(),
            digests: imported.digests.clone(),
            layers: Vec::new(),
            size_bytes: imported.size_bytes,
            config: ImageConfig::default(),
        })
    }
}

/// A node that has also pulled the image reports it by the registry's digest, which the cluster's record may lack.
fn lacks(pod: &Value, container: &str, image: &Image) -> bool {
    let asks_for_it = containers(pod)
        .any(|spec| text(spec, "/name") == container && is_name_of(text(spec, "/image"), image));
    !asks_for_it && has_other_image(pod, container, image)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_records::imported_images::ImportedImage;
    use serde_json::json;

    const OLD: &str = "docker.io/library/app@sha256:0";
    const NEW: &str = "docker.io/library/app@sha256:2";

    fn imports(change: fn(&mut Name)) -> Record {
        let mut name = Name {
            tag: "docker.io/library/app:latest".into(),
            architecture: "arm64".into(),
            id: "sha256:1".into(),
            ..Name::default()
        };
        change(&mut name);
        let image = ImportedImage {
            id: name.id.clone(),
            architecture: name.architecture.clone(),
            digests: vec![NEW.into()],
            ..ImportedImage::default()
        };
        Record {
            serial: 1,
            names: vec![name],
            images: vec![image],
        }
    }

    #[test]
    #[rustfmt::skip]
    fn a_service_follows_the_import_of_its_tag() {
        let node = json!({"metadata": {"name": "pi"}, "status": {"nodeInfo": {"architecture": "arm64"}}});
        let spec = |image: &str| json!({"containers": [{"name": "web", "image": image}]});
        let deployments = [json!({"metadata": {"name": "web"}, "spec": {"template": {"spec": spec("app")}}})];
        let pod = |requested: &str, started: &str| {
            vec![json!({"spec": spec(requested), "status": {"containerStatuses": [{"name": "web", "imageID": started}]}})]
        };
        let binding = || imports(|_| {});

        for (case, imports, pinned, pods, pulled, is_recorded, is_replaced) in [
            ("imported again", binding(), OLD, pod("app", OLD), "", true, true),
            ("up to date", binding(), NEW, pod("app", NEW), "", false, false),
            ("after down", binding(), OLD, vec![], "", true, false),
            ("an interrupted up", binding(), NEW, pod(OLD, OLD), "", true, true),
            ("known by another digest", binding(), NEW, pod(NEW, OLD), "", false, false),
            ("pulled now", binding(), OLD, pod("app", OLD), "app", false, false),
            ("pulled since", imports(|name| name.state = NameState::Pulled), OLD, pod("app", OLD), "", false, false),
            ("an agent's own", imports(|name| name.state = NameState::FoundOn("a".into())), OLD, pod("app", OLD), "", false, false),
            ("another processor", imports(|name| name.architecture = "amd64".into()), OLD, pod("app", OLD), "", false, false),
            ("disputed", imports(|name| name.disputed_by.extend(["pi".into()])), OLD, pod("app", OLD), "", false, false),
        ] {
            let project = ProjectRecord { images: Vec::from_iter(PinnedImage::new("web", "app", pinned)), ..ProjectRecord::default() };
            let facts = Facts { imports: &imports, node: &node, project: &project, pods: &pods };

            let newer = facts.newer(&deployments, &[pulled]);
            let recorded = newer.entries.first().map(|entry| entry.pinned.as_str());
            assert_eq!((recorded, newer.outdated.contains("web")), (is_recorded.then_some(NEW), is_replaced), "{case}");
        }
    }
}

//! Finds the resources and namespaces of the objects in manifests.

use super::connect::Session;
use super::discovery::{Discovery, Resource};
use super::manifest::{Document, FileArgs};
use super::object_ref::ObjectRef;
use super::select::Selection;
use anyhow::Context;
use coracle_object::json_fields::{FieldsMut, at};
use coracle_object::selector::LabelSelector;
use serde_json::Value;

/// An object of a manifest. `document.object` has its namespace.
#[derive(Debug)]
pub struct ManifestObject {
    pub reference: ObjectRef,
    pub document: Document,
}

/// Reads the objects of manifests that have the labels of `selector`.
///
/// # Errors
/// A file cannot be read. Other errors are about one object and are printed.
pub fn read(
    session: &Session,
    discovery: &Discovery,
    files: &FileArgs,
    selector: Option<&str>,
) -> Result<Selection<ManifestObject>, anyhow::Error> {
    let selector = selector.map(LabelSelector::parse).transpose();
    let selector = selector.map_err(|cause| anyhow::anyhow!("{cause}"))?;
    let mut selection = Selection::default();
    for document in files.read()? {
        let matches = |selector: &LabelSelector| selector.matches_object(&document.object);
        if selector.as_ref().is_none_or(matches) {
            selection.add(resolve(session, discovery, document));
        }
    }
    Ok(selection)
}

fn resolve(
    session: &Session,
    discovery: &Discovery,
    mut document: Document,
) -> Result<ManifestObject, anyhow::Error> {
    let resource = find_resource(discovery, &document)?.clone();
    let namespace = document_namespace(session, &document)?;
    if resource.namespaced {
        document
            .object
            .set(["metadata", "namespace"], namespace.clone());
    }
    let reference = ObjectRef {
        resource,
        namespace,
        name: document.name().to_owned(),
    };
    Ok(ManifestObject {
        reference,
        document,
    })
}

/// The resource of a document's kind, or kubectl's error.
pub fn find_resource<'a>(
    discovery: &'a Discovery,
    document: &Document,
) -> Result<&'a Resource, anyhow::Error> {
    discovery
        .by_kind(document.api_version(), document.kind())
        .with_context(|| {
            format!(
                "resource mapping not found for name: \"{}\" from {}: no matches for kind \"{}\" in version \"{}\": ensure CRDs are installed first, and look at `apiVersion` and `kind` for a typing error{}",
                document.name(),
                document.location(),
                document.kind(),
                document.api_version(),
                coracle_manifests::other_kinds::hint(document.api_version()),
            )
        })
}

/// The namespace of a document: its own, which `-n` must not contradict, or the session's.
pub fn document_namespace(session: &Session, document: &Document) -> Result<String, anyhow::Error> {
    match at(&document.object, "/metadata/namespace").and_then(Value::as_str) {
        None | Some("") => Ok(session.namespace.clone()),
        Some(own) if session.namespace_explicit && own != session.namespace => anyhow::bail!(
            "the namespace from the provided object \"{own}\" does not match the namespace \"{}\". You must pass '--namespace={own}' to perform this operation ({})",
            session.namespace,
            document.location()
        ),
        Some(own) => Ok(own.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::FakeServer;

    #[tokio::test]
    async fn labels_select_objects_and_an_error_does_not_hide_the_others() {
        let session = FakeServer::default().session();
        let discovery = Discovery::load(&session.client).await.unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = [
            ("Pod", "{name: a, labels: {app: web}}"),
            ("Boat", "{name: b, labels: {app: web}}"),
            ("Pod", "{name: c}"),
        ]
        .map(|(kind, metadata)| {
            format!("---\napiVersion: v1\nkind: {kind}\nmetadata: {metadata}\n")
        })
        .concat();
        std::fs::write(file.path(), text).unwrap();
        let files = FileArgs {
            filename: vec![file.path().into()],
            ..FileArgs::default()
        };
        for (selector, expected, failed) in [
            (None, "a c", true),
            (Some("app=web"), "a", true),
            (Some("!app"), "c", false),
        ] {
            let found = read(&session, &discovery, &files, selector).unwrap();
            let names = found
                .objects
                .iter()
                .map(|object| object.reference.name.as_str());
            let names = names.collect::<Vec<_>>().join(" ");
            assert_eq!((names.as_str(), found.failed), (expected, failed));
            let namespace = &found.objects[0].document.object["metadata"]["namespace"];
            assert_eq!(namespace, "default");
        }
        assert!(read(&session, &discovery, &files, Some("=")).is_err());
    }

    #[tokio::test]
    async fn errors_name_the_document() {
        let mut session = FakeServer::default().session();
        let discovery = Discovery::load(&session.client).await.unwrap();
        session.namespace_explicit = true;
        for (text, expected) in [
            (
                "apiVersion: v1\nkind: Boat\nmetadata: {name: x}",
                "no matches for kind \"Boat\" in version \"v1\"",
            ),
            (
                "apiVersion: v1\nkind: Pod\nmetadata: {name: x, namespace: other}",
                "does not match the namespace \"default\"",
            ),
        ] {
            let document = crate::manifest::parse("f.yaml", text).unwrap().remove(0);
            let error = resolve(&session, &discovery, document)
                .unwrap_err()
                .to_string();
            assert!(
                error.contains(expected) && error.contains("(document 1, line 1)"),
                "{error}"
            );
        }
    }
}

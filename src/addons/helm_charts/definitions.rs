//! The CustomResourceDefinitions of HelmChart and HelmChartConfig.

use crate::chart::GROUP;
use coracle_client::{Client, ClientError};
use coracle_object::json_fields::{self, FieldsMut};
use http::Method;
use serde_json::{Value, json};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// Creates them if they are missing. Those of a cluster that came from k3s stay as they are.
pub async fn create(client: &Client) -> Result<(), ClientError> {
    for definition in [charts(), configs()] {
        let name = json_fields::text(&definition, "/metadata/name");
        let path = format!("{DEFINITIONS}/{name}");
        match client.send_value(Method::GET, &path, None).await {
            Ok(_) => continue,
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
        let content = Some(("application/json", &definition));
        match client.send_value(Method::POST, DEFINITIONS, content).await {
            Err(error) if !error.is_conflict() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn text(description: &str) -> Value {
    json!({"type": "string", "description": description})
}

fn flag(description: &str) -> Value {
    json!({"type": "boolean", "description": description})
}

fn choice(values: &[&str], description: &str) -> Value {
    json!({"type": "string", "enum": values, "description": description})
}

fn reference(description: &str) -> Value {
    json!({"type": "object", "properties": {"name": {"type": "string"}}, "description": description})
}

/// Any content.
fn open(description: &str) -> Value {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true, "description": description})
}

/// Fields that both kinds have.
fn common_fields() -> Value {
    json!({
        "values": open("Values of the chart. They override those in valuesContent."),
        "valuesContent": text("Values of the chart, as YAML text."),
        "valuesSecrets": {
            "type": "array",
            "description": "Secrets in the same namespace with values, as YAML texts.",
            "items": {"type": "object", "properties": {
                "name": text("Name of the Secret."),
                "keys": {"type": "array", "items": {"type": "string"}, "description": "Its keys to use."},
                "ignoreUpdates": flag("Do not upgrade when the Secret changes; it may also be missing."),
            }},
        },
        "failurePolicy": choice(
            &["abort", "reinstall", "retry"],
            "After a failure: stop; uninstall if it has never worked, and retry (default); only retry."
        ),
        "serverSide": choice(&["true", "false", "auto"], "Helm's --server-side, since Helm 4."),
        "forceConflicts": flag("Helm's --force-conflicts, since Helm 4."),
    })
}

fn charts() -> Value {
    let mut fields = json!({
        "targetNamespace": text("Namespace of the release; default: the HelmChart's own."),
        "createNamespace": flag("Create that namespace if it is missing."),
        "chart": text("Name of the chart in the repository, or the address of an archive."),
        "version": text("Version of the chart in the repository."),
        "repo": text("Address of the repository."),
        "repoCA": text("Certificates to trust when the chart is downloaded, PEM."),
        "repoCAConfigMap": reference("ConfigMap with such certificates."),
        "set": {
            "type": "object", "description": "Single values, which override all others.",
            "additionalProperties": {"x-kubernetes-int-or-string": true},
        },
        "helmVersion": text("Only v3 is possible."),
        "bootstrap": flag("Install it on nodes that are not ready yet."),
        "takeOwnership": flag("Take over objects that exist already."),
        "chartContent": text("Archive of the chart in Base64, in place of `chart`."),
        "jobImage": text("Image that contains Helm."),
        "backOffLimit": {"type": "integer", "format": "int32", "description": "Number of attempts."},
        "timeout": text("Time for each attempt, such as 10m."),
        "authSecret": reference("Secret with username and password, or tls.crt and tls.key, for the repository."),
        "authPassCredentials": flag("Send them to other hosts too, if the repository refers to them."),
        "insecureSkipTLSVerify": flag("Accept any certificate of the repository."),
        "plainHTTP": flag("Download over HTTP without TLS."),
        "dockerRegistrySecret": reference("Secret of the type kubernetes.io/dockerconfigjson for charts in a registry."),
        "podSecurityContext": open("Security context of the pod that runs Helm."),
        "securityContext": open("Security context of its container."),
        "driver": choice(&["secret", "configmap"], "Where Helm stores its records."),
    });
    if let (Some(fields), Value::Object(common)) = (fields.as_object_mut(), common_fields()) {
        fields.extend(common);
    }
    let condition = json!({"type": "object", "properties": {
        "type": text("JobCreated or Failed."),
        "status": text("True or False."),
        "reason": text("Reason as one word."),
        "message": text("Reason as a sentence."),
    }});
    let status = json!({"type": "object", "properties": {
        "jobName": text("Job that runs Helm."),
        "conditions": {"type": "array", "items": condition},
    }});
    let column = |name: &str, path: &str| json!({"name": name, "type": "string", "jsonPath": path});
    let version = json!({
        "subresources": {"status": {}},
        "additionalPrinterColumns": [
            column("Repo", ".spec.repo"),
            column("Chart", ".spec.chart"),
            column("Version", ".spec.version"),
            column("TargetNamespace", ".spec.targetNamespace"),
            column("Failed", ".status.conditions[?(@.type=='Failed')].status"),
            column("Job", ".status.jobName"),
        ],
    });
    definition("HelmChart", "hc", fields, status, version)
}

fn configs() -> Value {
    let status = json!({"type": "object"});
    definition("HelmChartConfig", "hcc", common_fields(), status, json!({}))
}

/// `version`: more fields of the kind's only version.
fn definition(kind: &str, short: &str, fields: Value, status: Value, mut version: Value) -> Value {
    let singular = kind.to_lowercase();
    let plural = format!("{singular}s");
    version.set("name", "v1");
    version.set("served", true);
    version.set("storage", true);
    let schema = json!({"openAPIV3Schema": {
        "type": "object",
        "properties": {"spec": {"type": "object", "properties": fields}, "status": status},
    }});
    version.set("schema", schema);
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{GROUP}")},
        "spec": {
            "group": GROUP, "scope": "Namespaced",
            "names": {
                "kind": kind, "listKind": format!("{kind}List"), "plural": plural, "singular": singular,
                "shortNames": [short],
            },
            "versions": [version],
        },
    })
}

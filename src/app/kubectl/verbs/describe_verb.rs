//! `coracle describe`: fetches an object with its events and related objects; `describe` formats them.

use super::describe;
use crate::Outcome;
use crate::connect::{ClientArgs, Session, get, items};
use crate::discovery::Discovery;
use crate::manifest::FileArgs;
use crate::select::{SelectArgs, SelectedObject, Selection, list, references, select};
use coracle_client::{ClientError, object_path, read_value};
use coracle_object::json_fields::{boolean, list as list_at, text};
use describe::RelatedObjects;
use http::Method;
use serde_json::Value;

#[derive(Debug, clap::Args)]
pub struct DescribeArgs {
    /// `pods`, `pod web` or `pod/web node/boat`. `pod web` also finds pods whose names begin with `web`.
    #[arg(required_unless_present_any = ["filename", "kustomize"], value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Describe objects in all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Only objects with these labels.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Show the events about each object.
    #[arg(long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    show_events: bool,
}

pub async fn run(args: DescribeArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let discovery = Discovery::load(&session.client).await?;
    let selection = objects(&args, &session, &discovery).await?;
    if selection.is_empty() {
        if args.all_namespaces {
            eprintln!("No resources found");
        } else {
            eprintln!("No resources found in {} namespace.", session.namespace);
        }
    }
    let mut first = true;
    let describing = selection.for_each(async |SelectedObject { reference, object }| {
        let kind = &reference.resource.kind;
        let mut related = related(&session, kind, object).await;
        if args.show_events {
            let events = events(&session, object).await.unwrap_or_else(|cause| {
                eprintln!("Warning: cannot read events: {cause}");
                Vec::new()
            });
            related.events = Some(events);
        }
        if !first {
            print!("\n\n");
        }
        first = false;
        let now = coracle_object::clock::now().as_second();
        print!("{}", describe::describe(kind, object, &related, now));
        Ok(())
    });
    Ok(describing.await)
}

async fn objects(
    args: &DescribeArgs,
    session: &Session,
    discovery: &Discovery,
) -> Result<Selection<SelectedObject>, anyhow::Error> {
    let choose = SelectArgs {
        files: args.files.clone(),
        all: true,
        selector: args.selector.clone(),
        all_namespaces: args.all_namespaces,
        ..SelectArgs::default()
    };
    // Like kubectl, take `TYPE NAME` as a prefix if no object has the name.
    if let [_, prefix] = args.resources.as_slice() {
        let named = references(session, discovery, &args.resources, &choose).await?;
        if let [reference] = named.objects.as_slice()
            && let Err(error) = reference.fetch(session, None).await
            && error.is_not_found()
        {
            let mut found = list(session, &reference.resource, &choose).await?;
            found.retain(|object| object.reference.name.starts_with(prefix));
            if !found.is_empty() {
                return Ok(Selection {
                    objects: found,
                    failed: false,
                });
            }
        }
    }
    select(session, discovery, &args.resources, &choose).await
}

/// Fetches other objects that the description refers to. Prints a warning for those it cannot read.
async fn related(session: &Session, kind: &str, object: &Value) -> RelatedObjects {
    let (name, namespace) = (
        text(object, "/metadata/name"),
        text(object, "/metadata/namespace"),
    );
    let list =
        async |group: &str, plural: &str, namespace: Option<&str>, query: &[(&str, String)]| {
            let path = object_path(group, "v1", plural, namespace, None, None);
            let found = async {
                let answer = get(&session.client, &path, query, "application/json").await?;
                read_value(answer).await.map(items)
            };
            found.await.unwrap_or_else(|cause: ClientError| {
                eprintln!("Warning: cannot read {plural}: {cause}");
                Vec::new()
            })
        };
    let own = Some(namespace);
    let uid = text(object, "/metadata/uid");
    let controlled = |all: Vec<Value>| -> Vec<Value> {
        let by_it = |one: &Value| {
            let mut owners = list_at(one, "/metadata/ownerReferences").iter();
            owners.any(|owner| boolean(owner, "/controller") && text(owner, "/uid") == uid)
        };
        all.into_iter().filter(by_it).collect()
    };
    let mut related = RelatedObjects::default();
    match kind {
        "Node" => {
            let there =
                format!("spec.nodeName={name},status.phase!=Failed,status.phase!=Succeeded");
            related.pods = list("", "pods", None, &[("fieldSelector", there)]).await;
            let path = object_path(
                "coordination.k8s.io",
                "v1",
                "leases",
                Some("kube-node-lease"),
                Some(name),
                None,
            );
            related.lease = session
                .client
                .send_value(Method::GET, &path, None)
                .await
                .ok();
        }
        "Deployment" => {
            related.replica_sets = controlled(list("apps", "replicasets", own, &[]).await);
        }
        "ReplicaSet" | "ReplicationController" | "StatefulSet" | "DaemonSet" => {
            related.pods = controlled(list("", "pods", own, &[]).await);
        }
        "PersistentVolumeClaim" => {
            let uses_it = |pod: &Value| {
                let mut volumes = list_at(pod, "/spec/volumes").iter();
                volumes.any(|volume| text(volume, "/persistentVolumeClaim/claimName") == name)
            };
            related.pods = list("", "pods", own, &[]).await;
            related.pods.retain(uses_it);
        }
        "Service" => {
            let of = [(
                "labelSelector",
                format!("{}={name}", describe::SERVICE_NAME),
            )];
            related.endpoint_slices = list("discovery.k8s.io", "endpointslices", own, &of).await;
        }
        "Ingress" => {
            related.services = list("", "services", own, &[]).await;
            related.endpoint_slices = list("discovery.k8s.io", "endpointslices", own, &[]).await;
        }
        _ => {}
    }
    related
}

/// The events about an object, oldest first.
async fn events(session: &Session, object: &Value) -> Result<Vec<Value>, ClientError> {
    let metadata = &object["metadata"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut selector = format!("involvedObject.name={}", text(&metadata["name"]));
    // Kubernetes' own components set the node's name as uid in events about nodes.
    if object["kind"] != "Node" && metadata["uid"].is_string() {
        selector.push_str(",involvedObject.uid=");
        selector.push_str(&text(&metadata["uid"]));
    }
    let namespace = metadata["namespace"].as_str().unwrap_or("default");
    let path = object_path("", "v1", "events", Some(namespace), None, None);
    let query = [("fieldSelector", selector)];
    let answer = read_value(get(&session.client, &path, &query, "application/json").await?).await?;
    let mut events = items(answer);
    events.sort_by_key(|event| text(&event["lastTimestamp"]));
    Ok(events)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::FakeServer;
    use serde_json::json;

    #[tokio::test]
    async fn a_name_without_object_is_a_prefix() {
        let server = FakeServer::default();
        let session = server.session();
        for name in ["web", "web-1", "web-2", "db-1"] {
            let path = format!("/api/v1/namespaces/default/pods/{name}");
            let pod = json!({"metadata": {"name": name, "namespace": "default"}});
            server.objects.lock().insert(path, pod);
        }
        let discovery = Discovery::load(&session.client).await.unwrap();
        for (line, expected, failed) in [
            ("pod web", "web", false),
            ("pod web-", "web-1 web-2", false),
            ("pod/db", "", true),
            ("pod db", "db-1", false),
            ("pod cache", "", true),
            ("pod db web-", "", true),
        ] {
            let args = DescribeArgs {
                resources: line.split(' ').map(str::to_owned).collect(),
                files: FileArgs::default(),
                all_namespaces: false,
                selector: None,
                show_events: true,
            };
            let found = objects(&args, &session, &discovery).await.unwrap();
            let names = found
                .objects
                .iter()
                .map(|object| object.reference.name.as_str());
            let names = names.collect::<Vec<_>>().join(" ");
            assert_eq!((names.as_str(), found.failed), (expected, failed), "{line}");
        }
    }
}

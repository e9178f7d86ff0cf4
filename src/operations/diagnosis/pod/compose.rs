//! Pods of Compose projects that wait for another pod, for their node, or for their recorded image.

use crate::cause::Cause;
use crate::pod::containers::{Container, all_containers};
use crate::pod::pod_facts::{Lookup, PodFacts};
use crate::problem::ObjectName;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{Fields, boolean, list, text};
use coracle_object_status::compose::{is_ended_server, options, paused_containers};
use coracle_records::compose::PROJECT;
use coracle_records::compose_state::{RECORD, Wait};
use serde_json::Value;

pub fn project_of(object: &Value) -> Option<&str> {
    object.field(["metadata", "labels", PROJECT]).as_str()
}

/// Why the pod still has its gate.
pub fn waiting(facts: &PodFacts) -> Option<Cause> {
    let wait = Wait::of(&facts.pod)?;
    let cause = Cause::new(format!("it {wait}"));
    Some(match wait {
        Wait::Dependency { deployment, .. } => cause
            .because("the Compose file names that service in `depends_on`")
            .mend("wait, or ask about that service")
            .command(facts.command(&format!("why deployment/{deployment}"))),
        Wait::PreviousPod { pod, .. } => cause
            .because("both would write the same data")
            .mend("wait, or ask about that pod")
            .command(facts.command(&format!("why {pod}"))),
        Wait::Unreadable { annotation } if annotation == RECORD => cause
            .mend("correct it; if you remove it, the project may get newer images and another node")
            .command(format!(
                "coracle get namespace {} -o yaml",
                facts.namespace()
            )),
        Wait::ForeignNamespace => cause.mend(format!(
            "apply the project's Namespace too, which has the label {PROJECT}"
        )),
        Wait::MissingDependency { .. } | Wait::Unreadable { .. } => cause
            .mend("start the whole project again, in its directory")
            .command("coracle compose up -d"),
    })
}

/// Another exit code than 0 has its own explanation.
pub fn ended_server(facts: &PodFacts) -> Option<Cause> {
    let parts = all_containers(&facts.pod);
    let has_succeeded = |part: &Container| part.exit().is_some_and(|end| end["exitCode"] == 0);
    if !is_ended_server(&facts.pod) || !parts.iter().all(has_succeeded) {
        return None;
    }

    let part = parts.first()?;
    Some(
        Cause::new(format!(
            "{} exited with code 0 and does not restart",
            part.description()
        ))
        .in_container(part.name)
        .because("its service publishes a port, so it should keep running")
        .mend("keep the program in the foreground, or give the service `restart: always`")
        .command(part.logs(facts, false)),
    )
}

pub fn paused(facts: &PodFacts) -> Option<Cause> {
    let name = paused_containers(&facts.pod).next()?;
    let service = options(&facts.pod)?.containers.remove(name)?.service;
    let project = project_of(&facts.pod)?;
    Some(
        Cause::new(format!("service {service} is paused, and answers nobody"))
            .in_container(name)
            .mend("let it go on")
            .command(format!("coracle compose -p {project} unpause {service}")),
    )
}

/// The object whose outage would explain why the pod is not scheduled.
pub fn prerequisite(facts: &PodFacts) -> Option<ObjectName> {
    Some(match Wait::of(&facts.pod) {
        Some(Wait::Dependency { deployment, .. }) => {
            ObjectName::new("Deployment", facts.namespace(), &deployment)
        }
        Some(Wait::PreviousPod { node, .. }) => ObjectName::new("Node", "", &node),
        _ => ObjectName::new("Node", "", pin(&facts.pod)?.node),
    })
}

struct Pin<'a> {
    node: &'a str,
    host_path: String,
}

fn pin(pod: &Value) -> Option<Pin<'_>> {
    let host_path = options(pod)?.pinned_by?;
    let terms = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";
    let named = list(pod, terms)
        .iter()
        .map(|term| text(term, "/matchFields/0/values/0"));
    let node = [
        text(pod, "/spec/nodeName"),
        text(pod, "/spec/nodeSelector/kubernetes.io~1hostname"),
    ]
    .into_iter()
    .chain(named)
    .find(|node| !node.is_empty())?;
    Some(Pin { node, host_path })
}

/// Why the pod's project stays on a node that cannot run it.
pub fn stranded(pod: &Value, nodes: &[Value]) -> Option<Cause> {
    let project = project_of(pod)?;
    let Pin { node, host_path } = pin(pod)?;
    let is_scheduled = !text(pod, "/spec/nodeName").is_empty();
    let state = match nodes
        .iter()
        .find(|found| text(found, "/metadata/name") == node)
    {
        None => "does not exist",
        Some(found) if !has_condition(found, "Ready") => "is not ready",
        Some(found) if !is_scheduled && boolean(found, "/spec/unschedulable") => "is cordoned",
        Some(_) => return None,
    };

    let cause = Cause::new(format!("Compose project {project} stays on node {node}, which {state}"))
        .because(format!("it uses {host_path} of that host, which does not move with it"))
        .mend("bring the node back; or provide that path on another node, and name it (a claim that is not replicated must be restored there)")
        .command("coracle compose up -d --node NODE");
    Some(cause)
}

/// [`stranded`], with the nodes that could be read.
pub fn stranded_pod(facts: &PodFacts) -> Option<Cause> {
    let nodes: &[Value] = match &facts.node {
        Some(Lookup::Found(node)) => std::slice::from_ref(node),
        Some(Lookup::Missing) => &[],
        Some(Lookup::Unknown) => return None,
        None => facts.nodes.as_deref()?,
    };
    stranded(&facts.pod, nodes)
}

/// Explains the digest in a failed pull.
pub fn with_recorded_image(facts: &PodFacts, container: &Container, cause: Cause) -> Cause {
    if project_of(&facts.pod).is_none() || !container.image().contains('@') {
        return cause;
    }
    cause
        .mend("a Compose project keeps the image that it first ran: import that image on this node, or accept the one that its tag names now")
        .command("coracle compose up -d --pull always")
}

//! `coracle why <kind>/<name>`: explains why an object is not healthy and how to fix it.
//!
//! Exit code 0 if nothing is wrong, 1 otherwise.

mod gather_object;

use anyhow::Context;
use coracle_client::ClientError;
use coracle_diagnosis::cause::{Cause, pod_report, report};
use coracle_diagnosis::cluster::{self, Problem};
use coracle_diagnosis::object_facts::ObjectFacts;
use coracle_diagnosis::pod::diagnose;
use coracle_diagnosis::{
    applied_manifest, conditions, gather, jobs, namespace_and_claim, workloads,
};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_kubectl::discovery::Discovery;
use coracle_kubectl::resource_args;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit code: 0 if nothing is wrong, 1 if something is wrong or the object cannot be read."
)]
pub struct WhyArgs {
    /// Object to explain: a pod (`web`, `pod/web` or `pod web`), or `KIND/NAME` of any other kind. Custom resources are judged
    /// by their conditions.
    #[arg(value_name = "OBJECT")]
    object: String,
    #[arg(hide = true)]
    name: Option<String>,
}

pub async fn run(args: WhyArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let object = match &args.name {
        Some(name) => format!("{}/{name}", args.object),
        None => args.object,
    };
    let (text, causes) = match object.split_once('/') {
        None => explain_pod(&session, &object).await?,
        Some(("pod" | "pods" | "po", name)) => explain_pod(&session, name).await?,
        Some(_) => explain_object(&session, &object).await?,
    };
    print!("{text}");
    Ok(if causes.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

async fn explain_pod(session: &Session, name: &str) -> Result<(String, Vec<Cause>), anyhow::Error> {
    anyhow::ensure!(
        !name.is_empty(),
        "the pod's name is empty: type `coracle why pod/NAME`"
    );
    let facts = gather::gather(&session.client, &session.namespace, name).await?;
    let causes = diagnose(&facts);
    Ok((pod_report(&facts, &causes), causes))
}

async fn explain_object(
    session: &Session,
    typed: &str,
) -> Result<(String, Vec<Cause>), anyhow::Error> {
    let discovery = Discovery::load(&session.client).await?;
    let targets = resource_args::parse(&[typed.to_owned()])?;
    let resolved = resource_args::resolve(&discovery, &targets)?;
    let target = resolved
        .into_iter()
        .next()
        .context("no object given: type `coracle why KIND/NAME`")?;
    let name = target
        .name
        .context("the object's name is missing: type `coracle why KIND/NAME`")?;
    let case = gather_object::gather_object(session, &discovery, &target.resource, &name).await?;
    let kind = target.resource.kind.as_str();
    // A custom kind may have the name of a built-in one, as Knative's Service.
    let built_in = ["", "apps", "batch", "networking.k8s.io", "helm.cattle.io"]
        .contains(&target.resource.group.as_str())
        || kind == "Manifest";
    let causes = match diagnosis_for(kind).filter(|_| built_in) {
        Some(judge) => judge(&case),
        None if built_in && ["Service", "Ingress", "Node"].contains(&kind) => {
            as_in_status(session, kind, &name).await?
        }
        None => {
            let causes = conditions::any_kind(&case);
            anyhow::ensure!(
                !causes.is_empty() || conditions::has_any(&case),
                "`why` cannot judge {}, because it has no conditions; try `coracle describe {typed}`",
                case.title()
            );
            causes
        }
    };
    let notes = match target.resource.kind.as_str() {
        "CronJob" => jobs::notes(&case),
        // Users of one namespace may not read volumes.
        "PersistentVolumeClaim" => match cluster::volume_states(&session.client, case.now).await {
            Err(error) if error.code() == Some(403) => Vec::new(),
            states => states?
                .iter()
                .filter(|state| state.namespace == session.namespace && state.claim == case.name())
                .map(|state| state.summary(case.now))
                .collect(),
        },
        _ => Vec::new(),
    };
    Ok((report(&case.headline(&causes), &causes, notes), causes))
}

/// The problems that `coracle status` finds for one object, and the checks that could not be made.
async fn as_in_status(
    session: &Session,
    kind: &str,
    name: &str,
) -> Result<Vec<Cause>, ClientError> {
    let problems = match kind {
        "Node" => cluster::ask(&session.client, true).await?.problems,
        _ => cluster::routing_problems(&session.client, &session.namespace).await,
    };
    let is_about_it = |problem: &Problem| match &problem.object {
        Some(object) => object.kind == kind && object.name == name,
        None => problem.code == cluster::UNKNOWN,
    };
    Ok(problems
        .into_iter()
        .filter(is_about_it)
        .map(Problem::into_cause)
        .collect())
}

fn diagnosis_for(kind: &str) -> Option<fn(&ObjectFacts) -> Vec<Cause>> {
    Some(match kind {
        "Deployment" => workloads::deployment,
        "ReplicaSet" | "ReplicationController" => workloads::replica_set,
        "StatefulSet" => workloads::stateful_set,
        "DaemonSet" => workloads::daemon_set,
        "Job" => jobs::job,
        "CronJob" => jobs::cron_job,
        "PersistentVolumeClaim" => namespace_and_claim::claim,
        "Namespace" => namespace_and_claim::namespace,
        "HelmChart" => conditions::helm_chart_and_pod,
        "Manifest" => applied_manifest::manifest,
        _ => return None,
    })
}

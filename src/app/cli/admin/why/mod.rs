//! `coracle why <kind>/<name>`: explains why an object is not healthy and how to fix it.
//!
//! Exit code 0 if nothing is wrong, 1 otherwise.

mod gather_object;

use anyhow::Context;
use coracle_client::ClientError;
use coracle_diagnosis::cause::{Cause, pod_report, report};
use coracle_diagnosis::cluster::{self, Code, ObjectName, Problem, Severity};
use coracle_diagnosis::kinds::diagnosis_for;
use coracle_diagnosis::object_facts::ObjectFacts;
use coracle_diagnosis::pod::{diagnose, finished};
use coracle_diagnosis::{conditions, gather, jobs};
use coracle_hub::overview::{self, LiveState};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_kubectl::discovery::Discovery;
use coracle_kubectl::resource_args;
use coracle_object::json_fields::text;
use coracle_object_status::assess;
use coracle_object_status::kinds::is_known;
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
    let mut causes = diagnose(&facts);
    if causes.is_empty() && !finished(&facts) {
        // Its node may see more than its status says.
        let case = ObjectFacts {
            object: facts.pod.clone(),
            now: facts.now,
            ..ObjectFacts::default()
        };
        causes = as_in_status(
            session,
            &ObjectName::new("Pod", facts.namespace(), name),
            &case,
        )
        .await?;
    }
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
    let api_version = text(&case.object, "/apiVersion");
    if (api_version, kind) == ("coracle.dev/v1", cluster::sites::KIND) {
        return explain_site(session, &case).await;
    }

    let is_built_in = is_known(api_version, kind);
    let diagnosis = diagnosis_for(api_version, kind);
    let is_route = is_built_in && ["Service", "Ingress"].contains(&kind);
    let own = ObjectName::new(kind, text(&case.object, "/metadata/namespace"), &name);

    let mut causes = match diagnosis {
        Some(diagnose) => diagnose(&case),
        None if is_route => causes_about(
            &own,
            cluster::routing_problems(&session.client, &session.namespace).await,
        ),
        None if is_built_in && kind == "Node" => {
            causes_about(&own, cluster::ask(&session.client, true).await?.problems)
        }
        None => conditions::any_kind(&case),
    };
    if causes.is_empty() && kind != "Node" {
        causes = as_in_status(session, &own, &case).await?;
    }
    anyhow::ensure!(
        !causes.is_empty() || diagnosis.is_some() || is_route || conditions::has_any(&case),
        "`why` cannot judge {}, because it has no conditions; try `coracle describe {typed}`",
        case.title()
    );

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

async fn explain_site(
    session: &Session,
    case: &ObjectFacts,
) -> Result<(String, Vec<Cause>), anyhow::Error> {
    let site = serde_json::from_slice(case.object.to_string().as_bytes())?;
    let live = LiveState::fetch(&session.client).await?;
    let causes = overview::causes(&site, live.as_ref());

    let note = live
        .is_none()
        .then(|| "This is by its last report: you may not see whether it is connected.".to_owned());
    Ok((
        report(&case.headline(&causes), &causes, Vec::from_iter(note)),
        causes,
    ))
}

/// What `coracle status` finds for an object, and for those of a Manifest. A user who may not see that gets the object's own
/// assessment.
async fn as_in_status(
    session: &Session,
    own: &ObjectName,
    case: &ObjectFacts,
) -> Result<Vec<Cause>, ClientError> {
    let status = match cluster::ask(&session.client, false).await {
        Err(error) if error.code() == Some(403) => {
            let assessment = assess(&own.kind, &case.object, case.now);
            let cause = case.because_of_pod(Cause::new(&assessment.message));
            return Ok(Vec::from_iter(assessment.has_failed().then_some(cause)));
        }
        status => status?,
    };
    let mut problems = status.problems;

    let mut objects = vec![own.clone()];
    if own.kind == "Manifest" {
        objects.extend(cluster::listed_objects(&case.object));
    }
    problems.retain(|problem| {
        let is_urgent = problem.severity == Severity::Act || problem.silenced_until.is_some();
        is_urgent && objects.iter().any(|object| problem.concerns(object))
    });

    // Its clients get errors already, while `status` still allows time for a restart.
    let recent = status
        .in_progress
        .into_iter()
        .filter(|progress| own.kind == "Ingress" && progress.object == *own);
    let recent = recent.map(|progress| {
        Cause::new(progress.title.trim_end_matches('.'))
            .mend("wait; `coracle status` gives the cause if it lasts")
    });
    Ok(problems
        .into_iter()
        .map(Problem::into_cause)
        .chain(recent)
        .collect())
}

/// The problems of one object, and the checks that could not be made.
fn causes_about(object: &ObjectName, mut problems: Vec<Problem>) -> Vec<Cause> {
    problems.retain(|problem| {
        problem.concerns(object) || (problem.object.is_none() && problem.code == Code::Unknown)
    });
    problems.into_iter().map(Problem::into_cause).collect()
}

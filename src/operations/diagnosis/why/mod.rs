//! Explains one object: first by the diagnosis of its kind, and then by what `coracle status` finds for it.

mod gather_object;
mod ingress_notes;
mod log_tail;

use crate::cause::{Cause, report, sentence};
use crate::history::{Exits, recorded_workload};
use crate::objects::kinds::diagnosis_for;
use crate::objects::object_facts::ObjectFacts;
use crate::objects::{conditions, jobs};
use crate::pod::{diagnose, finished, pod_report};
use crate::problem::{Code, ObjectName, Problem, Severity};
use crate::{cluster, gather};
use coracle_client::{Client, ClientError};
use coracle_history::query::Selection;
use coracle_ingress_rules::gateway::Kind;
use coracle_object::json_fields::text;
use coracle_object_status::assess;
use coracle_object_status::conditions::can_judge;
use coracle_object_status::kinds::is_known;

const GATEWAYS_AND_ROUTES: [Kind; 3] = [Kind::Gateway, Kind::HttpRoute, Kind::GrpcRoute];
const WORKLOADS: [&str; 6] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "ReplicaSet",
    "StatefulSet",
];

pub enum Subject<'a> {
    Pod(&'a str),
    Object {
        kind: &'a str,
        /// The object, the name of its kind and the time. The other facts are read here.
        facts: Box<ObjectFacts>,
        /// For a namespace: the collections that it may contain.
        collections: Vec<Collection>,
    },
}

pub struct Collection {
    pub plural: String,
    pub path: String,
}

pub enum Explanation {
    Judged {
        report: String,
        causes: Vec<Cause>,
    },
    /// The object has no conditions, and its kind has no diagnosis.
    NotJudged {
        title: String,
    },
}

struct Session<'a> {
    client: &'a Client,
    namespace: &'a str,
}

pub async fn explain(
    client: &Client,
    namespace: &str,
    subject: Subject<'_>,
) -> Result<Explanation, ClientError> {
    let session = Session { client, namespace };
    match subject {
        Subject::Pod(name) => explain_pod(&session, name).await,
        Subject::Object {
            kind,
            facts,
            collections,
        } => {
            let facts = gather_object::gather_object(&session, kind, *facts, &collections).await?;
            explain_object(&session, kind, facts).await
        }
    }
}

async fn explain_pod(session: &Session<'_>, name: &str) -> Result<Explanation, ClientError> {
    let facts = match gather::gather(session.client, session.namespace, name).await {
        Err(error) if error.is_not_found() => {
            return explain_gone(session, name).await.ok_or(error);
        }
        facts => facts?,
    };
    let mut causes = diagnose(&facts);
    let mut warnings = String::new();
    if causes.is_empty() && !finished(&facts) {
        // Its node may see more than its status says.
        let case = ObjectFacts {
            object: facts.pod.clone(),
            now: facts.now,
            ..ObjectFacts::default()
        };
        let own = ObjectName::new("Pod", facts.namespace(), name);
        causes = as_in_status(session, &own, &case, &mut warnings).await?;
    }
    let selection = Selection::of(&recorded_workload("Pod", &facts.pod));
    let (log, exits) = futures::join!(
        log_tail::report(session.client, &facts),
        Exits::read(session.client, selection, None)
    );
    let report = pod_report(&facts, &causes) + &warnings + &log + &exits.paragraph;
    Ok(Explanation::Judged { report, causes })
}

/// `None`: the history has no exit of such a pod.
async fn explain_gone(session: &Session<'_>, name: &str) -> Option<Explanation> {
    let selection = Selection {
        namespace: Some(session.namespace.to_owned()),
        ..Selection::default()
    };
    let exits = Exits::read(session.client, selection, Some(name)).await;

    let cause = Cause::new(format!("pod {name} does not exist any more"));
    exits.has_any.then(|| Explanation::Judged {
        report: format!("{}\n{}", sentence(&cause.problem), exits.paragraph),
        causes: vec![cause],
    })
}

async fn explain_object(
    session: &Session<'_>,
    kind: &str,
    case: ObjectFacts,
) -> Result<Explanation, ClientError> {
    let api_version = text(&case.object, "/apiVersion");
    let is_built_in = is_known(api_version, kind);
    let diagnosis = diagnosis_for(api_version, kind);
    let is_route = is_built_in && ["Service", "Ingress"].contains(&kind)
        || cluster::gateway_kind(api_version, kind)
            .is_some_and(|kind| GATEWAYS_AND_ROUTES.contains(&kind));
    let own = ObjectName::new(kind, text(&case.object, "/metadata/namespace"), case.name());

    let mut causes = match diagnosis {
        Some(diagnose) => diagnose(&case),
        None if is_route => causes_about(
            &own,
            cluster::routing_problems(session.client, session.namespace).await,
        ),
        None if is_built_in && kind == "Node" => {
            causes_about(&own, cluster::ask(session.client, true).await?.problems)
        }
        None => conditions::any_kind(&case),
    };
    let mut warnings = String::new();
    if causes.is_empty() && kind != "Node" {
        causes = as_in_status(session, &own, &case, &mut warnings).await?;
    }
    let is_unexplained =
        causes.is_empty() && diagnosis.is_none() && !is_route && !can_judge(&case.object);
    if is_unexplained && !conditions::has_any(&case) {
        return Ok(Explanation::NotJudged {
            title: case.title(),
        });
    }

    let notes = match kind {
        _ if is_route && kind != "Service" => {
            ingress_notes::notes(session.client, &own, &case.object).await?
        }
        "CronJob" => jobs::notes(&case),
        // The right to get a claim does not include that to list them.
        "PersistentVolumeClaim" => {
            let own = Some(session.namespace);
            match Box::pin(cluster::volume_states(session.client, own, case.now)).await {
                Err(error) if error.code() == Some(403) => Vec::new(),
                found => (found?.states.iter())
                    .filter(|state| state.claim == case.name())
                    .map(|state| state.summary(case.now))
                    .collect(),
            }
        }
        _ => Vec::new(),
    };
    let headline = if is_unexplained && !is_built_in {
        format!(
            "{} is not judged: its conditions have no known meaning.",
            case.title()
        )
    } else if causes.is_empty() && !warnings.is_empty() {
        format!("{}: nobody has to act.", case.title())
    } else {
        case.headline(&causes)
    };
    let mut report = report(&headline, &causes, notes) + &warnings;
    if is_built_in && WORKLOADS.contains(&kind) {
        let selection = Selection::of(&recorded_workload(kind, &case.object));
        report += &Exits::read(session.client, selection, None).await.paragraph;
    }
    Ok(Explanation::Judged { report, causes })
}

/// What `coracle status` finds for an object, and for those of a Manifest or a namespace. A user who may not see that gets the object's own
/// assessment. Warnings are no causes, and are appended to `warnings`.
async fn as_in_status(
    session: &Session<'_>,
    own: &ObjectName,
    case: &ObjectFacts,
    warnings: &mut String,
) -> Result<Vec<Cause>, ClientError> {
    let is_namespace = own.kind == "Namespace";
    let status = match cluster::ask(session.client, false).await {
        Err(error) if error.code() == Some(403) && is_namespace => {
            Box::pin(cluster::collect_namespace(session.client, &own.name)).await?
        }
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
    if is_namespace {
        let named = problems
            .iter()
            .flat_map(|problem| problem.object.iter().chain(&problem.affected));
        objects.extend(named.filter(|object| object.namespace == own.name).cloned());
    }
    problems.retain(|problem| objects.iter().any(|object| problem.concerns(object)));
    let is_warning = |problem: &mut Problem| {
        problem.severity == Severity::Watch
            && problem.silenced_until.is_none()
            && problem.code != Code::IngressRequestsFail
    };
    for warning in problems.extract_if(.., is_warning) {
        warnings.push_str("\nWorth watching: ");
        warnings.push_str(&warning.details());
    }

    // Its clients get errors already, while `status` still allows time for a restart.
    let has_clients =
        own.kind == "Ingress" || Kind::ROUTES.iter().any(|kind| kind.name() == own.kind);
    let recent = status
        .in_progress
        .into_iter()
        .filter(|progress| has_clients && progress.object == *own);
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
    // The roles `view` and `edit` lack Gateway API, and an object of another kind can be judged without it.
    let is_optional = |problem: &Problem| {
        let mut others = Kind::ALL.iter().filter(|kind| kind.name() != object.kind);
        others.any(|kind| problem.forbidden_read.as_deref() == Some(kind.plural()))
    };
    problems.retain(|problem| {
        let is_gap = problem.object.is_none() && problem.code == Code::Unknown;
        problem.concerns(object) || is_gap && !is_optional(problem)
    });
    problems.into_iter().map(Problem::into_cause).collect()
}

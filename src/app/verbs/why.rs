//! `coracle why <kind>/<name>`: explains why an object is not healthy and how to fix it. `coracle why <code>` does
//! that for the problems in `coracle status`.
//!
//! Exit code 0 if nothing is wrong, 1 otherwise.

use anyhow::Context;
use coracle_diagnosis::cause::report;
use coracle_diagnosis::cluster;
use coracle_diagnosis::cluster::silences::known_code;
use coracle_diagnosis::history::last_lines;
use coracle_diagnosis::objects::object_facts::ObjectFacts;
use coracle_diagnosis::why::{Collection, Explanation, Subject, explain};
use coracle_hub_api::overview::{LiveState, problems};
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_kubectl::discovery::Discovery;
use coracle_kubectl::object_ref::ObjectRef;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_kubectl::{Outcome, resource_args};
use coracle_object::json_fields::text;
use serde_json::json;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit code: 0 if nothing is wrong, 1 if something is wrong or the object cannot be read."
)]
pub struct WhyArgs {
    /// Object to explain: a pod (`web`, `pod/web` or `pod web`), or `KIND/NAME` of any other kind. Custom resources are judged
    /// by their conditions. A problem code, with or without an object's name, shows those problems of `coracle status` in
    /// full. Without an argument, all are shown.
    #[arg(value_name = "OBJECT")]
    object: Option<String>,
    #[arg(hide = true)]
    name: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: WhyArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let object = match (args.object, args.name) {
        (None, _) => return explain_problems(&session, None, None, args.output).await,
        // A pod's name has no capitals, so it is never a code.
        (Some(code), name) if known_code(&code) == Some(code.as_str()) => {
            return explain_problems(&session, Some(&code), name.as_deref(), args.output).await;
        }
        (Some(kind), Some(name)) => format!("{kind}/{name}"),
        (Some(object), None) => object,
    };
    let explanation = match object.split_once('/') {
        None => explain_pod(&session, &object).await?,
        Some(("pod" | "pods" | "po", name)) => explain_pod(&session, name).await?,
        Some(_) => explain_object(&session, &object).await?,
    };
    let (report, causes) = match explanation {
        Explanation::Judged { report, causes } => (report, causes),
        Explanation::NotJudged { title } => anyhow::bail!(
            "`why` cannot judge {title}, because it has no conditions; try `coracle describe {object}`"
        ),
    };

    if args.output.is_json() {
        print_json(&json!({"causes": causes}));
    } else {
        print!("{report}");
    }
    Ok(if causes.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// It needs no more than `status` does, so it works without a quorum and for objects that are gone.
async fn explain_problems(
    session: &Session,
    code: Option<&str>,
    name: Option<&str>,
    output: OutputArgs,
) -> Outcome {
    let status = cluster::ask(&session.client, true).await?;
    let mut problems = status.problems;
    let count = problems.len();
    problems.retain(|problem| {
        let own_name = problem.object.as_ref().map(|object| object.name.as_str());
        code.is_none_or(|code| problem.code == code) && (name.is_none() || name == own_name)
    });

    if output.is_json() {
        print_json(&json!({"problems": problems}));
        return Ok(u8::from(!problems.is_empty()).into());
    }
    if problems.is_empty() {
        match count {
            0 => println!("The cluster has no problem now."),
            _ => println!("No problem matches now; `coracle status` lists the others."),
        }
        return Ok(ExitCode::SUCCESS);
    }

    let lines = last_lines(&session.client, &problems, usize::MAX).await;
    let details = (problems.iter().zip(lines)).map(|(problem, lines)| problem.details() + &lines);
    let details: Vec<String> = details.collect();
    print!("{}", details.join("\n"));
    Ok(ExitCode::FAILURE)
}

async fn explain_pod(session: &Session, name: &str) -> Result<Explanation, anyhow::Error> {
    anyhow::ensure!(
        !name.is_empty(),
        "the pod's name is empty: type `coracle why pod/NAME`"
    );
    Ok(explain(&session.client, &session.namespace, Subject::Pod(name)).await?)
}

async fn explain_object(session: &Session, typed: &str) -> Result<Explanation, anyhow::Error> {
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
    let reference = ObjectRef {
        resource: target.resource.clone(),
        namespace: session.namespace.clone(),
        name,
    };
    let case = ObjectFacts {
        kind_name: target.resource.singular.clone(),
        object: reference.fetch(session, None).await?,
        now: coracle_object::clock::now().as_second(),
        ..ObjectFacts::default()
    };

    let kind = target.resource.kind.as_str();
    let api_version = text(&case.object, "/apiVersion");
    if (api_version, kind) == ("coracle.dev/v1", cluster::sites::KIND) {
        return explain_site(session, &case).await;
    }

    let subject = Subject::Object {
        kind,
        collections: collections(&discovery, case.name()),
        facts: Box::new(case),
    };
    Ok(explain(&session.client, &session.namespace, subject).await?)
}

/// The collections in a namespace, without its events.
fn collections(discovery: &Discovery, namespace: &str) -> Vec<Collection> {
    discovery
        .resources
        .iter()
        .filter(|resource| resource.namespaced && resource.verbs.iter().any(|verb| verb == "list"))
        .filter(|resource| resource.group != "events.k8s.io" && resource.plural != "events")
        .map(|resource| Collection {
            plural: resource.plural.clone(),
            path: resource.path(Some(namespace), None),
        })
        .collect()
}

async fn explain_site(session: &Session, case: &ObjectFacts) -> Result<Explanation, anyhow::Error> {
    let site = serde_json::from_slice(case.object.to_string().as_bytes())?;
    let live = LiveState::fetch(&session.client).await?;
    let causes = problems::causes(&site, live.as_ref());

    let note = live
        .is_none()
        .then(|| "This is by its last report: you may not see whether it is connected.".to_owned());
    let report = report(&case.headline(&causes), &causes, Vec::from_iter(note));
    Ok(Explanation::Judged { report, causes })
}

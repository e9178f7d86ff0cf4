//! `coracle create`: creates objects from manifests, or from flags with one generator per kind.
//!
//! A generator builds the object exactly as kubectl does. It sends no requests: data it needs from the server (resource
//! names for roles, a CronJob for a Job) is fetched before and passed to it.

mod config;
mod files;
mod ingress;
mod policy;
mod rbac;
mod service;
mod simple;
mod sources;
mod token;
mod workloads;

pub use policy::quantities;
pub use rbac::SubjectArgs;
pub use workloads::from_cron_job;

use super::apply;
use super::new_object::resource_of;
use super::write_args::{Validate, WriteArgs};
use crate::Outcome;
use crate::connect::ClientArgs;
use crate::discovery::Discovery;
use crate::manifest::FileArgs;
use crate::print::result::ResultPrinter;
use crate::resource_args;
use anyhow::Context;
use clap::Subcommand;
use coracle_object::json_fields::FieldsMut;
use serde_json::Value;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct CreateArgs {
    #[command(subcommand)]
    generator: Option<Generator>,
    #[command(flatten)]
    files: FileArgs,
    /// Only objects with these labels.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Flags of all generators.
#[derive(Debug, Clone, Default, clap::Args)]
struct CommonArgs {
    #[command(flatten)]
    write: WriteArgs,
    /// Store the object in its last-applied annotation, for a later `apply`.
    #[arg(long)]
    save_config: bool,
    /// How the server treats unknown fields: strict rejects them, warn accepts with a warning, ignore drops them.
    #[arg(long, value_name = "HOW", default_value = "strict", num_args = 0..=1, require_equals = true, default_missing_value = "strict")]
    validate: Validate,
}

#[derive(Debug, Subcommand)]
enum Generator {
    /// Create a namespace.
    #[command(visible_alias = "ns")]
    Namespace(simple::NamespaceArgs),
    /// Create a ConfigMap from files, directories or literal values.
    #[command(visible_alias = "cm")]
    Configmap(config::ConfigMapArgs),
    /// Create a Secret.
    Secret(config::SecretArgs),
    /// Create a service account.
    #[command(visible_alias = "sa")]
    Serviceaccount(simple::ServiceAccountArgs),
    /// Create a Deployment of one or more images.
    #[command(visible_alias = "deploy")]
    Deployment(workloads::DeploymentArgs),
    /// Create a Job from an image or from a CronJob.
    Job(workloads::JobArgs),
    /// Create a CronJob.
    #[command(visible_alias = "cj")]
    Cronjob(workloads::CronJobArgs),
    /// Create a Service.
    #[command(visible_alias = "svc")]
    Service(service::ServiceArgs),
    /// Create a Role with one rule per API group.
    Role(rbac::RoleArgs),
    /// Create a ClusterRole.
    Clusterrole(rbac::ClusterRoleArgs),
    /// Create a RoleBinding.
    Rolebinding(rbac::RoleBindingArgs),
    /// Create a ClusterRoleBinding.
    Clusterrolebinding(rbac::ClusterRoleBindingArgs),
    /// Create an Ingress.
    #[command(visible_alias = "ing")]
    Ingress(ingress::IngressArgs),
    /// Create a PodDisruptionBudget.
    #[command(visible_alias = "pdb")]
    Poddisruptionbudget(policy::BudgetArgs),
    /// Create a PriorityClass.
    #[command(visible_alias = "pc")]
    Priorityclass(policy::PriorityClassArgs),
    /// Create a ResourceQuota.
    #[command(visible_alias = "resourcequota")]
    Quota(policy::QuotaArgs),
    /// Request a token for a service account.
    Token(token::TokenArgs),
}

/// The data that a generator needs from the server.
#[derive(Debug, PartialEq, Eq)]
enum ServerQuery {
    Nothing,
    /// The names of all resources.
    Resources,
    /// One object: `cronjob/name`.
    Object(String),
}

/// The data fetched for a generator.
#[derive(Debug, Default)]
struct ServerData {
    discovery: Option<Discovery>,
    object: Option<Value>,
}

/// Builds one object from flags.
trait ObjectGenerator {
    fn common(&self) -> &CommonArgs;
    fn server_query(&self) -> ServerQuery {
        ServerQuery::Nothing
    }
    /// The object, without its namespace.
    fn object(&self, data: &ServerData) -> Result<Value, anyhow::Error>;
    /// kubectl's prefix for the server's error; may be empty.
    fn error_prefix(&self) -> String;
}

impl Generator {
    fn object_generator(&self) -> Option<&dyn ObjectGenerator> {
        Some(match self {
            Generator::Namespace(args) => args,
            Generator::Configmap(args) => args,
            Generator::Secret(args) => args.object_generator(),
            Generator::Serviceaccount(args) => args,
            Generator::Deployment(args) => args,
            Generator::Job(args) => args,
            Generator::Cronjob(args) => args,
            Generator::Service(args) => args,
            Generator::Role(args) => args,
            Generator::Clusterrole(args) => args,
            Generator::Rolebinding(args) => args,
            Generator::Clusterrolebinding(args) => args,
            Generator::Ingress(args) => args,
            Generator::Poddisruptionbudget(args) => args,
            Generator::Priorityclass(args) => args,
            Generator::Quota(args) => args,
            Generator::Token(_) => return None,
        })
    }
}

pub async fn run(args: CreateArgs, client: ClientArgs) -> Outcome {
    match args.generator {
        None => files::run(&args.files, args.selector.as_deref(), &args.common, &client).await,
        Some(Generator::Token(args)) => token::run(&args, &client).await,
        Some(generator) => match generator.object_generator() {
            Some(generate) => create_one(generate, &client).await,
            None => anyhow::bail!("nothing to create"),
        },
    }
}

async fn create_one(generate: &dyn ObjectGenerator, client: &ClientArgs) -> Outcome {
    let common = generate.common();
    let data = fetch_server_data(&generate.server_query(), client).await?;
    let mut object = generate.object(&data)?;
    let resource = resource_of(&object)?;
    if let (Some(namespace), true) = (&client.namespace, resource.namespaced) {
        object.set(["metadata", "namespace"], namespace.clone());
    }
    if common.save_config {
        object = apply::with_last_applied(&object)?;
    }
    if !common.write.is_client() {
        let session = client.connect()?;
        let created = common
            .write
            .create(&session, &resource, &object, common.validate)
            .await;
        let refusal = generate.error_prefix();
        object = match created {
            Err(cause) if !refusal.is_empty() => anyhow::bail!("{refusal} {cause}"),
            created => created?,
        };
    }
    ResultPrinter::new(&common.write).print(&resource, &object, "created")?;
    Ok(ExitCode::SUCCESS)
}

async fn fetch_server_data(
    need: &ServerQuery,
    client: &ClientArgs,
) -> Result<ServerData, anyhow::Error> {
    if *need == ServerQuery::Nothing {
        return Ok(ServerData::default());
    }
    let session = client.connect()?;
    let discovery = Discovery::load(&session.client).await?;
    let mut object = None;
    if let ServerQuery::Object(typed) = need {
        let targets = resource_args::parse(std::slice::from_ref(typed))?;
        let resolved = resource_args::resolve(&discovery, &targets)?;
        let only = resolved
            .first()
            .context("from must be an existing cronjob")?;
        let name = only
            .name
            .as_deref()
            .context("from must be an existing cronjob")?;
        let path = only.resource.path(Some(&session.namespace), Some(name));
        object = Some(
            session
                .client
                .send_value(http::Method::GET, &path, None)
                .await?,
        );
    }
    Ok(ServerData {
        discovery: Some(discovery),
        object,
    })
}

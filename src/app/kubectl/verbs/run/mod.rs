//! `coracle run`: runs an image in a pod, in the foreground with -i or --attach.
//!
//! `objects` builds the Pod, and with --expose a Service; `follow` attaches to the container.

mod follow;
mod objects;

use super::apply;
use super::new_object::{parse_labels, resource_of, with_overrides};
use super::write_args::{DryRun, Validate, WriteArgs};
use crate::Outcome;
use crate::connect::ClientArgs;
use crate::print::result::ResultPrinter;
use clap::ValueEnum;
use coracle_object::json_fields::{FieldsMut, text};
use coracle_records::compose_control::AWAITS_ATTACH;
use serde_json::{Map, Value, json};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct RunArgs {
    /// Name of the pod and its container.
    #[arg(value_name = "NAME")]
    name: String,
    /// Image to run.
    #[arg(long, value_name = "IMAGE")]
    image: String,
    /// Environment variable, KEY=value; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    env: Vec<String>,
    /// Port that the container listens on.
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Also create a Service for the port.
    #[arg(long, requires = "port")]
    expose: bool,
    /// Labels, such as app=web,tier=front [default: run=NAME].
    #[arg(short = 'l', long, value_name = "LABELS", default_value = "")]
    labels: String,
    /// Annotation, key=value; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    annotations: Vec<String>,
    /// Restart policy: Always, `OnFailure` or Never.
    #[arg(long, value_name = "POLICY", default_value = "Always")]
    restart: RestartPolicy,
    /// Image pull policy: Always, `IfNotPresent` or Never [default: chosen by the server].
    #[arg(long, value_name = "POLICY")]
    image_pull_policy: Option<PullPolicy>,
    /// Keep standard input open, and attach to the container.
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Allocate a terminal for the container.
    #[arg(short = 't', long, requires = "stdin")]
    tty: bool,
    /// Attach to the container once it runs [default: only with -i].
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    attach: Option<bool>,
    /// Keep standard input open after the first session ends.
    #[arg(long)]
    leave_stdin_open: bool,
    /// Delete the pod afterwards.
    #[arg(long)]
    rm: bool,
    /// Use the arguments after `--` as the command instead of its arguments.
    #[arg(long)]
    command: bool,
    /// Run the container in privileged mode, with full access to the node.
    #[arg(long)]
    privileged: bool,
    /// JSON to merge into the pod, such as '{"spec": {"nodeName": "boat"}}'.
    #[arg(long, value_name = "JSON")]
    overrides: Option<String>,
    /// Print only the container's output.
    #[arg(short, long)]
    quiet: bool,
    /// How long to wait until the pod runs, such as 5s, 2m or 1h30m.
    #[arg(long, value_name = "DURATION", value_parser = coracle_object::duration::parse_seconds, default_value = "1m")]
    pod_running_timeout: u64,
    /// Store the configuration in an annotation, for a later `apply`.
    #[arg(long)]
    save_config: bool,
    #[command(flatten)]
    write: WriteArgs,
    /// Arguments for the container, or with --command its whole command.
    #[arg(value_name = "ARGUMENT")]
    arguments: Vec<String>,
    #[arg(last = true, value_name = "ARGUMENT")]
    more_arguments: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "PascalCase")]
enum RestartPolicy {
    Always,
    OnFailure,
    Never,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
#[value(rename_all = "PascalCase")]
enum PullPolicy {
    Always,
    IfNotPresent,
    Never,
}

impl RunArgs {
    fn attaches(&self) -> bool {
        self.attach.unwrap_or(self.stdin)
    }

    /// Whether the command starts only when we have attached. A pod that stays must also start without us.
    fn awaits_attach(&self) -> bool {
        self.attaches() && (self.rm || self.restart == RestartPolicy::Never)
    }

    fn check(&self) -> Result<(), anyhow::Error> {
        anyhow::ensure!(!self.image.is_empty(), "--image is required");
        anyhow::ensure!(
            !self.image.contains(char::is_whitespace) && !self.image.starts_with(['/', ':', '@']),
            "invalid image name {:?}: invalid reference format",
            self.image
        );
        anyhow::ensure!(
            self.attaches() || !self.rm,
            "--rm should only be used for attached containers"
        );
        anyhow::ensure!(
            !self.attaches() || self.write.dry_run == DryRun::None,
            "--dry-run=[server|client] can't be used with attached containers options (--attach, --stdin, or --tty)"
        );
        Ok(())
    }

    /// The Pod, and with --expose the Service.
    fn objects(&self) -> Result<Vec<Value>, anyhow::Error> {
        let own = if self.labels.is_empty() {
            None
        } else {
            Some(parse_labels(&self.labels)?)
        };
        let labels = own.clone().unwrap_or_else(|| json!({"run": self.name}));
        let mut annotations = Map::new();
        for pair in &self.annotations {
            match pair.split_once('=') {
                Some((key, value)) if !key.is_empty() => {
                    annotations.insert(key.to_owned(), json!(value));
                }
                _ => anyhow::bail!("invalid annotations format: {pair}"),
            }
        }
        let env = self
            .env
            .iter()
            .map(|pair| objects::env(pair))
            .collect::<Result<Vec<_>, _>>()?;
        let arguments: Vec<&String> = self.arguments.iter().chain(&self.more_arguments).collect();
        let plan = objects::PodOptions {
            name: &self.name,
            image: &self.image,
            labels: &labels,
            annotations,
            env,
            port: self.port,
            words: &arguments,
            words_are_command: self.command,
            restart: format!("{:?}", self.restart),
            pull: self.image_pull_policy.map(|pull| format!("{pull:?}")),
            stdin: self.stdin,
            stdin_once: self.stdin && !self.leave_stdin_open,
            tty: self.tty,
            privileged: self.privileged,
        };
        let mut pod = objects::pod(plan);
        if let Some(patch) = &self.overrides {
            pod = with_overrides(pod, patch)?;
        }
        if self.awaits_attach() {
            let container = text(&pod, "/spec/containers/0/name").to_owned();
            pod.set(["metadata", "annotations", AWAITS_ATTACH], container);
        }
        let mut objects = vec![pod];
        if let (true, Some(port)) = (self.expose, self.port) {
            objects.push(objects::service(&self.name, own.as_ref(), &labels, port));
        }
        Ok(objects)
    }
}

pub async fn run(args: RunArgs, client: ClientArgs) -> Outcome {
    args.check()?;
    let mut objects = args.objects()?;
    let mut resources = Vec::new();
    for object in &mut objects {
        let resource = resource_of(object)?;
        if let Some(namespace) = client.namespace.as_ref().filter(|_| resource.namespaced) {
            object.set(["metadata", "namespace"], json!(namespace));
        }
        if args.save_config {
            *object = apply::with_last_applied(object)?;
        }
        resources.push(resource);
    }
    let printer = ResultPrinter::new(&args.write);
    if args.write.is_client() {
        // kubectl prints the Service first.
        for (resource, object) in resources.iter().zip(&objects).rev() {
            printer.print(resource, object, "created")?;
        }
        return Ok(ExitCode::SUCCESS);
    }
    let session = client.connect()?;
    for (resource, object) in resources.iter().zip(&mut objects) {
        *object = args
            .write
            .create(&session, resource, object, Validate::Ignore)
            .await?;
    }
    if !args.attaches() {
        for (resource, object) in resources.iter().zip(&objects).rev() {
            printer.print(resource, object, "created")?;
        }
        return Ok(ExitCode::SUCCESS);
    }
    let Some(pod) = objects.first() else {
        anyhow::bail!("no pod was created");
    };
    let container = text(pod, "/spec/containers/0/name").to_owned();
    let outcome = follow::follow(&args, &session, text(pod, "/metadata/name"), &container).await;
    if args.rm {
        for (resource, object) in resources.iter().zip(&objects) {
            follow::remove(&session, resource, object, args.quiet).await?;
        }
    }
    outcome
}

//! `coracle debug`: runs a container for debugging in a running pod, in a copy of it, or on a node.
//! <https://kubernetes.io/docs/tasks/debug/debug-application/debug-running-pod/>
//!
//! `objects` builds the ephemeral container or the new pod; this file sends it, waits for it and attaches.

mod objects;
pub mod wait;

use super::attach;
use super::logs::{fetch_pod, pod_name};
use crate::Outcome;
use crate::connect::{ClientArgs, Session};
use crate::remote::{SessionResult, Target, attach_stdio, exit, open};
use clap::ValueEnum;
use coracle_client::{PatchType, object_path};
use coracle_object::json_fields::{list, text};
use coracle_streaming::channel::V5;
use http::Method;
use objects::Container;
use serde_json::Value;
use std::io::IsTerminal;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "coracle debug (POD | node/NODE) --image IMAGE [OPTIONS] [-- COMMAND...]"
)]
pub struct DebugArgs {
    /// The pod (`web`, `pod/web`) or node (`node/boat`) to debug.
    #[arg(value_name = "TARGET")]
    target: String,
    /// Image of the new container; with --copy-to, default: the copied container's image.
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Share the process namespace of this container.
    #[arg(long = "target", value_name = "CONTAINER", conflicts_with = "copy_to")]
    target_container: Option<String>,
    /// Name of the new container; with --copy-to: of the container to change or add.
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Keep standard input open.
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Allocate a terminal.
    #[arg(short = 't', long)]
    tty: bool,
    /// Attach to the container; default: true with -i.
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    attach: Option<bool>,
    /// Set an environment variable in the new container; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    env: Vec<(String, String)>,
    /// Image pull policy: Always, IfNotPresent or Never.
    #[arg(long, value_name = "POLICY")]
    image_pull_policy: Option<PullPolicy>,
    /// Debug a copy of the pod with this name instead of the pod itself.
    #[arg(long, value_name = "NAME")]
    copy_to: Option<String>,
    /// With --copy-to: replace images, for example `app=busybox,*=debian`.
    #[arg(long, value_name = "NAME=IMAGE", value_delimiter = ',', value_parser = parse_variable, requires = "copy_to")]
    set_image: Vec<(String, String)>,
    /// With --copy-to: delete the original pod.
    #[arg(long, requires = "copy_to")]
    replace: bool,
    /// With --copy-to: run the copy on the same node.
    #[arg(long, requires = "copy_to")]
    same_node: bool,
    /// With --copy-to: share one process namespace among all containers of the copy.
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, requires = "copy_to", value_name = "BOOL")]
    share_processes: Option<bool>,
    /// Debugging profile: the privileges of the container.
    #[arg(long, value_name = "PROFILE", default_value = "general")]
    profile: Profile,
    /// Print only the container's output.
    #[arg(short, long)]
    quiet: bool,
    /// Command and arguments to run instead of the image's.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Profile {
    /// May trace processes; on a node: uses the node's namespaces.
    General,
    /// Default privileges.
    Baseline,
    /// Least privileges: not root, no capabilities.
    Restricted,
    /// Network administration privileges.
    Netadmin,
    /// Full privileges.
    Sysadmin,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PullPolicy {
    #[value(name = "Always")]
    Always,
    #[value(name = "IfNotPresent")]
    IfNotPresent,
    #[value(name = "Never")]
    Never,
}

fn parse_variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("{text:?} is not of the form NAME=VALUE")),
    }
}

/// Length of the random suffix that keeps names of debugging sessions unique.
const SUFFIX_CHARS: usize = 5;

fn suffix() -> String {
    use rand::seq::IndexedRandom;
    const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let mut random = rand::rng();
    (0..SUFFIX_CHARS)
        .filter_map(|_| LETTERS.choose(&mut random).copied().map(char::from))
        .collect()
}

pub async fn run(args: DebugArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let node = ["node/", "nodes/", "no/"]
        .iter()
        .find_map(|prefix| args.target.strip_prefix(prefix));
    let (pod, container) = if let Some(node) = node {
        anyhow::ensure!(
            args.copy_to.is_none(),
            "--copy-to copies pods, and {} is a node",
            args.target
        );
        anyhow::ensure!(
            args.target_container.is_none(),
            "--target names a container of a pod, and {} is a node",
            args.target
        );
        debug_node(&args, &session, node).await?
    } else {
        let name = pod_name(&args.target)?;
        match &args.copy_to {
            Some(copy) => debug_copy(&args, &session, &name, copy).await?,
            None => debug_pod(&args, &session, &name).await?,
        }
    };
    if args.attach.unwrap_or(args.stdin) {
        return attach_to_new(&args, &session, &pod, &container).await;
    }
    if !args.quiet {
        let attach = session.command(&format!("attach {pod} -c {container}"));
        eprintln!("Created. Attach with: {attach}");
    }
    Ok(ExitCode::SUCCESS)
}

impl DebugArgs {
    fn image(&self) -> Result<&str, anyhow::Error> {
        self.image
            .as_deref()
            .filter(|image| !image.is_empty())
            .ok_or_else(|| anyhow::anyhow!("--image is required, for example --image busybox"))
    }

    fn container_spec<'a>(&'a self, name: &'a str, image: Option<&'a str>) -> Container<'a> {
        Container {
            name,
            image,
            command: &self.command,
            env: &self.env,
            pull_policy: self.image_pull_policy,
            stdin: self.stdin,
            tty: self.tty,
            profile: self.profile,
        }
    }

    fn container_name(&self) -> String {
        self.container
            .clone()
            .unwrap_or_else(|| format!("debugger-{}", suffix()))
    }

    fn print_default_name(&self, container: &str) {
        if self.container.is_none() && !self.quiet {
            eprintln!("Defaulting debug container name to {container}.");
        }
    }
}

async fn debug_pod(
    args: &DebugArgs,
    session: &Session,
    name: &str,
) -> Result<(String, String), anyhow::Error> {
    let image = args.image()?;
    anyhow::ensure!(
        args.command.is_empty() || args.set_image.is_empty(),
        "--set-image requires --copy-to"
    );
    let pod = fetch_pod(&session.client, &session.namespace, name).await?;
    if let Some(target) = &args.target_container {
        anyhow::ensure!(
            list(&pod, "/spec/containers")
                .iter()
                .any(|container| text(container, "/name") == target),
            "--target: pod {name} has no container {target:?}"
        );
        if !args.quiet {
            eprintln!(
                "Targeting container {target:?}. If you don't see processes from this container it may be because the container runtime doesn't support this feature."
            );
        }
    }
    let container = args.container_name();
    args.print_default_name(&container);
    let described = args.container_spec(&container, Some(image));
    let patch = objects::ephemeral_patch(&described, args.target_container.as_deref());
    let namespace = Some(session.namespace.as_str());
    let path = object_path(
        "",
        "v1",
        "pods",
        namespace,
        Some(name),
        Some("ephemeralcontainers"),
    );
    let content = Some((PatchType::StrategicMerge.content_type(), &patch));
    session
        .client
        .send_value(Method::PATCH, &path, content)
        .await?;
    Ok((name.to_owned(), container))
}

async fn debug_copy(
    args: &DebugArgs,
    session: &Session,
    name: &str,
    copy: &str,
) -> Result<(String, String), anyhow::Error> {
    anyhow::ensure!(
        args.image.is_some() || !args.set_image.is_empty() || args.container.is_some(),
        "--copy-to requires --image, --set-image or --container, to say what to change in the copy"
    );
    let pod = fetch_pod(&session.client, &session.namespace, name).await?;
    let container = match (&args.container, args.image.is_some()) {
        (Some(container), _) => container.clone(),
        (None, true) => {
            let container = args.container_name();
            args.print_default_name(&container);
            container
        }
        (None, false) => text(&pod, "/spec/containers/0/name").to_owned(),
    };
    let change = args.image.is_some() || !args.command.is_empty() || args.stdin || args.tty;
    let described = args.container_spec(&container, args.image.as_deref());
    let plan = objects::CopyPlan {
        name: copy,
        set_image: &args.set_image,
        same_node: args.same_node,
        share_processes: args.share_processes.unwrap_or(true),
        container: change.then_some(&described),
    };
    let object = objects::copy_pod(&pod, &plan)?;
    if args.replace {
        let path = object_path("", "v1", "pods", Some(&session.namespace), Some(name), None);
        session
            .client
            .send_value(Method::DELETE, &path, None)
            .await?;
    }
    create(session, &object).await?;
    Ok((copy.to_owned(), container))
}

async fn debug_node(
    args: &DebugArgs,
    session: &Session,
    node: &str,
) -> Result<(String, String), anyhow::Error> {
    let image = args.image()?;
    let path = object_path("", "v1", "nodes", None, Some(node), None);
    session.client.send_value(Method::GET, &path, None).await?;
    // A pod's name has at most 63 bytes; shorten the node's name to keep the unique suffix.
    let short: String = node.chars().take(40).collect();
    let name = format!(
        "node-debugger-{}-{}",
        short.trim_end_matches(['-', '.']),
        suffix()
    );
    let container = args
        .container
        .clone()
        .unwrap_or_else(|| "debugger".to_owned());
    if !args.quiet {
        eprintln!("Creating debugging pod {name} with container {container} on node {node}.");
    }
    let object = objects::node_pod(&name, node, &args.container_spec(&container, Some(image)));
    create(session, &object).await?;
    Ok((name, container))
}

async fn create(session: &Session, object: &Value) -> Result<(), anyhow::Error> {
    let path = object_path("", "v1", "pods", Some(&session.namespace), None, None);
    session
        .client
        .send_value(Method::POST, &path, Some(("application/json", object)))
        .await?;
    Ok(())
}

async fn attach_to_new(args: &DebugArgs, session: &Session, pod: &str, container: &str) -> Outcome {
    if !args.stdin && !args.tty {
        // Only the output is wanted. A short command may end before we can attach, so print the log, which is complete.
        wait::until_started(session, pod, container).await?;
        wait::print_log(session, pod, container).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let target = match wait::until_started(session, pod, container).await? {
        wait::State::Ended(code) => {
            return print_log_of_ended(args, session, pod, container, code).await;
        }
        wait::State::Running => Target::find(session, pod, wait::START_TIMEOUT_SECONDS).await?,
    };
    let tty = args.tty && args.stdin && std::io::stdin().is_terminal();
    if tty && !args.quiet {
        eprintln!("If you don't see a command prompt, try pressing enter.");
    }
    let query = attach::query(container, args.stdin, args.tty);
    let socket = match open(&session.client, &target.path("attach"), &query, V5).await {
        Ok(socket) => socket,
        // The container may have ended before the API reported it.
        Err(error) => match wait::until_ended(session, pod, container).await {
            Some(code) => return print_log_of_ended(args, session, pod, container, code).await,
            None => return Err(error),
        },
    };
    let result = attach_stdio(socket, args.stdin, tty).await?;
    if tty && !args.quiet && result == SessionResult::Success {
        attach::print_reattach_hint(session, &target, container);
    }
    exit(result)
}

/// The container ended before we could attach: prints its log. Like any attach, it does not return the container's exit
/// code.
async fn print_log_of_ended(
    args: &DebugArgs,
    session: &Session,
    pod: &str,
    container: &str,
    code: i64,
) -> Outcome {
    if !args.quiet {
        eprintln!("Container {container} has already exited with code {code}. Its log:");
    }
    wait::print_log(session, pod, container).await?;
    Ok(ExitCode::SUCCESS)
}

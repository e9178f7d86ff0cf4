//! The list of the verbs.

use crate::command_line::client_verb;
use crate::{
    alerts, app, audit, backup, certs, completion, compose, console, encryption, history, image,
    kubeconfig, local_node, node, operation, release, site, status, tls, token, ui, version,
    volume, why,
};
use clap::{Command, Subcommand};
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::verbs::{
    annotate, api_resources, api_versions, apply, attach, auth, autoscale, certificate,
    cluster_info, cordon, cp, create, debug, delete, describe_verb, diff, drain, edit, events,
    exec, explain, expose, get, kustomize, label, logs, patch, port_forward, replace, rollout, run,
    scale, set, taint, top, wait,
};
use coracle_kubectl::{Outcome, terminal};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Run the services of a Compose file, with the verbs and flags of `docker compose`.
    Compose(Box<compose::ComposeArgs>),
    /// Stop, start, restart, update or roll back the workloads of a namespace.
    #[command(subcommand)]
    App(app::AppVerb),
    /// List, follow and cancel what the leader does for commands and for the console.
    #[command(subcommand)]
    Operation(operation::Verb),
    /// List objects.
    Get(get::GetArgs),
    /// Show details of objects, with their events.
    Describe(describe_verb::DescribeArgs),
    /// Create or update objects from manifests.
    Apply(apply::ApplyArgs),
    /// Create objects from manifests or from flags.
    Create(Box<create::CreateArgs>),
    /// Run an image in a new pod.
    Run(Box<run::RunArgs>),
    /// Create a Service for a workload, pod or service.
    Expose(Box<expose::ExposeArgs>),
    /// Set the number of replicas.
    Scale(scale::ScaleArgs),
    /// Show, restart, pause or undo the rollout of a workload.
    Rollout(rollout::RolloutArgs),
    /// Create a HorizontalPodAutoscaler for a workload.
    Autoscale(autoscale::AutoscaleArgs),
    /// Set a field of objects, such as the image or the environment.
    Set(Box<set::SetArgs>),
    /// Delete objects.
    Delete(delete::DeleteArgs),
    /// Replace objects with those in manifests.
    Replace(replace::ReplaceArgs),
    /// Patch fields of an object.
    Patch(patch::PatchArgs),
    /// Edit objects in an editor.
    Edit(edit::EditArgs),
    /// Show what `apply` would change.
    Diff(diff::DiffArgs),
    /// Print the objects of a kustomization.
    Kustomize(kustomize::KustomizeArgs),
    /// Set or remove labels.
    Label(label::LabelArgs),
    /// Set or remove annotations.
    Annotate(annotate::AnnotateArgs),
    /// Set or remove taints on nodes.
    Taint(taint::TaintArgs),
    /// Cordon nodes and evict their pods.
    Drain(drain::DrainArgs),
    /// Wait for a condition on objects.
    Wait(wait::WaitArgs),
    /// Mark nodes as unschedulable.
    Cordon(cordon::CordonArgs),
    /// Mark nodes as schedulable.
    Uncordon(cordon::CordonArgs),
    /// Print the logs of a container.
    Logs(logs::LogsArgs),
    /// Run a command in a container.
    Exec(exec::ExecArgs),
    /// Attach to a running container.
    Attach(attach::AttachArgs),
    /// Forward local ports to a pod.
    PortForward(port_forward::PortForwardArgs),
    /// Copy files and directories to and from containers.
    Cp(cp::CpArgs),
    /// Show who the user is, and check what it may do.
    Auth(auth::AuthArgs),
    /// Approve or deny requests for certificates.
    Certificate(certificate::CertificateArgs),
    /// Show the addresses of the API server and of the cluster's own Services.
    ClusterInfo,
    /// Show whether the cluster is well, and what needs somebody, on one screen.
    Status(status::StatusArgs),
    /// Browse the cluster in this terminal, with live lists.
    Ui(ui::UiArgs),
    /// Explain why a pod, workload, volume claim or namespace is not healthy, and how to fix it.
    Why(why::WhyArgs),
    /// Show what happened in the last month: usage, exits, problems, boots and releases.
    History(history::HistoryArgs),
    /// Print a link, also as a QR code, that opens the cluster's web pages on a phone.
    Console(console::ConsoleArgs),
    /// Debug a pod or a node with a new container.
    Debug(Box<debug::DebugArgs>),
    /// List events, oldest first.
    Events(events::EventsArgs),
    /// Show the CPU and memory usage of nodes or pods.
    Top(top::TopArgs),
    /// Manage the container images on a node.
    Image(image::ImageArgs),
    /// Print the administrator's kubeconfig of this node, or of a server that you reach with ssh.
    Kubeconfig(kubeconfig::KubeconfigArgs),
    /// Add, list, reboot and remove nodes, reach their hosts, and change which servers vote.
    Node(node::NodeArgs),
    /// Back up the whole cluster now. With --repository, also from now on: all claims, its objects and its imported images.
    Backup(Box<backup::BackupArgs>),
    /// Replicate, back up and restore claims; list, verify and recover their copies.
    Volume(volume::VolumeArgs),
    /// Build signed releases, which sites follow in waves and undo by themselves.
    Release(release::ReleaseArgs),
    /// On a hub: list, approve and reach its sites, and roll releases out to them.
    Site(site::SiteArgs),
    /// Manage the tokens that nodes join the cluster with.
    Token(token::TokenArgs),
    /// Call a webhook when somebody must act, and send a heartbeat.
    Alerts(alerts::AlertsArgs),
    /// Show the cluster's certificates, or rotate its certificate authority.
    Certs(certs::CertsArgs),
    /// Get and renew HTTPS certificates for Ingresses, from Let's Encrypt (ACME) or a local authority.
    Tls(tls::TlsArgs),
    /// List requests that the server denied, and changes to access rights.
    Audit(audit::AuditArgs),
    /// Show or rotate the keys that encrypt Secrets on a server's disk.
    Encryption(encryption::EncryptionArgs),
    /// Show the fields of a resource.
    Explain(explain::ExplainArgs),
    /// List the resources that the server supports.
    ApiResources(api_resources::ApiResourcesArgs),
    /// List the API versions that the server supports.
    ApiVersions(api_versions::ApiVersionsArgs),
    /// Print a completion script for a shell.
    Completion(completion::CompletionArgs),
    /// Print the versions of this command and of the server.
    Version(version::VersionArgs),
}

impl Verb {
    /// `command` describes the whole program, for its completion script.
    pub fn run(self, client: ClientArgs, command: fn() -> Command) -> Outcome {
        if !self.outlives_its_output() {
            terminal::restore_sigpipe();
        }
        match self {
            Verb::Compose(args) => client_verb(Box::pin(compose::run(*args, client))),
            Verb::App(verb) => client_verb(app::run(verb, client)),
            Verb::Operation(verb) => client_verb(operation::run(verb, client)),
            Verb::Get(args) => client_verb(get::run(args, client, local_node::session)),
            Verb::Describe(args) => client_verb(describe_verb::run(args, client)),
            Verb::Apply(args) => client_verb(apply::run(args, client)),
            Verb::Create(args) => client_verb(create::run(*args, client)),
            Verb::Run(args) => client_verb(run::run(*args, client)),
            Verb::Expose(args) => client_verb(expose::run(*args, client)),
            Verb::Scale(args) => client_verb(scale::run(args, client)),
            Verb::Rollout(args) => client_verb(rollout::run(args, client)),
            Verb::Autoscale(args) => client_verb(autoscale::run(args, client)),
            Verb::Set(args) => client_verb(set::run(*args, client)),
            Verb::Delete(args) => client_verb(delete::run(args, client)),
            Verb::Replace(args) => client_verb(replace::run(args, client)),
            Verb::Patch(args) => client_verb(patch::run(args, client)),
            Verb::Kustomize(args) => kustomize::run(&args),
            Verb::Label(args) => client_verb(label::run(args, client)),
            Verb::Annotate(args) => client_verb(annotate::run(args, client)),
            Verb::Taint(args) => client_verb(taint::run(args, client)),
            Verb::Edit(args) => client_verb(edit::run(args, client)),
            Verb::Diff(args) => client_verb(diff::run(args, client)),
            Verb::Drain(args) => client_verb(drain::run(args, client)),
            Verb::Wait(args) => client_verb(wait::run(args, client)),
            Verb::Cordon(args) => client_verb(cordon::run(args, true, client)),
            Verb::Uncordon(args) => client_verb(cordon::run(args, false, client)),
            Verb::Logs(args) => client_verb(logs::run(args, client)),
            Verb::Exec(args) => client_verb(exec::run(args, client)),
            Verb::Attach(args) => client_verb(attach::run(args, client)),
            Verb::PortForward(args) => client_verb(port_forward::run(args, client)),
            Verb::Cp(args) => client_verb(cp::run(args, client)),
            Verb::Auth(args) => client_verb(auth::run(args, client)),
            Verb::Certificate(args) => client_verb(certificate::run(args, client)),
            Verb::ClusterInfo => client_verb(cluster_info::run(client)),
            Verb::Status(args) => client_verb(status::run(args, client)),
            Verb::Ui(args) => ui::run(args, client),
            Verb::Why(args) => client_verb(why::run(args, client)),
            Verb::History(args) => client_verb(history::run(args, client)),
            Verb::Console(args) => client_verb(console::run(args, client)),
            Verb::Debug(args) => client_verb(debug::run(*args, client)),
            Verb::Events(args) => client_verb(events::run(args, client)),
            Verb::Top(args) => client_verb(top::run(args, client)),
            Verb::Image(args) => client_verb(image::run(args, client)),
            Verb::Kubeconfig(args) => kubeconfig::run(&args, &client.data_dir),
            Verb::Node(args) => client_verb(node::run(args, client)),
            Verb::Volume(args) => client_verb(volume::run(args, client)),
            Verb::Backup(args) => client_verb(backup::run(*args, client)),
            Verb::Token(args) => client_verb(token::run(args, client)),
            Verb::Certs(args) => client_verb(certs::run(args, client)),
            Verb::Tls(args) => client_verb(tls::run(args, client)),
            Verb::Audit(args) => client_verb(audit::run(args, client)),
            Verb::Alerts(args) => client_verb(alerts::run(args, client)),
            Verb::Encryption(args) => client_verb(encryption::run(args, client)),
            Verb::Release(args) => release::run(args, client),
            Verb::Site(args) => client_verb(site::run(args, client)),
            Verb::Explain(args) => client_verb(explain::run(args, client)),
            Verb::ApiResources(args) => client_verb(api_resources::run(args, client)),
            Verb::ApiVersions(args) => client_verb(api_versions::run(args, client)),
            Verb::Completion(args) => Ok(completion::run(&args, command())),
            Verb::Version(args) => client_verb(version::run(args, client)),
        }
    }

    /// A verb that changes the cluster in steps must not be killed by a closed output pipe.
    fn outlives_its_output(&self) -> bool {
        match self {
            Verb::Drain(_) => true,
            Verb::Compose(args) => args.changes_project(),
            _ => false,
        }
    }
}

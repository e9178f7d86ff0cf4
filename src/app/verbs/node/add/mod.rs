//! `coracle node add`: makes a node of a board that the user reaches with `ssh`.
//!
//! The release's install script does the work on the board. `plan` decides beforehand, from facts that change nothing.

mod board;
mod cluster;
mod flags;
mod kubeconfig;
mod packages;
mod plan;
mod ssh;

use crate::{confirm, token};
use anyhow::{Context, anyhow, ensure};
use board::{Board, Installed, Role};
use cluster::Boot;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_object::duration::parse_seconds;
use kubeconfig::{Kubeconfig, NEW_CLUSTER_HINT, NewFile, Origin};
use packages::Source;
use plan::{Cluster, Plan, Request};
use std::process::ExitCode;
use std::time::Duration;

const AGAIN: &str = "it is safe to run this command again";

#[derive(Debug, clap::Args)]
pub struct AddArgs {
    /// The board, as `ssh` takes it. The user must be root, or allowed to use sudo.
    #[arg(value_name = "[USER@]HOST")]
    destination: String,
    /// Where install.sh, SHA256SUMS and the packages are.
    #[arg(long, value_name = "DIRECTORY|URL")]
    from: Source,
    /// A server stores the cluster's objects and runs pods, an agent only runs pods [default: its current role, or server].
    #[arg(long, value_name = "ROLE")]
    role: Option<Role>,
    /// Start a new cluster without asking, and never join one. Its kubeconfig must be a new file.
    #[arg(long)]
    new_cluster: bool,
    /// How long the node may take to start, and then to become ready.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_timeout)]
    timeout: Duration,
    /// Flags of `coracle up` for the node, such as --node-name or --ingress.
    #[arg(last = true, value_name = "FLAG")]
    flags: Vec<String>,
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_seconds(text).map(Duration::from_secs)
}

pub async fn run(args: AddArgs, client: ClientArgs) -> Outcome {
    let host = &args.destination;
    flags::check(&args.flags)?;
    let kubeconfig = kubeconfig::find(&client)?;
    let installer = args.from.installer().await?;

    eprintln!("Connecting to {host}");
    let mut board = Board::connect(host)
        .await
        .with_context(|| format!("cannot log in to {host} as an administrator"))?;
    let inspecting = async {
        for file in installer {
            board.upload(file).await?;
        }
        let facts = board.inspect(&args.flags).await?;
        let plan = plan::decide(&facts, cluster_of(&kubeconfig), args.request())?;
        let servers = prepare(plan, &args, &kubeconfig, &client).await?;
        board
            .upload(args.from.package(&facts.package).await?)
            .await?;
        anyhow::Ok((facts, plan, servers))
    };
    let (facts, plan, servers) = inspecting
        .await
        .with_context(|| format!("{host} was not changed"))?;

    let installed = install(&mut board, plan, &servers, &args, &kubeconfig, &client)
        .await
        .with_context(|| format!("the installation on {host} has failed, and {AGAIN}"))?;
    let member = board.member().await?;
    if let Kubeconfig::Absent(file) = &kubeconfig {
        save(file, &board.kubeconfig().await?)?;
    }

    let name = &member.node_name;
    let reboots = installed.needs_reboot && plan != Plan::Repeat;
    let boot = if reboots {
        eprintln!("Rebooting {host}, to enable the memory cgroup");
        let rebooting = board.reboot().await;
        rebooting.with_context(|| format!("cannot reboot {host}"))?;
        Boot::After(&facts.boot_id)
    } else {
        board.finish().await?;
        Boot::This(&facts.boot_id)
    };

    eprintln!("Waiting for the node {name}");
    let server = client.endpoint()?.server;
    cluster::await_ready(&client.connect()?.client, name, boot, args.timeout)
        .await
        .with_context(|| format!("the node {name} is not ready at {server}, and {AGAIN}"))?;
    ensure!(
        reboots || !installed.needs_reboot,
        "the node {name} needs a reboot for the memory cgroup; run `coracle node reboot {name}`"
    );

    println!("node {name} is ready");
    Ok(ExitCode::SUCCESS)
}

impl AddArgs {
    fn request(&self) -> Request {
        Request {
            role: self.role,
            new_cluster: self.new_cluster,
        }
    }
}

fn cluster_of(kubeconfig: &Kubeconfig) -> Cluster<'_> {
    match kubeconfig {
        Kubeconfig::Existing { authorities, .. } => Cluster::Existing { authorities },
        Kubeconfig::Absent(_) => Cluster::New,
    }
}

/// Checks what the plan needs besides the board, and announces it. Returns the servers to join.
async fn prepare(
    plan: Plan,
    args: &AddArgs,
    kubeconfig: &Kubeconfig,
    client: &ClientArgs,
) -> Result<Vec<String>, anyhow::Error> {
    let host = &args.destination;
    match (kubeconfig, plan) {
        (Kubeconfig::Absent(file), _) => {
            confirm_new_cluster(args, file, client)?;
            file.prepare()?;
            eprintln!("{host} starts a new cluster");
            Ok(Vec::new())
        }
        (Kubeconfig::Existing { server, .. }, Plan::Join(role)) => {
            let servers = cluster::server_addresses(&client.connect()?.client).await;
            let servers = servers.map_err(|cause| {
                anyhow!("it cannot join the kubeconfig's cluster at {server}: {cause:#}\n{NEW_CLUSTER_HINT}")
            })?;
            eprintln!(
                "{host} joins the cluster at {server} with the role {}",
                role.name()
            );
            Ok(servers)
        }
        (Kubeconfig::Existing { server, .. }, _) => {
            eprintln!("{host} is in the cluster at {server} already");
            Ok(Vec::new())
        }
    }
}

/// A file that the user names may be mistyped, and a node's own kubeconfig is hidden from all but root.
fn confirm_new_cluster(
    args: &AddArgs,
    file: &NewFile,
    client: &ClientArgs,
) -> Result<(), anyhow::Error> {
    let (host, path) = (&args.destination, file.path.display());
    ensure!(
        !flags::names_server(&args.flags),
        "--join needs that cluster's kubeconfig, and {path} does not exist"
    );

    let is_plain = file.origin == Origin::Default && kubeconfig::is_absent(&client.data_dir)?;
    if args.new_cluster || is_plain {
        return Ok(());
    }
    let warning = format!("There is no kubeconfig in {path}, so {host} starts a new cluster.");
    confirm::ask(&warning, "--new-cluster")
}

async fn install(
    board: &mut Board,
    plan: Plan,
    servers: &[String],
    args: &AddArgs,
    kubeconfig: &Kubeconfig,
    client: &ClientArgs,
) -> Result<Installed, anyhow::Error> {
    let flags = flags::for_plan(plan, servers, &args.flags);
    let cluster = cluster_of(kubeconfig).id();
    eprintln!("Running the install script");

    let role = match plan {
        Plan::Join(role) => role,
        Plan::StartCluster => {
            board.begin(&cluster).await?;
            return board.install(&flags, None, args.timeout).await;
        }
        Plan::Resume | Plan::Repeat => return board.install(&flags, None, args.timeout).await,
    };

    let session = client.connect()?;
    let description = format!("coracle node add {}", args.destination);
    let token = token::create_for_one_node(&session, role.name(), description)
        .await
        .context("cannot create a join token")?;
    let installing = async {
        board.begin(&cluster).await?;
        board.install(&flags, Some(&token), args.timeout).await
    };
    let installed = installing.await;

    // A board that has failed keeps the token in its options.
    if let Err(error) = token::revoke(&session.client, &token).await {
        eprintln!("warning: cannot revoke the join token, which expires within an hour: {error}");
    }
    installed
}

fn save(file: &NewFile, text: &str) -> Result<(), anyhow::Error> {
    file.save(text)?;

    let path = file.path.display();
    eprintln!("Saved the administrator's kubeconfig in {path}");
    if file.origin == Origin::Flag {
        eprintln!("  later commands need --kubeconfig {path}, or that path in KUBECONFIG");
    }
    Ok(())
}

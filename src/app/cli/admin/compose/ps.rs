//! `coracle compose ps`: lists the containers of a project.

use super::context::Context;
use super::deployed::{SERVICES, is_selected, name_of};
use super::ports::{self, Publisher};
use coracle_applications::workload::{Container, State};
use coracle_kubectl::Outcome;
use coracle_kubectl::print::table::render;
use coracle_object::clock;
use coracle_object::json_fields::text;
use coracle_object::time::{human_duration, unix_seconds};
use coracle_object_status::compose::Health;
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct PsArgs {
    /// Default: all services.
    #[arg(value_name = "SERVICE")]
    selected: Vec<String>,
    /// Also list containers that have exited or were stopped.
    #[arg(short, long)]
    all: bool,
    /// Only containers in this state.
    #[arg(long, value_parser = ["created", "running", "restarting", "removing", "exited", "unknown"])]
    status: Vec<String>,
    /// Print only the names of the pods.
    #[arg(short, long, group = "output")]
    quiet: bool,
    /// Print only the names of the services.
    #[arg(long, group = "output")]
    services: bool,
    /// With `json`, each line is one container.
    #[arg(long, default_value = "table", group = "output")]
    format: Format,
    /// The same as --format.
    #[arg(short = 'o', long = "output", value_name = "FORMAT", group = "output")]
    output_format: Option<Format>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Format {
    Table,
    Json,
}

/// Except for `Node`, the fields have Docker's names.
#[derive(serde::Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    #[serde(rename = "ID")]
    pod: &'a str,
    name: String,
    project: &'a str,
    service: &'a str,
    image: &'a str,
    node: &'a str,
    running_for: String,
    state: &'static str,
    status: String,
    health: &'static str,
    /// Unknown if the node or the stopped pod is gone.
    exit_code: Option<i64>,
    ports: String,
    publishers: Vec<Publisher>,
}

pub async fn run(args: &PsArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let mut containers = deployed.containers(&args.selected).await?;
    if args.all {
        let one_offs = deployed
            .one_offs()
            .await?
            .into_iter()
            .flat_map(|workload| workload.containers);
        containers
            .extend(one_offs.filter(|container| is_selected(&args.selected, &container.service)));
    }
    let services = deployed.list(SERVICES).await?;
    let now = clock::now().as_second();

    let rows = containers
        .iter()
        .filter(|container| args.all || !args.status.is_empty() || !container.state.has_ended())
        .map(|container| Row::new(&deployed.name, container, &services, now));
    let rows = rows
        .filter(|row| args.status.is_empty() || args.status.iter().any(|state| state == row.state));

    match args.output_format.unwrap_or(args.format) {
        _ if args.quiet => print_names(rows.map(|row| row.pod).collect()),
        _ if args.services => print_names(rows.map(|row| row.service).collect()),
        Format::Json => {
            for row in rows {
                println!("{}", serde_json::to_string(&row)?);
            }
        }
        Format::Table => {
            let header = [
                "NAME", "IMAGE", "SERVICE", "NODE", "CREATED", "STATUS", "PORTS",
            ];
            let mut lines = vec![header.map(str::to_owned).to_vec()];
            for row in rows {
                let cells = [
                    &row.name,
                    row.image,
                    row.service,
                    row.node,
                    &row.running_for,
                    &row.status,
                    &row.ports,
                ];
                lines.push(cells.map(str::to_owned).to_vec());
            }
            print!("{}", render(&lines, &mut Vec::new()));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print_names(names: BTreeSet<&str>) {
    for name in names.iter().filter(|name| !name.is_empty()) {
        println!("{name}");
    }
}

impl<'a> Row<'a> {
    fn new(project: &'a str, container: &'a Container, services: &[Value], now: i64) -> Row<'a> {
        let publishers = ports::publishers(container, services);
        let created = unix_seconds(text(&container.pod, "/metadata/creationTimestamp"));

        let (state, exit_code) = match container.state {
            State::Created | State::Waiting | State::Starting | State::Blocked => {
                ("created", Some(0))
            }
            State::Running => ("running", Some(0)),
            State::Restarting(code) => ("restarting", Some(code)),
            State::Stopping => ("removing", Some(0)),
            State::Exited(code) => ("exited", Some(code)),
            State::Unknown => ("unknown", None),
            State::Stopped => (
                "exited",
                container
                    .status
                    .pointer("/state/terminated/exitCode")
                    .and_then(Value::as_i64),
            ),
        };

        Row {
            pod: name_of(&container.pod),
            name: format!("{project}-{}", container.title()),
            project,
            service: &container.service,
            image: text(&container.spec, "/image"),
            node: text(&container.pod, "/spec/nodeName"),
            running_for: created.map_or_else(String::new, |created| {
                format!("{} ago", human_duration(now - created))
            }),
            state,
            status: container.describe(now),
            health: match container.health(now) {
                None => "",
                Some(Health::Starting) => "starting",
                Some(Health::Healthy) => "healthy",
                Some(Health::Unhealthy) => "unhealthy",
            },
            exit_code,
            ports: ports::join(&publishers),
            publishers,
        }
    }
}

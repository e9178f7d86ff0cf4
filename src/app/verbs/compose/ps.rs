//! `coracle compose ps`: lists the containers of a project.

use super::context::{Context, is_declared};
use super::copy_pod::is_copy_pod;
use super::deployed::{Deployed, SERVICES, is_selected, name_of};
use super::ports::{self, Publisher};
use super::template::{Template, TemplateError};
use clap::ArgAction;
use coracle_applications::workload::{Container, State};
use coracle_kubectl::Outcome;
use coracle_kubectl::print::output;
use coracle_kubectl::print::table::render;
use coracle_object::clock;
use coracle_object::cron::local_time_zone::host_time_zone;
use coracle_object::json_fields::text;
use coracle_object::time::human_duration;
use coracle_object_status::compose::Health;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::ExitCode;

const STATES: [&str; 8] = [
    "created",
    "running",
    "paused",
    "restarting",
    "removing",
    "exited",
    "dead",
    "unknown",
];
const DEFAULT_COLUMNS: &str =
    r"{{.Name}}\t{{.Image}}\t{{.Service}}\t{{.Node}}\t{{.RunningFor}}\t{{.Status}}\t{{.Ports}}";
/// Without the gap, as in Docker's tables.
const COLUMN_WIDTH_MIN: usize = 7;

#[derive(Debug, clap::Args)]
pub struct PsArgs {
    /// Default: all services.
    #[arg(value_name = "SERVICE")]
    selected: Vec<String>,
    /// Also list containers that have exited or were stopped.
    #[arg(short, long)]
    all: bool,
    /// Only containers in this state.
    #[arg(long, value_parser = STATES)]
    status: Vec<String>,
    /// The same as --status.
    #[arg(long, value_name = "status=STATE", value_parser = parse_filter)]
    filter: Option<String>,
    /// List the services that are no longer in the file.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true")]
    orphans: bool,
    /// Print only the names of the pods.
    #[arg(short, long)]
    quiet: bool,
    /// Print only the names of the services.
    #[arg(long)]
    services: bool,
    /// `table`, `json` with a line for each container, or a template such as `{{.Name}}` or `table {{.Name}}\t{{.State}}`.
    #[arg(long, visible_alias = "output", short = 'o', default_value = "table", value_parser = parse_format)]
    format: Format,
    /// Always holds, because nothing is shortened.
    #[arg(long = "no-trunc", hide = true)]
    _no_trunc: bool,
}

fn parse_filter(text: &str) -> Result<String, &'static str> {
    let state = text
        .strip_prefix("status=")
        .ok_or("the only filter is status=STATE")?;
    Ok(state.to_owned())
}

#[derive(Debug, Clone)]
enum Format {
    Lines(Template),
    /// Tabs separate the columns.
    Table(Template),
}

fn parse_format(text: &str) -> Result<Format, TemplateError> {
    let parse = |text: &str| Template::parse(&text.replace(r"\t", "\t").replace(r"\n", "\n"));
    match (text, text.strip_prefix("table")) {
        ("" | "table", _) => parse(DEFAULT_COLUMNS).map(Format::Table),
        ("json", _) => parse("{{json .}}").map(Format::Lines),
        (_, Some(columns)) => parse(columns.trim_start()).map(Format::Table),
        // A mistyped `json` would be printed once for each container.
        _ if !text.contains("{{") => Err(TemplateError::Unsupported(text.to_owned())),
        _ => parse(text).map(Format::Lines),
    }
}

/// Except for `Node`, the fields have Docker's names.
#[derive(serde::Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    #[serde(rename = "ID")]
    pod: &'a str,
    name: String,
    names: String,
    project: &'a str,
    service: &'a str,
    image: &'a str,
    node: &'a str,
    created_at: String,
    running_for: String,
    state: &'static str,
    status: String,
    health: &'static str,
    /// Unknown if the node or the stopped pod is gone.
    exit_code: Option<i64>,
    ports: String,
    publishers: Vec<Publisher>,
}

fn header() -> Value {
    json!({
        "ID": "CONTAINER ID", "Name": "NAME", "Names": "NAMES", "Project": "PROJECT", "Service": "SERVICE", "Image": "IMAGE",
        "Node": "NODE", "CreatedAt": "CREATED AT", "RunningFor": "CREATED", "State": "STATE", "Status": "STATUS",
        "Health": "HEALTH", "ExitCode": "EXIT CODE", "Ports": "PORTS", "Publishers": "PUBLISHERS",
    })
}

pub async fn run(args: &PsArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let containers = containers(args, &deployed).await?;
    let services = deployed.list(SERVICES).await?;
    let now = clock::now().as_second();
    let mut rows: Vec<Row> = (containers.iter())
        .map(|container| Row::new(&deployed, container, &services, now))
        .collect();
    rows.sort_by(|one, other| one.name.cmp(&other.name));

    let lines = |template: &Template| -> Result<Vec<String>, TemplateError> {
        rows.iter()
            .map(|row| template.render(&json!(row)))
            .collect()
    };
    match &args.format {
        _ if args.quiet => {
            let pods: BTreeSet<&str> = rows.iter().map(|row| row.pod).collect();
            for pod in pods.iter().filter(|pod| !pod.is_empty()) {
                println!("{pod}");
            }
        }
        // Without any, Docker prints an empty line.
        _ if args.services => {
            let services: BTreeSet<&str> = rows.iter().map(|row| row.service).collect();
            println!("{}", Vec::from_iter(services).join("\n"));
        }
        Format::Lines(template) => {
            for line in lines(template)? {
                output::write_bytes((line + "\n").as_bytes());
            }
        }
        Format::Table(template) => {
            let all = [vec![template.render(&header())?], lines(template)?].concat();
            let cells: Vec<Vec<String>> = (all.iter().flat_map(|text| text.split('\n')))
                .map(|line| line.split('\t').map(str::to_owned).collect())
                .collect();
            let columns = cells.first().map_or(0, Vec::len);
            print!("{}", render(&cells, &mut vec![COLUMN_WIDTH_MIN; columns]));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn containers(args: &PsArgs, deployed: &Deployed) -> Result<Vec<Container>, anyhow::Error> {
    let states: Vec<&String> = args.status.iter().chain(&args.filter).collect();
    let mut containers = deployed.containers(&args.selected).await?;
    if args.all || !states.is_empty() {
        let one_offs = deployed.one_offs().await?.into_iter();
        let one_offs = one_offs.flat_map(|workload| workload.containers);
        containers.extend(one_offs.filter(|container| {
            is_selected(&args.selected, &container.service) && !is_copy_pod(&container.pod)
        }));
    } else {
        containers.retain(|container| !container.state.has_ended());
    }

    if !states.is_empty() {
        containers.retain(|container| {
            states
                .iter()
                .any(|state| *state == docker_state(container.state))
        });
    }
    if let Some(file) = deployed.file.as_ref().filter(|_| !args.orphans) {
        containers.retain(|container| is_declared(file, &container.service));
    }
    Ok(containers)
}

pub fn docker_state(state: State) -> &'static str {
    match state {
        State::Created | State::Waiting | State::Starting | State::Blocked => "created",
        State::Running => "running",
        State::Paused => "paused",
        State::Restarting(_) => "restarting",
        State::Stopping => "removing",
        State::Exited(_) | State::Stopped => "exited",
        State::Unknown => "unknown",
    }
}

impl<'a> Row<'a> {
    fn new(
        deployed: &'a Deployed,
        container: &'a Container,
        services: &[Value],
        now: i64,
    ) -> Row<'a> {
        let publishers = ports::publishers(container, services);
        let created = text(&container.pod, "/metadata/creationTimestamp")
            .parse::<Timestamp>()
            .ok();
        let exit_code = match container.state {
            State::Unknown | State::Stopped => container.exit_code(),
            _ => Some(container.exit_code().unwrap_or(0)),
        };

        Row {
            pod: name_of(&container.pod),
            name: deployed.container_name(container),
            names: deployed.container_name(container),
            project: &deployed.name,
            service: &container.service,
            image: text(&container.spec, "/image"),
            node: text(&container.pod, "/spec/nodeName"),
            created_at: created.map_or_default(|created| {
                let local = created.to_zoned(host_time_zone());
                local.strftime("%Y-%m-%d %H:%M:%S %z %Z").to_string()
            }),
            running_for: created.map_or_default(|created| {
                format!("{} ago", human_duration(now - created.as_second()))
            }),
            state: docker_state(container.state),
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

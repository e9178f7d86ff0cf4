//! `coracle compose ls`: lists the projects of the cluster.

use super::context::Context;
use super::deployed::{Deployed, label};
use super::ps::docker_state;
use crate::volume::job::CLAIM;
use coracle_diagnosis::gather::fetch;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::items;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_object::json_fields::text;
use coracle_records::compose::PROJECT;
use regex::Regex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    output: OutputArgs,
    /// Print only the names of the projects that run.
    #[arg(short, long)]
    quiet: bool,
    /// List the projects that run, with Docker's columns.
    #[arg(long, value_parser = ["table", "json"], conflicts_with = "output")]
    format: Option<String>,
    /// With --quiet or --format, also list the stopped projects.
    #[arg(short, long)]
    all: bool,
    /// Only the projects whose name matches this regular expression.
    #[arg(long, value_name = "name=PATTERN", value_parser = parse_filter)]
    filter: Vec<Regex>,
}

fn parse_filter(text: &str) -> Result<Regex, String> {
    let pattern = text
        .strip_prefix("name=")
        .ok_or("the only filter is name=PATTERN")?;
    Regex::new(pattern).map_err(|error| error.to_string())
}

struct Row {
    name: String,
    /// The number of containers in each of Docker's states.
    states: BTreeMap<&'static str, usize>,
    storage_class: Option<String>,
}

impl Row {
    async fn read(context: &Context, name: &str) -> Result<Row, anyhow::Error> {
        let deployed = Deployed::find(&context.client, name).await?;
        let mut states = BTreeMap::new();
        for container in deployed.containers(&[]).await? {
            *states.entry(docker_state(container.state)).or_default() += 1;
        }

        let claim = deployed.list(CLAIM).await?.into_iter().next();
        Ok(Row {
            name: name.to_owned(),
            states,
            storage_class: claim.map(|claim| text(&claim, "/spec/storageClassName").to_owned()),
        })
    }

    fn running(&self) -> usize {
        self.states.get("running").copied().unwrap_or(0)
    }

    fn containers(&self) -> usize {
        self.states.values().sum()
    }

    /// Such as `exited(1), running(2)`.
    fn status(&self) -> String {
        let counts = self
            .states
            .iter()
            .map(|(state, count)| format!("{state}({count})"));
        counts.collect::<Vec<_>>().join(", ")
    }
}

pub async fn run(args: &ListArgs, context: &Context) -> Outcome {
    let client = context.client.connect()?.client;
    let selector = [("labelSelector", PROJECT.to_owned())];
    let mut rows = Vec::new();
    for namespace in items(fetch(&client, "/api/v1/namespaces", &selector).await?) {
        let name = label(&namespace, PROJECT);
        if args.filter.is_empty() || args.filter.iter().any(|pattern| pattern.is_match(name)) {
            rows.push(Row::read(context, name).await?);
        }
    }

    if args.quiet || args.format.is_some() {
        print_as_docker(args, rows);
    } else if args.output.is_json() {
        let item = |row: &Row| json!({"name": row.name, "running": row.running(), "containers": row.containers(), "storageClass": row.storage_class});
        print_json(&json!({"items": rows.iter().map(item).collect::<Value>()}));
    } else {
        let mut lines = vec![
            ["NAME", "RUNNING", "STORAGE CLASS"]
                .map(str::to_owned)
                .to_vec(),
        ];
        for row in rows {
            let running = format!("{}/{}", row.running(), row.containers());
            let class = row.storage_class.unwrap_or_else(|| "<none>".to_owned());
            lines.push(vec![row.name, running, class]);
        }
        print!("{}", render(&lines, &mut Vec::new()));
    }
    Ok(ExitCode::SUCCESS)
}

fn print_as_docker(args: &ListArgs, mut rows: Vec<Row>) {
    for row in &mut rows {
        (row.states).retain(|state, _| args.all || !matches!(*state, "exited" | "created"));
    }
    rows.retain(|row| !row.states.is_empty());

    if args.quiet {
        for row in rows {
            println!("{}", row.name);
        }
    } else if args.format.as_deref() == Some("json") {
        let item = |row: &Row| json!({"Name": row.name, "Status": row.status()});
        println!("{}", rows.iter().map(item).collect::<Value>());
    } else {
        let mut lines = vec![["NAME", "STATUS"].map(str::to_owned).to_vec()];
        lines.extend(rows.iter().map(|row| vec![row.name.clone(), row.status()]));
        print!("{}", render(&lines, &mut Vec::new()));
    }
}

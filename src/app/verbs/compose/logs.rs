//! `coracle compose logs`: prints the logs of services, and follows them through restarts and new pods.

use super::context::Context;
use super::deployed::{Deployed, is_selected, name_of};
use super::log_time::LogTime;
use coracle_applications::workload::{Container, State, Workload};
use coracle_client::{ClientError, Lines};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::get;
use coracle_kubectl::error::exit_code;
use coracle_kubectl::print::output;
use coracle_object::clock;
use coracle_object::json_fields::present;
use futures::stream::{FuturesUnordered, StreamExt};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a follower looks for new containers.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);
const ALL_LINES: i64 = -1;

#[derive(Debug, Clone, clap::Args)]
pub struct LogsArgs {
    /// Default: all services.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Follow the logs until all containers have ended.
    #[arg(short, long)]
    follow: bool,
    /// Number of recent lines of each container. Here `-n` means the same.
    #[arg(long, value_name = "LINES", default_value = "all", value_parser = parse_tail, allow_negative_numbers = true)]
    pub tail: i64,
    /// Only lines after a time such as 2026-01-31 or 2026-01-31T12:00:00Z, or newer than a duration such as 10m.
    #[arg(long, value_name = "TIME", value_parser = LogTime::parse)]
    since: Option<LogTime>,
    /// Only lines before such a time.
    #[arg(long, value_name = "TIME", value_parser = LogTime::parse)]
    until: Option<LogTime>,
    /// The time of `until`.
    #[arg(skip)]
    end: Option<Timestamp>,
    /// Only this replica, counted from 1 by age.
    #[arg(long, value_name = "NUMBER")]
    index: Option<usize>,
    /// Print the time of each line.
    #[arg(short, long)]
    timestamps: bool,
    #[command(flatten)]
    prefix: PrefixArgs,
}

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct PrefixArgs {
    /// Print log lines without the container's name.
    #[arg(long)]
    no_log_prefix: bool,
    /// Print the containers' names without colours.
    #[arg(long)]
    no_color: bool,
}

impl PrefixArgs {
    /// With the choice of `--ansi` and the terminal.
    pub fn on(self, context: &Context) -> PrefixArgs {
        PrefixArgs {
            no_color: self.no_color || !context.display.has_colors(),
            ..self
        }
    }
}

pub fn parse_tail(text: &str) -> Result<i64, std::num::ParseIntError> {
    if text == "all" {
        Ok(ALL_LINES)
    } else {
        text.parse()
    }
}

pub async fn run(args: &LogsArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let workloads = deployed.select(&args.services).await?;
    let after = args.since.map(LogTime::resolve).transpose()?;
    let args = &LogsArgs {
        end: args.until.map(LogTime::resolve).transpose()?,
        prefix: args.prefix.on(context),
        ..args.clone()
    };
    if args.containers(&workloads).next().is_none() {
        eprintln!("No containers found in project {}.", deployed.name);
    }
    let mut has_failed = !args.print_earlier(&deployed, &workloads, after).await;
    if args.follows() {
        let following = args.follow(&deployed, |_| after);
        match args.end {
            None => following.await?,
            Some(end) => {
                // The last lines need a moment to arrive.
                let left = end.duration_since(clock::now()).unsigned_abs() + DISCOVERY_INTERVAL;
                tokio::time::timeout(left, following)
                    .await
                    .unwrap_or(Ok(()))?;
            }
        }
        return Ok(exit_code(has_failed));
    }

    for container in args
        .containers(&workloads)
        .filter(|container| has_log(container))
    {
        let mut reader = args.reader(container, &workloads, after);
        if let Err(error) = reader.copy(&deployed, args).await {
            eprintln!(
                "error: cannot read the log of {}: {error}",
                container.title()
            );
            has_failed = true;
        }
    }
    Ok(exit_code(has_failed))
}

fn has_log(container: &Container) -> bool {
    [
        "/state/running",
        "/state/terminated",
        "/lastState/terminated",
    ]
    .iter()
    .any(|pointer| present(&container.status, pointer))
}

fn key(container: &Container) -> String {
    format!("{}/{}", name_of(&container.pod), container.name)
}

impl LogsArgs {
    /// For `up` without `--detach`.
    pub fn attached(services: Vec<String>, timestamps: bool, prefix: PrefixArgs) -> LogsArgs {
        LogsArgs {
            services,
            follow: true,
            tail: ALL_LINES,
            since: None,
            until: None,
            end: None,
            index: None,
            timestamps,
            prefix,
        }
    }

    fn follows(&self) -> bool {
        self.follow && self.end.is_none_or(|end| clock::now() < end)
    }

    fn containers<'a>(&self, workloads: &'a [Workload]) -> impl Iterator<Item = &'a Container> {
        let all = workloads.iter().flat_map(|workload| &workload.containers);
        all.filter(|container| self.selects(container))
    }

    /// Prints the logs from before the last `stop` and `start`. A node that is gone must not hide the present ones.
    /// Returns whether all could be read.
    async fn print_earlier(
        &self,
        deployed: &Deployed,
        workloads: &[Workload],
        after: Option<Timestamp>,
    ) -> bool {
        let mut is_whole = true;
        let earlier = workloads.iter().flat_map(Workload::earlier_containers);
        for container in earlier
            .filter(|container| self.tail < 0 && self.selects(container) && has_log(container))
        {
            if let Err(error) = self
                .reader(&container, workloads, after)
                .copy(deployed, self)
                .await
            {
                eprintln!(
                    "error: cannot read an earlier log of {}: {error}",
                    container.title()
                );
                is_whole = false;
            }
        }
        is_whole
    }

    fn selects(&self, container: &Container) -> bool {
        is_selected(&self.services, &container.service)
            && self.index.is_none_or(|index| index == container.index)
    }

    fn reader(
        &self,
        container: &Container,
        workloads: &[Workload],
        after: Option<Timestamp>,
    ) -> Reader {
        let title = container.title();
        let titles = || self.containers(workloads).map(Container::title);
        let width = titles().map(|title| title.len()).max().unwrap_or_default();
        // The ANSI colours from green to cyan.
        let color = 32
            + titles()
                .position(|other| other == title)
                .unwrap_or_default()
                % 5;

        let prefix = if self.prefix.no_log_prefix {
            String::new()
        } else if self.prefix.no_color {
            format!("{title:width$}  | ")
        } else {
            format!("\x1b[{color}m{title:width$}  |\x1b[0m ")
        };
        Reader {
            container: container.clone(),
            prefix,
            after,
            tail: self.tail,
            has_failed: false,
        }
    }

    /// Returns when all containers have ended and their logs are printed. `after` says where a log starts.
    pub async fn follow(
        &self,
        deployed: &Deployed,
        after: impl Fn(&Container) -> Option<Timestamp>,
    ) -> Result<(), anyhow::Error> {
        // `None` while the reader is in `streams`.
        let mut readers: BTreeMap<String, Option<Reader>> = BTreeMap::new();
        let mut streams = FuturesUnordered::new();
        let mut tail = self.tail;

        loop {
            let mut workloads = deployed.workloads().await?;
            workloads.retain(|workload| {
                workload
                    .services()
                    .any(|service| is_selected(&self.services, service))
            });
            readers.retain(|known, _| {
                self.containers(&workloads)
                    .any(|container| key(container) == *known)
            });

            for container in self
                .containers(&workloads)
                .filter(|container| has_log(container))
            {
                let reader = if let Some(idle) = readers.get_mut(&key(container)) {
                    let reader = idle.take_if(|reader| {
                        container.state == State::Running
                            || reader.container.status != container.status
                    });
                    reader.map(|reader| Reader {
                        container: container.clone(),
                        ..reader
                    })
                } else {
                    readers.insert(key(container), None);
                    Some(Reader {
                        tail,
                        ..self.reader(container, &workloads, after(container))
                    })
                };
                streams.extend(reader.map(|reader| reader.stream(deployed, self)));
            }
            // Containers that start later are shown from their first line.
            tail = ALL_LINES;

            output::flush()?;
            let have_ended = self
                .containers(&workloads)
                .all(|container| container.state.has_ended());
            if have_ended && streams.is_empty() && workloads.iter().all(Workload::is_rolled_out) {
                return Ok(());
            }

            let next_discovery = tokio::time::Instant::now() + DISCOVERY_INTERVAL;
            while let Ok(Some(reader)) =
                tokio::time::timeout_at(next_discovery, streams.next()).await
            {
                readers.insert(key(&reader.container), Some(reader));
            }
            tokio::time::sleep_until(next_discovery).await;
        }
    }
}

/// Reads the log of one container, and can resume it.
struct Reader {
    container: Container,
    prefix: String,
    /// The time of the last printed line.
    after: Option<Timestamp>,
    tail: i64,
    has_failed: bool,
}

impl Reader {
    async fn stream(mut self, deployed: &Deployed, args: &LogsArgs) -> Reader {
        let result = self.copy(deployed, args).await;
        let title = self.container.title();
        if let Err(error) = &result
            && !error.is_not_found()
            && !self.has_failed
        {
            eprintln!("Warning: cannot read the log of {title}: {error}");
        }
        self.has_failed = result.is_err();

        if let State::Exited(code) = self.container.state {
            println!("{title} exited with code {code}");
        }
        self
    }

    async fn copy(&mut self, deployed: &Deployed, args: &LogsArgs) -> Result<(), ClientError> {
        let session = &deployed.session;
        let path = self.container.pod_path("log");
        let mut query = vec![
            ("container", self.container.name.clone()),
            ("follow", args.follows().to_string()),
            ("timestamps", "true".to_owned()),
            (
                coracle_records::compose_control::ALL_RUNS,
                "true".to_owned(),
            ),
        ];
        query.extend((self.tail >= 0).then(|| ("tailLines", self.tail.to_string())));
        query.extend(self.after.map(|time| ("sinceTime", format!("{time:.0}"))));

        let start = self.after;
        let mut lines = Lines::new(
            get(&session.client, &path, &query, "*/*")
                .await?
                .into_body(),
        );
        while let Some(line) = lines.next().await {
            let line = line?;
            let (time, text) = split_timestamp(&line).unzip();
            // `sinceTime` has whole seconds.
            if time.is_some() && time <= start {
                continue;
            }
            self.after = self.after.max(time);
            self.tail = ALL_LINES;
            if args.end.is_some() && time > args.end {
                continue;
            }

            let text = text.filter(|_| !args.timestamps).unwrap_or(&line);
            output::write_bytes(&[self.prefix.as_bytes(), text, b"\n"].concat());
        }
        Ok(())
    }
}

fn split_timestamp(line: &[u8]) -> Option<(Timestamp, &[u8])> {
    let mut parts = line.splitn(2, |byte| *byte == b' ');
    let time = std::str::from_utf8(parts.next()?).ok()?.parse().ok()?;
    Some((time, parts.next().unwrap_or_default()))
}

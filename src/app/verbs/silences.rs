//! `coracle alerts silence`, `silences` and `unsilence`.

use super::setting_changes::SettingChanges;
use super::setting_flags::{Given, merge_list};
use anyhow::{Context, ensure};
use coracle_client::{Client, server_time};
use coracle_diagnosis::cluster::ask;
use coracle_diagnosis::cluster::daily_hours::DailyHours;
use coracle_diagnosis::cluster::silences::{
    DAY_SECONDS, NAME, NAMESPACE, SILENCES_MAX, Silence, days_max, known_code,
};
use coracle_diagnosis::cluster::sites::is_site_code;
use coracle_diagnosis::cluster::stored_silences::{Records, load, update};
use coracle_diagnosis::problem::{ObjectName, Problem};
use coracle_kubectl::connect::Session;
use coracle_kubectl::discovery::Discovery;
use coracle_kubectl::print::document;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::TableArgs;
use coracle_kubectl::resource_args;
use coracle_object::duration::parse_seconds;
use jiff::Timestamp;

/// The longest name of an object.
const NAME_BYTES_MAX: usize = 253;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "An existing silence keeps the settings that you leave out. An empty --during or --reason clears it."
)]
pub struct SilenceArgs {
    /// A problem code, an object, or both, as `coracle status` shows them.
    #[arg(value_name = "CODE|KIND/NAME", required = true, num_args = 1..=2)]
    matcher: Vec<String>,
    /// How long it lasts, such as 30m, 12h or 7d. A new silence needs it.
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    seconds: Option<i64>,
    /// Only in these recurring periods, such as 20:00-07:30, sun or "sat 14:00-20:00". Can be repeated.
    #[arg(long, value_name = "PERIOD", value_delimiter = ',')]
    during: Vec<Given<String>>,
    /// The time zone of those periods, such as Europe/Berlin.
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// A note that `coracle status` shows with the problem.
    #[arg(long)]
    reason: Option<String>,
}

impl SilenceArgs {
    fn merge(
        self,
        matcher: &Matcher,
        old: Option<&Silence>,
        now: i64,
    ) -> Result<Silence, anyhow::Error> {
        let until = match (self.seconds, old) {
            (Some(seconds), _) => {
                let days_max = days_max(matcher.code.as_deref(), matcher.object.as_ref());
                ensure!(
                    (1..=days_max * DAY_SECONDS).contains(&seconds),
                    "a silence lasts from 1s to {days_max}d"
                );
                Timestamp::from_second(now + seconds)?.to_string()
            }
            (None, Some(old)) => old.until.clone(),
            (None, None) => anyhow::bail!("a new silence needs --for"),
        };

        let hours = old.and_then(|old| old.during.clone());
        let (old_periods, old_zone) = hours.map(|hours| (hours.periods, hours.time_zone)).unzip();
        let periods = merge_list(self.during, old_periods.unwrap_or_default());
        let during = if periods.is_empty() {
            ensure!(self.time_zone.is_none(), "--time-zone needs --during");
            None
        } else {
            let time_zone = self
                .time_zone
                .or(old_zone)
                .context("--during needs --time-zone")?;
            Some(DailyHours { periods, time_zone })
        };

        let reason = self.reason.or_else(|| old.map(|old| old.reason.clone()));
        Ok(Silence {
            code: matcher.code.clone(),
            object: matcher.object.clone(),
            until,
            during,
            reason: reason.unwrap_or_default(),
        })
    }
}

fn changes(old: &Silence, new: &Silence) -> SettingChanges {
    let mut changes = SettingChanges::default();
    changes.value("until", Some(&old.until), Some(&new.until));
    changes.value("during", old.during.as_ref(), new.during.as_ref());
    changes.value("reason", Some(&old.reason), Some(&new.reason));
    changes
}

#[derive(Debug, clap::Args)]
pub struct UnsilenceArgs {
    /// The code and the object with which the silence was made.
    #[arg(value_name = "CODE|KIND/NAME", required_unless_present = "all", num_args = 1..=2)]
    matcher: Vec<String>,
    /// End all silences, and remove those that cannot be read.
    #[arg(long, conflicts_with = "matcher")]
    all: bool,
}

pub(super) fn parse_duration(text: &str) -> Result<i64, String> {
    let seconds = match text
        .strip_suffix('d')
        .and_then(|days| days.parse::<u32>().ok())
    {
        Some(days) => i64::from(days) * DAY_SECONDS,
        None => i64::try_from(parse_seconds(text)?).unwrap_or(i64::MAX),
    };
    Ok(seconds)
}

#[derive(Default)]
struct Matcher {
    code: Option<String>,
    object: Option<ObjectName>,
}

impl Matcher {
    async fn parse(session: &Session, words: &[String]) -> Result<Matcher, anyhow::Error> {
        let mut matcher = Matcher::default();
        for word in words {
            let is_first = if word.contains('/') {
                matcher
                    .object
                    .replace(resolve(session, word).await?)
                    .is_none()
            } else {
                let code = known_code(word).with_context(|| {
                    format!("{word:?} is no problem code: `coracle status` shows codes in parentheses, and an object is KIND/NAME")
                })?;
                matcher.code.replace(code.to_owned()).is_none()
            };
            ensure!(is_first, "a silence has at most one code and one object");
        }
        Ok(matcher)
    }

    /// The record's silence, if it has exactly this code and object.
    fn same_in(&self, json: &str, now: i64) -> Option<Silence> {
        let silence = Silence::parse(json, now).ok()?;
        (silence.code == self.code && silence.object == self.object).then_some(silence)
    }

    /// Returns whether there was a silence with exactly this code and object.
    fn remove_from(&self, records: &mut Records, now: i64) -> bool {
        let before = records.len();
        records.retain(|_, json| self.same_in(json, now).is_none());
        records.len() < before
    }
}

async fn resolve(session: &Session, typed: &str) -> Result<ObjectName, anyhow::Error> {
    let discovery = Discovery::load(&session.client).await?;
    let targets = resource_args::parse(&[typed.to_owned()])?;
    let target = resource_args::resolve(&discovery, &targets)?
        .into_iter()
        .next()
        .context("an object is KIND/NAME")?;

    let name = target.name.context("the object's name is missing")?;
    ensure!(
        name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control),
        "{name:?} is not the name of an object"
    );
    let namespace = if target.resource.namespaced {
        session.namespace.as_str()
    } else {
        ""
    };
    Ok(ObjectName::new(&target.resource.kind, namespace, &name))
}

pub async fn add(session: &Session, args: SilenceArgs) -> Result<(), anyhow::Error> {
    let matcher = Matcher::parse(session, &args.matcher).await?;
    let now = server_time::ask(&session.client).await?.as_second();
    let records = load(&session.client, now).await?.data.unwrap_or_default();
    let old = records.values().find_map(|json| matcher.same_in(json, now));
    let silence = args.merge(&matcher, old.as_ref(), now)?;
    silence.check(now)?;

    update(&session.client, now, |records| {
        matcher.remove_from(records, now);
        let mut keys = (1..=SILENCES_MAX).map(|number| number.to_string());
        let free = keys
            .find(|key| !records.contains_key(key))
            .filter(|_| records.len() < SILENCES_MAX);
        let key = free.with_context(|| {
            format!(
                "there are {SILENCES_MAX} silences already: end one with `coracle alerts unsilence`"
            )
        })?;
        records.insert(key, serde_json::to_string(&silence)?);
        Ok(())
    })
    .await?;
    if let Some(old) = &old {
        changes(old, &silence).print();
    }
    println!("Silenced until {}.", describe_time(&silence));
    if !silence.is_within_hours(now) {
        println!("It does not hold at this hour.");
        return Ok(());
    }

    // The status may list the problems of many sites as one.
    let is_summarized = |problem: &Problem| {
        is_site_code(&problem.code)
            && problem.silenced_until.is_some()
            && silence
                .object
                .as_ref()
                .is_some_and(|site| problem.concerns(site))
    };
    match ask(&session.client, false).await {
        Ok(status) => match status
            .problems
            .iter()
            .filter(|problem| silence.matches(problem) || is_summarized(problem))
            .count()
        {
            0 => println!("It matches no problem at the moment."),
            1 => println!("It matches 1 problem."),
            count => println!("It matches {count} problems."),
        },
        Err(error) => eprintln!("warning: cannot tell which problems it matches: {error}"),
    }
    Ok(())
}

pub async fn end(session: &Session, args: UnsilenceArgs) -> Result<(), anyhow::Error> {
    let matcher = Matcher::parse(session, &args.matcher).await?;
    let now = server_time::ask(&session.client).await?.as_second();

    update(&session.client, now, |records| {
        if args.all {
            records.clear();
        } else {
            ensure!(
                matcher.remove_from(records, now),
                "there is no such silence: `coracle alerts silences` lists them"
            );
        }
        Ok(())
    })
    .await?;
    println!(
        "{}",
        if args.all {
            "All silences have ended."
        } else {
            "The silence has ended."
        }
    );
    Ok(())
}

pub async fn list(client: &Client, table: TableArgs) -> Result<(), anyhow::Error> {
    let now = server_time::ask(client).await?.as_second();
    let mut silences = Vec::new();
    for (key, json) in load(client, now).await?.data.unwrap_or_default() {
        match Silence::parse(&json, now) {
            Ok(silence) => silences.push(silence),
            Err(error) => eprintln!(
                "warning: entry {key} of the ConfigMap {NAMESPACE}/{NAME} has no effect: {error}"
            ),
        }
    }

    if table.is_json() {
        print!(
            "{}",
            document::json(&serde_json::json!({"items": silences}))?
        );
    } else if silences.is_empty() {
        eprintln!("Nothing is silenced.");
    } else {
        let head = table.has_headers().then(|| {
            ["CODE", "OBJECT", "UNTIL", "REASON"]
                .map(str::to_owned)
                .to_vec()
        });
        let rows: Vec<_> = head
            .into_iter()
            .chain(silences.into_iter().map(row))
            .collect();
        print!("{}", render(&rows, &mut Vec::new()));
    }
    Ok(())
}

fn describe_time(silence: &Silence) -> String {
    match &silence.during {
        Some(hours) => format!("{}, {hours}", silence.until),
        None => silence.until.clone(),
    }
}

fn row(silence: Silence) -> Vec<String> {
    let time = describe_time(&silence);
    let any = || "any".to_owned();
    vec![
        silence.code.unwrap_or_else(any),
        silence.object.map_or_else(any, |object| object.to_string()),
        time,
        silence.reason,
    ]
}

//! The leader's loop: reads the cluster, carries out the plans, starts jobs and writes the report.
//!
//! Watches only wake it. Each pass reads current objects, so it never orders by an outdated record, and holds no
//! certificate in memory between passes.

use crate::acme::{NextReview, REVIEW_INTERVAL, REVIEW_INTERVAL_MIN};
use crate::gateway_watches::GatewayWatches;
use crate::job::{Context, Job};
use crate::plan::{Cluster, Need};
use crate::record::{self, Record};
use crate::schedule::{self, Wait};
use crate::settings::{self, Issuer};
use crate::target::{self, Target};
use crate::{DUTY, Error, HOUR, store};
use coracle_client::back_off::BackOff;
use coracle_client::informer::{Event, Scope, informer_at};
use coracle_client::{Client, ClientError};
use coracle_ingress_rules::issuance::{Entry, REPORT_KEY, REPORT_NAME, Report, State};
use coracle_object::clock;
use coracle_object::json_fields::text;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, select_all};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// The least pause between passes. It also lets a Secret arrive that is applied right after its Ingress.
const SETTLE: Duration = Duration::from_secs(1);
/// The longest pause. It bounds the effect of a step of the clock.
const PASS_INTERVAL: Duration = Duration::from_mins(10);
const RETRY_MAX: Duration = Duration::from_mins(1);
const CLEAN_UP_INTERVAL: Duration = Duration::from_hours(1);
/// For each issuer. A job holds a TLS connection.
const JOBS_MAX: usize = 4;
/// Each pass reads all records, of about 6 KiB each.
const CERTIFICATES_MAX: usize = 256;
/// Attempts to write one Secret within [`PASS_INTERVAL`]. More mean a fight with another controller.
const WRITES_MAX: u32 = 20;

struct Finished {
    record: String,
    result: Result<Option<NextReview>, Error>,
}

/// When the authority is next asked for its renewal window and its time.
#[derive(Default)]
struct Review {
    /// `None`: at once.
    due: Option<Instant>,
    back_off: BackOff,
}

impl Review {
    fn schedule(&mut self, next: NextReview) {
        let pause = match next {
            NextReview::BackOff => self
                .back_off
                .next_between(REVIEW_INTERVAL_MIN, REVIEW_INTERVAL),
            NextReview::After(pause) => {
                self.back_off.reset();
                pause
            }
        };
        self.due = Some(Instant::now() + pause);
    }
}

struct Writes {
    first: Instant,
    count: u32,
    error: Option<String>,
}

struct Controller<'a> {
    context: &'a Context,
    client: &'a Client,
    jobs: FuturesUnordered<BoxFuture<'a, Finished>>,
    /// This and the next three are by record.
    running: BTreeMap<String, Issuer>,
    reviews: BTreeMap<String, Review>,
    cleaned: BTreeMap<String, Instant>,
    /// Errors that a job could not store in its record.
    unsaved: BTreeMap<String, Unsaved>,
    /// The Secrets that Ingresses and Gateways name.
    targets: BTreeSet<String>,
    writes: BTreeMap<String, Writes>,
    next_pass: Instant,
}

#[derive(Default)]
struct Unsaved {
    error: String,
    back_off: BackOff,
    retry: Option<Instant>,
}

pub async fn run(context: &Context) {
    let client = &context.deps.client;
    let metadata_client = client.clone().with_metadata_only();
    let watch =
        |path: &str| informer_at::<Value>(&metadata_client, path.to_owned(), Scope::default());
    let mut changes = select_all([store::INGRESSES, store::CLASSES].map(watch));
    let mut definitions = watch(DEFINITIONS);
    let mut gateways = GatewayWatches::default();
    let mut secrets = watch("/api/v1/secrets");

    let mut back_off = BackOff::default();
    let mut controller = Controller {
        context,
        client,
        jobs: FuturesUnordered::new(),
        running: BTreeMap::new(),
        reviews: BTreeMap::new(),
        cleaned: BTreeMap::new(),
        unsaved: BTreeMap::new(),
        targets: BTreeSet::new(),
        writes: BTreeMap::new(),
        next_pass: Instant::now(),
    };
    DUTY.begin();
    loop {
        tokio::select! {
            Some(_) = changes.next() => controller.wake_in(SETTLE),
            Some(event) = definitions.next() => {
                gateways.follow(&metadata_client, event);
                controller.wake_in(SETTLE);
            }
            () = gateways.changed() => controller.wake_in(SETTLE),
            Some(event) = secrets.next() => controller.secret_changed(&event),
            Some(finished) = controller.jobs.next() => controller.finish(finished),
            () = tokio::time::sleep_until(controller.next_pass) => {
                controller.next_pass = Instant::now() + PASS_INTERVAL;
                let result = Box::pin(controller.pass()).await;
                DUTY.record(&result);
                DUTY.due_in(PASS_INTERVAL);
                match result {
                    Ok(()) => back_off.reset(),
                    Err(_) => controller.wake_in(back_off.next_between(SETTLE, RETRY_MAX)),
                }
            }
        }
    }
}

fn id(object: &Value, name_pointer: &str) -> String {
    format!(
        "{}/{}",
        text(object, "/metadata/namespace"),
        text(object, name_pointer)
    )
}

/// The Secrets of cert-manager's Certificates, or `None` if it is not installed.
async fn cert_manager_secrets(client: &Client) -> Result<Option<BTreeSet<String>>, ClientError> {
    let metadata_client = client.clone().with_metadata_only();
    if store::get(
        &metadata_client,
        DEFINITIONS,
        "certificates.cert-manager.io",
    )
    .await?
    .is_null()
    {
        return Ok(None);
    }
    let certificates =
        match store::list(client, "/apis/cert-manager.io/v1/certificates", None).await {
            Err(error) if error.is_not_found() => Vec::new(),
            listed => listed?,
        };
    Ok(Some(
        certificates
            .iter()
            .map(|certificate| id(certificate, "/spec/secretName"))
            .collect(),
    ))
}

async fn read_cluster(context: &Context) -> Result<Cluster<'_>, ClientError> {
    let client = &context.deps.client;
    let stored = store::list(client, store::OWN_SECRETS, Some(record::LABEL)).await?;
    let records = stored
        .into_iter()
        .map(|secret| {
            (
                text(&secret, "/metadata/name").to_owned(),
                Record::read(&secret),
            )
        })
        .collect();
    Ok(Cluster {
        settings: &context.settings,
        records,
        cert_manager: cert_manager_secrets(client).await?,
        now: clock::now().as_second(),
        authority_now: context.clock.now(),
        is_clock_confirmed: context.clock.is_confirmed(),
    })
}

async fn write_report(client: &Client, mut report: Report, now: i64) -> Result<(), Error> {
    let stored = store::report(client).await?;
    for (id, entry) in &mut report.secrets {
        let earlier = stored.as_ref().and_then(|stored| stored.secrets.get(id));
        entry.since = earlier
            .filter(|earlier| earlier.state == entry.state)
            .map_or(now, |earlier| earlier.since);
    }

    if stored.as_ref() != Some(&report) {
        let data = json!({REPORT_KEY: serde_json::to_string(&report)?});
        store::set_keys(client, store::OWN_CONFIG_MAPS, REPORT_NAME, data).await?;
    }
    Ok(())
}

fn mark_failed(entry: &mut Entry, reason: String, advice: &str) {
    entry.state = State::Failed;
    entry.next_attempt = None;
    entry.reason = reason;
    advice.clone_into(&mut entry.advice);
}

impl Controller<'_> {
    fn wake_in(&mut self, delay: Duration) {
        self.next_pass = self
            .next_pass
            .min(Instant::now() + delay.clamp(SETTLE, PASS_INTERVAL));
    }

    fn secret_changed(&mut self, event: &Event<Value>) {
        let is_relevant = match event {
            Event::Restarted(_) => true,
            Event::Applied(secret) | Event::Deleted(secret) => {
                let name = text(secret, "/metadata/name");
                let is_own = name.starts_with(settings::SECRET) && !self.running.contains_key(name);
                is_own || self.targets.contains(&id(secret, "/metadata/name"))
            }
        };
        if is_relevant {
            self.wake_in(SETTLE);
        }
    }

    fn finish(&mut self, Finished { record, result }: Finished) {
        self.running.remove(&record);
        self.wake_in(SETTLE);
        if let Ok(Some(next)) = &result {
            self.reviews
                .entry(record.clone())
                .or_default()
                .schedule(*next);
        }

        match result {
            // After a conflict the next pass reads the record again.
            Err(error) if !matches!(&error, Error::Api(cause) if cause.reason() == Some("Conflict")) =>
            {
                let unsaved = self.unsaved.entry(record).or_default();
                unsaved.error = format!("cannot store the order in kube-system: {error}");
                unsaved.retry =
                    Some(Instant::now() + unsaved.back_off.next_between(SETTLE, PASS_INTERVAL));
            }
            _ => drop(self.unsaved.remove(&record)),
        }
    }

    async fn pass(&mut self) -> Result<(), Error> {
        let all_wanted = store::wanted_secrets(self.client, &self.context.settings).await?;
        let cluster = read_cluster(self.context).await?;
        self.targets = all_wanted.keys().cloned().collect();
        self.writes
            .retain(|_, writes| writes.first.elapsed() < PASS_INTERVAL);
        self.cleaned
            .retain(|_, time| time.elapsed() < CLEAN_UP_INTERVAL);

        let mut needs = BTreeMap::new();
        let mut report = Report {
            clock_skew_hours: (cluster.now - cluster.authority_now + HOUR / 2).div_euclid(HOUR),
            ..Report::default()
        };
        for (id, wanted) in &all_wanted {
            let secret = store::get(self.client, &target::collection(id), target::name(id)).await?;
            let mut plan = cluster.plan(id, wanted, &Target::new(id, &secret));

            if cluster.records.len() >= CERTIFICATES_MAX
                && plan
                    .needs
                    .pop_if(|need| need.record.version.is_empty())
                    .is_some()
            {
                let reason =
                    format!("the cluster has reached its limit of {CERTIFICATES_MAX} certificates");
                mark_failed(
                    &mut plan.entry,
                    reason,
                    "let hosts share a certificate, or use a wildcard",
                );
            }
            if let Some(unsaved) = self
                .unsaved
                .get(&plan.entry.record)
                .filter(|_| plan.entry.state != State::Ready)
            {
                mark_failed(
                    &mut plan.entry,
                    unsaved.error.clone(),
                    "remove what refuses the write",
                );
            }
            if let Some(fields) = &plan.write {
                self.write_secret(id, fields, &mut plan.entry).await;
            }

            needs.extend(
                plan.needs
                    .into_iter()
                    .map(|need| (need.record.name(), need)),
            );
            report.secrets.insert(id.clone(), plan.entry);
        }

        self.unsaved.retain(|name, _| needs.contains_key(name));
        self.reviews.retain(|name, _| needs.contains_key(name));
        let unused: Vec<_> = cluster
            .records
            .iter()
            .filter(|(name, _)| !needs.contains_key(*name))
            .collect();

        // Names that keep failing go last.
        let mut needs: Vec<Need> = needs.into_values().collect();
        needs.sort_by_key(|need| need.record.failure.as_ref().map(|failure| failure.time));
        for need in needs {
            self.serve(need, cluster.authority_now);
        }
        for (name, record) in unused {
            self.retire(name, record, &cluster).await?;
        }
        write_report(self.client, report, cluster.now).await
    }

    async fn write_secret(&mut self, id: &str, fields: &Value, entry: &mut Entry) {
        let writes = self.writes.entry(id.to_owned()).or_insert_with(|| Writes {
            first: Instant::now(),
            count: 0,
            error: None,
        });
        if writes.count < WRITES_MAX {
            writes.count += 1;
            writes.error = None;
            match store::write_if_unchanged(self.client, &target::collection(id), fields).await {
                Err(error) if !error.is_conflict() => writes.error = Some(error.to_string()),
                // No event follows if the API has delayed the write.
                Err(_) => return self.wake_in(RETRY_MAX),
                Ok(_) => return,
            }
        }

        let cause = writes
            .error
            .as_deref()
            .unwrap_or("something keeps deleting or changing it");
        mark_failed(
            entry,
            format!("cannot write the Secret: {cause}"),
            "remove what refuses or undoes the write",
        );
        self.wake_in(RETRY_MAX);
    }

    fn serve(&mut self, need: Need, authority_now: i64) {
        if let Some(delay) = need.fallback_delay {
            self.wake_in(Duration::from_secs(delay.unsigned_abs()));
        }

        let name = need.record.name();
        let retry = self.unsaved.get(&name).and_then(|unsaved| unsaved.retry);
        if let Some(left) = retry.and_then(|retry| retry.checked_duration_since(Instant::now())) {
            return self.wake_in(left);
        }
        if need.delay <= 0 {
            return self.start(Job::Issue { limit: need.limit }, need.issuer, need.record);
        }

        self.wake_in(Duration::from_secs(need.delay.unsigned_abs()));

        // No pause is longer than a week. Otherwise the cluster's clock is behind, which a review finds out.
        let is_paused = need.limit.is_some_and(|limit| {
            limit.wait == Wait::RetryAfter
                && (1..=schedule::WEEK).contains(&(limit.time - authority_now))
        });
        if need.record.order.is_none()
            && need.record.has_challenges()
            && !self.cleaned.contains_key(&name)
        {
            self.start(Job::CleanUp, need.issuer, need.record);
        } else if need.issuer == Issuer::Acme && !is_paused {
            let due = self.reviews.get(&name).and_then(|review| review.due);
            match due.and_then(|due| due.checked_duration_since(Instant::now())) {
                Some(left) => self.wake_in(left),
                None => self.start(Job::Review, need.issuer, need.record),
            }
        }
    }

    async fn retire(
        &mut self,
        name: &str,
        record: &Record,
        cluster: &Cluster<'_>,
    ) -> Result<(), ClientError> {
        if self.running.contains_key(name) {
            return Ok(());
        }
        if record.has_challenges() && !self.cleaned.contains_key(name) {
            self.start(Job::CleanUp, Issuer::Acme, record.clone());
            return Ok(());
        }

        let has_room = cluster.records.len() < CERTIFICATES_MAX / 2;
        if cluster.may_forget(record, has_room) {
            store::delete(self.client, store::OWN_SECRETS, name).await?;
        }
        Ok(())
    }

    /// Does nothing if there is no room. The end of a job causes another pass.
    fn start(&mut self, job: Job, issuer: Issuer, record: Record) {
        let name = record.name();
        if self.running.contains_key(&name)
            || self
                .running
                .values()
                .filter(|other| **other == issuer)
                .count()
                >= JOBS_MAX
        {
            return;
        }

        self.running.insert(name.clone(), issuer);
        if matches!(job, Job::CleanUp) {
            self.cleaned.insert(name.clone(), Instant::now());
        } else {
            self.cleaned.remove(&name);
        }

        let context = self.context;
        self.jobs.push(Box::pin(async move {
            Finished {
                record: name,
                result: context.run(job, issuer, record).await,
            }
        }));
    }
}

//! Decides what happens with one Secret: which certificates it needs, which it gets, and what is reported. Pure.

use crate::record::{Record, Records};
use crate::schedule::{self, Attempt, Wait};
use crate::settings::{Issuer, Settings};
use crate::target::{Owner, Target};
use crate::wanted::{self, ANNOTATION, NAMES_MAX, Wanted};
use coracle_ingress_rules::issuance::{Entry, State};
use coracle_ingress_rules::tls_secret::covers;
use serde_json::Value;
use std::collections::BTreeSet;

/// Orders for one Secret, each without the names that failed in the one before. An order finds all names that
/// fail in the same step, and each needs a record.
const FALLBACKS_MAX: usize = 8;
/// So many failures that are no refusals still count as progress.
const TOLERATED_FAILURES: u32 = 1;

pub struct Cluster<'a> {
    pub settings: &'a Settings,
    pub records: Records,
    /// If cert-manager is installed: the Secrets of its Certificates.
    pub cert_manager: Option<BTreeSet<String>>,
    pub now: i64,
    /// By the ACME authority's clock.
    pub authority_now: i64,
    /// The authority has told its time. Until then, `authority_now` is the cluster's.
    pub is_clock_confirmed: bool,
}

/// A certificate that must be issued or kept renewed.
pub struct Need {
    pub issuer: Issuer,
    pub record: Record,
    pub limit: Option<Attempt>,
    pub attempt: Attempt,
    /// Seconds until the attempt; none or fewer if it is due.
    pub delay: i64,
    /// Seconds until a certificate without the failing names is ordered, if this one still lasts.
    pub fallback_delay: Option<i64>,
}

#[derive(Default)]
pub struct Plan {
    pub needs: Vec<Need>,
    /// The Secret's new fields.
    pub write: Option<Value>,
    pub entry: Entry,
}

/// From this time on, a certificate with fewer names is better: three days before the end of 90.
fn last_days(start: i64, end: i64) -> i64 {
    end - (end - start) / 30
}

impl Cluster<'_> {
    pub fn plan(&self, id: &str, wanted: &Wanted, target: &Target) -> Plan {
        let mut plan = Plan::default();
        plan.entry.hosts = wanted.hosts.iter().take(NAMES_MAX).cloned().collect();
        plan.entry.expires = target.leaf.as_ref().map(|leaf| leaf.not_after);
        if self.is_left_alone(id, wanted, target, &mut plan.entry) {
            return plan;
        }

        let request = wanted::request(&wanted.hosts, self.settings);
        let now = self.now_at(request.issuer);
        plan.needs = self.needs(request.issuer, request.names);

        let best = plan
            .needs
            .iter()
            .rev()
            .find_map(|need| Some((&need.record.names, need.record.certificate.as_ref()?)));
        if let Some((names, certificate)) = best
            && !target.has(certificate)
            && target.leaf.as_ref().is_none_or(|leaf| {
                // An authority has signed the Secret's certificate at its true time, even if our clock is behind.
                let earliest = match request.issuer {
                    Issuer::Acme if !self.is_clock_confirmed => now.max(leaf.not_before),
                    _ => now,
                };
                certificate.not_after > earliest && !loses_host(wanted, target, names, now)
            })
        {
            plan.write = Some(target.filled(id, certificate));
            plan.entry.expires = Some(certificate.not_after);
        }

        if let Some(need) = plan.needs.first() {
            self.describe(need, &mut plan.entry);
        }
        if let Some(omission) = request
            .omission
            .filter(|_| plan.entry.state != State::Failed)
        {
            plan.entry.state = State::Failed;
            plan.entry.next_attempt = None;
            plan.entry.reason = omission.to_string();
            omission.advice().clone_into(&mut plan.entry.advice);
        }
        plan
    }

    /// An unused record stays while its history counts or its certificate lasts, because its Ingress may come back.
    pub fn may_forget(&self, record: &Record, has_room: bool) -> bool {
        // Our clock may have jumped, and an ACME certificate is not replaced for free.
        let is_in_doubt = record.is_acme() && !self.is_clock_confirmed;
        let lasts = record
            .certificate
            .as_ref()
            .is_some_and(|certificate| is_in_doubt || certificate.not_after > self.authority_now);
        schedule::is_history_over(record, self.authority_now) && !(lasts && has_room)
    }

    fn now_at(&self, issuer: Issuer) -> i64 {
        match issuer {
            Issuer::Acme => self.authority_now,
            Issuer::Local => self.now,
        }
    }

    /// Says why in `entry`.
    fn is_left_alone(&self, id: &str, wanted: &Wanted, target: &Target, entry: &mut Entry) -> bool {
        let is_claimed = !wanted.is_demanded
            && self
                .cert_manager
                .as_ref()
                .is_some_and(|secrets| wanted.asks_cert_manager || secrets.contains(id));
        let adopt = || match id.split_once('/') {
            Some((namespace, name)) if target.is_unchangeable => format!(
                "let Coracle make a new Secret, because this one is immutable or of another type: `coracle -n {namespace} delete secret {name}`"
            ),
            _ => format!("hand the Secret over to Coracle with `coracle tls adopt {id}`"),
        };

        entry.state = State::Foreign;
        match target.owner {
            _ if wanted.is_declined => {
                entry.reason = format!(
                    "an Ingress or Gateway turns issuing off with the annotation {ANNOTATION}"
                );
                entry.advice = "remove the annotation".into();
            }
            Owner::Nobody if is_claimed => {
                entry.reason =
                    "cert-manager's definitions are installed, so the Secret is left to it".into();
                entry.advice = format!(
                    "let Coracle issue it: annotate the Ingress or Gateway with {ANNOTATION}=true"
                );
            }
            Owner::Nobody | Owner::Coracle => return false,
            Owner::CertManager if self.cert_manager.is_none() => {
                entry.state = State::Orphaned;
                entry.reason = "the Secret comes from cert-manager, which is not installed".into();
                entry.advice = adopt();
            }
            Owner::CertManager | Owner::Other => {
                entry.reason =
                    "somebody else has written the Secret, so Coracle does not renew it".into();
                entry.advice = adopt();
            }
        }
        true
    }

    /// The certificate for all `names`. While that cannot be had, also one without the names that fail.
    fn needs(&self, issuer: Issuer, mut names: Vec<String>) -> Vec<Need> {
        let authority = self.settings.authority(issuer);
        let now = self.now_at(issuer);

        let mut needs = Vec::new();
        while !names.is_empty() && needs.len() < FALLBACKS_MAX {
            let stored = self.records.get(&Record::name_for(authority, &names));
            let record = Record {
                authority: authority.to_owned(),
                names: names.clone(),
                ..stored.cloned().unwrap_or_default()
            };

            // A name may have used up its validations in other orders.
            names.retain(|name| {
                let opens = schedule::validation_opens(name, authority, &self.records);
                !record.bad_names.contains(name) && opens.is_none_or(|time| time <= now)
            });
            let has_bad_names = names.len() < record.names.len();
            let fallback_delay = record
                .certificate
                .as_ref()
                .map(|certificate| last_days(certificate.obtained, certificate.not_after) - now)
                .filter(|delay| has_bad_names && *delay > 0);
            if !has_bad_names || fallback_delay.is_some() {
                names.clear();
            }

            let limit = schedule::rate_limit(&record, &self.records);
            let attempt =
                schedule::next_attempt(&record, issuer, limit, &self.settings.version, now);
            needs.push(Need {
                issuer,
                record,
                limit,
                attempt,
                delay: attempt.time - now,
                fallback_delay,
            });
        }
        needs
    }

    fn describe(&self, need: &Need, entry: &mut Entry) {
        let record = &need.record;
        let is_waiting = need.delay > 0;
        need.issuer.name().clone_into(&mut entry.issuer);
        entry.record = record.name();
        entry.next_attempt = is_waiting.then_some(need.attempt.time);
        if is_waiting && need.attempt.wait == Wait::Renewal {
            entry.state = State::Ready;
            if self.settings.acme.is_some()
                && let Some(distrust) = record
                    .names
                    .iter()
                    .find_map(|name| self.settings.distrust(name))
            {
                entry.reason = distrust.to_string();
                distrust.advice().clone_into(&mut entry.advice);
            }
            return;
        }

        entry.state = State::Ordering;
        if let Some(failure) = record
            .failure
            .as_ref()
            .filter(|failure| is_waiting || failure.settings_version == self.settings.version)
        {
            entry.reason.clone_from(&failure.reason);
            entry.advice.clone_from(&failure.advice);
            if failure.refusals > 0 || failure.count > TOLERATED_FAILURES {
                entry.state = State::Failed;
            }
        }

        if let Some(limit) = need.attempt.wait.limit().filter(|_| is_waiting) {
            entry.state = State::Failed;
            if entry.reason.is_empty() {
                entry.reason = limit.into();
                entry.advice = "wait for the next attempt".into();
            } else {
                entry.reason = format!("{}; {limit}", entry.reason);
            }
        }
    }
}

/// Whether the Secret still serves a wanted host that `names` lack.
fn loses_host(wanted: &Wanted, target: &Target, names: &[String], now: i64) -> bool {
    let serves = |names: &[String], host: &str| names.iter().any(|name| covers(name, host));
    target.leaf.as_ref().is_some_and(|leaf| {
        now < last_days(leaf.not_before, leaf.not_after)
            && wanted
                .hosts
                .iter()
                .any(|host| serves(&leaf.names, host) && !serves(names, host))
    })
}

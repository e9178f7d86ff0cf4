//! Previews, stores, shows and cancels one user's operations, on any server.

use crate::record::{Record, Request, generation_id};
use crate::rights::Rights;
use crate::task::{self, Task};
use crate::{Clients, Error};
use coracle_api::User;
use coracle_client::Client;
use coracle_orders::application::Verb;
use coracle_orders::plan::{Header, Plan};
use coracle_orders::{Operation, Order, Preview, State, Submission};
use std::collections::BTreeMap;

/// Each holds its task in the leader's memory, and polls the API.
const OPEN_MAX: usize = 64;
const OPEN_PER_USER_MAX: usize = 32;
/// The records whose clients have gone. One user's do not displace another's.
const ENDED_PER_USER_MAX: usize = 32;
const ENDED_MAX: usize = 256;
/// An ended record stays at least this long, for a client that comes back from an outage.
const KEPT_SECONDS: i64 = 600;

pub struct Orders<'a> {
    /// For the records.
    own: &'a Client,
    user: &'a User,
    client: Client,
    rights: Rights<'a>,
}

impl<'a> Orders<'a> {
    pub fn of(clients: &'a Clients, user: &'a User) -> Orders<'a> {
        Orders {
            own: &clients.own,
            user,
            client: (clients.of_user)(user.clone()),
            rights: Rights::of(&clients.own, user),
        }
    }

    async fn plan(&mut self, order: &Order) -> Result<Plan<Task>, Error> {
        let plan = task::plan(&self.client, order).await?;
        self.rights.require(&plan.header.rights).await?;
        Ok(plan)
    }

    /// A damaged record never runs, and `status` reports it.
    async fn records(&self) -> Result<Vec<Record>, Error> {
        Ok(Record::list(self.own)
            .await?
            .into_iter()
            .flatten()
            .collect())
    }

    pub async fn preview(&mut self, order: &Order) -> Result<Preview, Error> {
        let mut plan = self.plan(order).await?;
        let records = self.records().await?;
        for earlier in self.replaced_by(&plan.header, &records).await? {
            let title = &earlier.request.header.title;
            let note = format!("This cancels the {title}, which has not ended.");
            plan.preview.notes.push(note);
        }
        Ok(plan.preview)
    }

    /// The verbs that would do something to the application, or to this workload of it.
    pub async fn verbs(&mut self, namespace: &str, name: Option<&str>) -> Result<Vec<Verb>, Error> {
        // A page asks often, also without a quorum.
        let client = self.client.clone().with_cached_reads();
        let offers = coracle_applications::offers(&client, namespace, name).await;
        let mut verbs = Vec::new();
        for (verb, rights) in offers.map_err(task::refusal)? {
            verbs.extend(self.rights.has_all(&rights).await?.then_some(verb));
        }
        Ok(verbs)
    }

    pub async fn submit(&mut self, submission: &Submission) -> Result<Operation, Error> {
        let plan = self.plan(&submission.order).await?;
        let mut warnings = plan.preview.warnings.iter();
        if let Some(unseen) = warnings.find(|warning| !submission.accepted.contains(*warning)) {
            let refusal = format!("{unseen} Nobody has accepted that, so nothing was changed.");
            return Err(Error::Refused(refusal));
        }

        let records = self.records().await?;
        let replaced = self.replaced_by(&plan.header, &records).await?;
        // Whatever fills the limit can still be stopped.
        if replaced.is_empty() {
            check_limits(&records, self.user)?;
        }
        let now = coracle_object::clock::now().as_second();
        for record in outdated(&plan.header, &records, now) {
            record.delete(self.own).await?;
        }

        let reason = format!("the {} has replaced it", plan.header.title);
        for record in &replaced {
            record.cancel(self.own, &reason).await?;
        }
        let request = Request {
            header: plan.header,
            user: self.user.clone(),
            ordered: now,
            generation: generation_id(self.own).await?,
            replaces: replaced.iter().map(|record| record.id.clone()).collect(),
        };
        Ok(Record::create(self.own, &request, &plan.task)
            .await?
            .operation())
    }

    /// The open operations that this one cancels.
    async fn replaced_by<'r>(
        &mut self,
        header: &Header,
        records: &'r [Record],
    ) -> Result<Vec<&'r Record>, Error> {
        let mut replaced = Vec::new();
        for record in records {
            let earlier = &record.request.header;
            if !record.conflicts_with(header) {
                continue;
            }

            if !self.may_see(record).await? {
                let refusal = format!("another user's {} has not ended", earlier.title);
                return Err(Error::Refused(refusal));
            }
            if earlier.is_exclusive {
                return Err(Error::Refused(record.operation().refusal()));
            }
            replaced.push(record);
        }
        Ok(replaced)
    }

    async fn may_see(&mut self, record: &Record) -> Result<bool, Error> {
        let Request { user, header, .. } = &record.request;
        Ok((&user.name, &user.uid) == (&self.user.name, &self.user.uid)
            || self.rights.has_all(&header.rights).await?)
    }

    pub async fn list(&mut self) -> Result<Vec<Operation>, Error> {
        let mut operations = Vec::new();
        for record in self.records().await? {
            operations.extend(self.may_see(&record).await?.then(|| record.operation()));
        }
        Ok(operations)
    }

    async fn find(&mut self, id: &str) -> Result<Record, Error> {
        match Record::find(self.own, id).await? {
            Some(record) if self.may_see(&record).await? => Ok(record),
            _ => Err(Error::Unknown(id.to_owned())),
        }
    }

    pub async fn get(&mut self, id: &str) -> Result<Operation, Error> {
        Ok(self.find(id).await?.operation())
    }

    /// Cancels an open operation, and forgets one that has ended.
    pub async fn end(&mut self, id: &str) -> Result<Operation, Error> {
        let record = self.find(id).await?;
        let mut operation = record.operation();
        if record.has_ended() {
            record.delete(self.own).await?;
            return Ok(operation);
        }

        // This needs no leader that knows operations.
        if record.status.state == State::Waiting {
            match record.delete(self.own).await {
                Err(error) if error.is_conflict() => {}
                deleted => {
                    operation.state = State::Cancelled;
                    return Ok(deleted.map(|()| operation)?);
                }
            }
        }
        let reason = format!("{} has cancelled it", self.user.name);
        record.cancel(self.own, &reason).await?;
        operation.state = State::Cancelling;
        Ok(operation)
    }
}

fn check_limits(records: &[Record], user: &User) -> Result<(), Error> {
    let open = || records.iter().filter(|record| !record.has_ended());
    let own = open().filter(|record| record.request.user.name == user.name);
    if open().count() < OPEN_MAX && own.count() < OPEN_PER_USER_MAX {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "a user can have {OPEN_PER_USER_MAX} open operations, and the cluster {OPEN_MAX}: see `coracle operation ls`"
    )))
}

/// The ended records that a new order makes obsolete, and those beyond the limit.
fn outdated<'r>(header: &Header, records: &'r [Record], now: i64) -> Vec<&'r Record> {
    let mut ended: Vec<&Record> = records
        .iter()
        .rev()
        .filter(|record| record.has_ended())
        .collect();
    // Failures are kept first, and then the newest.
    ended.sort_by_key(|record| record.status.state != State::Failed);

    let mut kept: BTreeMap<&str, usize> = BTreeMap::new();
    ended.retain(|record| {
        let age = now - record.status.ended.unwrap_or_default();
        let is_obsolete = record.status.state != State::Failed || record.overlaps(header);
        let is_full = kept.values().sum::<usize>() >= ENDED_MAX;
        let own = kept.entry(&record.request.user.name).or_default();

        let is_outdated =
            is_full || *own >= ENDED_PER_USER_MAX || is_obsolete && age >= KEPT_SECONDS;
        *own += usize::from(!is_outdated);
        is_outdated
    });
    ended
}

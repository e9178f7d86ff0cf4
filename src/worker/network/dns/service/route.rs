//! Finds out who answers a question: the cluster, a rule of the LAN, or a resolver.

use super::Server;
use crate::dns::answer::{Lookup, RECORDS_MAX, TTL_S, answer, compose};
use crate::dns::cache::{CachedAnswer, Key};
use crate::dns::forward::Forwarder;
use crate::dns::reply::Reply;
use crate::dns::{names, reverse};
use coracle_dns_rules::{Action, Question, QuestionType};
use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::PTR;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

#[derive(Debug)]
pub enum Route {
    Reply(Reply),
    /// The records of `target` have to follow this record.
    Alias {
        record: Box<Record>,
        target: Name,
    },
    Forward(Forwarding),
    /// The rules are still being read.
    Wait,
}

/// Who answers a client's questions for names outside the cluster.
#[derive(Debug, Clone)]
pub enum Outside {
    /// The rules of the LAN, and the node's resolvers.
    Node,
    /// The resolvers that a Compose service has named.
    Own(Arc<Forwarder>),
    Nobody,
}

#[derive(Debug)]
pub struct Forwarding {
    pub forwarder: Arc<Forwarder>,
    /// The question for the resolver, if a rule has changed it.
    pub rewritten: Option<Query>,
    cache_seconds: u32,
}

impl Forwarding {
    pub fn cached(&self, key: &Key) -> Option<CachedAnswer> {
        self.forwarder
            .cached(key)
            .filter(|found| found.age_s < self.cache_seconds)
    }
}

impl Server {
    /// `None`: the client is no Compose service, or the usual rules apply.
    pub(super) fn route_for_service(&self, question: &Query, client: IpAddr) -> Option<Route> {
        let (IpAddr::V4(client), QuestionType::Ipv4 | QuestionType::Ipv6) =
            (client, type_of(question))
        else {
            return None;
        };
        let asker = self.leases.as_ref()?.lock().asker(client)?;
        let name = question.name().to_ascii().to_ascii_lowercase();
        let addresses =
            compose::addresses(name.trim_end_matches('.'), &asker, &self.catalog.view())?;
        if addresses.is_empty() {
            return Some(Route::Reply(Reply::code(ResponseCode::NXDomain)));
        }

        let mut reply = fixed_reply(question, addresses.into_iter().map(RData::from), TTL_S);
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % reply.answers.len().max(1);
        reply.answers.rotate_left(first);
        Some(Route::Reply(reply))
    }

    pub(super) fn outside_for(&self, client: Option<IpAddr>) -> Outside {
        let (Some(IpAddr::V4(client)), Some(leases)) = (client, &self.leases) else {
            return Outside::Node;
        };
        let leases = leases.lock();
        if leases.has_own_resolvers(client) {
            return leases
                .forwarder(client)
                .map_or(Outside::Nobody, Outside::Own);
        }
        match leases.asker(client) {
            Some(asker) if compose::is_internal(&asker, &self.catalog.view()) => Outside::Nobody,
            _ => Outside::Node,
        }
    }

    /// `None`: the question fails.
    pub(super) fn route(&self, question: &Query, outside: &Outside) -> Option<Route> {
        let forwarder = match outside {
            Outside::Node => return self.route_by_rules(question),
            Outside::Own(forwarder) => Some(forwarder.clone()),
            Outside::Nobody => None,
        };
        route_of(self.cluster_lookup(question)?).or_else(|| {
            Some(Route::Forward(Forwarding {
                forwarder: forwarder?,
                rewritten: None,
                cache_seconds: 0,
            }))
        })
    }

    fn route_by_rules(&self, question: &Query) -> Option<Route> {
        let domains = self.lan.domains.borrow().clone();
        let rules_come_first =
            domains.rules.may_change_cluster_names() && names::parse(question.name()).is_some();
        if !rules_come_first && let Some(route) = route_of(self.cluster_lookup(question)?) {
            return Some(route);
        }
        if domains.is_loading {
            return Some(Route::Wait);
        }

        let nodes = self.lan.nodes.borrow().clone();
        let mut name = question.name().to_ascii();
        name.make_ascii_lowercase();
        let kind = type_of(question);
        let decision = domains.rules.decide(Question { name: &name, kind }, &nodes);
        let rewritten = decision.rewritten.map(Name::from_ascii).transpose().ok()?;
        let rewritten = rewritten.map(|name| Query::query(name, question.query_type()));

        match decision.action {
            Action::Fail => None,
            Action::NoSuchName => Some(Route::Reply(Reply::code(ResponseCode::NXDomain))),
            Action::Addresses { addresses, ttl } => {
                let data = addresses.iter().copied().map(RData::from);
                let mut reply = fixed_reply(question, data, ttl);
                let first = self.turn.load(Ordering::Relaxed) % reply.answers.len().max(1);
                reply.answers.rotate_left(first);
                Some(Route::Reply(reply))
            }
            Action::Names { names, ttl } => {
                let names = names.iter().filter_map(|name| Name::from_ascii(name).ok());
                let data = names.map(|name| RData::PTR(PTR(name)));
                Some(Route::Reply(fixed_reply(question, data, ttl)))
            }
            Action::Cluster => {
                let asked = rewritten.as_ref().unwrap_or(question);
                let mut lookup = self.cluster_lookup(asked)?;
                match &mut lookup {
                    Lookup::Reply(reply) => reply.rename(asked.name(), question.name()),
                    Lookup::Alias { record, .. } => record.name.clone_from(question.name()),
                    Lookup::Outside => {}
                }
                route_of(lookup)
            }
            Action::Forward {
                upstream,
                cache_seconds,
            } => {
                let forwarder = match upstream {
                    Some(upstream) => domains.forwarders.get(upstream)?.clone(),
                    None => self.forwarder.clone(),
                };
                Some(Route::Forward(Forwarding {
                    forwarder,
                    rewritten,
                    cache_seconds,
                }))
            }
        }
    }

    /// `None`: the Services have not been listed yet.
    fn cluster_lookup(&self, question: &Query) -> Option<Lookup> {
        let view = self.catalog.view();
        let rotation = self.turn.fetch_add(1, Ordering::Relaxed);
        let lookup = answer(question, &view, &self.zone, rotation).ok()?;
        let is_certain = view.is_complete() || lookup == Lookup::Outside;
        is_certain.then_some(lookup)
    }
}

/// `None`: the name is outside the cluster.
fn route_of(lookup: Lookup) -> Option<Route> {
    match lookup {
        Lookup::Reply(reply) => Some(Route::Reply(reply)),
        Lookup::Alias { record, target } => Some(Route::Alias { record, target }),
        Lookup::Outside => None,
    }
}

fn type_of(question: &Query) -> QuestionType {
    match question.query_type() {
        RecordType::A => QuestionType::Ipv4,
        RecordType::AAAA => QuestionType::Ipv6,
        RecordType::PTR => {
            reverse::address(question.name()).map_or(QuestionType::Other, QuestionType::Reverse)
        }
        _ => QuestionType::Other,
    }
}

fn fixed_reply(question: &Query, data: impl Iterator<Item = RData>, ttl: u32) -> Reply {
    let mut reply = Reply::code(ResponseCode::NoError);
    reply.answers = data
        .filter(|data| [data.record_type(), RecordType::ANY].contains(&question.query_type()))
        .map(|data| Record::from_rdata(question.name().clone(), ttl, data))
        .take(RECORDS_MAX)
        .collect();
    reply
}

//! Answers questions: at once if the answer is known, or else through resolvers.

mod route;

use super::answer::Zone;
use super::cache::{CachedAnswer, Key};
use super::forward::Forwarder;
use super::lan::LanNames;
use super::query_limit::QueryLimit;
use super::reply::{Reply, failure};
use super::request::{Rejection, Request};
use crate::catalog::Catalog;
use crate::lease::Leases;
use hickory_proto::op::{Message, Query};
use parking_lot::Mutex;
use route::{Outside, Route};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

/// An `ExternalName` may point to another one. Longer chains are treated as loops.
const ALIASES_MAX: usize = 8;

/// How the question arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

impl Transport {
    fn bytes_max(self, request: &Request) -> u16 {
        match self {
            Transport::Udp => request.udp_bytes_max(),
            Transport::Tcp => u16::MAX,
        }
    }
}

/// The result that is available without waiting.
#[derive(Debug)]
pub enum Step {
    Answer(Vec<u8>),
    /// Do not answer.
    Ignore,
    /// Await [`Server::resolve`] for the answer.
    Resolve(Box<Pending>),
}

/// A question that cannot be answered at once.
#[derive(Debug)]
pub struct Pending {
    request: Request,
    transport: Transport,
    route: Route,
    outside: Outside,
}

/// Answers questions about names inside and outside the cluster.
#[derive(Debug)]
pub struct Server {
    catalog: Catalog,
    zone: Zone,
    forwarder: Arc<Forwarder>,
    lan: LanNames,
    /// They say which pods are Compose services.
    leases: Option<Arc<Mutex<Leases>>>,
    /// For questions whose forwarder is not known yet.
    limit: QueryLimit,
    /// Rotates the addresses in answers.
    turn: AtomicUsize,
}

impl Server {
    pub fn new(catalog: Catalog, zone: Zone, forwarder: Arc<Forwarder>) -> Server {
        Server {
            catalog,
            zone,
            forwarder,
            lan: LanNames::default(),
            leases: None,
            limit: QueryLimit::default(),
            turn: AtomicUsize::new(0),
        }
    }

    pub fn with_lan(self, lan: LanNames) -> Server {
        Server { lan, ..self }
    }

    pub(super) fn with_leases(self, leases: Arc<Mutex<Leases>>) -> Server {
        Server {
            leases: Some(leases),
            ..self
        }
    }

    pub fn begin(&self, packet: &[u8], transport: Transport, client: Option<IpAddr>) -> Step {
        let request = match Request::read(packet) {
            Ok(request) => request,
            Err(Rejection::Ignore) => return Step::Ignore,
            Err(Rejection::Reply(bytes)) => return Step::Answer(bytes),
        };
        let bytes_max = transport.bytes_max(&request);
        let for_service =
            client.and_then(|client| self.route_for_service(&request.question, client));
        let outside = self.outside_for(client);
        let Some(route) = for_service.or_else(|| self.route(&request.question, &outside)) else {
            return Step::Answer(failure(&request));
        };

        match &route {
            Route::Reply(reply) => return Step::Answer(reply.write(&request, bytes_max)),
            Route::Forward(to) if to.rewritten.is_none() => {
                if let Some(cached) = to.cached(&Key::of(&request)) {
                    return Step::Answer(cached.write(&request, bytes_max));
                }
            }
            _ => {}
        }
        Step::Resolve(Box::new(Pending {
            request,
            transport,
            route,
            outside,
        }))
    }

    pub(super) fn limit_for(&self, pending: &Pending) -> QueryLimit {
        match &pending.route {
            Route::Forward(to) => to.forwarder.limit.clone(),
            _ => self.limit.clone(),
        }
    }

    pub async fn resolve(&self, pending: Pending) -> Vec<u8> {
        let answer = self
            .follow(
                &pending.request,
                pending.transport,
                pending.route,
                &pending.outside,
            )
            .await;
        answer.unwrap_or_else(|| failure(&pending.request))
    }

    /// Follows a route through its aliases to the answer.
    async fn follow(
        &self,
        request: &Request,
        transport: Transport,
        mut route: Route,
        outside: &Outside,
    ) -> Option<Vec<u8>> {
        let bytes_max = transport.bytes_max(request);
        let mut question = request.question.clone();
        let mut aliases = Vec::new();
        let mut reply = loop {
            match route {
                Route::Reply(reply) => break reply,
                Route::Wait => self.lan.wait_loaded().await,
                Route::Alias { .. } if aliases.len() == ALIASES_MAX => return None,
                Route::Alias { record, target } => {
                    aliases.push(*record);
                    question = Query::query(target, question.query_type());
                }
                Route::Forward(to) if aliases.is_empty() && to.rewritten.is_none() => {
                    let found = to.forwarder.resolve(&Key::of(request)).await?;
                    // TCP clients need the complete answer.
                    let is_usable = transport == Transport::Udp || !found.answer.is_truncated();
                    return is_usable.then(|| found.write(request, bytes_max));
                }
                Route::Forward(to) => {
                    let asked = to.rewritten.as_ref().unwrap_or(&question);
                    let key = Key::for_question(asked, request)?;
                    let mut reply = match to.cached(&key) {
                        Some(found) => found.reply()?,
                        None => to.forwarder.resolve(&key).await?.reply()?,
                    };
                    reply.rename(asked.name(), question.name());
                    break reply;
                }
            }
            route = self.route(&question, outside)?;
        };

        reply.answers.splice(0..0, aliases);
        Some(reply.write(request, bytes_max))
    }
}

impl CachedAnswer {
    fn write(&self, request: &Request, bytes_max: u16) -> Vec<u8> {
        self.answer.write(request, self.age_s, bytes_max)
    }

    /// The answer as records, to append to an alias. `None`: it is inconclusive or malformed.
    pub fn reply(&self) -> Option<Reply> {
        if !self.answer.is_conclusive() {
            return None;
        }
        let message = Message::from_vec(self.answer.message()).ok()?;
        let mut reply = Reply::code(message.metadata.response_code);
        (reply.answers, reply.authorities) = (message.answers, message.authorities);
        for record in reply.answers.iter_mut().chain(&mut reply.authorities) {
            record.decrement_ttl(self.age_s);
        }
        Some(reply)
    }
}

impl Key {
    fn for_question(question: &Query, request: &Request) -> Option<Key> {
        let mut message = Message::query();
        message.add_query(question.clone());
        let bytes = message.to_vec().ok()?;
        let question = bytes.get(super::wire::HEADER_BYTES..)?;
        Some(Key {
            question: question.to_ascii_lowercase().into(),
            ..Key::of(request)
        })
    }
}

#[cfg(test)]
mod tests;

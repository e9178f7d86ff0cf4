//! Decides who answers a question. As in CoreDNS, the block with the longest matching zone gets it, and the order of
//! its directives is fixed: `rewrite`, `template`, `hosts`, `forward`.

use crate::block::Block;
use crate::closed::ClosedZones;
use crate::forward::Upstream;
use crate::hosts::HostTable;
use crate::zones::{CLUSTER, NAME_BYTES_MAX, is_within};
use std::net::IpAddr;

/// The default block of k3s has `cache 30`.
const OVERRIDE_CACHE_SECONDS: u32 = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuestionType {
    Ipv4,
    Ipv6,
    Reverse(IpAddr),
    Other,
}

#[derive(Debug, Clone, Copy)]
pub struct Question<'a> {
    pub name: &'a str,
    pub kind: QuestionType,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action<'a> {
    /// The name exists. The answer has those of its addresses that are of the question's type.
    Addresses {
        addresses: &'a [IpAddr],
        ttl: u32,
    },
    Names {
        names: &'a [String],
        ttl: u32,
    },
    NoSuchName,
    Fail,
    /// The cluster's Services answer.
    Cluster,
    Forward {
        /// `None`: the node's resolvers.
        upstream: Option<&'a Upstream>,
        /// A cached answer must be younger.
        cache_seconds: u32,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub struct Decision<'a> {
    /// The name to which the action applies, if it is not the question's.
    pub rewritten: Option<String>,
    pub action: Action<'a>,
}

#[derive(Debug, Default)]
pub struct Rules {
    pub(crate) servers: Vec<Block>,
    /// The `.override` keys.
    pub(crate) default: Block,
    /// The zones whose rules were skipped.
    pub(crate) closed: ClosedZones,
}

impl Rules {
    pub fn upstreams(&self) -> impl Iterator<Item = &Upstream> {
        let blocks = self.servers.iter().chain([&self.default]);
        let forwards = blocks.flat_map(|block| &block.forwards);
        forwards.filter_map(|forward| forward.upstream.as_ref())
    }

    /// If not, names in the cluster's domain need no [`Rules::decide`].
    pub fn may_change_cluster_names(&self) -> bool {
        let block = &self.default;
        !(block.rewrites.is_empty() && block.templates.is_empty() && block.hosts.is_empty())
    }

    pub fn decide<'a>(&'a self, question: Question<'_>, nodes: &'a HostTable) -> Decision<'a> {
        let server = self.server_for(question.name);
        let block = server.unwrap_or(&self.default);
        let rewritten = rewrite(block, question.name);
        let name = rewritten.as_deref().unwrap_or(question.name);
        let question = Question { name, ..question };

        let own = (block.templates.iter())
            .find_map(|template| template.answer(question))
            .or_else(|| {
                block
                    .hosts
                    .iter()
                    .find_map(|hosts| hosts.answer(question, nodes))
            });
        let action = match own {
            None | Some(Action::Fail) if is_within(name, CLUSTER) => Action::Cluster,
            Some(action) => action,
            None if server.is_some() => self.forward(block, name, 0).unwrap_or(Action::Fail),
            None => self.default_action(question, nodes),
        };
        Decision { rewritten, action }
    }

    fn server_for(&self, name: &str) -> Option<&Block> {
        if is_within(name, CLUSTER) {
            return None;
        }
        let matching = self
            .servers
            .iter()
            .filter(|block| block.zones.contains(name));
        matching.max_by_key(|block| block.zones.longest_match(name))
    }

    fn default_action<'a>(&'a self, question: Question<'_>, nodes: &'a HostTable) -> Action<'a> {
        // Unlike in CoreDNS, a block need not list the reverse zones of its hosts.
        let is_reverse = matches!(question.kind, QuestionType::Reverse(_));
        let servers = self.servers.iter().filter(|_| is_reverse);
        let tables = servers
            .flat_map(|block| &block.hosts)
            .map(|hosts| &hosts.table);

        tables
            .chain([nodes])
            .find_map(|table| table.answer(question))
            .or_else(|| self.forward(&self.default, question.name, OVERRIDE_CACHE_SECONDS))
            .unwrap_or(Action::Forward {
                upstream: None,
                cache_seconds: self.default.cache_seconds.unwrap_or(u32::MAX),
            })
    }

    fn forward<'a>(
        &self,
        block: &'a Block,
        name: &str,
        default_cache_seconds: u32,
    ) -> Option<Action<'a>> {
        let closed = self.closed.longest_match(name);
        if closed.is_some() && closed >= block.zones.longest_match(name) {
            return Some(Action::Fail);
        }

        let forward = block
            .forwards
            .iter()
            .find(|forward| forward.matches(name))?;
        Some(Action::Forward {
            upstream: forward.upstream.as_ref(),
            cache_seconds: block.cache_seconds.unwrap_or(default_cache_seconds),
        })
    }
}

fn rewrite(block: &Block, name: &str) -> Option<String> {
    let mut rewritten: Option<String> = None;
    for rewrite in &block.rewrites {
        if let Some(next) = rewrite.apply(rewritten.as_deref().unwrap_or(name)) {
            if !rewrite.continues || next.len() > NAME_BYTES_MAX {
                return Some(next);
            }
            rewritten = Some(next);
        }
    }
    rewritten
}

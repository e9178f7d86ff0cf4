//! Own DNS names and resolvers, in the format of k3s's ConfigMap `coredns-custom`. Pure.
//! <https://coredns.io/manual/toc/#configuration>
//!
//! Input: the ConfigMap. Output: [`Rules`], which decide who answers a question, and an [`Issue`] for everything that
//! is not obeyed. Nodes use the rules; the API and `coracle status` show the issues.
//!
//! Invariants: a server block, or a directive of an `.override` key, is applied as a whole or skipped, except for settings
//! that change no answer. The names of a skipped one fail. Names of the cluster are never forwarded. All names here are in
//! lower case and end with a dot.

mod block;
mod closed;
mod forward;
mod hosts;
mod issue;
mod limits;
mod read;
mod rewrite;
mod rules;
mod syntax;
mod template;
#[cfg(test)]
mod tests;
mod zones;

pub use forward::Upstream;
pub use hosts::HostTable;
pub use issue::{Effect, Issue};
pub use read::{Reading, read};
pub use rules::{Action, Decision, Question, QuestionType, Rules};

pub const NAMESPACE: &str = "kube-system";
pub const NAME: &str = "coredns-custom";
/// The ConfigMap's key in the store and in replicas.
pub const STORE_KEY: &str = "configmaps/kube-system/coredns-custom";

/// The ConfigMap with the main Corefile of other distributions, which nothing reads here.
pub const COREFILE_NAME: &str = "coredns";
pub const COREFILE_ADVICE: &str =
    "move your own hosts, forwards and rewrites to the ConfigMap coredns-custom";

/// The API's path of a ConfigMap in [`NAMESPACE`].
pub fn path(name: &str) -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/configmaps/{name}")
}

//! The policies and bindings of a cluster, and which of them concern a request.

use super::binding::Binding;
use super::definition::Definition;
use super::params::unknown;
use super::{Denial, Request};
use crate::{Matcher, ResourceVersion};
use coracle_object::json_fields::text;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A kind of policies.
pub trait Policy {
    fn from_json(policy: Value) -> Self;
    fn definition(&self) -> &Definition;
}

/// All policies of one kind with their bindings, by name. Copies share them.
#[derive(Debug)]
pub struct Hooks<P> {
    policies: BTreeMap<String, Arc<P>>,
    /// By the names of policy and binding.
    bindings: BTreeMap<(String, String), Arc<Binding>>,
}

impl<P> Clone for Hooks<P> {
    fn clone(&self) -> Hooks<P> {
        Hooks {
            policies: self.policies.clone(),
            bindings: self.bindings.clone(),
        }
    }
}

impl<P> Default for Hooks<P> {
    fn default() -> Hooks<P> {
        Hooks {
            policies: BTreeMap::new(),
            bindings: BTreeMap::new(),
        }
    }
}

/// A policy that concerns a request by one of its bindings.
pub struct Match<'h, P> {
    pub policy: &'h P,
    pub binding: &'h Binding,
    /// The version of the resource that the policy asks for.
    pub version: ResourceVersion,
}

/// The policies that concern a request, in the order of their names.
pub type Selection<'h, P> = Vec<Result<Match<'h, P>, Failure<'h>>>;

/// A policy or binding that cannot be used, so that its `failurePolicy` decides.
pub struct Failure<'h> {
    pub definition: &'h Definition,
    pub binding: Option<&'h Binding>,
    pub message: String,
}

impl<'h> Failure<'h> {
    pub fn of_policy(definition: &'h Definition, error: &str) -> Failure<'h> {
        Failure {
            definition,
            binding: None,
            message: format!("failed to configure policy: {error}"),
        }
    }

    pub fn of_binding(
        definition: &'h Definition,
        binding: &'h Binding,
        error: &str,
    ) -> Failure<'h> {
        Failure {
            definition,
            binding: Some(binding),
            message: format!("failed to configure binding: {error}"),
        }
    }
}

impl<P: Policy> Hooks<P> {
    /// Follows a change of a policy. `None`: it was deleted.
    pub fn set_policy(&mut self, name: &str, policy: Option<Value>) {
        match policy {
            Some(policy) => {
                self.policies
                    .insert(name.to_owned(), Arc::new(P::from_json(policy)));
            }
            None => {
                self.policies.remove(name);
            }
        }
    }

    /// Follows a change of a binding. `None`: it was deleted.
    pub fn set_binding(&mut self, name: &str, binding: Option<&Value>) {
        self.bindings.retain(|(_, other), _| other != name);
        if let Some(binding) = binding {
            let policy = text(binding, "/spec/policyName").to_owned();
            let binding = Arc::new(Binding::from_json(binding));
            self.bindings.insert((policy, name.to_owned()), binding);
        }
    }

    /// Whether no policy is in effect.
    pub fn is_empty(&self) -> bool {
        self.policies.is_empty() || self.bindings.is_empty()
    }

    fn bindings_of<'h>(&'h self, policy: &'h str) -> impl Iterator<Item = &'h Binding> {
        let start = (policy.to_owned(), String::new());
        let bindings = self.bindings.range(start..);
        bindings
            .take_while(move |((name, _), _)| name == policy)
            .map(|(_, binding)| &**binding)
    }

    /// The policies and bindings that concern a request.
    pub fn select<'h>(&'h self, request: &Request<'_>) -> Selection<'h, P> {
        let mut selected = Vec::new();
        if self.is_empty() || request.is_exempt() {
            return selected;
        }
        for policy in self.policies.values() {
            let definition = policy.definition();
            let mut bindings = self.bindings_of(&definition.name).peekable();
            if bindings.peek().is_none() {
                continue;
            }
            let version = match matches(&definition.matcher, request) {
                Ok(Some(version)) => version,
                Ok(None) => continue,
                Err(error) => {
                    selected.push(Err(Failure::of_policy(definition, &error)));
                    continue;
                }
            };
            let unknown_kind = definition.param_kind.as_ref();
            let unknown_kind =
                unknown_kind.filter(|kind| request.cluster.is_namespaced(kind).is_none());
            if let Some(kind) = unknown_kind {
                selected.push(Err(Failure::of_policy(definition, &unknown(kind))));
                continue;
            }
            for binding in bindings {
                let matched = match &binding.matcher {
                    Some(matcher) => matches(matcher, request),
                    None => Ok(Some(version)),
                };
                match matched {
                    Ok(Some(_)) => selected.push(Ok(Match {
                        policy: &**policy,
                        binding,
                        version,
                    })),
                    Ok(None) => {}
                    Err(error) => {
                        selected.push(Err(Failure::of_binding(definition, binding, &error)));
                    }
                }
            }
        }
        selected
    }
}

fn matches(
    matcher: &Result<Matcher, String>,
    request: &Request<'_>,
) -> Result<Option<ResourceVersion>, String> {
    let matcher = matcher.as_ref().map_err(Clone::clone)?;
    let name = request.attributes.namespace;
    matcher.matches(request.attributes, request.equivalents, || {
        let namespace = request.cluster.namespace(name);
        namespace.ok_or_else(|| format!("namespaces {name:?} not found"))
    })
}

impl<P: Policy> Match<'_, P> {
    /// Calls a function for each parameter, or once without one.
    pub fn visit_params(
        &self,
        request: &Request<'_>,
        visit: &mut dyn FnMut(Option<&Value>),
    ) -> Result<(), String> {
        let kind = &self.policy.definition().param_kind;
        if let (Some(kind), Some(reference)) = (kind, &self.binding.param_ref) {
            return reference.visit(kind, request, visit);
        }
        visit(None);
        Ok(())
    }
}

impl Denial {
    pub fn new(message: String, reason: &str) -> Denial {
        Denial {
            message,
            reason: reason.to_owned(),
            causes: Vec::new(),
        }
    }
}

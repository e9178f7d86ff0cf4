//! Runs MutatingAdmissionPolicies, which change an object by JSON patches or apply configurations.

use super::budget::Budget;
use super::definition::Definition;
use super::hooks::{Failure, Match, Policy, Selection};
use super::versioned::Versioned;
use super::{Denial, Request};
use crate::Attributes;
use coracle_cel::admission::{
    Activation, Bindings, CompileError, Declarations, MatchConditions, Output, Program, Variables,
};
use coracle_object::json_fields::{DEPTH_MAX, exceeds_depth, list, text};
use coracle_schema::OBJECT_BYTES_MAX;
use coracle_schema::patch::{self, PatchError};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::OnceLock;

#[derive(Debug)]
pub struct MutatingPolicy {
    definition: Definition,
    /// Whether it runs again if others have changed the object after it.
    is_reinvocable: bool,
    /// Compiled for the first request that matches.
    expressions: OnceLock<Expressions>,
}

#[derive(Debug)]
struct Expressions {
    variables: Variables,
    conditions: MatchConditions,
    mutations: Vec<Mutation>,
}

#[derive(Debug)]
struct Mutation {
    is_json_patch: bool,
    program: Result<Program, CompileError>,
}

impl Policy for MutatingPolicy {
    fn from_json(policy: Value) -> MutatingPolicy {
        let definition = Definition::from_json(policy);
        MutatingPolicy {
            is_reinvocable: text(&definition.spec, "/reinvocationPolicy") == "IfNeeded",
            definition,
            expressions: OnceLock::new(),
        }
    }

    fn definition(&self) -> &Definition {
        &self.definition
    }
}

impl Expressions {
    fn compile(definition: &Definition) -> Expressions {
        let compiler = definition.compiler();
        let declarations = Declarations {
            has_patch_types: true,
            ..definition.declarations()
        };
        let mutations = list(&definition.spec, "/mutations").iter().map(|mutation| {
            let is_json_patch = text(mutation, "/patchType") == "JSONPatch";
            let (pointer, output) = if is_json_patch {
                ("/jsonPatch/expression", Output::JsonPatch)
            } else {
                ("/applyConfiguration/expression", Output::Object)
            };
            Mutation {
                is_json_patch,
                program: compiler.compile(text(mutation, pointer), output, declarations),
            }
        });
        Expressions {
            mutations: mutations.collect(),
            conditions: definition.match_conditions(&compiler),
            variables: compiler.into_variables(),
        }
    }
}

/// Policy, binding, and the namespace and name of the parameter.
type Key = [String; 4];

/// Which policies run again. After all mutating policies and webhooks, the API server runs its own admission and then those
/// a second time if one of them has changed the object.
#[derive(Debug, Default)]
pub struct Reinvocation {
    /// Set for the second time.
    pub is_second: bool,
    /// The object after the policies have run.
    last_output: Option<Value>,
    invoked: BTreeSet<Key>,
    again: BTreeSet<Key>,
}

impl Reinvocation {
    /// Somebody has changed the object.
    pub fn require(&mut self) {
        self.again.append(&mut self.invoked);
    }
}

/// Runs the policies that concern a request, and changes `object`, which is the request's. Returns the names of those that
/// did.
pub fn mutate(
    selection: &Selection<'_, MutatingPolicy>,
    request: &Request<'_>,
    object: &mut Value,
    reinvocation: &mut Reinvocation,
) -> Result<Vec<String>, Denial> {
    if reinvocation.is_second && reinvocation.last_output.as_ref() != Some(object) {
        reinvocation.require();
    }
    let namespace = request.namespace_object();
    let mut changes = Changes {
        request,
        namespace: namespace.as_ref(),
        budget: Budget::default(),
        object,
        reinvocation,
        errors: Vec::new(),
        changed_by: Vec::new(),
    };
    for selected in selection {
        match selected {
            Ok(selected) => changes.run(selected),
            Err(failure) => changes.fail(failure, ""),
        }
    }
    let (errors, changed_by) = (changes.errors, changes.changed_by);
    reinvocation.last_output = Some(object.clone());
    let mut errors = errors.into_iter();
    match errors.next() {
        None => Ok(changed_by),
        Some(first) => Err(Denial {
            causes: errors.map(|error| error.message).collect(),
            ..first
        }),
    }
}

/// The state while policies run.
struct Changes<'r, 'o> {
    request: &'r Request<'r>,
    namespace: Option<&'r Value>,
    budget: Budget,
    object: &'o mut Value,
    reinvocation: &'o mut Reinvocation,
    errors: Vec<Denial>,
    changed_by: Vec<String>,
}

impl Changes<'_, '_> {
    fn fail(&mut self, failure: &Failure<'_>, reason: &str) {
        let definition = failure.definition;
        if definition.ignores_failures {
            return;
        }
        let who = match failure.binding {
            Some(binding) => format!("'{}' with binding '{}'", definition.name, binding.name),
            None => format!("{:?}", definition.name),
        };
        let message = format!("policy {who} denied request: {}", failure.message);
        self.errors.push(Denial::new(message, reason));
    }

    fn run(&mut self, selected: &Match<'_, MutatingPolicy>) {
        let request = self.request;
        let result = selected.visit_params(request, &mut |params| {
            if let Err(errors) = self.invoke(selected, params) {
                for message in errors {
                    let failure = Failure {
                        definition: &selected.policy.definition,
                        binding: Some(selected.binding),
                        message,
                    };
                    self.fail(&failure, "Invalid");
                }
            }
        });
        if let Err(error) = result {
            let definition = &selected.policy.definition;
            self.fail(
                &Failure::of_binding(definition, selected.binding, &error),
                "",
            );
        }
    }

    /// Runs a policy with one parameter.
    fn invoke(
        &mut self,
        selected: &Match<'_, MutatingPolicy>,
        params: Option<&Value>,
    ) -> Result<(), Vec<String>> {
        let policy = selected.policy;
        let param = |pointer| params.map_or("", |params| text(params, pointer)).to_owned();
        let key = [
            policy.definition.name.clone(),
            selected.binding.name.clone(),
            param("/metadata/namespace"),
            param("/metadata/name"),
        ];
        let expressions = policy
            .expressions
            .get_or_init(|| Expressions::compile(&policy.definition));
        let version = &selected.version;
        let admission_request = self.request.attributes.to_request(version);
        let attributes = Attributes {
            object: Some(self.object),
            ..*self.request.attributes
        };
        let current = Request {
            attributes: &attributes,
            ..*self.request
        };
        let versioned = Versioned::new(&current, version);
        let Some(mut object) = versioned.object else {
            return Ok(());
        };
        let bindings = Bindings {
            object: None,
            old_object: versioned.old_object.as_ref(),
            request: &admission_request,
            namespace_object: self.namespace,
            params,
            authorizer: Some(self.request.authorizer),
        };
        let (conditions, variables) = (&expressions.conditions, &expressions.variables);
        let are_met = self.budget.with(|rest| {
            let object = Some(&object);
            conditions.are_met(&Bindings { object, ..bindings }, variables, rest)
        });
        if !are_met.map_err(|error| vec![error])? {
            return Ok(());
        }
        if self.reinvocation.is_second && !self.reinvocation.again.contains(&key) {
            return Ok(());
        }
        let mut errors = Vec::new();
        let before = object.clone();
        for mutation in &expressions.mutations {
            let current = Bindings {
                object: Some(&object),
                ..bindings
            };
            let patch = mutation.evaluate(&current, variables, &self.budget);
            let changed = patch.and_then(|patch| {
                let changed = if mutation.is_json_patch {
                    apply_json_patch(&object, &patch)?
                } else {
                    let merged = self.request.cluster.merge(version, &object, patch);
                    merged.map_err(|error| format!("error applying patch: {error}"))?
                };
                check_size(&changed, &self.budget)?;
                self.request.cluster.complete(version, changed)
            });
            match changed {
                Ok(changed) => object = changed,
                Err(error) => errors.push(error),
            }
        }
        if object != before {
            self.changed_by.push(policy.definition.name.clone());
            self.reinvocation.require();
            *self.object = self.request.cluster.convert_back(object, version);
        }
        if policy.is_reinvocable {
            self.reinvocation.invoked.insert(key);
        }
        if errors.is_empty() {
            Ok(())
        } else {
            Err(errors)
        }
    }
}

impl Mutation {
    fn evaluate(
        &self,
        bindings: &Bindings<'_>,
        variables: &Variables,
        budget: &Budget,
    ) -> Result<Value, String> {
        let program = self.program.as_ref().map_err(ToString::to_string)?;
        let limit = budget.for_binding();
        let mut activation = Activation::new(bindings, variables, limit);
        let patch = activation.evaluate(program);
        budget.spend(limit - activation.remaining_budget());
        patch.map_err(|error| error.to_string())
    }
}

/// Each mutation may add to what the one before has added, and copies the whole object.
fn check_size(object: &Value, budget: &Budget) -> Result<(), String> {
    if exceeds_depth(object, DEPTH_MAX) {
        return Err(format!(
            "the changed object is nested more than {DEPTH_MAX} levels deep"
        ));
    }
    let bytes = object.to_string().len();
    budget.spend(bytes as u64 / 4);
    if bytes > OBJECT_BYTES_MAX {
        return Err(format!(
            "the changed object has more than {OBJECT_BYTES_MAX} bytes"
        ));
    }
    Ok(())
}

/// A patch with a `test` that fails changes nothing.
fn apply_json_patch(object: &Value, operations: &Value) -> Result<Value, String> {
    match patch::apply(patch::JSON_PATCH, object, operations.to_string().as_bytes()) {
        Ok(changed) => Ok(changed),
        Err(PatchError::TestFailed(_)) => Ok(object.clone()),
        Err(error) => Err(format!("JSON Patch: {error}")),
    }
}

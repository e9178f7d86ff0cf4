//! Runs ValidatingAdmissionPolicies, and carries out the `validationActions` of their bindings.

use super::budget::Budget;
use super::definition::Definition;
use super::hooks::{Failure, Match, Policy, Selection};
use super::versioned::VersionCache;
use super::{Denial, Request};
use coracle_cel::admission::{
    Activation, Bindings, CompileError, Compiler, Declarations, EvaluationError, MatchConditions,
    Output, Program, Variables,
};
use coracle_object::json_fields::{list, text};
use serde_json::{Value, json};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The longest message that a `messageExpression` may return.
const MESSAGE_BYTES_MAX: usize = 5 * 1024;
/// The longest value of an audit annotation. Longer ones are cut.
const ANNOTATION_BYTES_MAX: usize = 10 * 1024;
/// The failures that the audit annotation of a request lists, about 10 KiB.
const AUDITED_FAILURES_MAX: usize = 50;
const FAILURES_ANNOTATION: &str = "validation.policy.admission.k8s.io/validation_failure";

type Compiled<T> = Result<T, CompileError>;

#[derive(Debug)]
pub struct ValidatingPolicy {
    definition: Definition,
    /// Compiled for the first request that matches, because many policies never meet one.
    expressions: OnceLock<Expressions>,
}

#[derive(Debug)]
struct Expressions {
    variables: Variables,
    conditions: MatchConditions,
    validations: Vec<Compiled<Program>>,
    /// `None`: the validation has no `messageExpression`.
    messages: Vec<Option<Compiled<Program>>>,
    annotations: Vec<Compiled<Program>>,
}

impl Policy for ValidatingPolicy {
    fn from_json(policy: Value) -> ValidatingPolicy {
        ValidatingPolicy {
            definition: Definition::from_json(policy),
            expressions: OnceLock::new(),
        }
    }

    fn definition(&self) -> &Definition {
        &self.definition
    }
}

impl Expressions {
    fn compile(definition: &Definition) -> Expressions {
        let compiler: Compiler = definition.compiler();
        let declarations = definition.declarations();
        let compile = |list: &Value, field: &str, output| {
            compiler.compile(text(list, field), output, declarations)
        };
        let validations = list(&definition.spec, "/validations");
        let annotations = list(&definition.spec, "/auditAnnotations");
        // Messages cannot ask the authorizer.
        let without_authorizer = Declarations {
            has_authorizer: false,
            ..declarations
        };
        let message = |validation| {
            let source = text(validation, "/messageExpression");
            let compile = || compiler.compile(source, Output::String, without_authorizer);
            (!source.is_empty()).then(compile)
        };
        Expressions {
            conditions: definition.match_conditions(&compiler),
            validations: validations
                .iter()
                .map(|validation| compile(validation, "/expression", Output::Bool))
                .collect(),
            messages: validations.iter().map(message).collect(),
            annotations: annotations
                .iter()
                .map(|annotation| compile(annotation, "/valueExpression", Output::StringOrNull))
                .collect(),
            variables: compiler.into_variables(),
        }
    }
}

/// The validating policies' verdict on a request.
#[derive(Debug, Default)]
pub struct Verdict {
    /// The first refusal.
    pub denial: Option<Denial>,
    pub warnings: Vec<String>,
    /// For the audit log.
    pub annotations: BTreeMap<String, String>,
}

/// Runs the policies that concern a request.
pub fn validate(selection: &Selection<'_, ValidatingPolicy>, request: &Request<'_>) -> Verdict {
    let mut review = Review {
        request,
        budget: Budget::default(),
        namespace: OnceCell::new(),
        versions: VersionCache::default(),
        verdict: Verdict::default(),
        failures: Vec::new(),
    };
    for selected in selection {
        match selected {
            Ok(selected) => review.run(selected),
            Err(failure) => review.fail(failure),
        }
    }
    if !review.failures.is_empty() {
        let failures = Value::Array(review.failures).to_string();
        let annotations = &mut review.verdict.annotations;
        annotations.insert(FAILURES_ANNOTATION.to_owned(), failures);
    }
    review.verdict
}

/// The state while policies run.
struct Review<'r> {
    request: &'r Request<'r>,
    budget: Budget,
    /// The request's Namespace, once a policy needs it.
    namespace: OnceCell<Option<Value>>,
    versions: VersionCache,
    verdict: Verdict,
    /// Entries of the audit annotation.
    failures: Vec<Value>,
}

/// Why a validation does not pass.
#[derive(Debug)]
struct Refusal {
    index: usize,
    message: String,
    reason: String,
}

/// The verdict of one binding with one parameter.
#[derive(Debug, Default)]
struct Findings {
    refusals: Vec<Refusal>,
    /// Keys and values.
    annotations: Vec<(String, String)>,
    /// Audit annotations that have no value. They refuse the request whatever the actions are.
    annotation_errors: Vec<String>,
}

impl Review<'_> {
    fn deny(&mut self, policy: &str, binding: Option<&str>, message: &str, reason: &str) {
        let with = binding.map_or(String::new(), |binding| {
            format!(" with binding '{binding}'")
        });
        let message =
            format!("ValidatingAdmissionPolicy '{policy}'{with} denied request: {message}");
        let denial = || Denial::new(message, reason);
        self.verdict.denial.get_or_insert_with(denial);
    }

    fn fail(&mut self, failure: &Failure<'_>) {
        if !failure.definition.ignores_failures {
            let binding = failure.binding.map(|binding| &*binding.name);
            self.deny(
                &failure.definition.name,
                binding,
                &failure.message,
                "Invalid",
            );
        }
    }

    fn run(&mut self, selected: &Match<'_, ValidatingPolicy>) {
        let (request, policy) = (self.request, selected.policy);
        let namespace = self.namespace.get_or_init(|| request.namespace_object());
        let expressions = policy
            .expressions
            .get_or_init(|| Expressions::compile(&policy.definition));
        let admission_request = request.attributes.to_request(&selected.version);
        let versioned = self.versions.get(request, &selected.version);
        let mut findings = Vec::new();
        let result = selected.visit_params(request, &mut |params| {
            let bindings = Bindings {
                object: versioned.object.as_ref(),
                old_object: versioned.old_object.as_ref(),
                request: &admission_request,
                namespace_object: namespace.as_ref(),
                params,
                authorizer: Some(request.authorizer),
            };
            findings.push(evaluate(
                &policy.definition,
                expressions,
                &bindings,
                &self.budget,
            ));
        });
        if let Err(error) = result {
            let failure = Failure::of_binding(&policy.definition, selected.binding, &error);
            return self.fail(&failure);
        }
        for finding in findings {
            self.act(selected, finding);
        }
    }

    fn act(&mut self, selected: &Match<'_, ValidatingPolicy>, findings: Findings) {
        let (policy, binding) = (&selected.policy.definition.name, selected.binding);
        for refusal in findings.refusals {
            for action in &binding.actions {
                match action.as_str() {
                    "Deny" => {
                        self.deny(policy, Some(&binding.name), &refusal.message, &refusal.reason);
                    }
                    "Warn" => self.verdict.warnings.push(format!(
                        "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{}': {}",
                        binding.name, refusal.message
                    )),
                    "Audit" if self.failures.len() < AUDITED_FAILURES_MAX => {
                        self.failures.push(json!({
                            "message": refusal.message,
                            "policy": policy,
                            "binding": binding.name,
                            "expressionIndex": refusal.index,
                            "validationActions": binding.actions,
                        }));
                    }
                    _ => {}
                }
            }
        }
        for (key, value) in findings.annotations {
            let key = format!("{policy}/{key}");
            let present = self.verdict.annotations.entry(key).or_default();
            // Bindings with different parameters may have different values.
            if present.is_empty() {
                *present = value;
            } else if !present.split(", ").any(|other| other == value) {
                *present = format!("{present}, {value}");
            }
        }
        for error in findings.annotation_errors {
            self.deny(policy, Some(&binding.name), &error, "Invalid");
        }
    }
}

/// Runs the expressions of a policy.
fn evaluate(
    definition: &Definition,
    expressions: &Expressions,
    bindings: &Bindings<'_>,
    budget: &Budget,
) -> Findings {
    let stopped = |error: String| {
        let refusal = Refusal {
            index: 0,
            message: error,
            reason: String::new(),
        };
        Findings {
            refusals: if definition.ignores_failures {
                Vec::new()
            } else {
                vec![refusal]
            },
            ..Findings::default()
        }
    };
    let variables = &expressions.variables;
    let conditions = &expressions.conditions;
    match budget.with(|rest| conditions.are_met(bindings, variables, rest)) {
        Ok(true) => {}
        Ok(false) => return Findings::default(),
        Err(error) => return stopped(error),
    }
    let refusals = match validations(definition, expressions, bindings, budget) {
        Ok(refusals) => refusals,
        Err(error) => return stopped(error.to_string()),
    };
    let mut findings = Findings {
        refusals,
        ..Findings::default()
    };
    match annotations(definition, expressions, bindings, budget, &mut findings) {
        Ok(()) => findings,
        Err(error) => stopped(error.to_string()),
    }
}

/// Evaluates an expression that may not have been compiled. The outer error ends the policy.
fn run<'a>(
    activation: &mut Activation<'a>,
    program: &'a Compiled<Program>,
) -> Result<Result<Value, String>, EvaluationError> {
    let program = match program {
        Ok(program) => program,
        Err(error) => return Ok(Err(format!("compilation error: {error}"))),
    };
    match activation.evaluate(program) {
        Ok(value) => Ok(Ok(value)),
        Err(error @ EvaluationError::OutOfBudget) => Err(error),
        Err(error) => Ok(Err(error.to_string())),
    }
}

fn validations(
    definition: &Definition,
    expressions: &Expressions,
    bindings: &Bindings<'_>,
    budget: &Budget,
) -> Result<Vec<Refusal>, EvaluationError> {
    let limit = budget.for_binding();
    let mut activation = Activation::new(bindings, &expressions.variables, limit);
    let mut failed = Vec::new();
    for (index, program) in expressions.validations.iter().enumerate() {
        let result = run(&mut activation, program);
        match result {
            Ok(Ok(Value::Bool(true))) => {}
            Ok(Ok(_)) => failed.push((index, None)),
            Ok(Err(error)) => failed.push((index, Some(error))),
            Err(error) => {
                budget.spend(limit);
                return Err(error);
            }
        }
    }
    let rest = activation.remaining_budget();
    let without_authorizer = Bindings {
        authorizer: None,
        ..*bindings
    };
    let mut messages = Activation::new(&without_authorizer, &expressions.variables, rest);
    let validations = list(&definition.spec, "/validations");
    let mut refusals = Vec::new();
    for (index, error) in failed {
        let validation = validations.get(index).unwrap_or(&Value::Null);
        let computed = match (&error, expressions.messages.get(index)) {
            (None, Some(Some(program))) => run(&mut messages, program),
            _ => Ok(Ok(Value::Null)),
        };
        let error = error.or(computed
            .as_ref()
            .err()
            .map(|error| format!("failed messageExpression: {error}")));
        if let Some(message) = error {
            if !definition.ignores_failures {
                refusals.push(Refusal {
                    index,
                    message,
                    reason: String::new(),
                });
            }
            continue;
        }
        let reason = text(validation, "/reason");
        refusals.push(Refusal {
            index,
            message: message(validation, computed.ok().and_then(Result::ok)),
            reason: reason.to_owned(),
        });
    }
    budget.spend(limit - messages.remaining_budget());
    Ok(refusals)
}

/// The message of a validation that does not pass. `computed`: the result of its `messageExpression`.
fn message(validation: &Value, computed: Option<Value>) -> String {
    let computed = computed.as_ref().and_then(Value::as_str).map(str::trim);
    let is_usable =
        |text: &&str| !text.is_empty() && text.len() <= MESSAGE_BYTES_MAX && !text.contains('\n');
    if let Some(computed) = computed.filter(is_usable) {
        return computed.to_owned();
    }
    match text(validation, "/message").trim() {
        "" => format!(
            "failed expression: {}",
            text(validation, "/expression").trim()
        ),
        message => message.to_owned(),
    }
}

fn annotations(
    definition: &Definition,
    expressions: &Expressions,
    bindings: &Bindings<'_>,
    budget: &Budget,
    findings: &mut Findings,
) -> Result<(), EvaluationError> {
    if expressions.annotations.is_empty() {
        return Ok(());
    }
    let bindings = Bindings {
        authorizer: None,
        ..*bindings
    };
    let limit = budget.for_binding();
    let mut activation = Activation::new(&bindings, &expressions.variables, limit);
    let annotations = list(&definition.spec, "/auditAnnotations").iter();
    for (annotation, program) in annotations.zip(&expressions.annotations) {
        let result = run(&mut activation, program);
        match result.inspect_err(|_| budget.spend(limit))? {
            Ok(value) => {
                let value = value.as_str().unwrap_or_default().trim();
                if !value.is_empty() {
                    let end = value.floor_char_boundary(ANNOTATION_BYTES_MAX);
                    let value = value.get(..end).unwrap_or(value);
                    let key = text(annotation, "/key").to_owned();
                    findings.annotations.push((key, value.to_owned()));
                }
            }
            Err(error) if !definition.ignores_failures => findings.annotation_errors.push(error),
            Err(_) => {}
        }
    }
    budget.spend(limit - activation.remaining_budget());
    Ok(())
}

//! `x-kubernetes-validations`: the texts of rules, their types, and what they may cost.

use crate::errors::ERRORS_MAX;
use crate::path::Path;
use crate::rules::{CompiledRule, Rules};
use crate::structural::{REASONS, Schema, ValidationRule};
use crate::{errors, field_path, go_format};
use coracle_cel::{RULE_COST_MAX, SCHEMA_COST_MAX, over_budget};
use coracle_schema::FieldError;
use serde_json::Value;

const VALIDATIONS: &str = "x-kubernetes-validations";

/// Rules that are named if all of them together cost too much.
const EXPENSIVE_MAX: usize = 4;

/// How often a value may be in an object, and whether a rule can find it again after an update.
#[derive(Debug, Clone, Copy)]
pub struct RuleContext<'a> {
    /// `None`: there is no limit.
    cardinality: Option<u64>,
    /// The list whose items have no identity.
    uncorrelatable: Option<&'a Path<'a>>,
}

impl Default for RuleContext<'_> {
    fn default() -> Self {
        RuleContext {
            cardinality: Some(1),
            uncorrelatable: None,
        }
    }
}

impl<'a> RuleContext<'a> {
    /// The context of the fields or items of a schema.
    pub fn inside(self, schema: &Value) -> RuleContext<'a> {
        let limit = |name: &str| {
            let limit = schema[name].as_i64();
            limit.map(|limit| u64::try_from(limit).unwrap_or_default())
        };
        let factor = match schema["type"].as_str() {
            Some("object") if !schema["additionalProperties"].is_null() => limit("maxProperties"),
            Some("array") => limit("maxItems"),
            _ => Some(1),
        };
        let cardinality = self.cardinality.zip(factor);
        RuleContext {
            cardinality: cardinality.map(|(outer, inner)| outer.saturating_mul(inner)),
            ..self
        }
    }

    pub fn without_old_self(self, list: &'a Path<'a>) -> RuleContext<'a> {
        RuleContext {
            uncorrelatable: self.uncorrelatable.or(Some(list)),
            ..self
        }
    }
}

/// The estimated costs of all rules of a schema.
pub struct Costs<'r> {
    rules: &'r Rules,
    total: u64,
    /// The most expensive rules and what they cost, the worst first.
    expensive: Vec<(String, u64)>,
}

impl<'r> Costs<'r> {
    pub fn new(rules: &'r Rules) -> Costs<'r> {
        Costs {
            rules,
            total: 0,
            expensive: Vec::new(),
        }
    }

    fn add(&mut self, at: &Path<'_>, cost: u64) {
        self.total = self.total.saturating_add(cost);
        // Only those that matter are named.
        if cost < SCHEMA_COST_MAX / 100 {
            return;
        }
        let place = self.expensive.iter().position(|(_, other)| *other < cost);
        let place = place.unwrap_or(self.expensive.len());
        self.expensive.insert(place, (at.to_string(), cost));
        self.expensive.truncate(EXPENSIVE_MAX);
    }

    pub fn check_total(&self, at: &Path<'_>, errors: &mut Vec<FieldError>) {
        let name = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        if let Some(problem) = over_budget(name, self.total, SCHEMA_COST_MAX) {
            let detail = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
            for (rule, _) in &self.expensive {
                errors.push(errors::forbidden(rule, detail));
            }
            errors.push(errors::forbidden(at, problem));
        }
    }

    /// Checks the compiled rules of a schema.
    pub fn check_rules(
        &mut self,
        schema: Schema<'_>,
        at: &Path<'_>,
        context: RuleContext<'_>,
        errors: &mut Vec<FieldError>,
    ) {
        if schema.validations().is_empty() || errors.len() >= ERRORS_MAX {
            return;
        }
        let at = at.field(VALIDATIONS);
        let rules = self.rules.of(schema);
        if rules.is_empty() {
            let problem = "Internal error: internal error: failed to construct type information for x-kubernetes-validations rules: unable to convert structural schema to CEL declarations";
            errors.push(errors::new(at, "InternalError", problem.into()));
            return;
        }
        for (index, (rule, source)) in rules.iter().zip(schema.validations()).enumerate() {
            if errors.len() >= ERRORS_MAX {
                return;
            }
            self.check_rule(rule, source, &at.index(index), context, errors);
        }
    }

    fn check_rule(
        &mut self,
        rule: &CompiledRule,
        source: &ValidationRule,
        at: &Path<'_>,
        context: RuleContext<'_>,
        errors: &mut Vec<FieldError>,
    ) {
        let (rule_at, message_at) = (at.field("rule"), at.field("messageExpression"));

        let program = match &rule.program {
            Ok(program) => program,
            Err(problem) => {
                errors.push(errors::invalid_shown(rule_at, source, problem));
                return;
            }
        };
        let times = context.cardinality.unwrap_or(rule.cardinality_max);
        let cost = program.max_cost().saturating_mul(times);
        let problem = over_budget("estimated rule cost", cost, RULE_COST_MAX);
        errors.extend(problem.map(|problem| errors::forbidden(rule_at, problem)));
        self.add(&rule_at, cost);
        match &rule.message {
            Some(Err(problem)) => {
                errors.push(errors::invalid_shown(message_at, source, problem));
            }
            Some(Ok(message)) => {
                let cost = message.max_cost();
                let problem = over_budget("estimated messageExpression cost", cost, RULE_COST_MAX);
                errors.extend(problem.map(|problem| errors::forbidden(message_at, problem)));
                self.add(&message_at, cost);
            }
            None => {}
        }
        if program.uses_old_self() {
            if let Some(list) = context.uncorrelatable {
                let detail = format!(
                    "oldSelf cannot be used on the uncorrelatable portion of the schema within {list}"
                );
                errors.push(errors::invalid_text(rule_at, &source.rule, detail));
            }
        } else if let Some(is_optional) = source.optional_old_self {
            let detail = "may not be set if oldSelf is not used in rule";
            let at = at.field("optionalOldSelf");
            errors.push(errors::invalid(at, &is_optional.into(), detail));
        }
    }
}

/// Checks what can be said of rules without knowing the types of values.
pub fn check_rule_texts(
    schema: &Value,
    compiled: Option<Schema<'_>>,
    at: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let rules = schema[VALIDATIONS].as_array().into_iter().flatten();
    let at = at.field(VALIDATIONS);
    for (index, rule) in rules.enumerate() {
        if errors.len() >= ERRORS_MAX {
            return;
        }
        check_text(rule, compiled, &at.index(index), errors);
    }
}

fn check_text(
    rule: &Value,
    compiled: Option<Schema<'_>>,
    at: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let text = |name: &str| rule[name].as_str().unwrap_or_default();
    let has_line_breaks = |text: &str| text.trim().contains(['\n', '\r']);
    let (source, message) = (text("rule"), text("message"));
    let message_at = at.field("message");
    if source.trim().is_empty() {
        errors.push(errors::required(at.field("rule"), "rule is not specified"));
    } else if !message.is_empty() && message.trim().is_empty() {
        let detail = "message must be non-empty if specified";
        errors.push(errors::invalid_text(message_at, message, detail));
    } else if has_line_breaks(message) {
        let detail = "message must not contain line breaks";
        errors.push(errors::invalid_text(message_at, message, detail));
    } else if has_line_breaks(source) && message.trim().is_empty() {
        let detail = "message must be specified if rule contains line breaks";
        errors.push(errors::required(message_at, detail));
    }
    let expression = text("messageExpression");
    if !expression.is_empty() && expression.trim().is_empty() {
        let detail = "messageExpression must be non-empty if specified";
        errors.push(errors::required(at.field("messageExpression"), detail));
    }
    if let Some(reason) = rule["reason"].as_str()
        && !REASONS.contains(&reason)
    {
        let reasons = REASONS.map(String::from);
        errors.push(errors::not_supported(
            at.field("reason"),
            &reason.into(),
            &reasons,
        ));
    }
    let path = text("fieldPath");
    let path_at = at.field("fieldPath");
    if path.is_empty() {
        return;
    }
    if path.trim().is_empty() {
        let detail = "fieldPath must be non-empty if specified";
        errors.push(errors::invalid_text(path_at, path, detail));
    }
    if path.contains(['\n', '\r']) {
        let detail = "fieldPath must not contain line breaks";
        errors.push(errors::invalid_text(path_at, path, detail));
    }
    if compiled.is_some_and(|schema| field_path::resolve(schema, path, true).is_err()) {
        let detail = "fieldPath must be a valid path";
        errors.push(errors::invalid_text(path_at, path, detail));
    }
}

/// A rule as Go prints it.
impl std::fmt::Display for ValidationRule {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let reason = match self.reason {
            Some(reason) => go_format::quoted(reason),
            None => "(*apiextensions.FieldValueErrorReason)(nil)".to_owned(),
        };
        let optional = match self.optional_old_self {
            Some(is_optional) => is_optional.to_string(),
            None => "(*bool)(nil)".to_owned(),
        };
        write!(
            formatter,
            "apiextensions.ValidationRule{{Rule:{}, Message:{}, MessageExpression:{}, Reason:{reason}, FieldPath:{}, OptionalOldSelf:{optional}}}",
            go_format::quoted(&self.rule),
            go_format::quoted(&self.message),
            go_format::quoted(&self.message_expression),
            go_format::quoted(&self.field_path),
        )
    }
}

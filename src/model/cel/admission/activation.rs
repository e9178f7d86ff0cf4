//! Runs expressions with the values of one request.

use super::compiler::{NAMES, Program, Variables};
use crate::evaluator::composition::Composition;
use crate::evaluator::output::to_json;
use crate::evaluator::value::Value;
use crate::evaluator::{Evaluator, Variable};
use crate::library::authorization::{Authorization, Authorizer, ResourceAccess, Subject};
use crate::program::CALL_COST_MAX;
use crate::schema_type::Type;
use coracle_object::json_fields::text;
use serde_json::Value as Json;
use std::sync::LazyLock;

static ANY: LazyLock<Type> = LazyLock::new(Type::any);

/// The values of the variables. `None` is null, except for `authorizer`, which then has no value.
#[derive(Clone, Copy)]
pub struct Bindings<'a> {
    pub object: Option<&'a Json>,
    pub old_object: Option<&'a Json>,
    /// An `AdmissionRequest` without `uid`, `object` and `oldObject`.
    pub request: &'a Json,
    pub namespace_object: Option<&'a Json>,
    pub params: Option<&'a Json>,
    pub authorizer: Option<&'a dyn Authorizer>,
}

impl<'a> Bindings<'a> {
    /// In the order of `NAMES`.
    fn variables(&self) -> Vec<Variable<'a>> {
        let data = |json: Option<&'a Json>| match json {
            Some(json) => Variable::Data(json, &ANY),
            None => Variable::Value(Value::Null),
        };
        let [.., variables, authorizer, request_resource, _] = NAMES;
        let subject = self.authorizer.map(|authorizer| Subject {
            authorizer,
            service_account: None,
        });
        let (authorizer, request_resource) = match subject {
            None => (
                Variable::Unbound(authorizer),
                Variable::Unbound(request_resource),
            ),
            Some(subject) => (
                Variable::Value(Authorization::Authorizer(subject.clone()).into()),
                Variable::Value(Authorization::Resource(subject, self.request_resource()).into()),
            ),
        };
        vec![
            data(self.object),
            data(self.old_object),
            data(Some(self.request)),
            data(self.namespace_object),
            Variable::Unbound(variables),
            authorizer,
            request_resource,
            data(self.params),
        ]
    }

    /// The resource of the request, which `authorizer.requestResource` asks about.
    fn request_resource(&self) -> ResourceAccess {
        let field = |pointer| text(self.request, pointer).to_owned();
        ResourceAccess {
            group: field("/requestResource/group"),
            resource: field("/requestResource/resource"),
            subresource: field("/requestSubResource"),
            namespace: field("/namespace"),
            name: field("/name"),
            ..ResourceAccess::default()
        }
    }
}

/// Why an expression has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EvaluationError {
    /// No further expression of the policy can run.
    #[error(
        "validation failed due to running out of cost budget, no further validation rules will be run"
    )]
    OutOfBudget,
    #[error("expression '{expression}' resulted in error: {error}")]
    Failed { expression: String, error: String },
}

/// Expressions that run one after the other share a budget, and the values of `variables`.
pub struct Activation<'a> {
    evaluator: Evaluator<'a>,
    budget: u64,
}

impl<'a> Activation<'a> {
    /// `budget`: the cost that all expressions together may have.
    pub fn new(bindings: &Bindings<'a>, variables: &'a Variables, budget: u64) -> Activation<'a> {
        let composition = Composition::new(&variables.definitions);
        Activation {
            evaluator: Evaluator::new(bindings.variables(), composition, CALL_COST_MAX),
            budget,
        }
    }

    pub fn remaining_budget(&self) -> u64 {
        self.budget
    }

    /// The result as JSON.
    pub fn evaluate(&mut self, program: &'a Program) -> Result<Json, EvaluationError> {
        let value = self.evaluator.evaluate(&program.root);
        let result = value.and_then(|value| to_json(&mut self.evaluator.meter, &value, None));
        let rest = self.budget.checked_sub(self.evaluator.take_cost());
        self.budget = rest.unwrap_or(0);
        if rest.is_none() {
            return Err(EvaluationError::OutOfBudget);
        }
        result.map_err(|error| EvaluationError::Failed {
            expression: program.source.to_string(),
            error: error.to_string(),
        })
    }
}

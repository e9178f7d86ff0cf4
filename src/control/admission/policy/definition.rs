//! The fields that both kinds of policies share.

use super::params::ParamKind;
use crate::Matcher;
use coracle_cel::admission::{Compiler, Declarations, MatchConditions};
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use serde_json::Value;

#[derive(Debug)]
pub struct Definition {
    pub name: String,
    pub matcher: Result<Matcher, String>,
    pub param_kind: Option<ParamKind>,
    /// `failurePolicy: Ignore`: errors refuse nothing.
    pub ignores_failures: bool,
    /// Expressions are compiled from it when the first request matches.
    pub spec: Value,
}

impl Definition {
    pub fn from_json(mut policy: Value) -> Definition {
        let spec = policy.field_mut("spec").take();
        Definition {
            name: text(&policy, "/metadata/name").to_owned(),
            matcher: Matcher::of_policy(spec.field("matchConstraints")),
            param_kind: ParamKind::from_json(spec.field("paramKind")),
            ignores_failures: text(&spec, "/failurePolicy") == "Ignore",
            spec,
        }
    }

    pub fn declarations(&self) -> Declarations {
        Declarations {
            has_params: self.param_kind.is_some(),
            has_authorizer: true,
            has_variables: true,
            has_patch_types: false,
        }
    }

    /// A compiler that knows the policy's variables. Expressions that use a broken one fail when they run.
    pub fn compiler(&self) -> Compiler {
        let mut compiler = Compiler::default();
        for variable in list(&self.spec, "/variables") {
            let (name, expression) = (text(variable, "/name"), text(variable, "/expression"));
            let _ = compiler.define(name, expression, self.declarations());
        }
        compiler
    }

    pub fn match_conditions(&self, compiler: &Compiler) -> MatchConditions {
        let conditions = list(&self.spec, "/matchConditions").iter();
        let expressions = conditions.map(|condition| text(condition, "/expression"));
        MatchConditions::compile(expressions, self.declarations(), compiler)
    }
}

//! Compiles expressions that see several variables.

use super::reservation::Reservation;
use crate::budget::{CompileBudget, NODE_STEPS};
use crate::checker::messages::VARIABLES;
use crate::checker::static_type::{BOOL, STRING, StaticType, Substitution};
use crate::checker::{self, Declaration, Environment};
use crate::evaluator::composition::Definition;
use crate::evaluator::constants;
use crate::schema_type::Type;
use crate::syntax::expression::{Expression, Kind};
use std::convert::Infallible;

/// The levels of an expression with those of the variables that it uses. An expression alone has no more, because the parser
/// limits it.
const DEPTH_MAX: u32 = 300;

/// Which variables exist besides `object`, `oldObject`, `request` and `namespaceObject`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Declarations {
    pub has_params: bool,
    /// `authorizer` and `authorizer.requestResource`
    pub has_authorizer: bool,
    /// `variables`
    pub has_variables: bool,
    /// `Object{…}`, `JSONPatch{…}` and `jsonpatch.escapeKey`
    pub has_patch_types: bool,
}

/// The required result of an expression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    Any,
    Bool,
    String,
    StringOrNull,
    /// An `Object`
    Object,
    /// A list of `JSONPatch`
    JsonPatch,
}

/// Why an expression cannot run, in upstream's words.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// Errors with their places.
    #[error("compilation failed: {0}")]
    Invalid(String),
    #[error("must evaluate to {expected} but got {found}")]
    WrongOutput {
        expected: &'static str,
        found: String,
    },
    /// A constant has no value. Upstream calls it an internal error.
    #[error("program instantiation failed: {0}")]
    Constant(String),
}

/// A checked expression.
#[derive(Debug)]
pub struct Program {
    pub(super) source: Box<str>,
    pub(super) root: Expression,
    _memory: Reservation,
}

/// The expressions behind `variables.x`.
#[derive(Debug, Default)]
pub struct Variables {
    pub(super) definitions: Vec<Definition>,
    _memory: Vec<Reservation>,
}

/// Compiles the expressions of one policy, which share its variables.
#[derive(Debug)]
pub struct Compiler {
    object: StaticType,
    params: StaticType,
    fields: Vec<(Box<str>, StaticType)>,
    definitions: Vec<Definition>,
    memory: Vec<Reservation>,
    budget: CompileBudget,
}

impl Default for Compiler {
    fn default() -> Compiler {
        Compiler {
            object: StaticType::Dyn,
            params: StaticType::Dyn,
            fields: Vec::new(),
            definitions: Vec::new(),
            memory: Vec::new(),
            budget: CompileBudget::default(),
        }
    }
}

/// The places of the variables. `activation.rs` gives them their values.
pub const NAMES: [&str; 8] = [
    "object",
    "oldObject",
    "request",
    "namespaceObject",
    "variables",
    "authorizer",
    "authorizer.requestResource",
    "params",
];

impl Compiler {
    /// A compiler that knows the fields of `object` and, if given, of `params`. It finds mistakes that show at run time
    /// otherwise.
    pub fn with_types(object: &Type, params: Option<&Type>) -> Compiler {
        Compiler {
            object: object.into(),
            params: params.map_or(StaticType::Dyn, Into::into),
            ..Compiler::default()
        }
    }

    fn environment(&self, declarations: Declarations) -> Environment<'_> {
        let kind = |name| {
            Some(match name {
                "object" | "oldObject" => self.object.clone(),
                "request" => StaticType::Named("kubernetes.AdmissionRequest"),
                "namespaceObject" => StaticType::Named("kubernetes.Namespace"),
                "variables" if declarations.has_variables => StaticType::Named(VARIABLES),
                "authorizer" if declarations.has_authorizer => {
                    StaticType::Named("kubernetes.authorization.Authorizer")
                }
                "authorizer.requestResource" if declarations.has_authorizer => {
                    StaticType::Named("kubernetes.authorization.ResourceCheck")
                }
                "params" if declarations.has_params => self.params.clone(),
                _ => return None,
            })
        };
        let variables = NAMES
            .iter()
            .enumerate()
            .filter_map(|(index, name)| kind(name).map(|kind| Declaration { name, index, kind }));
        Environment {
            variables: variables.collect(),
            composed: if declarations.has_variables {
                &self.fields
            } else {
                &[]
            },
            has_messages: declarations.has_patch_types,
        }
    }

    /// Defines `variables.name` for the expressions that follow. If it does not compile, only these fail that use it.
    pub fn define(
        &mut self,
        name: &str,
        source: &str,
        declarations: Declarations,
    ) -> Result<(), CompileError> {
        let compiled = self.check(source, Output::Any, declarations);
        let (expression, kind, depth, result) = match compiled {
            Ok((root, kind, depth, memory)) => {
                self.memory.push(memory);
                (Ok(root), kind.of_composed(), depth, Ok(()))
            }
            Err(error) => (Err(error.to_string()), StaticType::Dyn, 0, Err(error)),
        };
        self.fields.push((name.into(), kind));
        self.definitions.push(Definition {
            name: name.into(),
            expression,
            depth,
        });
        result
    }

    pub fn compile(
        &self,
        source: &str,
        output: Output,
        declarations: Declarations,
    ) -> Result<Program, CompileError> {
        let (root, _, _, memory) = self.check(source, output, declarations)?;
        Ok(Program {
            source: source.into(),
            root,
            _memory: memory,
        })
    }

    /// Returns the expression, its type, its depth and its share of the memory.
    fn check(
        &self,
        source: &str,
        output: Output,
        declarations: Declarations,
    ) -> Result<(Expression, StaticType, u32, Reservation), CompileError> {
        let environment = self.environment(declarations);
        let (mut root, types) = checker::check_source(source, &environment, &self.budget)
            .map_err(CompileError::Invalid)?;
        let memory = Reservation::new(types.len() * NODE_STEPS + source.len())
            .map_err(CompileError::Invalid)?;
        let kind = types
            .get(root.id as usize)
            .cloned()
            .unwrap_or(StaticType::Error);
        output.check(&kind)?;
        let depth = self.depth(&mut root);
        if depth > DEPTH_MAX {
            return Err(CompileError::Invalid(format!(
                "expression recursion limit exceeded: {DEPTH_MAX}"
            )));
        }
        constants::mark(&mut root, &self.budget).map_err(CompileError::Constant)?;
        Ok((root, kind, depth, memory))
    }

    /// How many levels the evaluator descends.
    #[expect(
        clippy::indexing_slicing,
        reason = "the checker has found the variable"
    )]
    fn depth(&self, expression: &mut Expression) -> u32 {
        let own = match &expression.kind {
            Kind::Fold(_) | Kind::Bind(_) | Kind::List(_) | Kind::Map(_) | Kind::Message(_) => 2,
            Kind::Composed(index) => 1 + self.definitions[*index].depth,
            _ => 1,
        };
        let mut below = 0;
        let Ok(()) = expression.visit_children::<Infallible>(&mut |child| {
            below = below.max(self.depth(child));
            Ok(())
        });
        own + below
    }

    pub fn into_variables(self) -> Variables {
        Variables {
            definitions: self.definitions,
            _memory: self.memory,
        }
    }
}

impl Output {
    fn check(self, found: &StaticType) -> Result<(), CompileError> {
        let message = |name: &str| StaticType::Message(name.into());
        let (types, expected) = match self {
            Output::Any => return Ok(()),
            Output::Bool => (vec![BOOL], "bool"),
            Output::String => (vec![STRING], "string"),
            Output::StringOrNull => (vec![STRING, StaticType::Null], "one of [string null_type]"),
            Output::Object => (vec![message("Object")], "Object"),
            Output::JsonPatch => (
                vec![StaticType::list(message("JSONPatch"))],
                "list(JSONPatch)",
            ),
        };
        if types
            .iter()
            .any(|kind| Substitution::default().is_exact(found, kind))
        {
            return Ok(());
        }
        Err(CompileError::WrongOutput {
            expected,
            found: found.declared_name(),
        })
    }
}

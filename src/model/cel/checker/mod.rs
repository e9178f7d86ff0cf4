//! Checks the types of an expression and resolves its names and functions.
//! <https://github.com/google/cel-spec/blob/master/doc/langdef.md#gradual-type-checking>

pub mod functions;
pub mod literal_checks;
mod macros;
pub mod messages;
pub mod static_type;

use crate::budget::{BYTE_STEPS, CompileBudget, NODE_STEPS};
use crate::checker::functions::Overload;
use crate::checker::literal_checks::LiteralChecks;
use crate::checker::static_type::{BOOL, INT, STRING, StaticType, Substitution};
use crate::escaping;
use crate::library;
use crate::syntax::expression::{
    Call, Element, Entry, Expression, Kind, Literal, Select, SelectMode,
};
use crate::syntax::parser;
use crate::syntax::source::{self, SourceError};
use std::rc::Rc;

/// Names of types as values, with the type that each means.
pub const TYPE_NAMES: [(&str, &str); 15] = [
    ("bool", "bool"),
    ("bytes", "bytes"),
    ("double", "double"),
    ("google.protobuf.Duration", "duration"),
    ("google.protobuf.Timestamp", "timestamp"),
    ("int", "int"),
    ("list", "list"),
    ("map", "map"),
    ("net.CIDR", "net.CIDR"),
    ("net.IP", "net.IP"),
    ("null_type", "null"),
    ("optional_type", "optional_type"),
    ("string", "string"),
    ("type", "type"),
    ("uint", "uint"),
];

/// The most levels of a type such as `list(list(int))`.
pub const TYPE_DEPTH_MAX: u32 = 200;
/// Messages are cut here, because they show types of any size.
const MESSAGE_BYTES_MAX: usize = 1024;

/// The meaning of the names in an expression.
#[derive(Default)]
pub struct Environment<'c> {
    pub variables: Vec<Declaration>,
    /// The fields of `variables`, which other expressions define.
    pub composed: &'c [(Box<str>, StaticType)],
    /// Whether `Object{…}` and `JSONPatch{…}` exist.
    pub has_messages: bool,
}

pub struct Declaration {
    pub name: &'static str,
    /// Its place among the values when the expression runs.
    pub index: usize,
    pub kind: StaticType,
}

pub struct Checker<'c> {
    environment: &'c Environment<'c>,
    positions: &'c [u32],
    pub substitution: Substitution,
    /// The variables of macros, innermost last.
    pub scope: Vec<(Box<str>, StaticType)>,
    /// By the nodes' IDs.
    types: Vec<StaticType>,
    errors: Vec<SourceError>,
}

/// Parses and checks an expression, and returns the types of its nodes by ID. The errors show their places.
pub fn check_source(
    source: &str,
    environment: &Environment,
    budget: &CompileBudget,
) -> Result<(Expression, Vec<StaticType>), String> {
    let invalid = |errors| {
        let text = source::display(source, errors);
        budget.spend(text.len() * BYTE_STEPS).err().unwrap_or(text)
    };
    budget.spend(source.len() * BYTE_STEPS)?;
    let parsed = parser::parse(source).map_err(|error| invalid(vec![error]))?;
    budget.spend(parsed.positions.len() * NODE_STEPS)?;
    let mut root = parsed.root;
    let (types, steps) = check(&mut root, &parsed.positions, environment);
    budget.spend(steps)?;
    let types = types.map_err(invalid)?;
    let mut checks = LiteralChecks {
        types: &types,
        positions: &parsed.positions,
        budget,
        errors: Vec::new(),
    };
    checks.check(&root, false);
    if checks.errors.is_empty() {
        Ok((root, types))
    } else {
        Err(invalid(checks.errors))
    }
}

/// Returns the types of all nodes by ID, and the steps that it took.
fn check(
    expression: &mut Expression,
    positions: &[u32],
    environment: &Environment,
) -> (Result<Vec<StaticType>, Vec<SourceError>>, usize) {
    let mut checker = Checker {
        environment,
        positions,
        substitution: Substitution::default(),
        scope: Vec::new(),
        types: vec![StaticType::Error; positions.len()],
        errors: Vec::new(),
    };
    checker.check(expression);
    let mut types = std::mem::take(&mut checker.types);
    for kind in &mut types {
        *kind = checker.substitution.apply(kind, true);
    }
    let result = if checker.substitution.is_exhausted() {
        Err(vec![SourceError {
            position: 0,
            message: "the types of the expression are too large".into(),
        }])
    } else if checker.errors.is_empty() {
        Ok(types)
    } else {
        Err(checker.errors)
    };
    (result, checker.substitution.steps())
}

impl Checker<'_> {
    #[expect(
        clippy::indexing_slicing,
        reason = "the parser gives each node its place"
    )]
    pub fn error(&mut self, id: u32, mut message: String) -> StaticType {
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        message.shrink_to_fit();
        self.errors.push(SourceError {
            position: self.positions[id as usize],
            message,
        });
        StaticType::Error
    }

    pub fn mismatch(&mut self, id: u32, expected: &StaticType, found: &StaticType) {
        self.error(
            id,
            format!("expected type '{expected}' but found '{found}'"),
        );
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "the parser gives each node its place"
    )]
    pub fn check(&mut self, expression: &mut Expression) -> StaticType {
        let id = expression.id;
        let found = match &mut expression.kind {
            Kind::Literal(literal) => literal_type(literal),
            Kind::Name(_) | Kind::Select(_) => self.name_or_select(expression),
            Kind::Call(call) => self.call(id, call),
            Kind::And(operands) | Kind::Or(operands) => self.logical(operands),
            Kind::Conditional(parts) => self.conditional(id, parts),
            Kind::List(elements) => self.list(elements),
            Kind::Map(entries) => self.map(entries),
            Kind::Message(message) => self.message(id, message),
            Kind::Fold(fold) => self.fold(fold),
            Kind::Bind(bind) => self.bind(id, bind),
            Kind::Variable(_)
            | Kind::Composed(_)
            | Kind::Local(_)
            | Kind::Type(_)
            | Kind::Constant(_) => {
                return self.types[id as usize].clone();
            }
        };
        let found = if self.substitution.is_deeper(&found, TYPE_DEPTH_MAX) {
            self.error(id, "the type is nested too deeply".into())
        } else {
            found
        };
        self.types[id as usize] = found.clone();
        found
    }

    pub fn name_or_select(&mut self, expression: &mut Expression) -> StaticType {
        if self.is_presence_of_composed(expression) {
            expression.kind = Kind::Literal(Literal::Bool(true));
            return BOOL;
        }
        if let Some(name) = expression.qualified_name()
            && let Some((kind, found)) = self.resolve(&name)
        {
            expression.kind = kind;
            return found;
        }
        match &mut expression.kind {
            Kind::Select(select) => self.select(expression.id, select),
            Kind::Name(name) => {
                let message = format!("undeclared reference to '{name}' (in container '')");
                self.error(expression.id, message)
            }
            _ => StaticType::Error,
        }
    }

    #[expect(clippy::indexing_slicing, reason = "the places were just found")]
    pub fn resolve(&self, name: &str) -> Option<(Kind, StaticType)> {
        let first = name.split('.').next().unwrap_or_default();
        let local = self.scope.iter().rposition(|(other, _)| **other == *first);
        if let Some(local) = local {
            return (first == name).then(|| (Kind::Local(local), self.scope[local].1.clone()));
        }
        let name = name.strip_prefix('.').unwrap_or(name);
        let mut declared = self.environment.variables.iter();
        if let Some(variable) = declared.find(|variable| variable.name == name) {
            return Some((Kind::Variable(variable.index), variable.kind.clone()));
        }
        if let Some(field) = name.strip_prefix("variables.")
            && let Some(index) = self.composed(field)
        {
            let kind = self.environment.composed[index].1.clone();
            return Some((Kind::Composed(index), kind));
        }
        let (name, meaning) = TYPE_NAMES.iter().find(|(other, _)| *other == name)?;
        Some((
            Kind::Type(name),
            StaticType::Type(Rc::new(StaticType::Named(meaning))),
        ))
    }

    pub fn select(&mut self, id: u32, select: &mut Select) -> StaticType {
        let operand = self.check(&mut select.operand);
        let operand = self.substitution.apply(&operand, false);
        let (target, is_optional) = match &operand {
            StaticType::Optional(value) => (&**value, true),
            _ => (&operand, false),
        };
        let field = match target {
            StaticType::Map(inner) => {
                let [_, value] = &**inner;
                value.clone()
            }
            StaticType::Object(object) => {
                let name = escaping::unescape(&select.field);
                let property = name.as_deref().and_then(|name| object.property(name));
                match property {
                    Some(property) => property.into(),
                    None => self.error(id, format!("undefined field '{}'", select.field)),
                }
            }
            StaticType::Variable(_) => {
                self.substitution.is_assignable(&StaticType::Dyn, target);
                StaticType::Dyn
            }
            StaticType::Dyn | StaticType::Error | StaticType::Message(_) => StaticType::Dyn,
            StaticType::Named(name) if messages::has_fields(name) => {
                let found = messages::field(name, &select.field);
                found.unwrap_or_else(|| {
                    self.error(id, format!("undefined field '{}'", select.field))
                })
            }
            _ => {
                self.error(
                    id,
                    format!("type '{target}' does not support field selection"),
                );
                StaticType::Dyn
            }
        };
        match select.mode {
            SelectMode::Presence => BOOL,
            SelectMode::Value if !is_optional => field,
            _ => StaticType::optional(field),
        }
    }

    pub fn call(&mut self, id: u32, call: &mut Call) -> StaticType {
        if let Some(method) = call.name.strip_prefix('.')
            && let Some(target) = call.arguments.first().and_then(Expression::qualified_name)
        {
            let name = format!("{target}.{method}");
            if functions::is_declared(&name) && self.has_function(&name) {
                call.name = name.into();
                call.arguments.remove(0);
            }
        }
        let arguments: Vec<StaticType> = call
            .arguments
            .iter_mut()
            .map(|argument| self.check(argument))
            .collect();
        if !functions::is_declared(&call.name) {
            let name = call.name.trim_start_matches('.');
            return self.error(
                id,
                format!("undeclared reference to '{name}' (in container '')"),
            );
        }
        call.function = library::find(&call.name);
        let overloads = functions::overloads(&call.name, &mut self.substitution);
        self.choose(id, call, &overloads, &arguments)
    }

    /// The result of all overloads that the arguments fit.
    pub fn choose(
        &mut self,
        id: u32,
        call: &mut Call,
        overloads: &[Overload],
        arguments: &[StaticType],
    ) -> StaticType {
        let mut result = None;
        for overload in overloads {
            if !self
                .substitution
                .are_assignable(arguments, &overload.arguments)
            {
                continue;
            }
            call.costs.push(overload.cost);
            let next = self.substitution.apply(&overload.result, false);
            result = Some(match result {
                None => next,
                Some(StaticType::Dyn) => StaticType::Dyn,
                Some(previous) if self.substitution.is_exact(&previous, &next) => previous,
                Some(_) => StaticType::Dyn,
            });
        }
        let result = result.unwrap_or_else(|| self.no_overload(id, &call.name, arguments));
        if let StaticType::Named(name) = result {
            call.function = library::find(&format!("{}:{name}", call.name)).or(call.function);
        }
        result
    }

    pub fn no_overload(&mut self, id: u32, name: &str, arguments: &[StaticType]) -> StaticType {
        let mut names: Vec<String> = arguments
            .iter()
            .map(|argument| self.substitution.apply(argument, true).to_string())
            .collect();
        let (name, target) = match name.strip_prefix('.') {
            Some(name) => (name, names.remove(0) + "."),
            None => (name, String::new()),
        };
        let arguments = names.join(", ");
        self.error(
            id,
            format!("found no matching overload for '{name}' applied to '{target}({arguments})'"),
        )
    }

    pub fn logical(&mut self, operands: &mut [Expression]) -> StaticType {
        for operand in operands {
            let found = self.check(operand);
            self.expect_bool(operand.id, &found);
        }
        BOOL
    }

    pub fn expect_bool(&mut self, id: u32, found: &StaticType) {
        if !self.substitution.is_assignable(found, &BOOL) {
            self.mismatch(id, &BOOL, found);
        }
    }

    pub fn conditional(&mut self, id: u32, parts: &mut [Expression; 3]) -> StaticType {
        let parts = parts.each_mut().map(|part| self.check(part));
        self.choice(id, &parts)
    }

    /// The type of `condition ? a : b`.
    pub fn choice(&mut self, id: u32, parts: &[StaticType; 3]) -> StaticType {
        let result = self.substitution.new_variable();
        if self
            .substitution
            .are_assignable(parts, &[BOOL, result.clone(), result.clone()])
        {
            self.substitution.apply(&result, false)
        } else {
            self.no_overload(id, "_?_:_", parts)
        }
    }

    /// The type of an element or entry. Those with `?` must be optionals.
    pub fn element(&mut self, value: &mut Expression, is_optional: bool) -> StaticType {
        let found = self.check(value);
        match &found {
            StaticType::Optional(inner) if is_optional => (**inner).clone(),
            _ => {
                if is_optional && !found.is_dyn_or_error() {
                    self.mismatch(value.id, &StaticType::optional(found.clone()), &found);
                }
                found
            }
        }
    }

    /// Different types make a literal dynamic. `literal_checks` refuses this outside of `format`.
    pub fn join(&mut self, previous: Option<StaticType>, next: StaticType) -> StaticType {
        match previous {
            None => next,
            Some(previous) if self.substitution.is_assignable(&previous, &next) => {
                self.substitution.most_general(&previous, &next)
            }
            Some(_) => StaticType::Dyn,
        }
    }

    pub fn list(&mut self, elements: &mut [Element]) -> StaticType {
        let mut joined = None;
        for element in elements {
            let next = self.element(&mut element.value, element.is_optional);
            joined = Some(self.join(joined, next));
        }
        StaticType::list(joined.unwrap_or_else(|| self.substitution.new_variable()))
    }

    pub fn map(&mut self, entries: &mut [Entry]) -> StaticType {
        let (mut keys, mut values) = (None, None);
        for entry in entries {
            let key = self.check(&mut entry.key);
            keys = Some(self.join(keys, key));
            let value = self.element(&mut entry.value, entry.is_optional);
            values = Some(self.join(values, value));
        }
        let keys = keys.unwrap_or_else(|| self.substitution.new_variable());
        StaticType::map(
            keys,
            values.unwrap_or_else(|| self.substitution.new_variable()),
        )
    }
}

pub fn literal_type(literal: &Literal) -> StaticType {
    match literal {
        Literal::Null => StaticType::Null,
        Literal::Bool(_) => BOOL,
        Literal::Int(_) => INT,
        Literal::Uint(_) => StaticType::Named("uint"),
        Literal::Double(_) => StaticType::Named("double"),
        Literal::String(_) => STRING,
        Literal::Bytes(_) => StaticType::Named("bytes"),
    }
}

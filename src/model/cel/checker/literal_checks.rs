//! Finds faults in literals before an expression runs, as upstream's validators.

use crate::budget::CompileBudget;
use crate::checker::static_type::{StaticType, Substitution};
use crate::library::{self, time};
use crate::pattern;
use crate::syntax::expression::{Expression, Kind, Literal};
use crate::syntax::source::SourceError;

pub struct LiteralChecks<'c> {
    pub types: &'c [StaticType],
    pub positions: &'c [u32],
    pub budget: &'c CompileBudget,
    pub errors: Vec<SourceError>,
}

#[expect(
    clippy::indexing_slicing,
    reason = "nodes have their places, and the checker has counted the arguments"
)]
impl LiteralChecks<'_> {
    fn error(&mut self, expression: &Expression, message: String) {
        self.errors.push(SourceError {
            position: self.positions[expression.id as usize],
            message,
        });
    }

    /// Checks a node and all below. `is_mixed` allows lists of different types, for `format`.
    pub fn check(&mut self, expression: &Expression, is_mixed: bool) {
        match &expression.kind {
            Kind::Select(select) => self.check(&select.operand, is_mixed),
            Kind::Call(call) => {
                self.check_call(&call.name, &call.arguments);
                for argument in &call.arguments {
                    self.check(argument, is_mixed || &*call.name == ".format");
                }
            }
            Kind::And(operands) | Kind::Or(operands) => {
                for operand in operands {
                    self.check(operand, is_mixed);
                }
            }
            Kind::Conditional(parts) => {
                for part in &**parts {
                    self.check(part, is_mixed);
                }
            }
            Kind::List(elements) => {
                let values = elements
                    .iter()
                    .map(|element| (&element.value, element.is_optional));
                self.check_uniform(values, is_mixed);
                for element in elements {
                    self.check(&element.value, is_mixed);
                }
            }
            Kind::Map(entries) => {
                self.check_uniform(entries.iter().map(|entry| (&entry.key, false)), is_mixed);
                let values = entries
                    .iter()
                    .map(|entry| (&entry.value, entry.is_optional));
                self.check_uniform(values, is_mixed);
                for entry in entries {
                    self.check(&entry.key, is_mixed);
                    self.check(&entry.value, is_mixed);
                }
            }
            Kind::Message(message) => {
                for field in &message.fields {
                    self.check(&field.value, is_mixed);
                }
            }
            Kind::Fold(fold) => {
                let filter = fold.filter.as_ref();
                for part in [&fold.range, &fold.step].into_iter().chain(filter) {
                    self.check(part, is_mixed);
                }
            }
            Kind::Bind(bind) => {
                self.check(&bind.target, is_mixed);
                self.check(&bind.body, is_mixed);
            }
            Kind::Constant(inner) => self.check(inner, is_mixed),
            Kind::Literal(_)
            | Kind::Name(_)
            | Kind::Variable(_)
            | Kind::Composed(_)
            | Kind::Local(_)
            | Kind::Type(_) => {}
        }
    }

    fn check_uniform<'e>(
        &mut self,
        values: impl Iterator<Item = (&'e Expression, bool)>,
        is_mixed: bool,
    ) {
        let types = self.types;
        let found = |(value, is_optional): (&'e Expression, bool)| match &types[value.id as usize] {
            StaticType::Optional(inner) if is_optional => (value, &**inner),
            kind => (value, kind),
        };
        let mut values = values.map(found);
        let Some((_, first)) = values.next() else {
            return;
        };
        let other = values.find(|(_, kind)| !Substitution::default().is_exact(first, kind));
        if let Some((value, kind)) = other
            && !is_mixed
        {
            self.error(value, format!("expected type '{first}' but found '{kind}'"));
        }
    }

    fn check_call(&mut self, name: &str, arguments: &[Expression]) {
        let text = |index: usize| match &arguments.get(index)?.kind {
            Kind::Literal(Literal::String(text)) => Some(&**text),
            _ => None,
        };
        let number = match arguments.first().map(|argument| &argument.kind) {
            Some(Kind::Literal(Literal::Int(number))) => Some(*number),
            _ => None,
        };
        if let ("timestamp", Some(seconds)) = (name, number)
            && time::from_seconds(seconds).is_none()
        {
            self.error(&arguments[0], "invalid timestamp argument".into());
        }
        let (index, is_valid) = match (name, text(0), text(1)) {
            ("duration", Some(text), _) => (0, coracle_object::duration::parse_ns(text).is_some()),
            ("timestamp", Some(text), _) => (0, time::parse_rfc3339(text).is_some()),
            ("matches" | ".matches", _, Some(text)) => {
                (1, pattern::check(text, self.budget).is_ok())
            }
            (".format", Some(format), _) => {
                self.check_format(format, &arguments[0], &arguments[1]);
                return;
            }
            _ => return,
        };
        if !is_valid {
            self.error(
                &arguments[index],
                format!("invalid {} argument", name.trim_start_matches('.')),
            );
        }
    }

    fn check_format(&mut self, format: &str, target: &Expression, list: &Expression) {
        let Kind::List(elements) = &list.kind else {
            return;
        };
        let types: Vec<&str> = elements
            .iter()
            .map(|element| self.types[element.value.id as usize].runtime_name())
            .collect();
        if let Err((index, message)) = library::check_format(format, &types) {
            let place = index.map_or(target, |index| &elements[index].value);
            self.error(place, message);
        }
    }
}

//! Reads the signatures in `functions.txt`.

use crate::checker::static_type::{StaticType, Substitution};
use crate::cost::Cost;
use std::collections::BTreeMap;
use std::sync::LazyLock;

const FUNCTIONS: &str = include_str!("functions.txt");

/// The types that a placeholder stands for.
const CLASSES: [(&str, &[&str]); 3] = [
    (
        "@scalar",
        &["bool", "int", "uint", "double", "timestamp", "duration"],
    ),
    ("@number", &["int", "uint", "double", "duration"]),
    (
        "@comparable",
        &[
            "int",
            "uint",
            "double",
            "bool",
            "duration",
            "timestamp",
            "string",
            "bytes",
        ],
    ),
];

/// One signature of a function.
#[derive(Debug)]
pub struct Overload {
    pub cost: Cost,
    pub arguments: Vec<StaticType>,
    pub result: StaticType,
}

/// A line of the table: cost, names, arguments and result.
#[derive(Clone, Copy)]
struct Line {
    cost: &'static str,
    names: &'static str,
    arguments: &'static str,
    result: &'static str,
}

/// The lines of each function, by its name.
static LINES: LazyLock<BTreeMap<&str, Vec<Line>>> = LazyLock::new(|| {
    let mut lines: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for line in FUNCTIONS.lines().filter_map(read_line) {
        for name in line.names.split('|') {
            lines.entry(name).or_default().push(line);
        }
    }
    lines
});

fn read_line(line: &'static str) -> Option<Line> {
    let (cost, signature) = line.split_once(' ')?;
    let (call, result) = signature.trim_start().split_once(" -> ")?;
    let (names, arguments) = call.split_once('(')?;
    (cost != "#").then_some(Line {
        cost,
        names,
        arguments: arguments.strip_suffix(')')?,
        result,
    })
}

pub fn is_declared(name: &str) -> bool {
    LINES.contains_key(name)
}

/// All names, for tests.
#[cfg(test)]
pub fn names() -> impl Iterator<Item = &'static str> {
    LINES.keys().copied()
}

/// The signatures of a function, with new type variables.
pub fn overloads(name: &str, types: &mut Substitution) -> Vec<Overload> {
    let mut overloads = Vec::new();
    for line in LINES.get(name).into_iter().flatten() {
        let class = CLASSES
            .iter()
            .find(|(class, _)| line.arguments.contains(class));
        for member in class.map_or(&[""][..], |(_, members)| members) {
            let mut signature = Signature {
                member,
                variables: Vec::new(),
                types,
            };
            overloads.push(Overload {
                cost: Cost::from_name(line.cost),
                arguments: signature.list(line.arguments),
                result: signature.read(line.result),
            });
        }
    }
    overloads
}

/// Reads a type without variables.
pub fn read_type(text: &'static str) -> StaticType {
    let mut signature = Signature {
        member: "",
        variables: Vec::new(),
        types: &mut Substitution::default(),
    };
    signature.read(text)
}

struct Signature<'t> {
    /// The meaning of a placeholder.
    member: &'static str,
    variables: Vec<(&'static str, StaticType)>,
    types: &'t mut Substitution,
}

impl Signature<'_> {
    /// Types separated by commas that are not within parentheses.
    fn list(&mut self, text: &'static str) -> Vec<StaticType> {
        let mut depth = 0;
        let parts = text.split_terminator(|letter| {
            depth += i32::from(letter == '(') - i32::from(letter == ')');
            letter == ',' && depth == 0
        });
        parts.map(|part| self.read(part.trim())).collect()
    }

    fn read(&mut self, text: &'static str) -> StaticType {
        if let Some((name, parameters)) = text.split_once('(') {
            let mut parameters = self.list(parameters.strip_suffix(')').unwrap_or(parameters));
            let last = parameters.pop().unwrap_or(StaticType::Dyn);
            return match name {
                "list" => StaticType::list(last),
                "optional" => StaticType::optional(last),
                "type" => StaticType::Type(last.into()),
                _ => StaticType::map(parameters.pop().unwrap_or(StaticType::Dyn), last),
            };
        }
        match text {
            "dyn" => StaticType::Dyn,
            _ if text.starts_with('@') => StaticType::Named(self.member),
            _ if text.len() > 1 => StaticType::Named(text),
            _ => self.variable(text),
        }
    }

    fn variable(&mut self, name: &'static str) -> StaticType {
        if let Some((_, variable)) = self.variables.iter().find(|(other, _)| *other == name) {
            return variable.clone();
        }
        let variable = self.types.new_variable();
        self.variables.push((name, variable.clone()));
        variable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_declared_function_exists() {
        // The evaluator has these.
        let special = ["_[_]", "_[?_]", "@in", ".or", ".orValue"];
        let missing: Vec<_> = names()
            .filter(|name| crate::library::find(name).is_none() && !special.contains(name))
            .collect();
        assert_eq!(missing, [""; 0]);
        assert!(names().count() > 150);
    }
}

//! The types that the checker infers, and how they unify.
//! <https://github.com/google/cel-spec/blob/master/doc/langdef.md#gradual-type-checking>

use crate::schema_type::{Type, TypeKind};
use std::fmt;
use std::rc::Rc;

/// Steps after which an expression is refused. Types can grow exponentially with the length of an expression.
const STEPS_MAX: u32 = 1_000_000;
/// The same for one operation on types. It limits the size of every type.
const OPERATION_STEPS_MAX: u32 = 2000;
/// Levels that the type of `variables.x` keeps, so that it stays small. Deeper values are `dyn`.
const COMPOSED_DEPTH_MAX: u32 = 8;
/// Levels of types within types, and of what is known about their variables, after which an expression is refused.
const DEPTH_MAX: u32 = 500;

#[derive(Debug, Clone)]
pub enum StaticType {
    /// Checked only when the expression runs.
    Dyn,
    /// Of a node with an error. It fits everywhere, so that one mistake gives one error.
    Error,
    Null,
    /// `bool`, `int`, `string` and so on, and types of libraries such as `kubernetes.URL`.
    Named(&'static str),
    Object(Type),
    /// A message that an expression builds, by its name: `JSONPatch`, `Object` or `Object.spec`.
    Message(Rc<str>),
    List(Rc<StaticType>),
    Map(Rc<[StaticType; 2]>),
    Optional(Rc<StaticType>),
    /// The type of a type's name.
    Type(Rc<StaticType>),
    /// A type that other uses in the expression determine.
    Variable(u32),
}

pub const BOOL: StaticType = StaticType::Named("bool");
pub const INT: StaticType = StaticType::Named("int");
pub const STRING: StaticType = StaticType::Named("string");

impl From<&Type> for StaticType {
    fn from(declared: &Type) -> StaticType {
        match declared.kind() {
            TypeKind::Bool => BOOL,
            TypeKind::Int => INT,
            TypeKind::Double => StaticType::Named("double"),
            TypeKind::String => STRING,
            TypeKind::Bytes => StaticType::Named("bytes"),
            TypeKind::Duration => StaticType::Named("duration"),
            TypeKind::Date | TypeKind::DateTime => StaticType::Named("timestamp"),
            TypeKind::IntOrString | TypeKind::Any => StaticType::Dyn,
            TypeKind::List(item, _) => StaticType::list(item.into()),
            TypeKind::Map(value) => StaticType::map(STRING, value.into()),
            TypeKind::Object(_) => StaticType::Object(declared.clone()),
        }
    }
}

impl StaticType {
    pub fn list(element: StaticType) -> StaticType {
        StaticType::List(Rc::new(element))
    }

    pub fn map(key: StaticType, value: StaticType) -> StaticType {
        StaticType::Map(Rc::new([key, value]))
    }

    pub fn optional(value: StaticType) -> StaticType {
        StaticType::Optional(Rc::new(value))
    }

    pub fn is_dyn_or_error(&self) -> bool {
        matches!(self, StaticType::Dyn | StaticType::Error)
    }

    /// Whether a type other than `dyn` may be null.
    fn is_nullable(&self) -> bool {
        match self {
            StaticType::Null
            | StaticType::Object(_)
            | StaticType::Message(_)
            | StaticType::Optional(_) => true,
            StaticType::Named(name) => {
                name.contains('.') || matches!(*name, "duration" | "timestamp")
            }
            _ => false,
        }
    }

    /// The name that `type(x)` returns for such values.
    pub fn runtime_name(&self) -> &'static str {
        match self {
            StaticType::Null => "null_type",
            StaticType::Named("duration") => "google.protobuf.Duration",
            StaticType::Named("timestamp") => "google.protobuf.Timestamp",
            StaticType::Named(name) => name,
            StaticType::Object(_) | StaticType::Message(_) | StaticType::Map(_) => "map",
            StaticType::List(_) => "list",
            StaticType::Optional(_) => "optional_type",
            StaticType::Type(_) => "type",
            StaticType::Dyn | StaticType::Error | StaticType::Variable(_) => "dyn",
        }
    }

    /// The type as upstream names it in `must evaluate to bool but got google.protobuf.Timestamp`.
    pub fn declared_name(&self) -> String {
        match self {
            StaticType::List(element) => format!("list({})", element.declared_name()),
            StaticType::Map(inner) => {
                let [key, value] = &**inner;
                format!("map({}, {})", key.declared_name(), value.declared_name())
            }
            StaticType::Optional(value) => format!("optional_type({})", value.declared_name()),
            StaticType::Type(inner) => format!("type({})", inner.declared_name()),
            StaticType::Message(_) | StaticType::Object(_) => self.to_string(),
            _ => self.runtime_name().to_owned(),
        }
    }

    /// The type of `variables.x` for an expression of this type. Upstream keeps scalars, lists and maps.
    pub fn of_composed(&self) -> StaticType {
        self.cut_to(COMPOSED_DEPTH_MAX)
    }

    fn cut_to(&self, levels: u32) -> StaticType {
        const SCALARS: [&str; 8] = [
            "bool",
            "bytes",
            "double",
            "duration",
            "int",
            "string",
            "timestamp",
            "uint",
        ];
        match self {
            StaticType::Null => StaticType::Null,
            StaticType::Named(name) if SCALARS.contains(name) => self.clone(),
            StaticType::List(element) if levels > 0 => StaticType::list(element.cut_to(levels - 1)),
            StaticType::Map(inner) if levels > 0 => {
                let [key, value] = &**inner;
                StaticType::map(key.cut_to(0), value.cut_to(levels - 1))
            }
            _ => StaticType::Dyn,
        }
    }

    fn parameters(&self) -> &[StaticType] {
        match self {
            StaticType::List(inner) | StaticType::Optional(inner) | StaticType::Type(inner) => {
                std::slice::from_ref(inner)
            }
            StaticType::Map(inner) => &inner[..],
            _ => &[],
        }
    }

    /// Whether both are of one kind, whatever their parameters.
    fn is_same_kind(&self, other: &StaticType) -> bool {
        match (self, other) {
            (StaticType::Named(a), StaticType::Named(b)) => a == b,
            (StaticType::Object(a), StaticType::Object(b)) => a.is_same(b),
            (StaticType::Message(a), StaticType::Message(b)) => a == b,
            (StaticType::Variable(a), StaticType::Variable(b)) => a == b,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

impl fmt::Display for StaticType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StaticType::Dyn => f.write_str("dyn"),
            StaticType::Error => f.write_str("!error!"),
            StaticType::Null => f.write_str("null"),
            StaticType::Named(name) => f.write_str(name),
            StaticType::Object(_) => f.write_str("object"),
            StaticType::Message(name) => write!(f, "{name:.256}"),
            StaticType::List(element) => write!(f, "list({element})"),
            StaticType::Map(inner) => {
                let [key, value] = &**inner;
                write!(f, "map({key}, {value})")
            }
            StaticType::Optional(value) => write!(f, "optional_type({value})"),
            StaticType::Type(inner) => write!(f, "type({inner})"),
            StaticType::Variable(number) => write!(f, "_var{number}"),
        }
    }
}

/// The known types of type variables.
#[derive(Debug, Default)]
pub struct Substitution {
    known: Vec<Option<StaticType>>,
    /// Earlier values, to take back what a failed attempt learnt.
    history: Vec<(u32, Option<StaticType>)>,
    steps: u32,
    /// `steps` when the current operation began.
    operation_start: u32,
    depth: u32,
    is_exhausted: bool,
}

impl Substitution {
    pub fn new_variable(&mut self) -> StaticType {
        self.known.push(None);
        StaticType::Variable(self.known.len() as u32 - 1)
    }

    /// Whether types have grown too large. All results are then meaningless.
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted
    }

    pub fn steps(&self) -> usize {
        self.steps as usize
    }

    /// Runs a step that may lead to others. Returns `otherwise` if there were too many.
    fn step<T>(&mut self, otherwise: T, run: impl FnOnce(&mut Self) -> T) -> T {
        if self.depth == 0 {
            self.operation_start = self.steps;
        }
        self.steps = self.steps.saturating_add(1);
        self.is_exhausted |= self.steps > STEPS_MAX
            || self.steps - self.operation_start > OPERATION_STEPS_MAX
            || self.depth == DEPTH_MAX;
        if self.is_exhausted {
            return otherwise;
        }
        self.depth += 1;
        let result = run(self);
        self.depth -= 1;
        result
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "`new_variable` gives each variable its place"
    )]
    fn known(&self, variable: &StaticType) -> Option<StaticType> {
        let StaticType::Variable(number) = variable else {
            return None;
        };
        self.known[*number as usize].clone()
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "`new_variable` gives each variable its place"
    )]
    fn learn(&mut self, variable: &StaticType, value: StaticType) {
        if let StaticType::Variable(number) = variable {
            let earlier = self.known[*number as usize].replace(value);
            self.history.push((*number, earlier));
        }
    }

    /// Whether values of type `b` fit where `a` is expected. Learns about type variables only if they do.
    pub fn is_assignable(&mut self, a: &StaticType, b: &StaticType) -> bool {
        self.are_assignable(std::slice::from_ref(a), std::slice::from_ref(b))
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "`new_variable` gives each variable its place"
    )]
    pub fn are_assignable(&mut self, a: &[StaticType], b: &[StaticType]) -> bool {
        let mark = self.history.len();
        if self.unify_all(a, b) {
            return true;
        }
        for (number, earlier) in self.history.drain(mark..).rev() {
            self.known[number as usize] = earlier;
        }
        false
    }

    fn unify_all(&mut self, a: &[StaticType], b: &[StaticType]) -> bool {
        a.len() == b.len() && a.iter().zip(b).all(|(a, b)| self.unify(a, b))
    }

    fn unify(&mut self, a: &StaticType, b: &StaticType) -> bool {
        self.step(false, |types| types.unify_one(a, b))
    }

    fn unify_one(&mut self, a: &StaticType, b: &StaticType) -> bool {
        if matches!(b, StaticType::Variable(_)) {
            match self.bind(a, b) {
                Some(result) => return result,
                None if !matches!(a, StaticType::Variable(_)) => return false,
                None => {}
            }
        }
        if matches!(a, StaticType::Variable(_)) {
            return self.bind(b, a).unwrap_or(false);
        }
        if a.is_dyn_or_error() || b.is_dyn_or_error() {
            return true;
        }
        match (a, b) {
            (StaticType::Null, other) | (other, StaticType::Null) => other.is_nullable(),
            (StaticType::Type(_), StaticType::Type(_)) => true,
            _ => a.is_same_kind(b) && self.unify_all(a.parameters(), b.parameters()),
        }
    }

    /// Tries `value` for a variable. `None`: the variable would contain itself.
    fn bind(&mut self, value: &StaticType, variable: &StaticType) -> Option<bool> {
        if value.is_same_kind(variable) {
            return Some(true);
        }
        if let Some(known) = self.known(variable) {
            if !self.unify(value, &known) {
                return Some(false);
            }
            let general = self.most_general(value, &known);
            if !self.contains(&general, variable) {
                self.learn(variable, general);
            }
            return Some(true);
        }
        if self.contains(value, variable) {
            return None;
        }
        self.learn(variable, value.clone());
        Some(true)
    }

    fn contains(&mut self, within: &StaticType, variable: &StaticType) -> bool {
        self.step(true, |types| {
            if within.is_same_kind(variable) {
                return true;
            }
            if let Some(known) = types.known(within) {
                return types.contains(&known, variable);
            }
            within
                .parameters()
                .iter()
                .any(|parameter| types.contains(parameter, variable))
        })
    }

    /// The type of a literal's elements: the more general one of two that unify.
    pub fn most_general(&mut self, a: &StaticType, b: &StaticType) -> StaticType {
        if self.is_less_specific(a, b) {
            a.clone()
        } else {
            b.clone()
        }
    }

    fn is_less_specific(&mut self, a: &StaticType, b: &StaticType) -> bool {
        let is_open = |kind: &StaticType| matches!(kind, StaticType::Dyn | StaticType::Variable(_));
        if is_open(a) {
            return true;
        }
        if is_open(b) || !a.is_same_kind(b) {
            return false;
        }
        let (a, b) = (a.parameters(), b.parameters());
        self.step(true, |types| {
            a.iter().zip(b).all(|(a, b)| types.is_less_specific(a, b))
        })
    }

    /// Whether a type has more levels than that.
    pub fn is_deeper(&mut self, kind: &StaticType, levels: u32) -> bool {
        levels == 0
            || self.step(true, |types| {
                kind.parameters()
                    .iter()
                    .any(|inner| types.is_deeper(inner, levels - 1))
            })
    }

    /// Replaces known type variables, and at the end also the unknown ones, by `dyn`.
    pub fn apply(&mut self, to: &StaticType, is_final: bool) -> StaticType {
        self.step(StaticType::Error, |types| types.apply_one(to, is_final))
    }

    fn apply_one(&mut self, to: &StaticType, is_final: bool) -> StaticType {
        if let Some(known) = self.known(to) {
            return self.apply(&known, is_final);
        }
        match to {
            StaticType::Variable(_) if is_final => StaticType::Dyn,
            StaticType::List(element) => StaticType::list(self.apply(element, is_final)),
            StaticType::Optional(value) => StaticType::optional(self.apply(value, is_final)),
            StaticType::Type(inner) => StaticType::Type(Rc::new(self.apply(inner, is_final))),
            StaticType::Map(inner) => {
                let [key, value] = &**inner;
                let key = self.apply(key, is_final);
                StaticType::map(key, self.apply(value, is_final))
            }
            _ => to.clone(),
        }
    }

    /// Whether two final types are equal.
    pub fn is_exact(&mut self, a: &StaticType, b: &StaticType) -> bool {
        let inner = a.parameters().iter().zip(b.parameters());
        a.is_same_kind(b)
            && self.step(false, |types| {
                inner.into_iter().all(|(a, b)| types.is_exact(a, b))
            })
    }
}

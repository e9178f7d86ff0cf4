//! The syntax tree of an expression. The parser expands CEL's macros into it; the checker resolves names and functions in place.

use crate::cost::Cost;
use crate::library::Function;

/// A node. `id` finds its position in the text and its type while the expression is compiled.
#[derive(Debug)]
pub struct Expression {
    pub id: u32,
    pub kind: Kind,
}

#[derive(Debug)]
pub enum Kind {
    Literal(Literal),
    /// A name whose meaning the checker finds. A leading dot skips local variables.
    Name(Box<str>),
    /// A declared variable, by its index.
    Variable(usize),
    /// `variables.x`, which another expression defines, by its index.
    Composed(usize),
    /// A variable of a macro, by its depth in the scope.
    Local(usize),
    /// The name of a type, as in `type(x) == int`.
    Type(&'static str),
    Select(Box<Select>),
    Call(Box<Call>),
    And(Vec<Expression>),
    Or(Vec<Expression>),
    Conditional(Box<[Expression; 3]>),
    List(Vec<Element>),
    Map(Vec<Entry>),
    Message(Box<Message>),
    Fold(Box<Fold>),
    Bind(Box<Bind>),
    /// A value that does not depend on variables. Upstream computes it once, so it costs nothing.
    Constant(Box<Expression>),
}

#[derive(Debug)]
pub enum Literal {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(Box<str>),
    Bytes(Box<[u8]>),
}

#[derive(Debug)]
pub struct Select {
    pub operand: Expression,
    pub field: Box<str>,
    pub mode: SelectMode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SelectMode {
    /// `a.b`
    Value,
    /// `a.?b`
    Optional,
    /// `has(a.b)`
    Presence,
}

#[derive(Debug)]
pub struct Call {
    /// The name as declared in `functions.txt`; member functions begin with a dot.
    pub name: Box<str>,
    /// The target of a member function comes first.
    pub arguments: Vec<Expression>,
    /// Set by the checker.
    pub function: Option<Function>,
    /// One for each overload that the types of the arguments allow.
    pub costs: Vec<Cost>,
}

/// An element of a list. `[?x]` leaves out an optional without a value.
#[derive(Debug)]
pub struct Element {
    pub is_optional: bool,
    pub value: Expression,
}

/// An entry of a map. `{?k: x}` leaves out an optional without a value.
#[derive(Debug)]
pub struct Entry {
    pub is_optional: bool,
    pub key: Expression,
    pub value: Expression,
}

/// A message such as `Object.spec{replicas: 1}`. `{?name: x}` leaves out an optional without a value.
#[derive(Debug)]
pub struct Message {
    pub name: Box<str>,
    pub fields: Vec<Field>,
}

#[derive(Debug)]
pub struct Field {
    pub is_optional: bool,
    pub name: Box<str>,
    pub value: Expression,
}

/// A macro that visits each element of a list or map.
#[derive(Debug)]
pub struct Fold {
    pub kind: FoldKind,
    pub range: Expression,
    /// One variable holds an element or a key; two hold the index or key, and the value.
    pub variables: Vec<Box<str>>,
    pub filter: Option<Expression>,
    pub step: Expression,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FoldKind {
    All,
    Exists,
    ExistsOne,
    /// `map`, `filter` and `transformList`
    List,
    /// `transformMap`
    Map,
    /// `transformMapEntry`
    MapEntry,
}

/// A macro that gives a name to a value.
#[derive(Debug)]
pub struct Bind {
    pub kind: BindKind,
    pub target: Expression,
    pub variable: Box<str>,
    pub body: Expression,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BindKind {
    /// `optional.optMap(v, value)`
    OptionalMap,
    /// `optional.optFlatMap(v, optional)`
    OptionalFlatMap,
    /// The body sees the target itself.
    Value,
}

impl Expression {
    /// `a.b.c` as one name.
    pub fn qualified_name(&self) -> Option<String> {
        match &self.kind {
            Kind::Name(name) => Some(name.to_string()),
            Kind::Select(select) if select.mode == SelectMode::Value => {
                Some(select.operand.qualified_name()? + "." + &select.field)
            }
            _ => None,
        }
    }

    /// Whether upstream evaluates it as an attribute: a path that begins at a variable or value. This decides about costs.
    pub fn is_attribute(&self) -> bool {
        match &self.kind {
            Kind::Variable(_)
            | Kind::Composed(_)
            | Kind::Local(_)
            | Kind::Select(_)
            | Kind::Conditional(_) => true,
            Kind::Call(call) => is_index(&call.name),
            _ => false,
        }
    }

    /// Calls a function for each node directly below, and stops at the first error.
    pub fn visit_children<E>(
        &mut self,
        visit: &mut dyn FnMut(&mut Expression) -> Result<(), E>,
    ) -> Result<(), E> {
        match &mut self.kind {
            Kind::Select(select) => visit(&mut select.operand),
            Kind::Call(call) => call.arguments.iter_mut().try_for_each(visit),
            Kind::And(operands) | Kind::Or(operands) => operands.iter_mut().try_for_each(visit),
            Kind::Conditional(parts) => parts.iter_mut().try_for_each(visit),
            Kind::List(elements) => elements
                .iter_mut()
                .try_for_each(|element| visit(&mut element.value)),
            Kind::Map(entries) => entries.iter_mut().try_for_each(|entry| {
                visit(&mut entry.key)?;
                visit(&mut entry.value)
            }),
            Kind::Message(message) => message
                .fields
                .iter_mut()
                .try_for_each(|field| visit(&mut field.value)),
            Kind::Fold(fold) => {
                visit(&mut fold.range)?;
                fold.filter.iter_mut().try_for_each(&mut *visit)?;
                visit(&mut fold.step)
            }
            Kind::Bind(bind) => {
                visit(&mut bind.target)?;
                visit(&mut bind.body)
            }
            Kind::Constant(inner) => visit(inner),
            Kind::Literal(_)
            | Kind::Name(_)
            | Kind::Variable(_)
            | Kind::Composed(_)
            | Kind::Local(_)
            | Kind::Type(_) => Ok(()),
        }
    }

    pub fn is_constant(&self) -> bool {
        matches!(
            self.kind,
            Kind::Literal(_) | Kind::Type(_) | Kind::Constant(_)
        )
    }
}

pub const INDEX: &str = "_[_]";
pub const OPTIONAL_INDEX: &str = "_[?_]";

pub fn is_index(function: &str) -> bool {
    matches!(function, INDEX | OPTIONAL_INDEX)
}

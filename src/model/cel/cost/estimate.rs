//! Estimates what an expression can cost, from the sizes that its schema allows.
//! <https://github.com/google/cel-go/blob/master/checker/cost.go>

use crate::checker::static_type::StaticType;
use crate::cost::call::{self, Argument};
use crate::cost::range::Range;
use crate::cost::{Cost, LIST, MESSAGE};
use crate::schema_type::Type;
use crate::syntax::expression::{Call, Expression, Kind, Literal, Select, SelectMode};

pub const MAP: u64 = 30;

/// Where in the schema a value comes from. Upstream forgets the beginning of the path of a computed value, and then looks
/// at the schema's root; estimates follow it.
#[derive(Debug, Clone)]
pub enum Origin {
    Computed,
    Schema(Type),
    /// The key of a map. Upstream takes it for empty.
    Key,
    Unknown,
}

/// Sizes of the keys (or indexes) and values of a list or map that an expression builds.
#[derive(Debug, Clone, Copy)]
pub struct Entries {
    pub is_list: bool,
    pub key: Range,
    pub value: Range,
}

impl Entries {
    pub fn or(self, other: Option<Entries>) -> Option<Entries> {
        let other = other?;
        Some(Entries {
            is_list: self.is_list,
            key: self.key.or(other.key),
            value: self.value.or(other.value),
        })
    }
}

/// The known facts about a node.
#[derive(Debug, Clone)]
pub struct Estimate {
    pub cost: Range,
    pub size: Option<Range>,
    pub entries: Option<Entries>,
    pub origin: Origin,
}

impl Estimate {
    pub fn size(&self) -> Range {
        self.size.unwrap_or(Range::UNKNOWN)
    }
}

pub struct Estimator<'e> {
    /// The type of `self`.
    pub root: &'e Type,
    pub types: &'e [StaticType],
    pub scope: Vec<Estimate>,
}

#[expect(
    clippy::indexing_slicing,
    reason = "nodes and variables have their places, and the checker has counted the arguments"
)]
impl<'e> Estimator<'e> {
    /// The most that an expression costs.
    pub fn cost_max(expression: &Expression, types: &'e [StaticType], root: &'e Type) -> u64 {
        let mut estimator = Estimator {
            root,
            types,
            scope: Vec::new(),
        };
        estimator.estimate(expression).cost.max
    }

    pub fn declared_size(origin: &Origin) -> Option<Range> {
        let max = match origin {
            Origin::Schema(declared) => declared.elements_max(),
            Origin::Key => 0,
            Origin::Computed | Origin::Unknown => return None,
        };
        Some(Range { min: 0, max })
    }

    /// The size of a node whose expression does not tell it.
    pub fn size(&self, expression: &Expression, origin: &Origin) -> Option<Range> {
        Self::declared_size(origin)
            .or_else(|| is_scalar(&self.types[expression.id as usize]).then_some(Range::exactly(1)))
    }

    pub fn node(&self, expression: &Expression, cost: Range, origin: Origin) -> Estimate {
        Estimate {
            cost,
            size: self.size(expression, &origin),
            entries: None,
            origin,
        }
    }

    pub fn estimate(&mut self, expression: &Expression) -> Estimate {
        let sized = |cost, size| Estimate {
            cost,
            size: Some(size),
            entries: None,
            origin: Origin::Computed,
        };
        match &expression.kind {
            Kind::Literal(literal) => {
                sized(Range::exactly(0), Range::exactly(literal_size(literal)))
            }
            Kind::Variable(_) | Kind::Composed(_) | Kind::Type(_) | Kind::Name(_) => self.node(
                expression,
                Range::exactly(1),
                Origin::Schema(self.root.clone()),
            ),
            Kind::Local(index) => {
                let mut local = self.scope[*index].clone();
                local.size = self.size(expression, &local.origin).or(local.size);
                local
            }
            Kind::Select(select) => self.select(expression, select),
            Kind::Call(call) => self.call(expression, call),
            Kind::And(operands) | Kind::Or(operands) => {
                let costs: Vec<Range> = operands
                    .iter()
                    .map(|operand| self.estimate(operand).cost)
                    .collect();
                let mut cost = costs
                    .iter()
                    .fold(Range::exactly(0), |sum, cost| sum.plus(*cost));
                cost.min = costs[0].min;
                sized(cost, Range::exactly(1))
            }
            Kind::Conditional(parts) => self.conditional(parts),
            Kind::List(elements) => {
                let values = elements
                    .iter()
                    .map(|element| self.estimate(&element.value))
                    .collect::<Vec<_>>();
                let cost = values
                    .iter()
                    .fold(Range::exactly(LIST), |sum, value| sum.plus(value.cost));
                let entries = Entries {
                    is_list: true,
                    key: Range::exactly(1),
                    value: union(&values),
                };
                Estimate {
                    entries: Some(entries),
                    ..sized(cost, Range::exactly(elements.len() as u64))
                }
            }
            Kind::Map(entries) => {
                let keys: Vec<_> = entries
                    .iter()
                    .map(|entry| self.estimate(&entry.key))
                    .collect();
                let values: Vec<_> = entries
                    .iter()
                    .map(|entry| self.estimate(&entry.value))
                    .collect();
                let cost = keys
                    .iter()
                    .chain(&values)
                    .fold(Range::exactly(MAP), |sum, part| sum.plus(part.cost));
                let sizes = Entries {
                    is_list: false,
                    key: union(&keys),
                    value: union(&values),
                };
                Estimate {
                    entries: Some(sizes),
                    ..sized(cost, Range::exactly(entries.len() as u64))
                }
            }
            Kind::Message(message) => {
                let fields = message.fields.iter();
                let cost = fields.fold(Range::exactly(MESSAGE), |sum, field| {
                    sum.plus(self.estimate(&field.value).cost)
                });
                self.node(expression, cost, Origin::Computed)
            }
            Kind::Fold(fold) => self.fold(fold),
            Kind::Bind(bind) => self.bind(expression, bind),
            Kind::Constant(inner) => self.estimate(inner),
        }
    }

    /// The origin of a field, element or key. `find` looks in the type of the whole value.
    pub fn inner(&self, origin: &Origin, find: impl Fn(&Type) -> Origin) -> Origin {
        match origin {
            Origin::Schema(declared) => find(declared),
            Origin::Computed => Origin::Schema(self.root.clone()),
            Origin::Key | Origin::Unknown => Origin::Unknown,
        }
    }

    pub fn element(&self, origin: &Origin) -> Origin {
        self.inner(origin, |declared| {
            declared
                .element()
                .map_or(Origin::Unknown, |element| Origin::Schema(element.clone()))
        })
    }

    pub fn select(&mut self, expression: &Expression, select: &Select) -> Estimate {
        let operand = self.estimate(&select.operand);
        if select.mode == SelectMode::Presence {
            return self.node(expression, operand.cost, Origin::Computed);
        }
        if select.mode == SelectMode::Optional {
            return self.node(
                expression,
                operand.cost.plus(Range::exactly(1)),
                Origin::Computed,
            );
        }
        let has_cost = matches!(
            self.types[select.operand.id as usize],
            StaticType::Map(_) | StaticType::Object(_)
        );
        let name = crate::escaping::unescape(&select.field);
        let origin = self.inner(&operand.origin, |declared| {
            let property = name.as_deref().and_then(|name| declared.property(name));
            property.map_or(Origin::Unknown, |property| Origin::Schema(property.clone()))
        });
        self.node(
            expression,
            operand.cost.plus(Range::exactly(u64::from(has_cost))),
            origin,
        )
    }

    pub fn call(&mut self, expression: &Expression, call: &Call) -> Estimate {
        let estimates: Vec<Estimate> = call
            .arguments
            .iter()
            .map(|argument| self.estimate(argument))
            .collect();
        let arguments: Vec<Argument> = estimates
            .iter()
            .zip(&call.arguments)
            .map(|(estimate, argument)| self.argument(estimate, argument))
            .collect();
        let mut cost = None::<Range>;
        let mut size = None::<Range>;
        let mut origin = Origin::Computed;
        let mut entries = None;
        for rule in &call.costs {
            let (next, result) = call::estimate(*rule, &arguments);
            cost = Some(cost.map_or(next, |cost| cost.or(next)));
            if let Some(result) = result {
                size = Some(size.map_or(result, |size| size.or(result)));
            }
            match rule {
                Cost::Items | Cost::Values => {
                    size = estimates[0].entries.map(|entries| entries.value);
                    origin = self.element(&estimates[0].origin);
                }
                Cost::Lists | Cost::Concatenation => {
                    entries = estimates[0]
                        .entries
                        .and_then(|entries| entries.or(estimates[1].entries));
                }
                Cost::Dyn => {
                    size = estimates[0].size;
                    entries = estimates[0].entries;
                }
                _ => {}
            }
        }
        let costs = estimates
            .iter()
            .fold(cost.unwrap_or(Range::exactly(0)), |sum, argument| {
                sum.plus(argument.cost)
            });
        Estimate {
            cost: costs,
            size: size.or_else(|| self.size(expression, &origin)),
            entries,
            origin,
        }
    }

    pub fn argument(&self, estimate: &Estimate, argument: &Expression) -> Argument<'e> {
        let items = match estimate.origin {
            Origin::Computed => None,
            _ => Self::declared_size(&self.element(&estimate.origin)),
        };
        Argument {
            size: estimate.size(),
            item_size: items.unwrap_or(Range::UNKNOWN),
            kind: &self.types[argument.id as usize],
            number: match argument.kind {
                Kind::Literal(Literal::Int(number)) => Some(u64::try_from(number).unwrap_or(0)),
                _ => None,
            },
        }
    }

    pub fn conditional(&mut self, parts: &[Expression; 3]) -> Estimate {
        let [condition, value, other] = parts.each_ref().map(|part| self.estimate(part));
        Estimate {
            cost: condition.cost.plus(value.cost.or(other.cost)),
            size: Some(value.size().or(other.size())),
            entries: value.entries.and_then(|entries| entries.or(other.entries)),
            origin: Origin::Computed,
        }
    }
}

/// The size of any of the nodes.
pub fn union(nodes: &[Estimate]) -> Range {
    let sizes = nodes.iter().map(Estimate::size);
    sizes.reduce(Range::or).unwrap_or(Range::exactly(0))
}

pub fn literal_size(literal: &Literal) -> u64 {
    match literal {
        Literal::String(text) => text.chars().count() as u64,
        Literal::Bytes(bytes) => bytes.len() as u64,
        _ => 1,
    }
}

/// Whether all values of a type have the size 1.
pub fn is_scalar(kind: &StaticType) -> bool {
    match kind {
        StaticType::Named(name) => matches!(
            *name,
            "bool" | "int" | "uint" | "double" | "duration" | "timestamp"
        ),
        StaticType::Optional(value) => is_scalar(value),
        _ => false,
    }
}

//! Estimates the macros, which cost as much as the expressions that upstream expands them to.

use crate::checker::static_type::StaticType;
use crate::cost::LIST;
use crate::cost::estimate::{Entries, Estimate, Estimator, MAP, Origin, is_scalar};
use crate::cost::range::Range;
use crate::schema_type::TypeKind;
use crate::syntax::expression::{Bind, BindKind, Expression, Fold, FoldKind};

#[expect(
    clippy::indexing_slicing,
    reason = "the parser gives each node its place"
)]
impl Estimator<'_> {
    /// The known facts about the variables of a macro on a list or map.
    pub fn variables(&self, fold: &Fold, range: &Estimate) -> Vec<Estimate> {
        let is_list = match &range.entries {
            Some(entries) => entries.is_list,
            None => matches!(self.types[fold.range.id as usize], StaticType::List(_)),
        };
        let local = |origin, size| Estimate {
            cost: Range::exactly(1),
            size,
            entries: None,
            origin,
        };
        let value = local(
            self.element(&range.origin),
            range.entries.map(|entries| entries.value),
        );
        let keys = self.inner(&range.origin, |declared| match declared.kind() {
            TypeKind::Map(_) if !is_list => Origin::Key,
            _ => Origin::Unknown,
        });
        let key = local(keys, range.entries.map(|entries| entries.key));
        match fold.variables.len() {
            1 if is_list => vec![value],
            1 => vec![key],
            _ => vec![key, value],
        }
    }

    /// Adds up the expressions that upstream expands a macro to. They use the result so far, which costs 1 each time.
    pub fn fold(&mut self, fold: &Fold) -> Estimate {
        let range = self.estimate(&fold.range);
        let depth = self.scope.len();
        let variables = self.variables(fold, &range);
        self.scope.extend(variables);
        let filter = fold
            .filter
            .as_ref()
            .map(|filter| self.estimate(filter).cost);
        let step = self.estimate(&fold.step);
        self.scope.truncate(depth);
        let (start, each, end) = match fold.kind {
            // The condition of `exists` has a `!` more.
            FoldKind::All => (
                0,
                Range {
                    min: 3,
                    max: step.cost.max.saturating_add(3),
                },
                1,
            ),
            FoldKind::Exists => (
                0,
                Range {
                    min: 4,
                    max: step.cost.max.saturating_add(4),
                },
                1,
            ),
            FoldKind::ExistsOne => (0, step.cost.plus(Range { min: 1, max: 2 }), 2),
            FoldKind::List => (LIST, step.cost.plus(Range::exactly(2 + LIST)), 1),
            FoldKind::Map => (MAP, step.cost.plus(Range::exactly(3)), 1),
            FoldKind::MapEntry => (MAP, step.cost.plus(Range::exactly(2)), 1),
        };
        let each = filter.map_or(each, |filter| filter.plus(each.or(Range::exactly(1))));
        let is_scalar = matches!(
            fold.kind,
            FoldKind::All | FoldKind::Exists | FoldKind::ExistsOne
        );
        let entries = Entries {
            is_list: true,
            key: Range::exactly(1),
            value: Range {
                min: 0,
                max: step.size().max,
            },
        };
        Estimate {
            cost: range
                .cost
                .plus(Range::exactly(start + end))
                .plus(range.size().times(each)),
            size: Some(if is_scalar {
                Range::exactly(1)
            } else {
                range.size()
            }),
            entries: (fold.kind == FoldKind::List).then_some(entries),
            origin: Origin::Computed,
        }
    }

    pub fn bind(&mut self, expression: &Expression, bind: &Bind) -> Estimate {
        let target = self.estimate(&bind.target);
        let cost = target.cost;
        let mut variable = target;
        if bind.kind != BindKind::Value {
            let value_is_scalar = is_scalar(&self.types[bind.target.id as usize]);
            variable.origin = Origin::Computed;
            variable.size = value_is_scalar.then_some(Range::exactly(1));
            variable.entries = None;
        }
        variable.cost = Range::exactly(1);
        self.scope.push(variable);
        let body = self.estimate(&bind.body);
        self.scope.pop();
        // The empty list that upstream's macro visits.
        let bound = cost.plus(body.cost).plus(Range::exactly(LIST));
        if bind.kind == BindKind::Value {
            return Estimate {
                cost: bound,
                ..body
            };
        }
        // `target.hasValue() ? optional.of(…target.value()…) : optional.none()`
        let of = u64::from(bind.kind == BindKind::OptionalMap);
        let some = bound.plus(Range::exactly(1 + of));
        let size = self
            .size(expression, &Origin::Computed)
            .unwrap_or(Range::UNKNOWN);
        Estimate {
            cost: cost
                .plus(Range::exactly(1))
                .plus(some.or(Range::exactly(1))),
            size: Some(if of == 1 { size } else { size.or(body.size()) }),
            entries: None,
            origin: Origin::Computed,
        }
    }
}

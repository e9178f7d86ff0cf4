//! Checks the types of the macros on lists, maps and optionals.

use crate::checker::Checker;
use crate::checker::static_type::{BOOL, INT, StaticType};
use crate::syntax::expression::{Bind, BindKind, Expression, Fold, FoldKind};

impl Checker<'_> {
    /// The types of the variables of a macro on a list or map.
    pub fn variables(
        &mut self,
        range: &Expression,
        found: &StaticType,
        count: usize,
    ) -> [StaticType; 2] {
        let found = self.substitution.apply(found, false);
        match &found {
            StaticType::List(element) if count == 1 => [(**element).clone(), StaticType::Dyn],
            StaticType::List(element) => [INT, (**element).clone()],
            StaticType::Map(inner) => (**inner).clone(),
            StaticType::Dyn | StaticType::Error | StaticType::Variable(_) => {
                self.substitution.is_assignable(&StaticType::Dyn, &found);
                [StaticType::Dyn, StaticType::Dyn]
            }
            _ => {
                let message = format!(
                    "expression of type '{found}' cannot be range of a comprehension (must be list, map, or dynamic)"
                );
                self.error(range.id, message);
                [StaticType::Error, StaticType::Error]
            }
        }
    }

    pub fn fold(&mut self, fold: &mut Fold) -> StaticType {
        let range = self.check(&mut fold.range);
        let types = self.variables(&fold.range, &range, fold.variables.len());
        let depth = self.scope.len();
        let key = types[0].clone();
        self.scope.extend(fold.variables.iter().cloned().zip(types));
        let filter = fold
            .filter
            .as_mut()
            .map(|filter| (filter.id, self.check(filter)));
        let step = self.check(&mut fold.step);
        self.scope.truncate(depth);
        let id = fold.step.id;
        let result = match fold.kind {
            FoldKind::All | FoldKind::Exists => {
                self.expect_bool(id, &step);
                BOOL
            }
            FoldKind::ExistsOne => {
                self.choice(id, &[step, INT, INT]);
                BOOL
            }
            FoldKind::List => StaticType::list(step),
            FoldKind::Map => StaticType::map(key, step),
            FoldKind::MapEntry => {
                let entry = StaticType::map(
                    self.substitution.new_variable(),
                    self.substitution.new_variable(),
                );
                if !self.substitution.is_assignable(&step, &entry) {
                    self.no_overload(id, "cel.@mapInsert", &[entry.clone(), step]);
                }
                entry
            }
        };
        if let Some((id, filter)) = filter {
            self.choice(id, &[filter, result.clone(), result.clone()]);
        }
        self.substitution.apply(&result, false)
    }

    pub fn bind(&mut self, id: u32, bind: &mut Bind) -> StaticType {
        let target = self.check(&mut bind.target);
        let mut value = target;
        if bind.kind != BindKind::Value {
            let inner = self.substitution.new_variable();
            let optional = StaticType::optional(inner.clone());
            if !self.substitution.is_assignable(&value, &optional) {
                return self.no_overload(id, ".hasValue", &[value]);
            }
            value = self.substitution.apply(&inner, false);
        }
        self.scope.push((bind.variable.clone(), value));
        let body = self.check(&mut bind.body);
        self.scope.pop();
        match bind.kind {
            BindKind::Value => body,
            BindKind::OptionalMap => StaticType::optional(body),
            BindKind::OptionalFlatMap => {
                let none = StaticType::optional(self.substitution.new_variable());
                self.choice(id, &[BOOL, body, none])
            }
        }
    }
}

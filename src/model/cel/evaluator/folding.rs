//! Evaluates the macros on lists and maps. Costs are those of the expressions that upstream expands them to.

use crate::evaluator::value::{Error, Key, Result, Value};
use crate::evaluator::{ARGUMENT_BYTES_PER_STEP, Evaluator, MAP_BYTES};
use crate::syntax::expression::{Fold, FoldKind};
use std::collections::BTreeMap;

/// A macro's result so far.
enum Found<'a> {
    /// Of `all` and `exists`: the result, or the first error if no element has decided.
    Decision(Result<bool>),
    Count(u64),
    List(Vec<Value<'a>>),
    Map(BTreeMap<Key<'a>, Value<'a>>),
}

impl<'a> Evaluator<'a> {
    #[inline(never)]
    pub(crate) fn fold(&mut self, fold: &'a Fold) -> Result<Value<'a>> {
        let range = self.evaluate(&fold.range)?;
        let mut found = match fold.kind {
            FoldKind::All => Found::Decision(Ok(true)),
            FoldKind::Exists => Found::Decision(Ok(false)),
            FoldKind::ExistsOne => Found::Count(0),
            FoldKind::List => Found::List(Vec::new()),
            FoldKind::Map | FoldKind::MapEntry => {
                self.meter.allocate(MAP_BYTES)?;
                Found::Map(BTreeMap::new())
            }
        };
        let depth = self.scope.len();
        let result = self.visit(fold, &range, &mut found);
        self.scope.truncate(depth);
        result?;
        self.meter.charge(1)?;
        match found {
            Found::Decision(result) => result.map(Value::Bool),
            Found::Count(count) => {
                self.meter.charge(1)?;
                Ok(Value::Bool(count == 1))
            }
            Found::List(items) => Ok(Value::list(items)),
            Found::Map(entries) => Ok(Value::map(entries)),
        }
    }

    fn visit(&mut self, fold: &'a Fold, range: &Value<'a>, found: &mut Found<'a>) -> Result<()> {
        let has_two = fold.variables.len() == 2;
        match range {
            Value::List(list) => {
                for (index, item) in list.iter().enumerate() {
                    let item = item?;
                    let index = has_two.then_some(Value::Int(index as i64));
                    if !self.visit_one(fold, index, item, found)? {
                        break;
                    }
                }
            }
            Value::Map(map) => {
                self.meter.allocate(map.len() * size_of::<Value>())?;
                for key in map.keys() {
                    let go_on = if has_two {
                        let value = map.get(&key)?.unwrap_or(Value::Null);
                        self.visit_one(fold, Some(key), value, found)?
                    } else {
                        self.visit_one(fold, None, key, found)?
                    };
                    if !go_on {
                        break;
                    }
                }
            }
            _ => {
                return Err(Error::new(format!(
                    "got '{}', expected iterable type",
                    range.type_name()
                )));
            }
        }
        Ok(())
    }

    /// Returns whether the next element may change the result.
    fn visit_one(
        &mut self,
        fold: &'a Fold,
        key: Option<Value<'a>>,
        value: Value<'a>,
        found: &mut Found<'a>,
    ) -> Result<bool> {
        self.meter.step(1)?;
        // The loop's condition asks the result so far.
        let decisive = fold.kind == FoldKind::Exists;
        if let Found::Decision(result) = &*found {
            self.meter.charge(if decisive { 3 } else { 2 })?;
            if *result == Ok(decisive) {
                return Ok(false);
            }
        }
        let depth = self.scope.len();
        self.meter
            .step((value.copied_bytes() / ARGUMENT_BYTES_PER_STEP) as u64)?;
        self.scope.extend(key);
        self.scope.push(value);
        let allocations = self.meter.allocations();
        let result = self.step(fold, found);
        if matches!(found, Found::Decision(_) | Found::Count(_)) {
            self.meter.free_since(allocations);
        }
        self.scope.truncate(depth);
        result.map(|()| true)
    }

    fn step(&mut self, fold: &'a Fold, found: &mut Found<'a>) -> Result<()> {
        if let Some(filter) = &fold.filter {
            match self.evaluate(filter)? {
                Value::Bool(true) => {}
                Value::Bool(false) => return Ok(()),
                _ => return Err(Error::no_overload()),
            }
        }
        match found {
            Found::Decision(result) => {
                self.meter.charge(1)?;
                let next = match self.evaluate(&fold.step) {
                    Ok(Value::Bool(value)) => Ok(value),
                    Ok(_) => Err(Error::no_overload()),
                    Err(Error::Limit) => return Err(Error::Limit),
                    Err(error) => Err(error),
                };
                let decisive = fold.kind == FoldKind::Exists;
                if result.is_ok() || next == Ok(decisive) {
                    *result = next;
                }
            }
            Found::Count(count) => match self.evaluate(&fold.step)? {
                Value::Bool(true) => {
                    self.meter.charge(2)?;
                    *count += 1;
                }
                Value::Bool(false) => {}
                _ => return Err(Error::no_overload()),
            },
            Found::List(items) => {
                // `result + [step]`
                let item = self.evaluate(&fold.step)?;
                self.meter.charge(12)?;
                self.meter.allocate(size_of::<Value>())?;
                items.push(item);
            }
            Found::Map(entries) => self.insert(fold, entries)?,
        }
        Ok(())
    }

    fn insert(&mut self, fold: &'a Fold, entries: &mut BTreeMap<Key<'a>, Value<'a>>) -> Result<()> {
        let value = self.evaluate(&fold.step)?;
        self.meter.charge(2)?;
        self.meter.allocate(2 * size_of::<Value>())?;
        let mut insert = |key: &Value<'a>, value| {
            let key = Key::new(key).ok_or_else(|| Error::new("unsupported key type"))?;
            if entries.contains_key(&key) {
                let key = crate::library::conversions::to_text(&key.value())?;
                return Err(Error::new(format!(
                    "insert failed: key {key} already exists"
                )));
            }
            entries.insert(key, value);
            Ok(())
        };
        if fold.kind == FoldKind::Map {
            let key = self.scope.iter().nth_back(1).cloned();
            let key = key.ok_or_else(Error::no_overload)?;
            self.meter.charge(1)?;
            return insert(&key, value);
        }
        let Value::Map(map) = &value else {
            return Err(Error::no_overload());
        };
        for key in map.keys() {
            if let Some(value) = map.get(&key)? {
                self.meter.keep(&key)?;
                self.meter.keep(&value)?;
                insert(&key, value)?;
            }
        }
        Ok(())
    }
}

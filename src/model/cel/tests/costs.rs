//! Costs, which decide whether a rule is accepted. All numbers are upstream's.

use crate::{
    CALL_COST_MAX, Evaluation, Fault, OBJECT_COST_MAX, OldSelf, Program, RULE_COST_MAX,
    SCHEMA_COST_MAX, Type, over_budget,
};
use serde_json::{Value, json};

fn compile(schema: &Value, rule: &str) -> Program {
    let declared = Type::from_schema(schema, false).unwrap();
    Program::rule(rule, &declared, OldSelf::Required).unwrap()
}

#[test]
fn estimates_follow_the_limits_of_the_schema() {
    let text = json!({"type": "string"});
    let short = json!({"type": "string", "maxLength": 10});
    let list = json!({"type": "array", "items": short, "maxItems": 5});
    for (schema, rule, cost) in [
        // 4 bytes for each character, and 10 characters for a unit.
        (&short, "self == 'a'", 2),
        (&short, "self.contains('abc')", 5),
        (&short, "self.matches('^[a-z]+$')", 11),
        (&short, "self + self == self", 15),
        (&text, "self.matches('^[a-z]+$')", 629_147),
        (&text, "self.size() > 0", 3),
        (
            &json!({"type": "string", "enum": ["a", "bcd"]}),
            "self == 'bcd'",
            2,
        ),
        (&json!({"type": "integer"}), "self > 1 && self < 5", 4),
        (&list, "self.all(x, x.size() > 2)", 32),
        (&list, "self.map(x, x + 'a').size() == 5", 104),
        (&list, "'a' in self", 6),
    ] {
        assert_eq!(
            compile(schema, rule).max_cost(),
            cost,
            "{rule} for {schema}"
        );
    }
}

#[test]
fn rules_above_the_budget_are_named() {
    let rule = "self.all(x, self.all(y, x == y || x.contains(y)))";
    let name = "estimated rule cost";
    let unbounded = json!({"type": "array", "items": {"type": "string"}});
    let message = over_budget(name, compile(&unbounded, rule).max_cost(), RULE_COST_MAX).unwrap();
    assert_eq!(
        message,
        "estimated rule cost exceeds budget by factor of more than 100x (try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)"
    );
    let bounded =
        json!({"type": "array", "items": {"type": "string", "maxLength": 20}, "maxItems": 10});
    assert_eq!(
        over_budget(name, compile(&bounded, rule).max_cost(), RULE_COST_MAX),
        None
    );
    for (cost, factor) in [
        (SCHEMA_COST_MAX + 1, "1.000000x"),
        (149_000_000, "1.490000x"),
        (250_000_000, "2.5x"),
    ] {
        let message = over_budget(name, cost, SCHEMA_COST_MAX).unwrap();
        assert!(
            message.contains(&format!("by factor of {factor} (")),
            "{message}"
        );
    }
}

/// A rule below a list without a limit runs as often as its value fits into a request.
#[test]
fn cardinality_depends_on_the_smallest_value() {
    for (schema, cardinality) in [
        (json!({"type": "integer"}), 1_572_864),
        (json!({"type": "string"}), 1_048_576),
        (
            json!({"type": "object", "properties": {"a": {"type": "boolean"}}}),
            1_048_576,
        ),
        (
            json!({"type": "object", "required": ["a"], "properties": {"a": {"type": "boolean"}}}),
            262_144,
        ),
        (
            json!({"type": "object", "required": ["a"], "properties": {"a": {"type": "boolean", "default": true}}}),
            1_048_576,
        ),
    ] {
        let declared = Type::from_schema(&schema, false).unwrap();
        assert_eq!(declared.max_cardinality(), cardinality, "{schema}");
    }
}

#[test]
fn evaluations_are_counted() {
    let schema = json!({"type": "object", "properties": {
        "s": {"type": "string"}, "i": {"type": "integer"}, "absent": {"type": "integer"},
        "l": {"type": "array", "items": {"type": "integer"}},
    }});
    let object = json!({"s": "a".repeat(100), "i": 1, "l": [1, 2, 3]});
    for (rule, cost) in [
        ("true", 0),
        ("self.i == 1", 3),
        ("has(self.i) && !has(self.absent)", 3),
        ("self.s.contains('aaaaaaaaaaa')", 22),
        ("self.s.matches('^a+$')", 13),
        ("self.i in [1, 2]", 2),
        ("self.i in self.l", 7),
        ("self.l.all(x, x > 0)", 18),
        ("self.l.exists(x, x == 1)", 12),
        ("self.l.map(x, x + 1) == [2, 3, 4]", 46),
        ("(self.i == 1 ? self.l : []).size() == 3", 6),
        ("[1, self.i].size() == 2", 14),
        ("self.l[self.i] == 2", 5),
    ] {
        let evaluation = compile(&schema, rule).is_satisfied(&object, None);
        assert_eq!(
            (evaluation.result, evaluation.cost),
            (Ok(true), cost),
            "{rule}"
        );
    }
}

#[test]
fn costly_evaluations_are_stopped() {
    let schema = json!({"type": "array", "items": {"type": "integer"}});
    let rule = compile(&schema, "self.all(x, self.all(y, x + y > 0)) || true");
    let numbers: Vec<u32> = (1..1000).collect();
    let Evaluation { result, cost, .. } = rule.is_satisfied(&json!(numbers), None);
    assert_eq!(result, Err(Fault::CostExceeded));
    assert_eq!(
        Fault::CostExceeded.to_string(),
        "operation cancelled: actual cost limit exceeded"
    );
    assert!((CALL_COST_MAX..OBJECT_COST_MAX).contains(&cost));
}

//! CEL rules: any text is refused, or gives a result for any value within its cost.

use coracle_cel::{CALL_COST_MAX, OldSelf, Program, Type};
use serde_json::json;

pub fn run(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let schema = json!({"type": "object", "properties": {
        "text": {"type": "string", "maxLength": 10},
        "count": {"type": "integer"},
        "share": {"type": "number"},
        "list": {"type": "array", "maxItems": 5, "items": {"type": "string", "maxLength": 5}},
        "map": {"type": "object", "maxProperties": 5, "additionalProperties": {"type": "integer"}},
    }});
    let of = Type::from_schema(&schema, true).expect("a valid schema");
    let value =
        json!({"text": "a1", "count": 3, "share": 0.5, "list": ["a", "b"], "map": {"a": 1}});
    if let Ok(rule) = Program::rule(text, &of, OldSelf::Required) {
        let evaluation = rule.is_satisfied(&value, Some(&value));
        assert!(
            evaluation.cost <= CALL_COST_MAX + 1,
            "{text}: {}",
            evaluation.cost
        );
    }
}

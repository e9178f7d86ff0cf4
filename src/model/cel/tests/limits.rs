//! Expressions that want too much end soon with an error.

use super::run;
use crate::{OldSelf, Program, Type};
use proptest::prelude::*;
use serde_json::{Value, json};

const EXCEEDED: &str = "operation cancelled: actual cost limit exceeded";

fn nested(open: &str, middle: &str, close: &str, depth: usize) -> String {
    open.repeat(depth) + middle + &close.repeat(depth)
}

#[test]
fn long_and_deep_expressions() {
    let too_deep = "expression recursion limit exceeded: 250";
    for (rule, fault) in [
        (
            " ".repeat(100_001),
            "expression code point size exceeds limit: size: 100001, limit 100000",
        ),
        (nested("(", "true", ")", 5000), too_deep),
        (nested("[", "1", "]", 5000), too_deep),
        (nested("{1:", "1", "}", 5000), too_deep),
        (nested("self.a(", "1", ")", 5000), too_deep),
        ("self".to_owned() + &".a".repeat(5000), too_deep),
        ("1 + ".repeat(5000) + "1 == 1", too_deep),
        ("true ? true : ".repeat(5000) + "true", too_deep),
        (nested("(", "1", &(" + 1".repeat(120) + ")"), 120), too_deep),
        (
            nested("(", "self", &(".a".repeat(120) + ")"), 120),
            too_deep,
        ),
        (
            "[1]".to_owned() + &".map(a, {a: a})".repeat(200) + " == []",
            "the types of the expression are too large",
        ),
        (
            "[1]".to_owned() + &".map(a, [[a]])".repeat(200) + " == []",
            "the type is nested too deeply",
        ),
    ] {
        let start: String = rule.chars().take(30).collect();
        let refusal = run(&rule, &json!({})).unwrap_err();
        assert!(
            refusal.contains(fault),
            "{start}: {}",
            refusal.chars().take(200).collect::<String>()
        );
    }
    // Chains of `&&` and of `!` are not nested.
    assert_eq!(
        run(&("true && ".repeat(12_000) + "true"), &json!({})),
        Ok(true)
    );
    assert_eq!(run(&("!".repeat(90_000) + "true"), &json!({})), Ok(true));
    assert_eq!(run(&nested("(", "true", ")", 249), &json!({})), Ok(true));
}

/// Threads of the API server have 2 MiB of stack.
#[test]
fn the_deepest_expressions_fit_the_stack() {
    let test = || {
        for (open, middle, close) in [
            ("(", "true", ")"),
            ("false || true && !(", "true", ")"),
            ("false || true && 1 == 1 + 1 * (", "1", ")"),
            ("[", "1", "]"),
            ("{1: ", "1", "}"),
            ("dyn(", "1", ")"),
            ("self[", "1", "]"),
            ("[1].all(x, ", "true", ")"),
            ("[1].sortBy(x, dyn(", "1", "))"),
            ("{1: 1}.transformMap(k, v, ", "1", ")"),
            ("false ? 1 : ", "1", ""),
            ("", "1", " + 1"),
            ("", "self", ".?a"),
            ("", "[1]", ".map(x, x)"),
            ("", "optional.of(1)", ".optMap(x, dyn([x]))"),
        ] {
            let is_too_deep = |depth: &usize| {
                let rule = format!("dyn({}) == 1", nested(open, middle, close, *depth));
                run(&rule, &json!({})).is_err_and(|fault| fault.contains("recursion limit"))
            };
            let depths: Vec<usize> = (0..300).collect();
            let limit = depths.partition_point(|depth| !is_too_deep(depth));
            assert!((30..=250).contains(&limit), "{open}{close}: {limit}");
        }
        // The deepest regular expression, at the end of a long chain.
        let pattern = nested("(a|b", "", ")*", 60);
        let rule = format!("'a'.matches('{pattern}'){}", " == true".repeat(240));
        assert_eq!(run(&rule, &json!({})), Ok(true));
    };
    let thread = std::thread::Builder::new().stack_size(2 << 20);
    thread.spawn(test).unwrap().join().unwrap();
}

/// Upstream's costs do not see this memory and time.
#[test]
fn copies_and_shared_items_are_counted() {
    let shared = |start: &str, end: &str| {
        let doubled = ".optMap(a, dyn([a, a]))".repeat(60);
        format!("dyn(optional.of({start}){doubled}.optMap(a, {end})) == 1")
    };
    let each = |step: &str| format!("self.l.map(x, {step}) == []");
    let text = "a".repeat(50_000);
    let object = json!({"s": text, "l": vec![1; 3000]});
    for rule in [
        shared("1", "a.indexOf(dyn(2))"),
        shared("[]", "a.flatten(100)"),
        shared("self.s", "'%s'.format([a])"),
        each(&format!("b'{text}'")),
        each(&format!("[{}{{1: 1}}]", "{1: 1}, ".repeat(20))),
        format!("[url('/' + self.s)].all(u, {})", each("u.getEscapedPath()")),
        "self.s.findAll('.*[^a-z]|[a-z]') == []".to_owned(),
    ] {
        assert_eq!(run(&rule, &object), Err(EXCEEDED.into()), "{rule:.60}");
    }
    // What a condition allocates is free again for the next item.
    let rule = "lists.range(50).all(x, lists.range(15000).size() > 0)";
    assert_eq!(run(rule, &object), Ok(true));
}

#[test]
fn values_that_grow() {
    let doubled =
        |start: &str, step: &str| format!("optional.of({start}){}.hasValue()", step.repeat(60));
    for rule in [
        doubled("'aaaaaaaaaaaaaaaa'", ".optMap(a, a + a)"),
        doubled("[1, 2, 3, 4]", ".optMap(a, a + a)"),
        doubled("1", ".optMap(a, [[[[[[dyn(a)]]]]]])"),
        "self.s.replace('', self.s).size() > 0".into(),
        "lists.range(9223372036854775807).size() > 0".into(),
        "'%s%s%s%s'.format([self, self, self, self]).size() > 0 && self.l.all(x, '%s'.format([self]) != '')".into(),
        "self.l.map(x, self.l).size() > 0 && self.l.all(x, self.l.map(y, y).size() > 0)".into(),
    ] {
        assert_eq!(run(&rule, &json!({"s": "a".repeat(20_000), "l": vec![1; 3000]})), Err(EXCEEDED.into()), "{rule}");
    }
}

#[test]
fn loops_and_patterns() {
    let object = json!({"s": "a".repeat(100_000), "l": (0..3000).collect::<Vec<u32>>()});
    for rule in [
        "lists.range(1000000000).all(x, x >= 0)",
        "self.l.all(x, self.l.all(y, self.l.all(z, x + y + z >= 0)))",
        "self.l.all(x, self == self)",
        "self.l.all(x, self.s.size() > 0 && self.s.charAt(99999) == 'a')",
        "self.s.matches('(a{1,30}){1,30}b')",
    ] {
        assert_eq!(run(rule, &object), Err(EXCEEDED.into()), "{rule}");
    }
    assert_eq!(run("self.s.matches('(a*)*(a*)*b')", &object), Ok(false));
    assert!(run("self.s.matches('((a{1000}){1000}){1000}')", &object).is_err());
}

/// Text of an expression that often parses.
fn expressions() -> impl Strategy<Value = String> {
    let leaf = prop::sample::select(vec![
        "1",
        "-1",
        "2u",
        "0.5",
        "'a'",
        "b'a'",
        "true",
        "null",
        "[]",
        "{}",
        "self",
        "self.s",
        "self.l",
        "self.m",
        "self.i",
        "x",
        "y",
        "'^a+$'",
        "duration('1s')",
        "timestamp(0)",
        "optional.of(1)",
        "oldSelf",
        "int",
        "'%s %d'",
        "9223372036854775807",
    ]);
    let leaf = leaf.prop_map(str::to_owned);
    leaf.prop_recursive(6, 40, 4, |inner| {
        let binary = prop::sample::select(vec![
            "+", "-", "*", "/", "%", "==", "!=", "<", ">=", "in", "&&", "||",
        ]);
        let method = prop::sample::select(vec![
            "size",
            "contains",
            "matches",
            "replace",
            "split",
            "join",
            "sum",
            "max",
            "sort",
            "flatten",
            "format",
            "substring",
            "indexOf",
            "lastIndexOf",
            "orValue",
            "or",
            "value",
            "getHours",
            "find",
            "findAll",
            "reverse",
            "distinct",
            "slice",
            "add",
        ]);
        let fold = prop::sample::select(vec![
            "all",
            "exists",
            "map",
            "filter",
            "exists_one",
            "sortBy",
            "optMap",
        ]);
        let function = prop::sample::select(vec![
            "size",
            "string",
            "int",
            "dyn",
            "type",
            "double",
            "timestamp",
            "quantity",
            "ip",
            "cidr",
            "url",
            "semver",
            "isURL",
            "lists.range",
            "sets.contains",
            "optional.ofNonZeroValue",
            "strings.quote",
        ]);
        let arguments =
            prop::collection::vec(inner.clone(), 0..3).prop_map(|arguments| arguments.join(", "));
        prop_oneof![
            (inner.clone(), binary, inner.clone())
                .prop_map(|(a, operator, b)| format!("({a} {operator} {b})")),
            (inner.clone(), method, arguments.clone())
                .prop_map(|(target, name, rest)| format!("{target}.{name}({rest})")),
            (function, arguments.clone())
                .prop_map(|(name, arguments)| format!("{name}({arguments})")),
            (inner.clone(), fold, inner.clone())
                .prop_map(|(target, name, body)| format!("{target}.{name}(x, {body})")),
            (inner.clone(), inner.clone())
                .prop_map(|(target, body)| format!("{target}.transformMap(x, y, {body})")),
            (inner.clone(), inner.clone(), inner.clone())
                .prop_map(|(a, b, c)| format!("({a} ? {b} : {c})")),
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("{a}[{b}]")),
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("{{{a}: {b}}}")),
            arguments.prop_map(|elements| format!("[{elements}]")),
            inner.clone().prop_map(|a| format!("has({a}.s)")),
            inner.prop_map(|a| format!("{a}.?s")),
        ]
    })
}

fn object() -> Value {
    json!({"s": "aé b", "i": 3, "l": [1, 2, 3], "m": {"a": "b"}, "t": "x"})
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    /// No expression makes the program panic, whether its types are known or not, and none runs for long.
    #[test]
    fn expressions_end(source in expressions()) {
        let schema = json!({"type": "object", "properties": {
            "s": {"type": "string"}, "i": {"type": "integer"}, "l": {"type": "array", "items": {"type": "integer"}},
            "m": {"type": "object", "additionalProperties": {"type": "string"}},
        }});
        for declared in [Type::any(), Type::from_schema(&schema, false).unwrap()] {
            for rule in [source.clone(), format!("dyn({source}) == 1"), format!("{source} == {source}")] {
                for old_self in [OldSelf::Required, OldSelf::Optional] {
                    if let Ok(program) = Program::rule(&rule, &declared, old_self) {
                        let _ = program.is_satisfied(&object(), Some(&object()));
                    }
                }
            }
        }
    }

    /// Neither does any other text.
    #[test]
    fn texts_end(source in r#"([a-z0-9.,:?(){}\[\]'"\\&|!=<>+*/% é`-]|self|true|0x|\PC){0,40}"#) {
        let _ = Program::rule(&source, &Type::any(), OldSelf::Required);
    }

    /// Escaped names mean the properties that they are made of.
    #[test]
    fn escaping_is_reversible(name in "[a-z_./-]{1,8}|namespace|in|true") {
        let escaped = crate::escaping::escape(&name).unwrap();
        let unescaped = crate::escaping::unescape(&escaped);
        prop_assert_eq!(unescaped.as_deref(), Some(&*name));
    }
}

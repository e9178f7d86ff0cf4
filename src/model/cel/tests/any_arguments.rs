//! Every function ends with a value or an error, whatever its arguments are.

use super::run;
use crate::checker::functions::{names, overloads};
use crate::checker::static_type::{StaticType, Substitution};
use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::json;

/// Expressions of a type. `self.s` and `self.t` are any text, and `self.i` is any number.
fn examples(kind: &StaticType) -> Vec<String> {
    let examples: &[&str] = match kind {
        StaticType::List(item) => {
            let items = examples(item).into_iter();
            let lists = items.map(|item| format!("[{item}, {item}]"));
            return lists.chain(["[]".to_owned()]).collect();
        }
        StaticType::Map(_) => &["self", "{self.s: self.t}"],
        StaticType::Optional(_) => &["self.?s", "optional.none()"],
        StaticType::Named("string") => &["string(self.s)", "string(self.t)", "'é'", "''"],
        StaticType::Named("bytes") => &["bytes(self.s)", r"b'\xff'"],
        StaticType::Named("int") => &[
            "int(self.i)",
            "0",
            "1",
            "2",
            "-1",
            "-9223372036854775808",
            "9223372036854775807",
        ],
        StaticType::Named("uint") => &["0u", "18446744073709551615u"],
        StaticType::Named("double") => &["0.0", "(0.0 / 0.0)", "(-1.0 / 0.0)", "1e308"],
        StaticType::Named("bool") => &["true", "false"],
        StaticType::Named("duration") => {
            &["duration('2562047h47m16s')", "duration('-2562047h47m16s')"]
        }
        StaticType::Named("timestamp") => &[
            "timestamp('0001-01-01T00:00:00Z')",
            "timestamp('9999-12-31T23:59:59Z')",
        ],
        StaticType::Named("kubernetes.Quantity") => &["quantity('1e999')", "quantity('-1n')"],
        StaticType::Named("kubernetes.URL") => &["url('a://' + self.s)", "url('/?' + self.s)"],
        StaticType::Named("kubernetes.Semver") => &[
            "semver(self.s, true)",
            "semver('18446744073709551615.0.0-a')",
        ],
        StaticType::Named("kubernetes.NamedFormat") => &[
            "format.uri()",
            "format.date()",
            "format.datetime()",
            "format.dns1035LabelPrefix()",
        ],
        StaticType::Named("net.IP") => &["ip('::')", "ip('255.255.255.255')"],
        StaticType::Named("net.CIDR") => &["cidr('::/0')", "cidr('10.0.0.1/32')"],
        _ => &["self.s", "self.i", "self"],
    };
    examples.iter().map(|&example| example.to_owned()).collect()
}

/// Text that some function parses, with any characters in some place.
fn text() -> impl Strategy<Value = String> {
    let valid = prop::sample::select(vec![
        "",
        "a__dash__b",
        "%.3f %s %x",
        "1.5h3µs",
        "2024-01-01T00:00:00.5+01:00",
        "-07:30",
        "https://a:b@[::1]:80/%41?c=d#e",
        "v1.02.3-a.1+b",
        "10.0.0.0/8",
        "1.5Gi",
        r"(?i)[a-\x{7a}]\pL\101{1,2}",
    ]);
    let inserted = prop_oneof![any::<String>(), "[é€😀]", "9{0,30}"];
    (valid, any::<Index>(), inserted).prop_map(|(valid, place, inserted)| {
        let mut text = valid.to_owned();
        text.insert_str(
            valid.floor_char_boundary(place.index(valid.len() + 1)),
            &inserted,
        );
        text
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn functions_end(s in text(), t in text(), i in any::<i64>(), choices in any::<[Index; 4]>()) {
        let object = json!({"s": s, "t": t, "i": i});
        for name in names().filter(|name| !name.contains('@')) {
            for overload in overloads(name, &mut Substitution::default()) {
                let arguments = overload.arguments.iter().zip(&choices);
                let arguments: Vec<String> = arguments.map(|(kind, choice)| choice.get(&examples(kind)).clone()).collect();
                let call = match arguments.split_first() {
                    Some((target, rest)) if name.starts_with('.') => format!("({target}){name}({})", rest.join(", ")),
                    // An operator has `_` in place of its operands.
                    _ if name.contains('_') => {
                        let operands = arguments.iter().map(|operand| format!("({operand})")).chain([String::new()]);
                        name.split('_').zip(operands).map(|(sign, operand)| format!("{sign}{operand}")).collect()
                    }
                    _ => format!("{name}({})", arguments.join(", ")),
                };
                let _ = run(&format!("dyn({call}) == 1"), &object);
            }
        }
    }
}

proptest! {
    #[test]
    fn any_text_is_a_name_or_a_time_or_not(text in text()) {
        let _ = crate::escaping::unescape(&text);
        let _ = coracle_object::duration::parse_schema_ns(&text);
        let _ = crate::library::time::parse_date_time(&text);
    }
}

#[test]
fn keys_outside_ascii_are_no_fields() {
    let schema = json!({"type": "object", "properties": {"a": {"type": "string"}}});
    let declared = crate::Type::from_schema(&schema, false).unwrap();
    let rule =
        crate::Program::rule("self.a in dyn(self)", &declared, crate::OldSelf::Required).unwrap();
    assert_eq!(
        rule.is_satisfied(&json!({"a": "é__"}), None).result,
        Ok(false)
    );
}

#[test]
fn sorting_fails_without_a_panic() {
    let rule = "lists.range(200).map(i, i == 150 ? 0.0 / 0.0 : double(i * 37 % 101)).sort() == []";
    assert_eq!(
        run(rule, &json!({})),
        Err("NaN values cannot be ordered".into())
    );
}

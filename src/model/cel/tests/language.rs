//! The language itself. The cases follow CEL's conformance tests.
//! <https://github.com/google/cel-spec/tree/master/tests/simple/testdata>

use super::{all_fail, all_true};
use serde_json::json;

#[test]
fn literals() {
    all_true(
        &[
            "0x1F == 31 && -0x10 == -16 && 0xFFu == 255u",
            "-9223372036854775808 < 0",
            "1.5e3 == 1500.0 && .5 == 0.5 && 2e-2 == 0.02",
            r#"'a' == "a" && '''a'b''' == "a'b" && """a"b""" == 'a"b'"#,
            r"'\x41\u0042\U00000043\104' == 'ABCD'",
            r"'\a\b\f\n\r\t\v\\\?\`' == '\x07\x08\x0c\x0a\x0d\x09\x0b\x5c\x3f\x60'",
            r"r'\d' == '\\d' && R'a\' == 'a\\'",
            r"b'\xff\377' == b'\377\xff' && size(b'é') == 2 && br'\x' == b'\\x'",
            "'a\tb' == 'a\\tb' && '''1\r\n2''' == '1\\n2'",
            "null == null && true != false",
            "// a comment\n1 // another\n == 1",
            "[1, 2,] == [1, 2] && {'a': 1,} == {'a': 1} && [] == []",
        ],
        &json!({}),
    );
    all_fail(
        &[
            ("9223372036854775808 > 0", "invalid int literal"),
            ("18446744073709551616u > 0u", "invalid uint literal"),
            ("1e999 > 0.0", "invalid double literal"),
            (r"'\q' == ''", "unable to unescape string"),
            (r"'\ud800' == ''", "invalid unicode code point"),
            ("'a", "not closed"),
            ("1 == 1 @", "token recognition error at: '@'"),
        ],
        &json!({}),
    );
}

#[test]
fn operators() {
    all_true(
        &[
            "1 + 2 * 3 - 4 / 2 == 5 && (1 + 2) * 3 == 9 && 7 % 3 == 1 && -7 % 3 == -1 && -7 / 2 == -3",
            "10 - 3 - 2 == 5 && --1 == 1 && - 1 == -1 && !!true && !false",
            "1 < 2 == true && 2 in [1, 2] && !(3 in [1, 2]) && 'a' in {'a': 1}",
            "true || false && false",
            "true ? (false ? 1 == 2 : true) : false",
            "1.0 / 0.0 > 1e300 && -1.0 / 0.0 < -1e300",
            "'ab' + 'c' == 'abc' && b'a' + b'b' == b'ab' && [1] + [2] == [1, 2]",
            "'a' < 'b' && 'a' < 'aa' && b'a' < b'b' && false < true && 'Z' < 'a'",
            "[[1], [2, 3]] != [[1], [2, 4]]",
            "{'a': [1, 2]}['a'][1] == 2 && {'a': {'b': 1}}.a.b == 1 && [1, 2][1] == 2",
        ],
        &json!({}),
    );
    all_fail(
        &[
            ("1 / 0 == 1", "division by zero"),
            ("1 % 0 == 1", "modulus by zero"),
            ("9223372036854775807 + 1 == 0", "integer overflow"),
            ("-9223372036854775808 - 1 == 0", "integer overflow"),
            ("-(-9223372036854775808) == 0", "integer overflow"),
            ("-9223372036854775808 / -1 == 0", "integer overflow"),
            ("0u - 1u == 0u", "unsigned integer overflow"),
            ("[1][1] == 1", "index out of bounds: 1"),
            ("[1][-1] == 1", "index out of bounds: -1"),
            ("{'a': 1}['b'] == 1", "no such key: b"),
            ("{'a': 1}.b == 1", "no such key: b"),
        ],
        &json!({}),
    );
}

/// Values without static types: numbers compare by value, others are different if their types are.
#[test]
fn dynamic_values() {
    all_true(
        &[
            "self.i == 1 && self.i == 1.0 && self.i == 1u && self.f == 1.5 && self.f > self.i",
            "self.i != 'a' && self.s != 1 && self.n == null && self.s != null",
            "dyn(9223372036854775807) >= 9223372036854775808.0",
            "dyn(double('NaN')) != double('NaN')",
            "type(self.i) == int && type(self.f) == double && type(self.l) == list && type(self) == map",
            "type(type(1)) == type && type(self.n) == null_type && type(duration('1s')) == google.protobuf.Duration",
            "self.l[1.0] == 2 && self.l[1u] == 2 && {1: 'a'}[dyn(1u)] == 'a'",
            "self.m == {'a': [1, 2], 'b': []} && self.l == [1, 2]",
        ],
        &json!({"i": 1, "f": 1.5, "s": "a", "n": null, "l": [1, 2], "m": {"a": [1, 2], "b": []}}),
    );
    all_fail(
        &[
            ("self.s + 1 == 2", "no such overload"),
            ("self.s < 1", "no such overload"),
            ("self.s.all(x, true)", "expected iterable type"),
            ("self.s ? true : false", "no such overload"),
            ("dyn(double('NaN')) < 1.0", "NaN values cannot be ordered"),
            (
                "self.l['a'] == 1",
                "unsupported index type 'string' in list",
            ),
        ],
        &json!({"s": "a", "l": [1]}),
    );
}

/// `&&`, `||` and the macros that are made of them hide an error if something else decides the result.
#[test]
fn errors_that_do_not_matter() {
    all_true(
        &[
            "1 / 0 == 1 || true",
            "true || 1 / 0 == 1",
            "!(1 / 0 == 1 && false)",
            "[0, 1].exists(x, 1 / x == 1)",
            "!([0, 2].all(x, 1 / x == 1))",
            "!([1, 0].all(x, x != 1 || 1 / 0 == 1) && false)",
            "false ? 1 / 0 == 1 : true",
        ],
        &json!({}),
    );
    all_fail(
        &[
            ("1 / 0 == 1 || false", "division by zero"),
            ("1 / 0 == 1 && true", "division by zero"),
            ("[0, 2].exists(x, 1 / x == 1)", "division by zero"),
            ("[0, 1].all(x, 1 / x == 1)", "division by zero"),
            ("[0, 1].exists_one(x, 1 / x == 1)", "division by zero"),
            ("[0].map(x, 1 / x) == []", "division by zero"),
        ],
        &json!({}),
    );
}

#[test]
fn macros() {
    all_true(
        &[
            "has(self.a.b) && !has(self.a.c) && has({'x': null}.x)",
            "[1, 2].all(x, x > 0) && ![1, 2].all(x, x > 1) && [].all(x, false)",
            "[1, 2].exists(x, x > 1) && ![1, 2].exists(x, x > 2) && ![].exists(x, true)",
            "[1, 2].exists_one(x, x > 1) && ![1, 2].existsOne(x, x > 0)",
            "[1, 2, 3].map(x, x * x) == [1, 4, 9] && [1, 2, 3].map(x, x > 1, -x) == [-2, -3]",
            "[1, 2, 3].filter(x, x % 2 == 1) == [1, 3]",
            "{'a': 1, 'b': 2}.all(k, k < 'c') && {'a': 1, 'b': 2}.map(k, k) == ['a', 'b']",
            "['a', 'b'].all(i, v, (i == 0) == (v == 'a')) && {'a': 1}.exists(k, v, k == 'a' && v == 1)",
            "[3, 4].exists_one(i, v, i + v == 5)",
            "['a', 'b'].transformList(i, v, i > 0, v + v) == ['bb']",
            "{'a': 1, 'b': 2}.transformMap(k, v, v + 1) == {'a': 2, 'b': 3}",
            "[5, 6].transformMap(i, v, i == 1, v) == {1: 6}",
            "{'a': 'b'}.transformMapEntry(k, v, {v: k}) == {'b': 'a'}",
            "[[1, 2], [3]].map(l, l.map(x, x + size(l))) == [[3, 4], [4]]",
            "[1].all(x, [2].all(x, x == 2) && x == 1)",
            "[1, 2].map(self, self + 1) == [2, 3]",
            "['bb', 'a'].sortBy(s, size(s)) == ['a', 'bb']",
        ],
        &json!({"a": {"b": 1}}),
    );
    all_fail(
        &[
            ("has(self)", "invalid argument to has() macro"),
            ("[1].all(1, true)", "argument must be a simple name"),
            ("[1].map(x.y, true) == []", "argument is not an identifier"),
            ("[1].all(x, x, true)", "duplicate variable name: x"),
            (
                "[1].all(__result__, true)",
                "iteration variable overwrites accumulator variable",
            ),
            (
                "[1, 1].transformMapEntry(i, v, {v: i}) == {}",
                "insert failed: key 1 already exists",
            ),
        ],
        &json!({}),
    );
}

#[test]
fn optionals() {
    all_true(
        &[
            "self.?a.?b == optional.of(1) && self.?x.?b == optional.none() && !self.?a.x.y.hasValue()",
            "self.?a.b.orValue(2) == 1 && self.?x.b.orValue(2) == 2",
            "self[?'a'].hasValue() && [1][?0].value() == 1 && ![1][?1].hasValue()",
            "optional.none().or(optional.of(1)).value() == 1",
            "optional.of(1).orValue(1 / 0) == 1 && optional.of(1).or(optional.of(1 / 0)).hasValue()",
            "[?self.?a.b, ?self.?x] == [1] && {?'k': self.?a.b, ?'l': self.?x} == {'k': 1}",
            "optional.of(2).optMap(v, v + 1) == optional.of(3) && !optional.none().optMap(v, v).hasValue()",
            "self.?a.optFlatMap(a, a.?b).value() == 1 && !self.?a.optFlatMap(a, a.?x).hasValue()",
            "optional.ofNonZeroValue('') == optional.none() && optional.ofNonZeroValue(0.5).hasValue()",
            "optional.unwrap([optional.of(1), optional.none()]) == [1] && [optional.of(2)].unwrapOpt() == [2]",
            "[1, 2].first().value() == 1 && [1, 2].last().value() == 2 && ![].last().hasValue()",
            "has(self.?a.b) && !has(self.?x.b)",
        ],
        &json!({"a": {"b": 1}}),
    );
    all_fail(
        &[
            (
                "optional.none().value() == 1",
                "optional.none() dereference",
            ),
            (
                "[?self.a] == []",
                "cannot initialize optional list element from non-optional value",
            ),
            ("[1].first() == 1", "found no matching overload"),
        ],
        &json!({"a": 1}),
    );
}

#[test]
fn conversions() {
    all_true(
        &[
            "int('-5') == -5 && int(2.9) == 2 && int(-2.9) == -2 && int(3u) == 3 && int(duration('1us')) == 1000",
            "uint('5') == 5u && uint(2.9) == 2u && double('1e3') == 1000.0 && double(2) == 2.0",
            "bool('true') && !bool('F') && bytes('é') == b'\\xc3\\xa9' && string(b'\\xc3\\xa9') == 'é'",
            "string(1) == '1' && string(true) == 'true' && string(1.0) == '1' && string(2u) == '2'",
            "string(1e6) == '1e+06' && string(123456.5) == '123456.5' && string(0.00001) == '1e-05'",
            "string(1234567.5) == '1.2345675e+06' && string(-1.0 / 0.0) == '-Inf'",
            "size('héllo') == 5 && size(b'é') == 2 && [1, 2].size() == 2 && size({'a': 1}) == 1",
        ],
        &json!({}),
    );
    all_fail(
        &[
            (
                "int('a') == 1",
                "type conversion error from 'string' to 'int'",
            ),
            (
                "int('1.5') == 1",
                "type conversion error from 'string' to 'int'",
            ),
            ("int(1e30) == 1", "integer overflow"),
            ("uint(-1) == 1u", "unsigned integer overflow"),
            (
                "bool('yes')",
                "type conversion error from 'string' to 'bool'",
            ),
            (
                "string(b'\\xff') == ''",
                "invalid UTF-8 in bytes, cannot convert to string",
            ),
        ],
        &json!({}),
    );
}

#[test]
fn times() {
    all_true(
        &[
            "timestamp('2024-02-29T12:30:45.5Z').getFullYear() == 2024",
            "timestamp('2024-02-29T00:00:00Z').getMonth() == 1 && timestamp('2024-02-29T00:00:00Z').getDate() == 29",
            "timestamp('2024-02-29T00:00:00Z').getDayOfMonth() == 28 && timestamp('2024-02-29T00:00:00Z').getDayOfYear() == 59",
            "timestamp('2024-02-25T00:00:00Z').getDayOfWeek() == 0",
            "timestamp('2024-02-29T12:30:45.5Z').getHours('Europe/Berlin') == 13",
            "timestamp('2024-02-29T12:30:45.5Z').getMinutes('-02:15') == 15",
            "timestamp('2024-02-29T12:30:45.5Z').getSeconds() == 45 && timestamp('2024-02-29T12:30:45.5Z').getMilliseconds() == 500",
            "timestamp('2024-01-01T01:00:00+01:00') == timestamp('2024-01-01T00:00:00Z')",
            "string(timestamp('2024-01-01T01:00:00+01:00')) == '2024-01-01T01:00:00+01:00'",
            "string(timestamp('9999-12-31T23:59:59.999999999Z')) == '9999-12-31T23:59:59.999999999Z'",
            "int(timestamp('1970-01-02T00:00:00Z')) == 86400 && timestamp(86400) == timestamp('1970-01-02T00:00:00Z')",
            "int(timestamp('1969-12-31T23:59:59.5Z')) == -1",
            "timestamp('2024-01-01T00:00:00Z') + duration('1h') - timestamp('2024-01-01T00:00:00Z') == duration('60m')",
            "duration('1h') + timestamp('2024-01-01T00:00:00Z') > timestamp('2024-01-01T00:00:00Z')",
            "duration('1h30m').getMinutes() == 90 && duration('-1.5s').getMilliseconds() == -1500",
            "string(duration('1m1.5s')) == '61.5s' && duration('1us') == duration('1000ns') && duration('0') == duration('0s')",
        ],
        &json!({}),
    );
    all_fail(
        &[
            (
                "timestamp('2024-02-30T00:00:00Z') == timestamp(0)",
                "invalid timestamp argument",
            ),
            (
                "duration('1d') == duration('24h')",
                "invalid duration argument",
            ),
            (
                "timestamp(self.t) == timestamp(0)",
                "type conversion error from 'string' to 'google.protobuf.Timestamp'",
            ),
            (
                "timestamp('9999-12-31T23:59:59Z') + duration('1s') > timestamp(0)",
                "timestamp overflow",
            ),
            (
                "timestamp('0001-01-01T00:00:00Z') - duration('1s') > timestamp(0)",
                "timestamp overflow",
            ),
            (
                "duration('2562047h') + duration('1h') > duration('1s')",
                "duration overflow",
            ),
            (
                "timestamp(0).getHours('Mars/Base') == 0",
                "unknown time zone Mars/Base",
            ),
        ],
        &json!({"t": "2024-01-01"}),
    );
}

//! The functions that Kubernetes adds. The cases follow its documentation.
//! <https://kubernetes.io/docs/reference/using-api/cel/>

use super::{all_fail, all_true};
use serde_json::json;

#[test]
fn strings() {
    all_true(
        &[
            "'héllo'.charAt(1) == 'é' && 'ab'.charAt(2) == ''",
            "'tacocat'.indexOf('a') == 1 && 'tacocat'.indexOf('a', 2) == 5 && 'a'.indexOf('b') == -1 && 'a'.indexOf('') == 0",
            "'ééa'.lastIndexOf('é') == 1 && 'ababab'.lastIndexOf('ab', 3) == 2 && 'ab'.lastIndexOf('') == 2",
            "'aÉZ'.lowerAscii() == 'aÉz' && 'aéz'.upperAscii() == 'AéZ' && ' \\t a '.trim() == 'a'",
            "'aaa'.replace('a', 'b') == 'bbb' && 'aaa'.replace('a', 'b', 2) == 'bba' && 'ab'.replace('', '-') == '-a-b-'",
            "'a,b,c'.split(',') == ['a', 'b', 'c'] && 'a,b,c'.split(',', 2) == ['a', 'b,c'] && 'éa'.split('') == ['é', 'a']",
            "'a,b'.split(',', 0) == [] && 'abc'.split('', 2) == ['a', 'bc']",
            "'héllo'.substring(1) == 'éllo' && 'héllo'.substring(1, 3) == 'él' && 'a'.substring(1) == ''",
            "['a', 'b'].join() == 'ab' && ['a', 'b'].join(', ') == 'a, b' && [].join('x') == ''",
            r#"strings.quote('a"\n') == '"a\\"\\n"'"#,
            "'abc'.contains('b') && 'abc'.startsWith('ab') && 'abc'.endsWith('bc')",
        ],
        &json!({}),
    );
    all_fail(
        &[
            ("'a'.charAt(2) == ''", "index out of range: 2"),
            ("'a'.substring(2) == ''", "index out of range: 2"),
            (
                "'abc'.substring(2, 1) == ''",
                "invalid substring range. start: 2, end: 1",
            ),
            ("'a'.indexOf('a', -1) == 0", "index out of range: -1"),
            (
                "'a'.reverse() == 'a'",
                "found no matching overload for 'reverse'",
            ),
        ],
        &json!({}),
    );
}

#[test]
fn format() {
    all_true(
        &[
            "'%d%% of %s'.format([50, 'x']) == '50% of x'",
            "'%f %.2f %.0f'.format([1234567.5, 0.006, 2.5]) == '1,234,567.500000 0.01 2'",
            "'%e'.format([1234.5]) == '1.234500×10⁰³'",
            "'%x %X %x %x'.format([255, 255, 'az', b'\\xff']) == 'ff FF 617a ff'",
            "'%b %b %o %d'.format([5, true, 8, -3]) == '101 1 10 -3'",
            r#"'%s'.format([['a', 1.5, null, duration('1s')]]) == '["a", 1.500000, null, duration("1s")]'"#,
            r#"'%s'.format([{'b': 1, 'a': [true]}]) == '{"a":[true], "b":1}'"#,
            "'%s %s'.format([1.5, type(1)]) == '1.5 int'",
        ],
        &json!({}),
    );
    all_fail(
        &[
            (
                "'%d'.format(['a']) == ''",
                "1:14: error during formatting: decimal clause can only be used on integers, was given string",
            ),
            (
                "'%q'.format([1]) == ''",
                "unrecognized formatting clause \"q\"",
            ),
            ("'%s %s'.format([1]) == ''", "index 1 out of range"),
            (
                "'%s'.format([1, 2]) == ''",
                "too many arguments supplied to string.format (expected 1, got 2)",
            ),
            (
                "'%d'.format([self.s]) == ''",
                "decimal clause can only be used on integers, was given string",
            ),
            ("'100%'.format([1]) == ''", "unexpected end of string"),
        ],
        &json!({"s": "a"}),
    );
}

#[test]
fn lists_and_sets() {
    all_true(
        &[
            "[1, 2, 2].isSorted() && !['b', 'a'].isSorted() && [].isSorted()",
            "[1, 2].sum() == 3 && [0.5, 1.0].sum() == 1.5 && [duration('1m'), duration('1s')].sum() == duration('61s')",
            "[duration('1s')].filter(d, false).sum() == duration('0') && [1.0].filter(d, false).sum() == 0.0",
            "[3, 1, 2].min() == 1 && ['a', 'c', 'b'].max() == 'c'",
            "[1, 2, 2].indexOf(2) == 1 && [1, 2, 2].lastIndexOf(2) == 2 && [1].indexOf(3) == -1",
            "[1, 2, 3, 4].slice(1, 3) == [2, 3] && [[1, 2], [3]].flatten() == [1, 2, 3]",
            "[[[1], [2]], [[3]]].flatten(2) == [1, 2, 3]",
            "[2, 1, 2].distinct() == [2, 1] && [2, 3, 1].sort() == [1, 2, 3] && [1, 2].reverse() == [2, 1]",
            "lists.range(3) == [0, 1, 2] && lists.range(-1) == []",
            "sets.contains([1, 2], [2, 2]) && !sets.contains([1], [1, 2]) && sets.contains([], [])",
            "sets.equivalent([1, 2, 1], [2, 1]) && sets.intersects([1, 2], [2, 3]) && !sets.intersects([], [1])",
        ],
        &json!({}),
    );
    all_fail(
        &[
            ("[].min() == 1", "min called on empty list"),
            (
                "[1, 2].slice(1, 3) == []",
                "cannot slice(1, 3), list is length 2",
            ),
            (
                "[1, 2].slice(2, 1) == []",
                "start index must be less than or equal to end index",
            ),
            ("[[1]].flatten(-1) == []", "level must be non-negative"),
        ],
        &json!({}),
    );
}

#[test]
fn regular_expressions() {
    all_true(
        &[
            "'abc 123'.matches('[0-9]+$') && matches('abc', '^a') && !'abc'.matches('^b')",
            "'abc 123'.find('[0-9]+') == '123' && 'abc'.find('x') == '' && 'aXb'.find('(?i)x') == 'X'",
            "'1 a 23'.findAll('[0-9]+') == ['1', '23'] && '1 a 23'.findAll('[0-9]+', 1) == ['1'] && 'a'.findAll('x') == []",
            "'aaa'.find('a+?') == 'a' && 'aaa'.find('(?U)a+') == 'a' && 'aaa'.find('a+') == 'aaa'",
            "'x'.matches(self.pattern)",
        ],
        &json!({"pattern": "^[a-z]$", "bad": "("}),
    );
    all_fail(
        &[
            ("'a'.matches('(')", "1:13: invalid matches argument"),
            (
                "'a'.find('(') == ''",
                "program instantiation failed: error parsing regexp: missing closing )",
            ),
            (
                "'a'.matches(self.bad)",
                "error parsing regexp: missing closing )",
            ),
        ],
        &json!({"bad": "("}),
    );
}

#[test]
fn urls() {
    all_true(
        &[
            "isURL('https://user:pass@example.com:80/path?query=val#fragment') && isURL('/absolute') && isURL('mailto:a@b.c')",
            "!isURL('../relative') && !isURL('https://a:b:c/') && !isURL('') && !isURL('https://a b/') && !isURL('/%zz')",
            "url('https://example.com:80/').getHost() == 'example.com:80' && url('https://example.com:80/').getPort() == '80'",
            "url('https://[::1]:80/').getHost() == '[::1]:80' && url('https://[::1]:80/').getHostname() == '::1'",
            "url('/path').getScheme() == '' && url('HTTPS://a').getScheme() == 'https' && url('/path').getHost() == ''",
            "url('https://a/with space/').getEscapedPath() == '/with%20space/' && url('https://a').getEscapedPath() == ''",
            "url('https://a/p?k=1&l=a%20b+c&k=2').getQuery() == {'k': ['1', '2'], 'l': ['a b c']}",
            "url('https://a/').getQuery() == {} && url('https://a/?x=1') == url('https://a/?x=1')",
        ],
        &json!({}),
    );
    all_fail(
        &[(
            "url('a') == url('/')",
            "URL parse error during conversion from string: parse \"a\": invalid URI for request",
        )],
        &json!({}),
    );
}

#[test]
fn addresses() {
    all_true(
        &[
            "isIP('127.0.0.1') && isIP('::1') && !isIP('127.0.0.256') && !isIP('01.2.3.4') && !isIP('::ffff:1.2.3.4') && !isIP('fe80::1%eth0')",
            "ip('::1').family() == 6 && ip('1.2.3.4').family() == 4 && string(ip('1.2.3.4')) == '1.2.3.4'",
            "ip.isCanonical('2001:db8::abcd') && !ip.isCanonical('2001:DB8::ABCD') && ip('::1') == ip('0::1')",
            "ip('0.0.0.0').isUnspecified() && ip('127.1.2.3').isLoopback() && ip('224.0.0.1').isLinkLocalMulticast()",
            "ip('169.254.1.1').isLinkLocalUnicast() && ip('fe80::1').isLinkLocalUnicast() && !ip('224.0.1.1').isLinkLocalMulticast()",
            "ip('10.0.0.1').isGlobalUnicast() && !ip('255.255.255.255').isGlobalUnicast() && !ip('ff02::1').isGlobalUnicast()",
            "isCIDR('10.0.0.0/8') && !isCIDR('10.0.0.0/33') && !isCIDR('10.0.0.0/08') && !isCIDR('10.0.0.0')",
            "cidr('10.0.0.0/8').containsIP('10.1.2.3') && !cidr('10.0.0.0/8').containsIP(ip('11.0.0.1')) && !cidr('::/0').containsIP('1.2.3.4')",
            "cidr('10.0.0.0/8').containsCIDR('10.1.0.0/16') && !cidr('10.1.0.0/16').containsCIDR(cidr('10.0.0.0/8'))",
            "cidr('10.1.2.3/8').masked() == cidr('10.0.0.0/8') && cidr('10.1.2.3/8').ip() == ip('10.1.2.3')",
            "cidr('::1/128').prefixLength() == 128 && string(cidr('10.0.0.0/8')) == '10.0.0.0/8' && type(ip('::')) == net.IP",
        ],
        &json!({}),
    );
    all_fail(
        &[
            (
                "ip('1.2.3') == ip('::')",
                "IP Address \"1.2.3\" parse error during conversion from string",
            ),
            (
                "cidr('10.0.0.0/8').containsIP('x')",
                "IP Address \"x\" parse error",
            ),
        ],
        &json!({}),
    );
}

#[test]
fn quantities_and_versions() {
    all_true(
        &[
            "isQuantity('1.5G') && isQuantity('10Mi') && !isQuantity('1,3G') && !isQuantity('200K')",
            "quantity('200M') == quantity('0.2G') && quantity('50Mi').isGreaterThan(quantity('50M')) && quantity('1').isLessThan(quantity('2'))",
            "quantity('50k').add(20) == quantity('50020') && quantity('50k').sub(quantity('20k')) == quantity('30k')",
            "quantity('50k').asInteger() == 50000 && quantity('50k').isInteger() && !quantity('500m').isInteger()",
            "quantity('500m').asApproximateFloat() == 0.5 && quantity('1').compareTo(quantity('2')) == -1 && sign(quantity('-1')) == -1",
            "isSemver('1.2.3-rc.1+build') && !isSemver('v1.2') && isSemver('v1.2', true) && !isSemver('01.2.3') && isSemver('01.2.3', true)",
            "semver('1.2.3').isLessThan(semver('1.10.0')) && semver('1.0.0-rc.1').isLessThan(semver('1.0.0'))",
            "semver('1.0.0-2').isLessThan(semver('1.0.0-10')) && semver('1.0.0-10').isLessThan(semver('1.0.0-a'))",
            "semver('1.2.3').major() == 1 && semver('1.2.3').minor() == 2 && semver('1.2.3').patch() == 3",
            "semver('1.0.0+a') == semver('1.0.0+b') && semver('v01.2', true) == semver('1.2.0')",
        ],
        &json!({}),
    );
    all_fail(
        &[
            (
                "quantity('1.5').asInteger() == 1",
                "cannot convert value to integer",
            ),
            (
                "quantity('9999999999999999999999G').asInteger() == 1",
                "cannot convert value to integer",
            ),
            (
                "semver('1') == semver('2')",
                "No Major.Minor.Patch elements found",
            ),
        ],
        &json!({}),
    );
}

#[test]
fn named_formats() {
    all_true(
        &[
            "!format.dns1123Label().validate('my-name').hasValue() && format.dns1123Label().validate('My').hasValue()",
            "!format.dns1123Subdomain().validate('a.b').hasValue() && !format.dns1035Label().validate('a1').hasValue()",
            "format.dns1035Label().validate('1a').value()[0].startsWith('a DNS-1035 label must consist of')",
            "!format.dns1123LabelPrefix().validate('my-').hasValue() && format.dns1123LabelPrefix().validate('-').hasValue()",
            "!format.qualifiedName().validate('a.b/c').hasValue() && !format.labelValue().validate('').hasValue()",
            "!format.uri().validate('http://a').hasValue() && format.uri().validate('a').hasValue()",
            "!format.uuid().validate('123e4567-e89b-12d3-a456-426614174000').hasValue() && format.uuid().validate('1').value() == ['does not match the UUID format']",
            "!format.byte().validate('aGk=').hasValue() && !format.date().validate('2024-02-29').hasValue() && format.date().validate('2023-02-29').hasValue()",
            "!format.datetime().validate('2024-01-01T00:00:00Z').hasValue()",
            "format.named('dns1123Label').value() == format.dns1123Label() && !format.named('x').hasValue()",
        ],
        &json!({}),
    );
}

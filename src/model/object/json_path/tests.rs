use super::*;
use proptest::prelude::*;
use serde_json::json;

fn list() -> Value {
    json!({"kind": "List", "items": [
        {"metadata": {"name": "a", "labels": {"app.io/x": "1"}}, "n": 3, "on": true,
            "status": {"conditions": [{"type": "A", "status": "False"}, {"type": "Ready", "status": "True"}]}},
        {"metadata": {"name": "b"}, "n": 10, "none": null, "ports": [80, 81, 82, 83], "text": "<&>"},
    ]})
}

#[test]
fn templates_print_what_kubectl_prints() {
    for (template, expected) in [
        ("", ""),
        ("plain", "plain"),
        ("{.kind}", "List"),
        ("{$.kind}{@.kind}", "ListList"),
        ("<{.kind}> {.nothing.at.all}", "<List> "),
        ("{.items[*].metadata.name}", "a b"),
        ("{.items[*]['metadata.name', 'n']}", "a b 3 10"),
        ("{.items[-1].metadata['name']}", "b"),
        ("{.items[0].metadata.labels}", r#"{"app.io/x":"1"}"#),
        ("{.items[0].metadata.labels.app\\.io/x}", "1"),
        ("{.items[0].metadata.labels['app\\.io/x']}", "1"),
        ("{.items[1].ports[1:3]}", "81 82"),
        ("{.items[1].ports[::2]}", "80 82"),
        ("{.items[1].ports[-2:]}", "82 83"),
        ("{.items[1].ports[0,3]}", "80 83"),
        ("{.items[1].ports}", "[80,81,82,83]"),
        ("{.items[1].none}", "null"),
        ("{..name}", "a b"),
        (
            "{.items[*].status.conditions[?(@.type==\"Ready\")].status}",
            "True",
        ),
        (
            "{.items[*].status.conditions[?(@.type!='Ready')].status}",
            "False",
        ),
        ("{.items[?(@.n>3)].metadata.name}", "b"),
        ("{.items[?(@.n<=3)].metadata.name}", "a"),
        ("{.items[?(@.on==true)].metadata.name}", "a"),
        ("{.items[?(@.ports)].metadata.name}", "b"),
        ("{.items[?(@.ports[9])].metadata.name}", "b"),
        ("{.items[?( @.n >= 3 )].n}", "3 10"),
        (
            "{range .items[*]}{.metadata.name}{\"\\t\"}{.n}{\"\\n\"}{end}.",
            "a\t3\nb\t10\n.",
        ),
        (
            "{range .items[*]}{.metadata.name}:{range .ports[*]}{@},{end};{end}",
            "a:;b:80,81,82,83,;",
        ),
        ("{range .nothing[*]}{.x}-{end}{.kind}", "List"),
        ("{'it\\'s'} {\"\\u00e9\\x41\"}", "it's éA"),
        ("{.items[1].text}{.items[1]['text','n']}", "<&><&> 10"),
        ("{true} {1} {-1.5}{\"a\" \"b\"}", "true 1 -1.5b"),
        ("{range .items[*]}{.n}", "310"),
    ] {
        let parsed = Template::parse(template).unwrap();
        assert_eq!(parsed.text(&list()).as_deref(), Ok(expected), "{template}");
    }
}

#[test]
fn errors_have_kubectls_words() {
    for (template, expected) in [
        ("{.a", "unclosed action"),
        ("{.a[0}", "unterminated array"),
        ("{.a[x]}", "invalid array index x"),
        ("{.a[-]}", "array index - is not a number"),
        ("{.a[?(@.b}", "unterminated filter"),
        ("{.a[?(@.b)x}", "unclosed array expect ]"),
        ("{\"a}", "unterminated quoted string"),
        ("{....a}", "invalid multiple recursive descent"),
        ("{*}", "unrecognized character in action: U+002A '*'"),
        ("{1.2.3}", "cannot parse number 1.2.3"),
        (
            "{.a[?(@.n=~3)]}",
            "unrecognized character in action: U+007E '~'",
        ),
        (
            "{.a[?(@.n==)]}",
            "unrecognized character in action: U+003D '='",
        ),
    ] {
        assert_eq!(
            Template::parse(template),
            Err(expected.to_owned()),
            "{template}"
        );
    }
    for (template, expected) in [
        (
            "{.items[5]}",
            "array index out of bounds: index 5, length 2",
        ),
        (
            "{.items[1:0]}",
            "starting index 1 is greater than ending index 0",
        ),
        ("{.kind[0]}", "string is not array or slice"),
        (
            "{.kind[?(@.a)]}",
            "List is not array or slice and cannot be filtered",
        ),
        (
            "{.items[?(@.n==\"3\")]}",
            "incompatible types for comparison",
        ),
        ("{.items[?(@.n==b)]}", "unrecognized identifier b"),
        ("{end}", "not in range, nothing to end"),
        ("{kind}", "unrecognized identifier kind"),
    ] {
        let found = Template::parse(template).and_then(|parsed| parsed.text(&list()));
        assert_eq!(found, Err(expected.to_owned()), "{template}");
    }
}

#[test]
fn single_paths_need_no_braces() {
    for text in ["kind", ".kind", "{kind}", "{.kind}"] {
        let path = Template::parse_path(text).unwrap();
        assert_eq!(path.find(&list()), Ok(vec![&json!("List")]), "{text}");
    }
    for text in ["", "{}", "{.a}{.b}", "{.a"] {
        assert!(Template::parse_path(text).is_err(), "{text}");
    }
}

#[test]
fn multiplying_templates_end() {
    let too_many = "the template selects too many values";
    let copies = format!("[{}0]", "0,".repeat(3000));
    let object = json!({"a": [vec![0; 100_000]]});
    for (template, expected) in [
        (format!("{{.a{copies}[*]}}"), too_many),
        (format!("{{.a{copies}.*}}"), too_many),
        (format!("{{.a{copies}..x}}"), too_many),
        (format!("{{.a{copies}[?(@.x)]}}"), too_many),
        (
            "{range @}".repeat(7000),
            "ranges are nested more than 64 levels deep",
        ),
    ] {
        let template = Template::parse(&template).unwrap();
        assert_eq!(template.first(&object, 50_000), Err(expected.to_owned()));
    }
}

proptest! {
    #[test]
    fn any_text_is_parsed_or_refused(
        text in "(\\{|\\}|range|end|\\.\\.|\\[\\?\\(|\\)\\]|[a.,\\[\\]'\"()@=<*$\\\\0:\n-]| |é){0,24}|\\PC*"
    ) {
        if let Ok(template) = Template::parse(&text) {
            let _ = template.text(&list());

        }
        let _ = Template::parse_path(&text);
    }
}

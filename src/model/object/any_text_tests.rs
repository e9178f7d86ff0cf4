//! No text makes a parser of this crate panic.

use crate::address_pool::AddressPool;
use crate::cron::Cron;
use crate::formatted_quantity::FormattedQuantity;
use crate::json_path::Template;
use crate::quantity::Quantity;
use crate::selector::{FieldSelector, LabelSelector};
use crate::{duration, json_fields, json_text, names, time, vni};
use jiff::Timestamp;
use proptest::prelude::*;
use serde_json::json;

/// Valid texts of all grammars.
const SAMPLES: [&str; 14] = [
    "-1.5e3",
    "12Gi",
    "1h30m0.5s",
    "2024-02-29T23:59:59.5+01:00",
    "*/5 1-3,7 29 feb mon",
    "@every 90s",
    "a.b/c in (d, e),!f,g!=h,i>1",
    r"metadata.name==a\,b,metadata.namespace!=c",
    "example.com/a-b_c",
    "10.0.0.1-10.0.0.9,fd00::/120",
    r#"{range .a[?(@.b=="c\u00e9")]}{..d[1:-1:2]}{['e','f']}{end}"#,
    r#"{"a":{"b":["c\"",1]}}"#,
    "/a/b~1c/0",
    "",
];

/// A valid text in which some places are replaced by any text, or by an extreme number.
fn text() -> impl Strategy<Value = String> {
    let inserted = prop_oneof![
        any::<String>(),
        "\\PC{0,2}",
        "[é€😀\\\\]",
        "-?9{1,40}",
        Just(i64::MIN.to_string()),
    ];
    let edits = prop::collection::vec((any::<prop::sample::Index>(), 0..3_usize, inserted), 0..3);
    (prop::sample::select(&SAMPLES[..]), edits).prop_map(|(sample, edits)| {
        let mut letters: Vec<char> = sample.chars().collect();
        for (place, removed, inserted) in edits {
            let start = place.index(letters.len() + 1);
            letters.splice(start..letters.len().min(start + removed), inserted.chars());
        }
        letters.into_iter().collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn any_text_is_parsed_or_refused(text in text(), now in any::<i64>()) {
        let object = json!({"metadata": {"name": text, "labels": {"i": text}}, "a": [{"b": "cé", "d": [1, 2, 3]}]});
        let _ = Quantity::parse(&text).map(|quantity| (quantity.to_string(), quantity.milli()));
        let _ = FormattedQuantity::parse(&text).map(|quantity| quantity.plus(quantity).to_string());
        let _ = (duration::parse_seconds(&text), time::age(&text, now), vni::parse(&text));
        if let Ok(cron) = Cron::parse(&text, None) {
            for after in [Timestamp::MIN, Timestamp::UNIX_EPOCH, Timestamp::MAX] {
                let _ = cron.next(after);
            }
        }
        let _ = Cron::parse("@daily", Some(&text));
        let _ = LabelSelector::parse(&text).map(|selector| selector.matches_object(&object));
        let _ = LabelSelector::from_json(&json!({"matchLabels": {&text: text}}));
        let _ = FieldSelector::parse(&text, &[]).map(|selector| selector.matches_object(&object));
        let _ = text.parse::<AddressPool>().map(|pool| pool.nth(true, pool.count(true)));
        let _ = Template::parse(&text).map(|template| template.text(&object));
        let _ = (json_fields::at(&object, &text), json_text::text(text.as_bytes(), "/a/b"));
        for check in [
            names::check_subdomain,
            names::check_label,
            names::check_qualified,
            names::check_label_value,
            names::check_path_segment,
            names::check_data_key,
            names::check_environment_name,
        ] {
            let _ = check(&text);
        }
    }
}

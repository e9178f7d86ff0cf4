//! `coracle status` can judge every kind.

use crate::common::TestNode;
use coracle_object_status::kinds::is_known;

tests![each_served_kind_has_a_rule_or_is_passive];

fn each_served_kind_has_a_rule_or_is_passive() {
    // Other tests add custom kinds to the shared node.
    let mut node = TestNode::prepare();
    node.up();
    let table = node
        .kubectl(&["api-resources", "--no-headers"])
        .must()
        .stdout;
    assert!(table.lines().count() > 60, "{table}");

    for row in table.lines() {
        let columns: Vec<&str> = row.split_whitespace().rev().collect();
        assert!(is_known(columns[2], columns[0]), "{row}");
    }
}

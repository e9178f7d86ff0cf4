//! The files of a node's history, and a reader's query.

use coracle_history::query::Query;
use coracle_history::recorder::exercise_decoders;

/// 9 January 2027, which the seed has too.
const NOW: i64 = 1_799_500_000;

pub fn run(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let Ok(query) = Query::parse(&text).or_else(|_| Query::parse("")) else {
        panic!("the empty query is refused");
    };
    let report = exercise_decoders(bytes, &query.at(NOW));
    assert!(report.events.is_sorted_by_key(|event| event.time));
}

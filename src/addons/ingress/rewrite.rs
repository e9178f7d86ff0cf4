//! Builds the path and query that a backend gets. Pure.

use crate::variables::Variables;
use coracle_ingress_rules::path::{may_traverse, normalize};
use coracle_ingress_rules::route::{PathMatch, Rewrite, Route};

/// Only a route with a pattern is rewritten.
pub fn of(route: &Route) -> Option<&Rewrite> {
    route
        .policy
        .rewrite
        .as_ref()
        .filter(|_| matches!(route.matching, PathMatch::Pattern(_)))
}

/// `None`: the captures have formed a `..`, as `/app(.*)` does with `/app../x`.
pub fn apply(rewrite: &Rewrite, variables: &Variables) -> Option<String> {
    let expanded = format!("/{}", variables.expand(&rewrite.path));
    // Only variables such as `$request_uri` can add a query here: in captures, a question mark stays escaped.
    let (path, implied_query) = expanded.split_once('?').unwrap_or((&expanded, ""));
    if may_traverse(path) {
        return None;
    }

    let added_query = variables.expand_query(&rewrite.query);
    let own_query = variables
        .query
        .filter(|_| rewrite.keeps_query)
        .unwrap_or(implied_query);
    let mut target = normalize(path).into_owned();
    let queries = [added_query.as_str(), own_query]
        .into_iter()
        .filter(|query| !query.is_empty());
    for (separator, query) in ["?", "&"].into_iter().zip(queries) {
        target.extend([separator, query]);
    }
    Some(target)
}

//! The table of `auth can-i --list`: one line for each resource or URL, with all verbs.

use crate::print::table::render;
use coracle_object::json_fields::list;
use serde_json::Value;

/// A rule for one resource of one group (maybe only for one object), or for one URL.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Rule {
    group: Option<String>,
    resource: Option<String>,
    name: Option<String>,
    url: Option<String>,
    verbs: Vec<String>,
}

impl Rule {
    fn has_same_target(&self, other: &Rule) -> bool {
        self.url.is_none()
            && (&self.group, &self.resource, &self.name, &self.url)
                == (&other.group, &other.resource, &other.name, &other.url)
    }

    /// kubectl sorts rules by this text.
    fn sort_key(&self) -> String {
        format!(
            "Verbs:[{}],APIGroups:{},Resources:{},ResourceNames:{},NonResourceURLs:{},",
            self.verbs.join(" "),
            bracketed(self.group.as_deref()),
            bracketed(self.resource.as_deref()),
            bracketed(self.name.as_deref()),
            bracketed(self.url.as_deref()),
        )
    }

    fn cells(&self) -> Vec<String> {
        vec![
            self.resource_text(),
            bracketed(self.url.as_deref()),
            bracketed(self.name.as_deref()),
            format!("[{}]", self.verbs.join(" ")),
        ]
    }

    /// `deployments.apps/scale`
    fn resource_text(&self) -> String {
        let resource = self.resource.as_deref().unwrap_or_default();
        let (name, subresource) = match resource.split_once('/') {
            Some((name, subresource)) => (name, format!("/{subresource}")),
            None => (resource, String::new()),
        };
        match self.group.as_deref() {
            Some(group) if !group.is_empty() => format!("{name}.{group}{subresource}"),
            _ => format!("{name}{subresource}"),
        }
    }
}

fn bracketed(text: Option<&str>) -> String {
    format!("[{}]", text.unwrap_or_default())
}

/// The status of a `SelfSubjectRulesReview` as a table.
pub fn table(status: &Value, headers: bool) -> String {
    let mut rules = merge(status);
    rules.sort_by_cached_key(Rule::sort_key);
    let mut lines = Vec::with_capacity(rules.len() + 1);
    if headers {
        let names = ["Resources", "Non-Resource URLs", "Resource Names", "Verbs"];
        lines.push(names.map(str::to_owned).to_vec());
    }
    lines.extend(rules.iter().map(Rule::cells));
    render(&lines, &mut Vec::new())
}

/// Splits the rules by target, and merges the verbs of each.
fn merge(status: &Value) -> Vec<Rule> {
    let mut merged: Vec<Rule> = Vec::new();
    for rule in split(status) {
        match merged.iter_mut().find(|other| other.has_same_target(&rule)) {
            Some(same) => {
                let new = rule
                    .verbs
                    .into_iter()
                    .filter(|verb| !same.verbs.contains(verb));
                let new: Vec<String> = new.collect();
                same.verbs.extend(new);
            }
            None => merged.push(rule),
        }
    }
    merged
}

/// One rule for each verb and target.
fn split(status: &Value) -> Vec<Rule> {
    let texts = |rule: &Value, field: &str| -> Vec<String> {
        let values = list(rule, field).iter().filter_map(Value::as_str);
        values.map(str::to_owned).collect()
    };
    let mut rules = Vec::new();
    for rule in list(status, "/resourceRules") {
        let names = texts(rule, "/resourceNames");
        let names = if names.is_empty() {
            vec![None]
        } else {
            names.into_iter().map(Some).collect()
        };
        for group in texts(rule, "/apiGroups") {
            for resource in texts(rule, "/resources") {
                for verb in texts(rule, "/verbs") {
                    rules.extend(names.iter().map(|name| Rule {
                        group: Some(group.clone()),
                        resource: Some(resource.clone()),
                        name: name.clone(),
                        url: None,
                        verbs: vec![verb.clone()],
                    }));
                }
            }
        }
    }
    for rule in list(status, "/nonResourceRules") {
        for url in texts(rule, "/nonResourceURLs") {
            rules.extend(texts(rule, "/verbs").into_iter().map(|verb| Rule {
                url: Some(url.clone()),
                verbs: vec![verb],
                ..Rule::default()
            }));
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn verbs_of_a_resource_share_a_line() {
        let status = json!({
            "resourceRules": [
                {"verbs": ["list"], "apiGroups": ["", "apps"], "resources": ["a/x"]},
                {"verbs": ["get", "list"], "apiGroups": [""], "resources": ["a/x"]},
                {"verbs": ["get"], "apiGroups": [""], "resources": ["a"], "resourceNames": ["n"]},
            ],
            "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/api"]}],
        });
        let lines = [
            "Resources   Non-Resource URLs   Resource Names   Verbs",
            "            [/api]              []               [get]",
            "a           []                  [n]              [get]",
            "a/x         []                  []               [list get]",
            "a.apps/x    []                  []               [list]",
        ];
        assert_eq!(table(&status, true), format!("{}\n", lines.join("\n")));
    }
}

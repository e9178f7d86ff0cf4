//! The status of a definition: which names it got, and whether its objects are served.
//!
//! Upstream has a controller for each condition. Here, one function finds them all.

use super::approval::{Approval, approval};
use super::check::structural_errors;
use super::webhook::has_valid_ca_bundle;
use coracle_object::json_fields::{Fields, FieldsMut};
use serde_json::{Value, json};

/// The status that follows from the other definitions of the group: accepted names and conditions. `now` is the time
/// of changed conditions. `None`: the status does not change.
pub fn next_status(definition: &Value, others: &[&Value], now: &str) -> Option<Value> {
    let mut status = Status {
        json: definition["status"].clone(),
        now,
    };
    if !status.json.is_object() {
        status.json = json!({});
    }
    if let Some((state, message)) = approval(definition) {
        let (is_true, reason) = match state {
            Approval::Approved => (true, "ApprovedAnnotation"),
            Approval::Bypassed => (false, "UnapprovedAnnotation"),
            Approval::Missing => (false, "MissingAnnotation"),
            Approval::Invalid => (false, "InvalidAnnotation"),
        };
        let name = "KubernetesAPIApprovalPolicyConformant";
        status.set_condition(name, is_true, reason, &message);
    }
    status.accept_names(definition, others);
    status.establish(definition);
    status.check_schemas(definition);
    Some(status.json).filter(|status| *status != definition["status"])
}

/// The status of a deleted definition, while its objects are deleted.
pub fn deletion_status(definition: &Value, has_begun: bool, now: &str) -> Value {
    let mut status = Status {
        json: definition["status"].clone(),
        now,
    };
    let (reason, message) = if has_begun {
        (
            "InstanceDeletionInProgress",
            "CustomResource deletion is in progress",
        )
    } else {
        (
            "InstanceDeletionPending",
            "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon",
        )
    };
    status.set_condition("Terminating", true, reason, message);
    status.json
}

struct Status<'a> {
    json: Value,
    now: &'a str,
}

impl Status<'_> {
    fn condition(&self, name: &str) -> Option<&Value> {
        let conditions = self.json.field("conditions").as_array()?;
        conditions
            .iter()
            .find(|condition| condition["type"] == name)
    }

    fn is_true(&self, name: &str) -> bool {
        self.condition(name)
            .is_some_and(|condition| condition["status"] == "True")
    }

    fn set_condition(&mut self, name: &str, is_true: bool, reason: &str, message: &str) {
        let value = if is_true { "True" } else { "False" };
        let old = self.condition(name);
        let time = old.filter(|old| old["status"] == value);
        let time = time.map(|old| old["lastTransitionTime"].clone());
        let condition = json!({
            "type": name,
            "status": value,
            "lastTransitionTime": time.unwrap_or_else(|| self.now.into()),
            "reason": reason,
            "message": message,
        });
        let conditions = self.json.field_mut("conditions");
        if let Value::Array(conditions) = conditions {
            match conditions.iter_mut().find(|old| old["type"] == name) {
                Some(old) => *old = condition,
                None => conditions.push(condition),
            }
        } else {
            *conditions = json!([condition]);
        }
    }

    /// Accepts the names that no definition of the group has yet.
    fn accept_names(&mut self, definition: &Value, others: &[&Value]) {
        let requested = definition.field(["spec", "names"]);
        if *self.json.field("acceptedNames") == *requested {
            return;
        }
        let group = definition.field(["spec", "group"]);
        let accepted_by =
            |definition: &Value| definition.field(["status", "acceptedNames"]).clone();
        let others = others
            .iter()
            .filter(|other| *other.field(["spec", "group"]) == *group);
        let mut taken: Vec<Value> = others.map(|other| accepted_by(other)).collect();
        taken.push(accepted_by(definition));
        let is_taken = |name: &Value, fields: [&str; 2]| {
            taken.iter().any(|names| {
                let is_short = |names: &Value| {
                    let short = names["shortNames"].as_array();
                    fields[0] == "plural" && short.is_some_and(|short| short.contains(name))
                };
                fields.iter().any(|field| names[*field] == *name) || is_short(names)
            })
        };
        const RESOURCES: [&str; 2] = ["plural", "singular"];
        const KINDS: [&str; 2] = ["kind", "listKind"];
        let mut accepted = self.json.field("acceptedNames").clone();
        if !accepted.is_object() {
            accepted = json!({});
        }
        let mut conflict = None;
        let in_use = |name: &Value| format!("{name} is already in use");
        for (field, fields, reason) in [
            ("plural", RESOURCES, "PluralConflict"),
            ("singular", RESOURCES, "SingularConflict"),
            ("shortNames", RESOURCES, "ShortNamesConflict"),
            ("kind", KINDS, "KindConflict"),
            ("listKind", KINDS, "ListKindConflict"),
        ] {
            let (name, own) = (&requested[field], accepted.field(field));
            if name == own {
                continue;
            }
            let own = own.as_array().map_or(&[][..], Vec::as_slice);
            let names = match name {
                Value::Array(names) => names.as_slice(),
                name => std::slice::from_ref(name),
            };
            let is_conflict = |name: &&Value| !own.contains(name) && is_taken(name, fields);
            let conflicts: Vec<String> = names
                .iter()
                .filter(|name| !name.is_null())
                .filter(is_conflict)
                .map(in_use)
                .collect();
            match conflicts.as_slice() {
                [] if name.is_null() => {
                    accepted
                        .as_object_mut()
                        .map(|names| names.shift_remove(field));
                }
                [] => accepted.set(field, name.clone()),
                [only] => conflict = Some((reason, only.clone())),
                many => conflict = Some((reason, format!("[{}]", many.join(", ")))),
            }
        }
        match &requested["categories"] {
            Value::Null => {
                accepted
                    .as_object_mut()
                    .map(|names| names.shift_remove("categories"));
            }
            categories => accepted.set("categories", categories.clone()),
        }
        self.json.set("acceptedNames", accepted);
        let (reason, message) = conflict.as_ref().map_or(
            ("NoConflicts", "no conflicts found"),
            |(reason, message)| (*reason, message.as_str()),
        );
        self.set_condition("NamesAccepted", conflict.is_none(), reason, message);
    }

    /// Once established, a definition stays so.
    fn establish(&mut self, definition: &Value) {
        if self.is_true("Established") {
            return;
        }
        let webhook = definition.field(["spec", "conversion", "webhook", "clientConfig"]);
        let (is_true, reason, message) = if !self.is_true("NamesAccepted") {
            (false, "NotAccepted", "not all names are accepted")
        } else if has_valid_ca_bundle(webhook) {
            let message = "the initial names have been accepted";
            (true, "InitialNamesAccepted", message)
        } else {
            let message = "The conversion webhook CABundle is invalid";
            (false, "InvalidCABundle", message)
        };
        self.set_condition("Established", is_true, reason, message);
    }

    /// Schemas that are not structural can only stem from old releases.
    fn check_schemas(&mut self, definition: &Value) {
        const NAME: &str = "NonStructuralSchema";
        let errors = structural_errors(definition);
        let shown: Vec<String> = errors
            .iter()
            .map(|error| format!("{}: {}", error.field, error.message))
            .collect();
        match shown.as_slice() {
            [] => {
                if let Some(conditions) = self.json.field_mut("conditions").as_array_mut() {
                    conditions.retain(|condition| condition["type"] != NAME);
                }
            }
            [only] => self.set_condition(NAME, true, "Violations", only),
            many => {
                let message = format!("[{}]", many.join(", "));
                self.set_condition(NAME, true, "Violations", &message);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: &str = "2026-01-01T00:00:00Z";

    fn definition(plural: &str, kind: &str, short: &[&str]) -> Value {
        let mut names = json!({"plural": plural, "singular": kind.to_lowercase(), "kind": kind, "listKind": format!("{kind}List")});
        if !short.is_empty() {
            names["shortNames"] = short.into();
        }
        json!({
            "spec": {"group": "example.com", "names": names, "versions": []},
            "status": {"conditions": null, "acceptedNames": {"plural": "", "kind": ""}, "storedVersions": ["v1"]},
        })
    }

    fn states(status: &Value) -> Vec<String> {
        let conditions = status["conditions"].as_array().unwrap().iter();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        conditions
            .map(|condition| {
                ["type", "status", "reason", "message"]
                    .map(|field| text(&condition[field]))
                    .join("|")
            })
            .collect()
    }

    #[test]
    fn a_definition_with_free_names_is_established() {
        let mut widgets = definition("widgets", "Widget", &["wd"]);
        let status = next_status(&widgets, &[], NOW).unwrap();
        assert_eq!(
            states(&status),
            [
                "NamesAccepted|True|NoConflicts|no conflicts found",
                "Established|True|InitialNamesAccepted|the initial names have been accepted",
            ]
        );
        assert_eq!(status["acceptedNames"], widgets["spec"]["names"]);
        assert_eq!(status["storedVersions"], json!(["v1"]));
        widgets["status"] = status;
        assert_eq!(next_status(&widgets, &[], "later"), None);
    }

    #[test]
    fn names_of_others_are_refused_until_they_are_free() {
        let mut widgets = definition("widgets", "Widget", &["wd"]);
        widgets["status"] = next_status(&widgets, &[], NOW).unwrap();
        let mut wands = definition("wands", "Wand", &["wd"]);
        wands["status"] = next_status(&wands, &[&widgets], NOW).unwrap();
        assert_eq!(
            states(&wands["status"]),
            [
                "NamesAccepted|False|ShortNamesConflict|\"wd\" is already in use",
                "Established|False|NotAccepted|not all names are accepted",
            ]
        );
        let accepted =
            json!({"plural": "wands", "singular": "wand", "kind": "Wand", "listKind": "WandList"});
        assert_eq!(wands["status"]["acceptedNames"], accepted);
        assert_eq!(next_status(&wands, &[&widgets], "later"), None);
        wands["spec"]["names"]["shortNames"] = json!(["wn"]);
        let status = next_status(&wands, &[&widgets], "later").unwrap();
        assert_eq!(status["conditions"][1]["status"], "True");
        assert_eq!(status["conditions"][1]["lastTransitionTime"], "later");
        let mut kinds = definition("others", "WidgetList", &[]);
        kinds["spec"]["names"]["listKind"] = "Widget".into();
        let status = next_status(&kinds, &[&widgets], NOW).unwrap();
        assert_eq!(status["conditions"][0]["reason"], "ListKindConflict");
        assert_eq!(status["acceptedNames"]["kind"], "");
    }
}

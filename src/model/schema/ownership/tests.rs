use super::*;
use crate::built_in;
use crate::normalize::empty;
use serde_json::json;

struct Deployments;

impl Versions for Deployments {
    fn type_in(&self, api_version: &str) -> Option<Type<'_>> {
        built_in::kind(api_version, "Deployment")
    }

    fn convert<'v>(&self, object: &'v Value, _: &str) -> Cow<'v, Value> {
        Cow::Borrowed(object)
    }
}

/// An object and its owners.
struct Live(Value, Managers);

impl Live {
    fn new() -> Live {
        Live(
            empty(Deployments.type_in("apps/v1").unwrap()),
            Managers::default(),
        )
    }

    fn apply(&mut self, manager: &str, object: &Value, force: bool) -> Result<(), ApplyError> {
        let ignored = FieldSet::of(&[&["status"]]);
        let request = request(manager, &ignored);
        let applied = apply(
            &Deployments,
            &request,
            &self.0,
            object,
            self.1.clone(),
            force,
        )?;
        *self = Live(applied.object, applied.managers);
        Ok(())
    }

    fn update(&mut self, manager: &str, object: Value) {
        let ignored = FieldSet::of(&[&["status"]]);
        let managers = update(
            &Deployments,
            &request(manager, &ignored),
            &self.0,
            &object,
            self.1.clone(),
        );
        *self = Live(object, managers);
    }

    /// The paths that a manager owns.
    fn owned(&self, manager: &str) -> Vec<String> {
        let managers = self.1.0.iter().filter(|entry| entry.name == manager);
        managers.flat_map(|entry| entry.fields.paths()).collect()
    }
}

fn request<'a>(manager: &'a str, ignored: &'a FieldSet) -> Request<'a> {
    Request {
        manager,
        api_version: "apps/v1",
        subresource: "",
        seconds: 1,
        ignored,
    }
}

fn replicas(replicas: i32) -> Value {
    json!({"spec": {"replicas": replicas}})
}

#[test]
fn a_field_has_one_owner_unless_all_agree() {
    let mut live = Live::new();
    live.apply("one", &replicas(1), false).unwrap();
    live.apply("two", &replicas(1), false).unwrap();
    let conflict = live.apply("two", &replicas(2), false).unwrap_err();
    let ApplyError::Conflicts(conflicts) = conflict else {
        panic!("{conflict:?}");
    };
    let message = "Apply failed with 1 conflict: conflict with \"one\": .spec.replicas";
    assert_eq!(ApplyError::conflict_message(&conflicts), message);
    live.apply("two", &replicas(2), true).unwrap();
    assert_eq!(
        (live.owned("one").len(), live.owned("two")),
        (0, vec![".spec.replicas".to_owned()])
    );
}

#[test]
fn what_its_last_owner_gives_up_is_removed() {
    let mut live = Live::new();
    let labels = |labels: Value| json!({"metadata": {"labels": labels}});
    live.apply("one", &labels(json!({"a": "1", "b": "1"})), false)
        .unwrap();
    live.apply("two", &labels(json!({"b": "1"})), false)
        .unwrap();
    live.apply("one", &labels(json!({"c": "1"})), false)
        .unwrap();
    assert_eq!(live.0["metadata"]["labels"], json!({"b": "1", "c": "1"}));
    live.apply("two", &json!({}), false).unwrap();
    assert_eq!(live.0["metadata"]["labels"], json!({"c": "1"}));
    assert!(live.owned("two").is_empty());
}

#[test]
fn writers_own_what_they_change() {
    let mut live = Live::new();
    live.apply(
        "one",
        &json!({"spec": {"replicas": 1, "paused": true}}),
        false,
    )
    .unwrap();
    let mut changed = live.0.clone();
    changed["spec"]["replicas"] = 3.into();
    changed["status"]["replicas"] = 3.into();
    live.update("scaler", changed);
    assert_eq!(live.owned("one"), [".spec.paused"]);
    assert_eq!(live.owned("scaler"), [".spec.replicas"]);
    let conflict = live.apply("one", &replicas(1), false).unwrap_err();
    assert!(
        matches!(conflict, ApplyError::Conflicts(conflicts) if conflicts[0].manager == "\"scaler\" using apps/v1")
    );
}

#[test]
fn the_oldest_updates_are_joined() {
    let mut live = Live::new();
    for number in 0..30 {
        let mut changed = live.0.clone();
        changed["metadata"]["labels"][format!("l{number}")] = "x".into();
        live.update(&format!("manager-{number}"), changed);
    }
    assert_eq!(live.1.0.len(), 10);
    assert_eq!(live.owned("ancient-changes").len(), 22);
}

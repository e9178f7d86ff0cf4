//! Server-side apply of any object to a pod of another manager: it is merged or refused, and a second time it changes
//! nothing.

use coracle_schema::ownership::{FieldSet, Managers, Request, Versions, apply};
use coracle_schema::{Type, empty, kind};
use serde_json::{Value, json};
use std::borrow::Cow;

struct Pods;

impl Versions for Pods {
    fn type_in(&self, api_version: &str) -> Option<Type<'_>> {
        kind(api_version, "Pod")
    }

    fn convert<'v>(&self, object: &'v Value, _: &str) -> Cow<'v, Value> {
        Cow::Borrowed(object)
    }
}

pub fn run(bytes: &[u8]) {
    let (Ok(applied), Some(pod)) = (serde_json::from_slice(bytes), kind("v1", "Pod")) else {
        return;
    };
    let first = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "web", "labels": {"app": "web", "a/b": "c"}, "finalizers": ["x", "y"]},
        "spec": {
            "containers": [
                {"name": "a", "image": "i", "ports": [{"containerPort": 80, "protocol": "TCP"}], "env": [{"name": "E", "value": "1"}]},
                {"name": "b", "image": "j"},
            ],
            "tolerations": [{"key": "k", "operator": "Exists"}],
            "volumes": [{"name": "v", "emptyDir": {}}],
        },
    });
    let ignored = FieldSet::of(&[&["status"]]);
    let run = |manager, current: &Value, applied: &Value, managers: Managers, force| {
        let request = Request {
            manager,
            api_version: "v1",
            subresource: "",
            seconds: 1,
            ignored: &ignored,
        };
        apply(&Pods, &request, current, applied, managers, force)
    };
    let live = run("one", &empty(pod), &first, Managers::default(), false).expect("a valid pod");
    let _ = run("two", &live.object, &applied, live.managers.clone(), false);
    if let Ok(merged) = run("two", &live.object, &applied, live.managers, true) {
        let again = run(
            "two",
            &merged.object,
            &applied,
            merged.managers.clone(),
            false,
        );
        assert_eq!(again, Ok(merged));
    }
}

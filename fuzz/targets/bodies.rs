//! Bodies in JSON and YAML, for a built-in kind and for a custom one that keeps any content. What is accepted can be
//! sent back in both formats.

use super::Target;
use crate::cluster::seeds;
use crate::cluster::server::{APPLY_PATCH, JSON, Server};
use serde_json::Value;

const YAML: &str = "application/yaml";

pub fn prepare() -> Target {
    let server = Server::start();
    for definition in seeds("bodies") {
        assert_eq!(server.define(&definition), Ok(true));
    }
    Box::new(move |body| {
        let is_custom = body.windows(4).any(|word| word == b"Note");
        let collection = if is_custom {
            "/apis/example.com/v1/notes"
        } else {
            "/api/v1/namespaces/default/podtemplates"
        };
        let create = format!("{collection}?dryRun=All");
        let apply = format!("{collection}/a?dryRun=All&fieldManager=fuzz");
        server.request("POST", &create, [YAML, YAML], body.to_vec());
        for (method, uri, format) in [("POST", &create, JSON), ("PATCH", &apply, APPLY_PATCH)] {
            let (_, answer) = server.request(method, uri, [format, JSON], body.to_vec());
            serde_json::from_slice::<Value>(&answer).expect("a response that clients can decode");
        }
    })
}

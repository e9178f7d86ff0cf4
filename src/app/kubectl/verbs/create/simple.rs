//! `create namespace` and `create serviceaccount`.

use super::{CommonArgs, ObjectGenerator, ServerData};
use crate::verbs::new_object::new_object;
use coracle_object::json_fields::FieldsMut;
use serde_json::{Value, json};

#[derive(Debug, clap::Args)]
pub struct NamespaceArgs {
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    common: CommonArgs,
}

impl ObjectGenerator for NamespaceArgs {
    fn common(&self) -> &CommonArgs {
        &self.common
    }
    fn object(&self, _: &ServerData) -> Result<Value, anyhow::Error> {
        let mut object = new_object("v1", "Namespace", &self.name);
        object.set("spec", json!({}));
        object.set("status", json!({}));
        Ok(object)
    }
    fn error_prefix(&self) -> String {
        String::new()
    }
}

#[derive(Debug, clap::Args)]
pub struct ServiceAccountArgs {
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    common: CommonArgs,
}

impl ObjectGenerator for ServiceAccountArgs {
    fn common(&self) -> &CommonArgs {
        &self.common
    }
    fn object(&self, _: &ServerData) -> Result<Value, anyhow::Error> {
        Ok(new_object("v1", "ServiceAccount", &self.name))
    }
    fn error_prefix(&self) -> String {
        "failed to create serviceaccount:".to_owned()
    }
}

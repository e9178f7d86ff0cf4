//! Creates one object for each selected object: `expose` a Service, `autoscale` an autoscaler.

use super::apply;
use super::new_object::resource_of;
use super::write_args::{Validate, WriteArgs};
use crate::Outcome;
use crate::connect::ClientArgs;
use crate::discovery::Discovery;
use crate::manifest::FileArgs;
use crate::print::result::ResultPrinter;
use crate::select::{SelectArgs, SelectedObject, select};
use coracle_object::json_fields::FieldsMut;
use serde_json::{Value, json};

/// Flags that select the source objects and say how to create the new ones.
#[derive(Debug, clap::Args)]
pub struct DerivedArgs {
    /// `deployment web` or `deploy/web`.
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Store the object in its last-applied annotation, for a later `apply`.
    #[arg(long)]
    save_config: bool,
    #[command(flatten)]
    write: WriteArgs,
}

impl DerivedArgs {
    /// Creates an object with `make` for each source object, and prints `done` after its name. Continues after an
    /// error.
    pub async fn create(
        &self,
        client: ClientArgs,
        done: &str,
        make: impl Fn(&SelectedObject) -> Result<Value, anyhow::Error>,
    ) -> Outcome {
        let session = client.connect()?;
        let discovery = Discovery::load(&session.client).await?;
        let choose = SelectArgs {
            files: self.files.clone(),
            ..SelectArgs::default()
        };
        let selection = select(&session, &discovery, &self.resources, &choose).await?;
        let printer = ResultPrinter::new(&self.write);
        let creating = selection.for_each(async |source| {
            let mut object = make(source)?;
            let resource = resource_of(&object)?;
            let sent = !self.write.is_client();
            if session.namespace_explicit || sent {
                object.set(["metadata", "namespace"], json!(source.reference.namespace));
            }
            if sent {
                if self.save_config {
                    object = apply::with_last_applied(&object)?;
                }
                let write = &self.write;
                object = write
                    .create(&session, &resource, &object, Validate::Ignore)
                    .await?;
            }
            printer.print(&resource, &object, done)
        });
        Ok(creating.await)
    }
}

//! `create -f`: creates the objects of manifests; an object that exists is an error.

use super::CommonArgs;
use crate::connect::ClientArgs;
use crate::discovery::Discovery;
use crate::manifest::FileArgs;
use crate::print::result::ResultPrinter;
use crate::verbs::apply;
use crate::{Outcome, manifest_objects};
use anyhow::Context;

pub async fn run(
    files: &FileArgs,
    selector: Option<&str>,
    common: &CommonArgs,
    client: &ClientArgs,
) -> Outcome {
    anyhow::ensure!(
        !files.is_empty(),
        "must specify a generator, or -f with a file, a directory or `-` for standard input, or -k with a directory"
    );
    let session = client.connect()?;
    let discovery = Discovery::load(&session.client).await?;
    let manifests = manifest_objects::read(&session, &discovery, files, selector)?;
    anyhow::ensure!(!manifests.is_empty(), "no objects passed to create");
    let printer = ResultPrinter::new(&common.write);
    let creating = manifests.for_each(async |manifest| {
        let resource = &manifest.reference.resource;
        let mut object = manifest.document.object.clone();
        if common.save_config {
            object = apply::with_last_applied(&object)?;
        }
        if !common.write.is_client() {
            object = common
                .write
                .create(&session, resource, &object, common.validate)
                .await
                .with_context(|| format!("error when creating \"{}\"", manifest.document.source))?;
        }
        printer.print(resource, &object, "created")
    });
    Ok(creating.await)
}

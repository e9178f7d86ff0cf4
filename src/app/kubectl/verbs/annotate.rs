//! `coracle annotate`: sets and removes annotations.

use super::metadata::{self, MetadataArgs, MetadataField};
use crate::Outcome;
use crate::connect::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct AnnotateArgs {
    #[command(flatten)]
    metadata: MetadataArgs,
}

pub async fn run(args: AnnotateArgs, client: ClientArgs) -> Outcome {
    metadata::run(MetadataField::Annotations, args.metadata, client).await
}

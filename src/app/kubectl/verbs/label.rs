//! `coracle label`: sets and removes labels.

use super::metadata::{self, MetadataArgs, MetadataField};
use crate::Outcome;
use crate::connect::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct LabelArgs {
    #[command(flatten)]
    metadata: MetadataArgs,
}

pub async fn run(args: LabelArgs, client: ClientArgs) -> Outcome {
    metadata::run(MetadataField::Labels, args.metadata, client).await
}

//! Images from the cluster's other nodes.
//!
//! Inputs: the node's connections to the others ([`Neighbours`]) and their questions. Outputs: layers for this node's
//! pulls, and answers and layers for theirs.
//!
//! A layer travels as its uncompressed tar stream, which its diff ID verifies, so it does not matter who sends it. The
//! sender reproduces the stream from the unpacked files (`tar_record`), also while it is still receiving the layer
//! itself. So a download from a registry reaches all nodes at once, and nothing is stored twice.
//!
//! If both nodes have layers of another version of the image, only a delta against those travels (`base`).
//!
//! A node asks only when it needs something. Diff IDs are known only to those who may have the image: a node that knows
//! one gets the layer. The documents that list them are given to everyone for public images and imported ones, and
//! otherwise to those who prove credentials with which the image was pulled (`image_offers`).

mod arriving;
mod ask;
mod base;
mod choose;
mod find;
mod give;
mod messages;
mod pace;
mod transfer;

pub use messages::{Answer, Question};

pub(super) use arriving::{ArrivingLayer, ArrivingLayers, Claim};
pub(super) use ask::layer_reports;
pub(super) use base::{BASES_MAX, LayerBase};
pub(super) use choose::{Choice, HOPS_MAX, choose};
pub(super) use find::{Found, fetch_elsewhere, find_image};
pub(super) use give::GivenLayers;
pub(super) use messages::ImageOffer;
pub(super) use transfer::{LayerTransfer, NoGiver};

use futures::future::BoxFuture;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// Another node that may have images.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Neighbour {
    pub id: u64,
    pub name: String,
    /// It has the cluster's Secrets anyway.
    pub is_server: bool,
    pub round_trip: Option<Duration>,
}

/// A stream to another node. Shutting it down ends it cleanly.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// The connections to the other nodes.
pub trait Neighbours: std::fmt::Debug + Send + Sync {
    fn own_id(&self) -> u64;

    /// The nodes that can probably be reached.
    fn nodes(&self) -> Vec<Neighbour>;

    /// Asks a node. An error says that it did not answer, or is of a version that does not know the question.
    fn ask(
        &self,
        node: u64,
        question: Question,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Answer, String>>;

    /// Opens a stream for a layer.
    fn open(&self, node: u64) -> BoxFuture<'static, Result<Box<dyn ByteStream>, String>>;
}

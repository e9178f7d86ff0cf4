//! Finds images on the other nodes, for a node that no registry answers.

use super::messages::{Answer, ImageOffer, Question};
use super::{Neighbour, Neighbours};
use crate::documents::Documents;
use crate::image_offers::prove;
use crate::sources::Credentials;
use coracle_oci::Reference;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Time for an answer with an image's documents, up to a few hundred KiB.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The same, if a registry can answer too.
const SHORT_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for another node to get the image's documents from a registry over a slow link.
const FETCH_TIMEOUT: Duration = Duration::from_mins(2);

/// Time for a node to answer before the next one is asked to fetch the image too.
const HEAD_START: Duration = Duration::from_secs(1);

/// Maximum number of credentials that are proven for one image.
const CREDENTIALS_MAX: usize = 4;

/// An image that another node offers.
#[derive(Debug, Clone)]
pub struct Found {
    pub node: String,
    pub offer: ImageOffer,
}

/// Asks all nodes for the image `name`. The image that most of them have comes first. The second value names a node
/// that has it, but not for these credentials.
pub async fn find_image(
    neighbours: &Arc<dyn Neighbours>,
    name: &Reference,
    credentials: &[Credentials],
) -> (Vec<Found>, Option<String>) {
    let mut asked: FuturesUnordered<_> = neighbours
        .nodes()
        .into_iter()
        .map(|node| async move {
            let answer = ask_with_proofs(neighbours, &node, name, credentials).await;
            (node.name, answer)
        })
        .collect();
    let (mut found, mut refused) = (Vec::new(), None);
    while let Some((node, answer)) = asked.next().await {
        match answer {
            Answer::Image(offer) => {
                // A digest means the same everywhere, but a node has only its own platform.
                let suffices = name.digest().is_some_and(|digest| {
                    let documents = Documents::new(offer.documents.clone());
                    digest.to_string() == offer.id || documents.resolve(digest, &offer.id).is_some()
                });
                found.push(Found { node, offer });
                if suffices {
                    break;
                }
            }
            Answer::Private { .. } => refused = Some(node),
            _ => {}
        }
    }
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for one in &found {
        *counts.entry(one.offer.id.clone()).or_default() += 1;
    }
    found.sort_by_key(|holder| {
        let count = counts.get(&holder.offer.id).copied().unwrap_or_default();
        (usize::MAX - count, holder.offer.id.clone())
    });
    (found, refused)
}

async fn ask_with_proofs(
    neighbours: &Arc<dyn Neighbours>,
    node: &Neighbour,
    name: &Reference,
    credentials: &[Credentials],
) -> Answer {
    let ask = |proofs: Vec<String>| {
        let question = Question::Image {
            name: name.store_key(),
            proofs,
        };
        let deadline = if name.digest().is_some() {
            SHORT_ANSWER_TIMEOUT
        } else {
            ANSWER_TIMEOUT
        };
        let answer = neighbours.ask(node.id, question, deadline);
        async move { answer.await.unwrap_or(Answer::Absent) }
    };
    match ask(Vec::new()).await {
        Answer::Private { salt } if !credentials.is_empty() => {
            let credentials = credentials.iter().take(CREDENTIALS_MAX).cloned();
            ask(prove(salt, name.repository(), credentials.collect()).await).await
        }
        other => other,
    }
}

/// Lets a node that reaches the registry pull the image. `Err` has the reason of the last one that could not.
pub async fn fetch_elsewhere(
    neighbours: &Arc<dyn Neighbours>,
    name: &Reference,
    credentials: &[Credentials],
) -> Result<Found, Option<String>> {
    let mut nodes = neighbours.nodes();
    nodes.sort_by_key(|node| (!node.is_server, node.round_trip));
    let secrets: Vec<String> = credentials
        .iter()
        .map(|credential| credential.to_docker_config(&name.repository()))
        .collect();
    let mut nodes = nodes.into_iter();
    let mut running = FuturesUnordered::new();
    let mut reason = None;
    loop {
        let next = nodes.next();
        let may_have_more = next.is_some();
        running.extend(next.map(|node| {
            let question = Question::Fetch {
                name: name.store_key(),
                // Servers store the cluster's Secrets anyway. Other nodes can still pull public images.
                credentials: if node.is_server {
                    secrets.clone()
                } else {
                    Vec::new()
                },
            };
            let answer = neighbours.ask(node.id, question, FETCH_TIMEOUT);
            async move { (node.name, answer.await) }
        }));
        tokio::select! {
            answered = running.next() => match answered {
                Some((node, Ok(Answer::Image(offer)))) => return Ok(Found { node, offer }),
                Some((node, Ok(Answer::Failed { why }))) => reason = Some(format!("{node}: {why}")),
                Some(_) => {}
                None => return Err(reason),
            },
            () = tokio::time::sleep(HEAD_START), if may_have_more => {}
        }
    }
}

//! The state of an upgrade in turns: the ConfigMap `kube-system/coracle-upgrade`. It is written before and after each
//! node, so that any server can show it, and the same command continues after an interruption.

use super::step::NAMESPACE;
use coracle_binary::Binary;
use coracle_client::{Client, ClientError};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const NAME: &str = "coracle-upgrade";
const KEY: &str = "upgrade.json";

/// Read and written by servers of several versions, so fields may only be added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    pub state: State,
    /// Why it stopped.
    #[serde(default)]
    pub why: String,
    /// By architecture.
    pub binaries: BTreeMap<String, Target>,
    /// Whether the binary is older than the installed one.
    #[serde(default)]
    pub backwards: bool,
    #[serde(default)]
    pub nodes: BTreeMap<String, NodeProgress>,
    /// Digests of binaries of this and earlier upgrades. Folders do not lead to them again.
    #[serde(default)]
    pub tried: Vec<String>,
}

/// So many digests are kept.
const TRIED_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// Also after an interruption.
    Running,
    Stopped,
    Finished,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub version: String,
    pub digest: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProgress {
    pub state: NodeState,
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NodeState {
    Upgrading,
    Upgraded,
    /// The new binary was rejected, and the old one runs.
    Failed,
    /// Not tried, because no binary fits.
    Left,
    /// Not tried, because the node was not Ready.
    Offline,
    /// Not tried, because the servers would have no quorum without the node.
    Needed,
}

impl Progress {
    pub fn new(binaries: &[Binary], backwards: bool) -> Progress {
        let targets = binaries.iter().map(|binary| {
            let target = Target {
                version: binary.version.to_string(),
                digest: binary.digest.clone(),
            };
            (binary.architecture.to_owned(), target)
        });
        Progress {
            state: State::Running,
            why: String::new(),
            binaries: targets.collect(),
            backwards,
            nodes: BTreeMap::new(),
            tried: binaries
                .iter()
                .map(|binary| binary.digest.clone())
                .collect(),
        }
    }

    /// Continues an interrupted upgrade to the same binaries, and with `also_finished` one that left nodes out. Nodes
    /// without a result are tried again.
    pub fn or_continued(mut self, stored: Option<Progress>, also_finished: bool) -> Progress {
        let continues = |state| match state {
            State::Running => true,
            State::Finished => also_finished,
            State::Stopped => false,
        };
        match stored {
            Some(mut stored) if continues(stored.state) && stored.binaries == self.binaries => {
                stored.state = State::Running;
                let is_final = |state| matches!(state, NodeState::Upgraded | NodeState::Failed);
                stored.nodes.retain(|_, node| is_final(node.state));
                stored
            }
            stored => {
                let earlier = stored.into_iter().flat_map(|stored| stored.tried);
                let earlier = earlier.filter(|digest| !self.tried.contains(digest));
                let earlier: Vec<String> = earlier.take(TRIED_MAX).collect();
                self.tried.extend(earlier);
                self
            }
        }
    }

    pub fn count(&self, state: NodeState) -> usize {
        let nodes = self.nodes.values();
        nodes.filter(|node| node.state == state).count()
    }

    /// `None`: there has been no upgrade in turns, or its record is damaged.
    pub async fn read(client: &Client) -> Result<Option<Progress>, ClientError> {
        match client.get::<ConfigMap>(Some(NAMESPACE), NAME).await {
            Ok(found) => {
                let text = found.data.unwrap_or_default().remove(KEY);
                Ok(text.and_then(|text| serde_json::from_str(&text).ok()))
            }
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub async fn write(&self, client: &Client) -> Result<(), ClientError> {
        let text = serde_json::to_string_pretty(self);
        let text = text.map_err(|error| ClientError::Request(error.to_string()))?;
        let object = ConfigMap {
            metadata: ObjectMeta {
                name: Some(NAME.to_owned()),
                namespace: Some(NAMESPACE.to_owned()),
                ..ObjectMeta::default()
            },
            data: Some(BTreeMap::from([(KEY.to_owned(), text)])),
            ..ConfigMap::default()
        };
        match client.replace(Some(NAMESPACE), NAME, &object).await {
            Err(error) if error.is_not_found() => {
                client.create(Some(NAMESPACE), &object).await.map(drop)
            }
            replaced => replaced.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_to_the_same_binary_continues() {
        let progress = |digest: &str, state, nodes: &[(&str, NodeState)]| {
            let target = Target {
                version: "v1".to_owned(),
                digest: digest.to_owned(),
            };
            let nodes = nodes.iter().map(|(name, state)| {
                let node = NodeProgress {
                    state: *state,
                    message: String::new(),
                };
                ((*name).to_owned(), node)
            });
            Progress {
                state,
                why: String::new(),
                binaries: BTreeMap::from([("arm".to_owned(), target)]),
                backwards: false,
                nodes: nodes.collect(),
                tried: vec![digest.to_owned()],
            }
        };
        let nodes = [
            ("a", NodeState::Upgraded),
            ("b", NodeState::Failed),
            ("c", NodeState::Upgrading),
            ("d", NodeState::Left),
        ];
        let new = progress("x", State::Running, &[]);
        for (digest, state, also_finished, kept) in [
            ("x", State::Running, false, 2),
            ("x", State::Stopped, true, 0),
            ("x", State::Finished, false, 0),
            ("x", State::Finished, true, 2),
            ("y", State::Running, true, 0),
        ] {
            let stored = Some(progress(digest, state, &nodes));
            let found = new.clone().or_continued(stored, also_finished);
            let mut expected = progress("x", State::Running, &nodes[..kept]);
            if digest == "y" {
                expected.tried.push("y".to_owned());
            }
            assert_eq!(found, expected, "{digest} {state:?}");
        }
        assert_eq!(new.clone().or_continued(None, true), new);
    }
}

//! The orders that give claims new volumes: restores, and the copy into a replicated volume.

use crate::Subject;
use coracle_records::compose;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Order {
    Replicate(Replicate),
    Restore(Box<Restore>),
    RestoreAll(RestoreAll),
    FinishRestore(FinishRestore),
}

/// What is left out stays as the claim has it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewVolume {
    pub size: Option<String>,
    pub class: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Replicate {
    pub namespace: String,
    pub claim: String,
    pub new: NewVolume,
    /// That of the Job that copies the files.
    pub image: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Restore {
    pub namespace: String,
    pub claim: String,
    /// The claim that was backed up, if it is another: NAME or NAMESPACE/NAME.
    pub of: Option<String>,
    /// `None`: the newest good one.
    pub snapshot: Option<String>,
    pub place: Place,
    pub new: NewVolume,
    /// The consent to replace the claim, and the files of its project's direct binds.
    pub replace: bool,
    /// The client's node. It gets the direct binds of a node that has left the cluster.
    pub board: Option<String>,
}

/// Restores each claim that has a schedule of backups and has lost its data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct RestoreAll {
    /// `None`: in all.
    pub namespace: Option<String>,
    pub class: Option<String>,
    /// Also the intact claims, and without further consent.
    pub replace: bool,
    /// The answers to [`Outcome::NeedsConsent`], as NAMESPACE/NAME. If there are any, the order is only for these claims.
    pub consented: BTreeSet<String>,
    /// See [`Restore::board`].
    pub board: Option<String>,
}

/// Brings the direct binds of a Compose project out of its restored claim, and starts what the restore has stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct FinishRestore {
    pub namespace: String,
    /// The answer to [`Outcome::NeedsConsent`].
    pub replace: bool,
    /// See [`Restore::board`].
    pub board: Option<String>,
}

/// A repository, as the client has read it from its options, files and environment. What is left out stays as it is stored, and an
/// empty value removes it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Place {
    pub repository: Option<String>,
    pub password: Option<String>,
    pub certificates: Option<String>,
    pub proxy: Option<String>,
    pub image: Option<String>,
    /// restic's variables for the repository's server.
    pub credentials: BTreeMap<String, String>,
}

impl Place {
    /// The repository without credentials, which in a URL end with its last `@`.
    fn public_name(&self) -> Option<String> {
        let name = self.repository.as_ref()?.rsplit('@').next()?;
        let password = self
            .password
            .as_ref()
            .filter(|password| !password.is_empty());
        Some(password.map_or_else(|| name.to_owned(), |password| name.replace(password, "***")))
    }
}

/// Nearly each field may have a credential.
impl std::fmt::Debug for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Place").finish_non_exhaustive()
    }
}

/// An operation's [`result`](crate::Operation::result), by NAMESPACE/NAME.
pub type Outcomes = BTreeMap<String, Outcome>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    Replaced,
    Kept,
    /// It has the question's sentences. No file has been replaced.
    NeedsConsent(String),
    Failed(String),
}

impl Order {
    pub fn subject(&self) -> Subject {
        match self {
            Order::Replicate(order) => Subject::claim(&order.namespace, &order.claim),
            Order::Restore(order) => Subject::claim(&order.namespace, &order.claim),
            Order::RestoreAll(order) => {
                Subject::claim(order.namespace.as_deref().unwrap_or_default(), Subject::ALL)
            }
            Order::FinishRestore(order) => Subject::claim(&order.namespace, compose::CLAIM),
        }
    }

    /// It has all that decides the new volumes, so a client knows its own earlier order by it.
    pub fn title(&self) -> String {
        let option = |name: &str, value: &Option<String>| {
            value.as_ref().map(|value| format!("{name} {value}"))
        };
        let volume = |new: &NewVolume| [option("size", &new.size), option("class", &new.class)];

        let mut details = Vec::new();
        let title = match self {
            Order::Replicate(order) => {
                details.extend(volume(&order.new));
                format!("replication of claim {}/{}", order.namespace, order.claim)
            }
            Order::Restore(order) => {
                details.extend([option("backup", &order.snapshot), option("from", &order.of)]);
                details.push(option("in", &order.place.public_name()));
                details.extend(volume(&order.new));
                format!("restore of claim {}/{}", order.namespace, order.claim)
            }
            Order::RestoreAll(order) => {
                details.push(option("namespace", &order.namespace));
                details.push(option("class", &order.class));
                details.extend(order.consented.iter().cloned().map(Some));
                let which = if order.replace { "all" } else { "the lost" };
                format!("restore of {which} claims")
            }
            Order::FinishRestore(order) => format!("return of the binds of {}", order.namespace),
        };

        let details: Vec<String> = details.into_iter().flatten().collect();
        if details.is_empty() {
            return title;
        }
        format!("{title} ({})", details.join(", "))
    }
}

impl Subject {
    pub fn claim(namespace: &str, name: &str) -> Subject {
        Subject {
            kind: "PersistentVolumeClaim".to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

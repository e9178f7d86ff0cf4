//! Decides what happens to a board, from its facts and the user's kubeconfig.

use super::board::{Facts, Member, Role};
use sha2::{Digest, Sha256};

/// The cluster that the user means.
#[derive(Debug, Clone, Copy)]
pub enum Cluster<'a> {
    /// There is no kubeconfig.
    New,
    /// The kubeconfig's certificate authorities, in PEM.
    Existing { authorities: &'a str },
}

impl Cluster<'_> {
    /// What a board records while it is being added.
    pub fn id(self) -> String {
        match self {
            Cluster::New => "new".to_owned(),
            Cluster::Existing { authorities } => {
                data_encoding::HEXLOWER.encode(&Sha256::digest(authorities))
            }
        }
    }

    /// During a rotation, either side may know two authorities.
    pub fn has(self, member: &Member) -> bool {
        let Cluster::Existing { authorities } = self else {
            return false;
        };
        let own = pem::parse_many(authorities).unwrap_or_default();
        let trusted = pem::parse_many(&member.authorities).unwrap_or_default();
        own.iter().any(|certificate| trusted.contains(certificate))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plan {
    StartCluster,
    Join(Role),
    /// An interrupted run has made the node.
    Resume,
    /// The node is in use, so it is not rebooted.
    Repeat,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("it runs {0}, and so belongs to another cluster; stop and disable that first")]
    OtherKubelet(String),
    #[error(
        "it is the node {0} of another cluster. To use that cluster, choose its kubeconfig with --kubeconfig or --context. To delete the node with its data, run `sudo systemctl stop coracle` and `sudo coracle reset` on the board"
    )]
    OtherCluster(String),
    #[error(
        "it is the node {0} of a cluster already, and this computer has no kubeconfig. Get one from a server with `coracle kubeconfig --ssh USER@HOST --save FILE`. To delete the node with its data instead, run `sudo systemctl stop coracle` and `sudo coracle reset` on the board"
    )]
    NoKubeconfig(String),
    #[error(
        "Coracle runs there with other settings, perhaps to join another cluster. If that is not wanted, run `sudo systemctl stop coracle` on the board, and this command again"
    )]
    Started,
    #[error(
        "it is in this cluster with the role {0}. To change a role, remove the node, reset it and add it again"
    )]
    OtherRole(&'static str),
    #[error("there is no kubeconfig of a cluster to join, and a cluster's first node is a server")]
    AgentWithoutCluster,
    #[error(
        "--new-cluster never replaces a kubeconfig; name a new file for it with --kubeconfig FILE"
    )]
    KubeconfigExists,
}

/// What the user's flags ask for.
#[derive(Debug, Clone, Copy, Default)]
pub struct Request {
    pub role: Option<Role>,
    pub new_cluster: bool,
}

pub fn decide(facts: &Facts, cluster: Cluster<'_>, request: Request) -> Result<Plan, Refusal> {
    let is_unfinished = facts.unfinished == Some(cluster.id());
    if let Some(member) = &facts.member {
        check_member(member, cluster, request, is_unfinished)?;
        // A new cluster gets another ID once its kubeconfig is saved.
        return Ok(if facts.unfinished.is_some() {
            Plan::Resume
        } else {
            Plan::Repeat
        });
    }

    if let Some(process) = &facts.other_kubelet {
        return Err(Refusal::OtherKubelet(process.clone()));
    }
    if facts.is_started && !is_unfinished {
        return Err(Refusal::Started);
    }

    match (cluster, request.role.unwrap_or(Role::Server)) {
        (Cluster::New, Role::Server) => Ok(Plan::StartCluster),
        (Cluster::New, _) => Err(Refusal::AgentWithoutCluster),
        (Cluster::Existing { .. }, _) if request.new_cluster => Err(Refusal::KubeconfigExists),
        (Cluster::Existing { .. }, role) => Ok(Plan::Join(role)),
    }
}

fn check_member(
    member: &Member,
    cluster: Cluster<'_>,
    request: Request,
    is_unfinished: bool,
) -> Result<(), Refusal> {
    let name = member.node_name.clone();
    match cluster {
        Cluster::New if !is_unfinished => Err(Refusal::NoKubeconfig(name)),
        Cluster::Existing { .. } if !cluster.has(member) => Err(Refusal::OtherCluster(name)),
        _ if member.role == Role::Witness => Err(Refusal::OtherRole(member.role.name())),
        _ if request.role.is_some_and(|role| role != member.role) => {
            Err(Refusal::OtherRole(member.role.name()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: &str = "-----BEGIN CERTIFICATE-----\r\nb3Vycw==\r\n-----END CERTIFICATE-----\r\n";
    const THEIRS: &str = "-----BEGIN CERTIFICATE-----\ndGhlaXJz\n-----END CERTIFICATE-----\n";
    const EXISTING: Cluster<'_> = Cluster::Existing { authorities: OURS };

    fn started() -> Facts {
        Facts {
            is_started: true,
            ..Facts::default()
        }
    }

    fn node(authorities: &str, role: Role) -> Facts {
        let member = Member {
            node_name: "pi".to_owned(),
            role,
            authorities: authorities.replace('\r', ""),
        };
        Facts {
            member: Some(member),
            ..started()
        }
    }

    fn server(authorities: &str) -> Facts {
        node(authorities, Role::Server)
    }

    fn interrupted(facts: Facts, cluster: Cluster<'_>) -> Facts {
        Facts {
            unfinished: Some(cluster.id()),
            ..facts
        }
    }

    #[test]
    fn only_blank_boards_and_our_own_are_changed() {
        let new = Cluster::New;
        let without_authority = Cluster::Existing { authorities: "" };
        let other = || Err(Refusal::OtherCluster("pi".to_owned()));
        let unknown = || Err(Refusal::NoKubeconfig("pi".to_owned()));
        let k3s = Facts {
            other_kubelet: Some("k3s".to_owned()),
            ..Facts::default()
        };

        #[rustfmt::skip]
        let table = [
            (Facts::default(), new, Ok(Plan::StartCluster)),
            (Facts::default(), EXISTING, Ok(Plan::Join(Role::Server))),
            (server(OURS), EXISTING, Ok(Plan::Repeat)),
            (server(&format!("{THEIRS}{OURS}")), EXISTING, Ok(Plan::Repeat)),
            (server(THEIRS), EXISTING, other()),
            (server("damaged"), without_authority, other()),
            (server(THEIRS), new, unknown()),
            (k3s, new, Err(Refusal::OtherKubelet("k3s".to_owned()))),
            (started(), new, Err(Refusal::Started)),
            (started(), EXISTING, Err(Refusal::Started)),
            (node(OURS, Role::Witness), EXISTING, Err(Refusal::OtherRole("witness"))),

            (interrupted(started(), new), new, Ok(Plan::StartCluster)),
            (interrupted(started(), EXISTING), EXISTING, Ok(Plan::Join(Role::Server))),
            (interrupted(started(), new), EXISTING, Err(Refusal::Started)),
            (interrupted(server(OURS), new), new, Ok(Plan::Resume)),
            // The interruption came after the kubeconfig was saved.
            (interrupted(server(OURS), new), EXISTING, Ok(Plan::Resume)),
            (interrupted(server(OURS), EXISTING), EXISTING, Ok(Plan::Resume)),
            (interrupted(server(OURS), EXISTING), new, unknown()),
            (interrupted(server(THEIRS), new), EXISTING, other()),
            (interrupted(server(THEIRS), EXISTING), EXISTING, other()),
        ];
        for (facts, cluster, expected) in table {
            let plan = decide(&facts, cluster, Request::default());
            assert_eq!(plan, expected, "{facts:?} {cluster:?}");
        }
    }

    #[test]
    fn flags_are_obeyed_or_refused() {
        let agent = Request {
            role: Some(Role::Agent),
            new_cluster: false,
        };
        let first = Request {
            role: None,
            new_cluster: true,
        };

        #[rustfmt::skip]
        let table = [
            (Facts::default(), EXISTING, agent, Ok(Plan::Join(Role::Agent))),
            (Facts::default(), Cluster::New, agent, Err(Refusal::AgentWithoutCluster)),
            (server(OURS), EXISTING, agent, Err(Refusal::OtherRole("server"))),
            (node(OURS, Role::Agent), EXISTING, Request::default(), Ok(Plan::Repeat)),
            (Facts::default(), EXISTING, first, Err(Refusal::KubeconfigExists)),
            (server(OURS), EXISTING, first, Ok(Plan::Repeat)),
        ];
        for (facts, cluster, request, expected) in table {
            assert_eq!(decide(&facts, cluster, request), expected, "{request:?}");
        }
    }
}

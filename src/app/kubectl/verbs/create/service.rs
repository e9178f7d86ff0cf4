//! `create service clusterip|nodeport|loadbalancer|externalname`.

use super::{CommonArgs, ObjectGenerator, ServerData};
use crate::verbs::new_object::new_object;
use anyhow::Context;
use clap::Subcommand;
use coracle_object::json_fields::FieldsMut;
use serde_json::{Value, json};

#[derive(Debug, clap::Args)]
pub struct ServiceArgs {
    #[command(subcommand)]
    kind: ServiceKind,
}

#[derive(Debug, Subcommand)]
enum ServiceKind {
    /// Create a Service that is reachable inside the cluster.
    Clusterip {
        #[command(flatten)]
        basic: Basic,
        /// Cluster IP address; None: a headless service.
        #[arg(long, value_name = "ADDRESS", default_value = "")]
        clusterip: String,
    },
    /// Create a Service with a port on every node.
    Nodeport {
        #[command(flatten)]
        basic: Basic,
        /// Port on the nodes; 0: any free one.
        #[arg(long, value_name = "PORT", default_value_t = 0)]
        node_port: u16,
    },
    /// Create a Service with an external address.
    Loadbalancer {
        #[command(flatten)]
        basic: Basic,
    },
    /// Create a Service that is a DNS alias of an external host.
    Externalname {
        #[command(flatten)]
        basic: Basic,
        /// DNS name of the external host.
        #[arg(long, value_name = "HOST")]
        external_name: String,
    },
}

#[derive(Debug, clap::Args)]
struct Basic {
    #[arg(value_name = "NAME")]
    name: String,
    /// `port` or `port:targetPort`; may be repeated.
    #[arg(long, value_name = "PORT[:TARGET]", value_delimiter = ',')]
    tcp: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

impl ServiceArgs {
    fn basic(&self) -> &Basic {
        match &self.kind {
            ServiceKind::Clusterip { basic, .. }
            | ServiceKind::Nodeport { basic, .. }
            | ServiceKind::Loadbalancer { basic }
            | ServiceKind::Externalname { basic, .. } => basic,
        }
    }

    fn kind(&self) -> &'static str {
        match &self.kind {
            ServiceKind::Clusterip { .. } => "ClusterIP",
            ServiceKind::Nodeport { .. } => "NodePort",
            ServiceKind::Loadbalancer { .. } => "LoadBalancer",
            ServiceKind::Externalname { .. } => "ExternalName",
        }
    }
}

impl ObjectGenerator for ServiceArgs {
    fn common(&self) -> &CommonArgs {
        &self.basic().common
    }
    fn object(&self, _: &ServerData) -> Result<Value, anyhow::Error> {
        let basic = self.basic();
        let labels = json!({"app": basic.name});
        let mut spec = json!({"selector": labels, "type": self.kind()});
        let mut ports = basic
            .tcp
            .iter()
            .map(|text| port(text))
            .collect::<Result<Vec<_>, _>>()?;
        let mut portless = false;
        match &self.kind {
            ServiceKind::Clusterip { clusterip, .. } => {
                portless = clusterip == "None";
                anyhow::ensure!(
                    !portless || ports.is_empty(),
                    "can not map ports with clusterip=None"
                );
                if !clusterip.is_empty() {
                    spec.set("clusterIP", json!(clusterip));
                }
            }
            ServiceKind::Nodeport { node_port, .. } if *node_port > 0 => {
                for port in &mut ports {
                    port.set("nodePort", json!(node_port));
                }
            }
            ServiceKind::Nodeport { .. } | ServiceKind::Loadbalancer { .. } => {}
            ServiceKind::Externalname { external_name, .. } => {
                portless = true;
                spec.set("externalName", json!(external_name));
            }
        }
        anyhow::ensure!(
            portless || !ports.is_empty(),
            "at least one tcp port specifier must be provided"
        );
        if !ports.is_empty() {
            spec.set("ports", ports);
        }
        let mut object = new_object("v1", "Service", &basic.name);
        object.set(["metadata", "labels"], labels);
        object.set("spec", spec);
        object.set("status", json!({"loadBalancer": {}}));
        Ok(object)
    }
    fn error_prefix(&self) -> String {
        format!("failed to create {} service:", self.kind())
    }
}

/// Parses `80`, `80:8080` or `80:http`. The text is also the port's name.
fn port(text: &str) -> Result<Value, anyhow::Error> {
    let (port, target) = text.split_once(':').unwrap_or((text, text));
    let number: u16 = port
        .parse()
        .with_context(|| format!("{text:?}: {port:?} is not a port from 0 to 65535"))?;
    let target = if let Ok(number) = target.parse::<i64>() {
        anyhow::ensure!(
            (1..=65535).contains(&number) || !text.contains(':'),
            "{text:?}: must be between 1 and 65535, inclusive"
        );
        json!(number)
    } else {
        anyhow::ensure!(
            is_port_name(target),
            "{text:?}: {target:?} is not a port name: use at most 15 lowercase letters, digits and single '-' between them"
        );
        json!(target)
    };
    Ok(json!({
        "name": text.replace(':', "-"), "port": number, "protocol": "TCP", "targetPort": target,
    }))
}

/// RFC 6335, section 5.1.
fn is_port_name(text: &str) -> bool {
    let fits = |character: char| {
        character.is_ascii_lowercase() || character.is_ascii_digit() || character == '-'
    };
    (1..=15).contains(&text.len())
        && text.chars().all(fits)
        && text.contains(|character: char| character.is_ascii_lowercase())
        && !text.contains("--")
        && !text.starts_with('-')
        && !text.ends_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports() {
        assert_eq!(
            port("80:http").unwrap(),
            json!({"name": "80-http", "port": 80, "protocol": "TCP", "targetPort": "http"})
        );
        assert_eq!(port("80").unwrap()["targetPort"], 80);
        for wrong in [
            "", "x", "80:", "80:0", "80:A", "80:1:2", "70000", "80:70000",
        ] {
            assert!(port(wrong).is_err(), "{wrong}");
        }
    }
}

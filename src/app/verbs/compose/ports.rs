//! The addresses at which a project's ports are published.

use super::context::Context;
use super::deployed::{Deployed, SERVICES, label, name_of};
use crate::operation;
use crate::volume::job::POLL;
use anyhow::Context as _;
use coracle_applications::workload::{Container, State};
use coracle_diagnosis::cluster::{routing_problems, ungranted_port};
use coracle_diagnosis::problem::{Code, ObjectName};
use coracle_kubectl::Outcome;
use coracle_object::json_fields::{boolean, integer, list, text};
use coracle_records::compose::SERVICE;
use serde_json::Value;
use std::fmt;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Until then, a warning about the Service may be from before this command.
const ASSIGNMENT_GRACE: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
pub struct PortArgs {
    /// The service.
    service: String,
    /// The port in the container.
    port: u16,
    /// The port's protocol.
    #[arg(long, default_value = "tcp", value_parser = ["tcp", "udp"], ignore_case = true)]
    protocol: String,
    /// The replica, counted from 1 by age.
    #[arg(long, value_name = "NUMBER")]
    index: Option<usize>,
}

pub async fn run(args: &PortArgs, context: &Context) -> Outcome {
    let PortArgs {
        service,
        port,
        protocol,
        index,
    } = args;
    let deployed = context.connect().await?;
    let containers = deployed.containers(std::slice::from_ref(service)).await?;
    let container = containers
        .iter()
        .find(|container| {
            matches!(container.state, State::Running | State::Paused)
                && index.is_none_or(|index| index == container.index)
        })
        .with_context(|| format!("service {service} is not running"))?;

    let publisher = publishers(container, &deployed.list(SERVICES).await?)
        .into_iter()
        .find(|found| {
            found.target_port == i64::from(*port) && found.protocol.eq_ignore_ascii_case(protocol)
        })
        .with_context(|| format!("service {service} does not publish {port}/{protocol}"))?;
    anyhow::ensure!(
        !publisher.address.is_empty(),
        "the port has no address yet: see `coracle status`"
    );

    let host = if publisher.is_on_all_addresses {
        "0.0.0.0".to_owned()
    } else {
        publisher.host()
    };
    println!("{host}:{}", publisher.published_port);
    Ok(ExitCode::SUCCESS)
}

/// The fields are those of `docker compose ps --format json`.
#[derive(serde::Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Publisher {
    #[serde(rename = "URL")]
    address: String,
    target_port: i64,
    published_port: i64,
    protocol: String,
    /// The address is only one of the board's.
    #[serde(skip)]
    is_on_all_addresses: bool,
}

impl Publisher {
    fn host(&self) -> String {
        match self.address.as_str() {
            "" => "<pending>".to_owned(),
            address if address.contains(':') => format!("[{address}]"),
            address => address.to_owned(),
        }
    }
}

impl fmt::Display for Publisher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{}:{}->{}/{}",
            self.host(),
            self.published_port,
            self.target_port,
            self.protocol
        )
    }
}

/// `services`: the project's Services.
pub fn publishers(container: &Container, services: &[Value]) -> Vec<Publisher> {
    if container.state.has_ended() {
        return Vec::new();
    }
    let node_address = text(&container.pod, "/status/hostIP");
    let publisher = |address: &str, port: &Value, published, target| Publisher {
        address: address.to_owned(),
        target_port: integer(port, target),
        published_port: integer(port, published),
        protocol: text(port, "/protocol").to_lowercase(),
        is_on_all_addresses: address == node_address && text(port, "/hostIP").is_empty(),
    };

    let mut found = Vec::new();
    for port in list(&container.spec, "/ports") {
        let address = Some(text(port, "/hostIP")).filter(|address| !address.is_empty());
        found.push(publisher(
            address.unwrap_or(node_address),
            port,
            "/hostPort",
            "/containerPort",
        ));
    }

    for service in services
        .iter()
        .filter(|service| label(service, SERVICE) == container.name)
    {
        // Without an address pool, the Service has the address of each node.
        let addresses = || {
            list(service, "/status/loadBalancer/ingress")
                .iter()
                .map(|entry| text(entry, "/ip"))
        };
        let address = addresses()
            .min_by_key(|address| *address != node_address)
            .unwrap_or_default();
        for port in list(service, "/spec/ports") {
            match text(service, "/spec/type") {
                "LoadBalancer" => found.push(publisher(address, port, "/port", "/targetPort")),
                "NodePort" => found.push(publisher(node_address, port, "/nodePort", "/targetPort")),
                _ => {}
            }
        }
    }

    found.retain(|publisher| publisher.published_port != 0);
    found
}

pub fn join(publishers: &[Publisher]) -> String {
    publishers
        .iter()
        .map(Publisher::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Waits until the ports of these Deployments have addresses, and prints those.
pub async fn print_addresses(deployed: &Deployed, names: &[&str]) -> Result<(), anyhow::Error> {
    let services = await_addresses(deployed, names).await?;
    if operation::is_quiet() {
        return Ok(());
    }

    for container in deployed.containers(&[]).await? {
        if container.index > 1 || container.state != State::Running {
            continue;
        }
        let publishers = publishers(&container, &services);
        if !publishers.is_empty() {
            println!("{}: {}", container.service, join(&publishers));
        } else if boolean(&container.pod, "/spec/hostNetwork") {
            println!(
                "{}: {} (the node's network)",
                container.service,
                text(&container.pod, "/status/hostIP")
            );
        }
    }
    Ok(())
}

/// After a change of its ports, a load balancer has its old addresses for a moment.
fn is_published(service: &Value) -> bool {
    !list(service, "/status/loadBalancer/ingress").is_empty() && ungranted_port(service).is_none()
}

async fn await_addresses(deployed: &Deployed, names: &[&str]) -> Result<Vec<Value>, anyhow::Error> {
    let session = &deployed.session;
    let is_pending = |service: &&Value| {
        names.contains(&label(service, SERVICE))
            && text(service, "/spec/type") == "LoadBalancer"
            && !is_published(service)
    };
    let id = |service: &Value| ObjectName::new("Service", &session.namespace, name_of(service));

    let began = Instant::now();
    loop {
        let services = deployed.list(SERVICES).await?;
        let pending: Vec<ObjectName> = services.iter().filter(is_pending).map(id).collect();
        if pending.is_empty() {
            return Ok(services);
        }

        if began.elapsed() > ASSIGNMENT_GRACE {
            let mut problems =
                Box::pin(routing_problems(&session.client, &session.namespace)).await;
            problems.retain(|problem| {
                problem.code == Code::Unknown
                    || (problem.code == Code::LoadBalancerPending
                        && pending.iter().any(|id| problem.concerns(id)))
            });
            if let Some(problem) = problems.iter().find(|problem| !problem.is_early) {
                anyhow::bail!(
                    "a port cannot be published\n{}",
                    problem.details().trim_end()
                );
            }
            // Some Services get their address only with a running pod.
            if problems.is_empty() {
                return Ok(services);
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_records::held_ports::HELD_PORTS;
    use serde_json::json;

    #[test]
    fn old_addresses_do_not_publish_a_new_port() {
        for (held, expected) in [
            (None, true),
            (Some("80/TCP,53/UDP"), true),
            (Some("80/TCP,53/TCP"), false),
            (Some(""), false),
        ] {
            let service = json!({"metadata": {"annotations": {HELD_PORTS: held}},
                "spec": {"type": "LoadBalancer", "ports": [{"protocol": "TCP", "port": 80}, {"protocol": "UDP", "port": 53}]},
                "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}});
            assert_eq!(is_published(&service), expected, "{held:?}");
        }
    }
}

//! `coracle cluster-info`: the addresses of the API server and of the cluster's own Services.
//! <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_cluster-info/>

use crate::Outcome;
use crate::connect::{ClientArgs, get, items};
use coracle_client::read_value;
use coracle_object::json_fields::{integer, list, text};
use serde_json::Value;
use std::process::ExitCode;

pub async fn run(client: ClientArgs) -> Outcome {
    let server = client.endpoint()?.server;
    let session = client.connect()?;
    let namespace = client.namespace.as_deref().unwrap_or("kube-system");
    let path = format!("/api/v1/namespaces/{namespace}/services");
    let selector = [(
        "labelSelector",
        "kubernetes.io/cluster-service=true".to_owned(),
    )];
    let answer = get(&session.client, &path, &selector, "application/json").await?;
    let services = items(read_value(answer).await?);
    println!("Kubernetes control plane is running at {server}");
    for service in services {
        let own = text(&service, "/metadata/labels/kubernetes.io~1name");
        let name = match own {
            "" => text(&service, "/metadata/name"),
            own => own,
        };
        println!("{name} is running at {}", address(&server, &service));
    }
    println!(
        "\nTo further debug and diagnose cluster problems, use 'coracle doctor' and 'coracle why'."
    );
    Ok(ExitCode::SUCCESS)
}

/// The address of a load balancer, or the path through the API server.
fn address(server: &str, service: &Value) -> String {
    let ports = list(service, "/spec/ports");
    if let Some(ingress) = list(service, "/status/loadBalancer/ingress").first() {
        let host = match text(ingress, "/ip") {
            "" => text(ingress, "/hostname"),
            ip => ip,
        };
        let links = ports
            .iter()
            .map(|port| format!("http://{host}:{} ", integer(port, "/port")));
        return links.collect();
    }
    let name = text(service, "/metadata/name");
    let name = match ports.first() {
        None => name.to_owned(),
        Some(port) => {
            let port_name = text(port, "/name");
            let secure = port_name == "https" || integer(port, "/port") == 443;
            match (secure, port_name) {
                (true, port_name) => format!("https:{name}:{port_name}"),
                (false, "") => name.to_owned(),
                (false, port_name) => format!("{name}:{port_name}"),
            }
        }
    };
    let namespace = text(service, "/metadata/namespace");
    format!("{server}/api/v1/namespaces/{namespace}/services/{name}/proxy")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn services_have_an_address() {
        let service = |ports: Value| json!({"metadata": {"name": "dns", "namespace": "kube-system"}, "spec": {"ports": ports}});
        for (ports, expected) in [
            (json!([]), "dns"),
            (json!([{"port": 80}]), "dns"),
            (json!([{"port": 53, "name": "dns"}]), "dns:dns"),
            (json!([{"port": 443}]), "https:dns:"),
        ] {
            assert_eq!(
                address("https://a", &service(ports)),
                format!("https://a/api/v1/namespaces/kube-system/services/{expected}/proxy")
            );
        }
        let mut balanced = service(json!([{"port": 80}]));
        balanced["status"] = json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.1"}]}});
        assert_eq!(address("https://a", &balanced), "http://10.0.0.1:80 ");
    }
}

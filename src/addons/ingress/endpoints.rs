//! Chooses the endpoints for a backend's requests, in rotation. Pure.

use coracle_ingress_rules::upstream::{Backend, BackendProtocol, Port};
use coracle_network::catalog::{self, Protocol, Service, ServiceEndpoints, View};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, SocketAddr};

/// Why a backend cannot receive requests. Shown to HTTP clients.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    #[error("the ingress has not loaded the cluster's Services yet; try again")]
    NotSynced,
    #[error("the backend is not a Service; this ingress supports only Services")]
    NoService,
    #[error("Service {0} does not exist")]
    NoSuchService(String),
    #[error("Service {0} does not have the TCP port of this route")]
    NoSuchPort(String),
    #[error("Service {0} has no ready endpoint")]
    NoEndpoints(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint<'a> {
    pub address: SocketAddr,
    pub pod: Option<&'a str>,
}

/// The endpoints that can take a request.
pub struct Destination<'a> {
    pub endpoints: Vec<Endpoint<'a>>,
    /// From the port's `appProtocol`.
    pub protocol: Option<BackendProtocol>,
    /// The name of a host outside the cluster.
    pub external_name: Option<&'a str>,
}

impl<'a> Destination<'a> {
    pub fn of(service: &'a ServiceEndpoints, port: &Port) -> Result<Destination<'a>, Unavailable> {
        let port = service_port(service, port)?;
        Ok(Destination {
            endpoints: usable(service, port)?,
            protocol: app_protocol(port),
            external_name: None,
        })
    }
}

pub fn find_service<'a>(
    view: &'a View,
    backend: &Backend,
) -> Result<&'a ServiceEndpoints, Unavailable> {
    if backend.service.is_empty() {
        return Err(Unavailable::NoService);
    }
    if !view.is_complete() {
        return Err(Unavailable::NotSynced);
    }

    let service = view
        .service(&backend.namespace, &backend.service)
        .map(AsRef::as_ref);
    service.ok_or_else(|| {
        Unavailable::NoSuchService(format!("{}/{}", backend.namespace, backend.service))
    })
}

pub fn service_port<'a>(
    service: &'a Service,
    wanted: &Port,
) -> Result<&'a catalog::Port, Unavailable> {
    let port = service.ports.iter().find(|port| {
        let matches = match wanted {
            Port::Number(number) => port.port == *number,
            Port::Name(name) => port.name == *name,
        };
        matches && port.protocol == Protocol::Tcp
    });
    port.ok_or_else(|| Unavailable::NoSuchPort(full_name(service)))
}

pub fn app_protocol(port: &catalog::Port) -> Option<BackendProtocol> {
    BackendProtocol::of_app_protocol(port.app_protocol.as_ref()?)
}

fn usable<'a>(
    service: &'a ServiceEndpoints,
    port: &catalog::Port,
) -> Result<Vec<Endpoint<'a>>, Unavailable> {
    let select = |is_usable: fn(&catalog::Endpoint) -> bool| -> Vec<Endpoint<'a>> {
        let endpoints = service
            .endpoints()
            .filter(|(_, endpoint)| is_usable(endpoint));
        let endpoints = endpoints.filter_map(|(slice, endpoint)| {
            let address = SocketAddr::new(endpoint.address, slice.port(&port.name, Protocol::Tcp)?);
            Some(Endpoint {
                address,
                pod: endpoint.pod.as_deref(),
            })
        });
        endpoints.collect()
    };

    let mut endpoints = select(|endpoint| endpoint.ready);
    if endpoints.is_empty() {
        // Like the Service proxy, use terminating endpoints if no others are left.
        endpoints = select(|endpoint| endpoint.serving && endpoint.terminating);
    }
    if endpoints.is_empty() {
        return Err(Unavailable::NoEndpoints(full_name(service)));
    }
    Ok(endpoints)
}

/// Puts the endpoints in the order to try them: by the client's address with `affinity`, else by `turn`.
pub fn rotate(endpoints: &mut [Endpoint<'_>], affinity: Option<IpAddr>, turn: usize) {
    let rotation = affinity.map_or(turn as u64, |client| {
        let mut hasher = DefaultHasher::new();
        client.hash(&mut hasher);
        hasher.finish()
    });
    endpoints.rotate_left((rotation % endpoints.len().max(1) as u64) as usize);
}

fn full_name(service: &Service) -> String {
    format!("{}/{}", service.namespace, service.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::sync::Arc;

    fn view(affinity: &str, conditions: [(bool, bool); 3]) -> View {
        let service = json!({"metadata": {"namespace": "n", "name": "web"}, "spec": {
            "clusterIP": "10.43.0.9", "sessionAffinity": affinity,
            "ports": [{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}]}});
        let endpoints: Vec<_> = (1..)
            .zip(conditions)
            .map(|(number, (ready, terminating))| {
                json!({"addresses": [format!("10.42.0.{number}")],
                "conditions": {"ready": ready, "serving": true, "terminating": terminating}})
            })
            .collect();
        let slice = json!({"metadata": {"namespace": "n", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4", "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}], "endpoints": endpoints});
        View::new([Arc::new(ServiceEndpoints {
            service: Arc::new(serde_json::from_value(service).unwrap()),
            slices: [Arc::new(serde_json::from_value(slice).unwrap())].into(),
        })])
    }

    fn backend(service: &str, port: Port) -> Backend {
        Backend {
            namespace: "n".into(),
            service: service.into(),
            port,
        }
    }

    fn candidates(
        view: &View,
        backend: &Backend,
        client: u8,
        turn: usize,
    ) -> Result<Vec<SocketAddr>, Unavailable> {
        let service = find_service(view, backend)?;
        let mut endpoints = usable(service, service_port(service, &backend.port)?)?;
        rotate(
            &mut endpoints,
            service.affinity.map(|_| [client; 4].into()),
            turn,
        );
        Ok(endpoints.iter().map(|endpoint| endpoint.address).collect())
    }

    #[test]
    fn rotates_ready_endpoints_and_falls_back_to_terminating() {
        let web = backend("web", Port::Number(80));
        let offered = |view: &View, client, rotation| {
            let addresses = candidates(view, &web, client, rotation).unwrap();
            addresses
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        };
        let both = view("None", [(true, false), (false, false), (true, false)]);
        assert_eq!(offered(&both, 0, 0), "10.42.0.1:8080 10.42.0.3:8080");
        assert_eq!(offered(&both, 0, 1), "10.42.0.3:8080 10.42.0.1:8080");
        let faithful = view("ClientIP", [(true, false); 3]);
        assert_eq!(offered(&faithful, 7, 1), offered(&faithful, 7, 2));
        let leaving = view("None", [(false, false), (false, true), (false, false)]);
        assert_eq!(offered(&leaving, 0, 5), "10.42.0.2:8080");
    }

    #[test]
    fn errors_name_the_missing_object() {
        let view = view("None", [(false, false); 3]);
        let name = || "n/web".to_owned();
        for (backend, expected) in [
            (
                backend("web", Port::Name("http".into())),
                Unavailable::NoEndpoints(name()),
            ),
            (
                backend("web", Port::Number(81)),
                Unavailable::NoSuchPort(name()),
            ),
            (
                backend("web", Port::Name("dns".into())),
                Unavailable::NoSuchPort(name()),
            ),
            (
                backend("x", Port::Number(80)),
                Unavailable::NoSuchService("n/x".to_owned()),
            ),
            (backend("", Port::Number(0)), Unavailable::NoService),
        ] {
            assert_eq!(candidates(&view, &backend, 0, 0), Err(expected));
        }
        let web = backend("web", Port::Number(80));
        assert_eq!(
            candidates(&View::default(), &web, 0, 0),
            Err(Unavailable::NotSynced)
        );
    }
}

//! Service environment variables: `FOO_SERVICE_HOST` and the older ones of Docker links.
//! <https://kubernetes.io/docs/concepts/services-networking/service/#environment-variables>

use coracle_network::catalog;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The part of a service that the variables contain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    pub address: IpAddr,
    pub ports: Vec<Port>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    pub name: String,
    pub number: u16,
    /// `TCP`
    pub protocol: String,
}

/// `None` for headless services and those without ports.
pub fn from_catalog(service: &catalog::Service) -> Option<Service> {
    let port = |port: &catalog::Port| Port {
        name: port.name.to_string(),
        number: port.port,
        protocol: port.protocol.name().to_uppercase(),
    };
    let ports: Vec<Port> = service.ports.iter().map(port).collect();
    let address = *service.cluster_ips.first()?;
    (!ports.is_empty()).then_some(Service { address, ports })
}

impl Service {
    /// At least the memory of its variables: at most five for each port, each with the service's name.
    pub fn variable_bytes(&self, name: &str) -> usize {
        (self.ports.len() + 1).saturating_mul(5 * (name.len() + 2 * super::budget::ENTRY_BYTES))
    }
}

/// The variables, sorted by name. The boolean is true for services in the pod's own namespace, which override the API's
/// own service of the same name.
pub fn variables(services: impl Iterator<Item = (bool, String, Service)>) -> Vec<(String, String)> {
    let mut chosen: BTreeMap<String, (bool, Service)> = BTreeMap::new();
    for (own, name, service) in services {
        if own || !chosen.contains_key(&name) {
            chosen.insert(name, (own, service));
        }
    }
    let mut list = Vec::new();
    for (name, (_, service)) in &chosen {
        of_service(&variable_name(name), service, &mut list);
    }
    list
}

fn of_service(name: &str, service: &Service, list: &mut Vec<(String, String)>) {
    let mut add = |variable: String, value: String| list.push((variable, value));
    let address = service.address.to_string();
    add(format!("{name}_SERVICE_HOST"), address.clone());
    for (index, port) in service.ports.iter().enumerate() {
        if index == 0 {
            add(format!("{name}_SERVICE_PORT"), port.number.to_string());
        }
        if !port.name.is_empty() {
            let port_name = variable_name(&port.name);
            let variable = format!("{name}_SERVICE_PORT_{port_name}");
            add(variable, port.number.to_string());
        }
    }
    for (index, port) in service.ports.iter().enumerate() {
        let protocol = port.protocol.to_lowercase();
        let url = match service.address {
            IpAddr::V4(_) => format!("{protocol}://{address}:{}", port.number),
            IpAddr::V6(_) => format!("{protocol}://[{address}]:{}", port.number),
        };
        if index == 0 {
            add(format!("{name}_PORT"), url.clone());
        }
        let prefix = format!("{name}_PORT_{}_{}", port.number, port.protocol);
        add(prefix.clone(), url);
        add(format!("{prefix}_PROTO"), protocol);
        add(format!("{prefix}_PORT"), port.number.to_string());
        add(format!("{prefix}_ADDR"), address.clone());
    }
}

fn variable_name(name: &str) -> String {
    name.replace('-', "_").to_uppercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn variables_as_upstream() {
        let service: catalog::Service = serde_json::from_value(json!({
            "metadata": {"name": "my-shop"},
            "spec": {"clusterIP": "10.43.0.9", "ports": [
                {"port": 80, "name": "the-web"}, {"port": 53, "protocol": "UDP", "name": "dns"}]},
        }))
        .unwrap();
        let service = from_catalog(&service).unwrap();
        let list = variables([(true, "my-shop".to_string(), service)].into_iter());
        let text: Vec<String> = list.iter().map(|(n, v)| format!("{n}={v}")).collect();
        assert_eq!(
            text,
            [
                "MY_SHOP_SERVICE_HOST=10.43.0.9",
                "MY_SHOP_SERVICE_PORT=80",
                "MY_SHOP_SERVICE_PORT_THE_WEB=80",
                "MY_SHOP_SERVICE_PORT_DNS=53",
                "MY_SHOP_PORT=tcp://10.43.0.9:80",
                "MY_SHOP_PORT_80_TCP=tcp://10.43.0.9:80",
                "MY_SHOP_PORT_80_TCP_PROTO=tcp",
                "MY_SHOP_PORT_80_TCP_PORT=80",
                "MY_SHOP_PORT_80_TCP_ADDR=10.43.0.9",
                "MY_SHOP_PORT_53_UDP=udp://10.43.0.9:53",
                "MY_SHOP_PORT_53_UDP_PROTO=udp",
                "MY_SHOP_PORT_53_UDP_PORT=53",
                "MY_SHOP_PORT_53_UDP_ADDR=10.43.0.9",
            ]
        );
    }

    #[test]
    fn headless_ones_are_silent_and_own_ones_win() {
        for spec in [
            json!({"clusterIP": "None", "ports": [{"port": 1}]}),
            json!({"ports": [{"port": 1}]}),
            json!({"clusterIP": "10.43.0.9"}),
        ] {
            let service = json!({"metadata": {"name": "a"}, "spec": spec});
            let service: catalog::Service = serde_json::from_value(service).unwrap();
            assert_eq!(from_catalog(&service), None);
        }
        let at = |last: u8| Service {
            address: IpAddr::from([10, 43, 0, last]),
            ports: vec![Port {
                name: String::new(),
                number: 1,
                protocol: "TCP".to_string(),
            }],
        };
        let name = || "kubernetes".to_string();
        for list in [
            [(false, name(), at(1)), (true, name(), at(2))],
            [(true, name(), at(2)), (false, name(), at(1))],
        ] {
            assert_eq!(variables(list.into_iter())[0].1, "10.43.0.2");
        }
    }
}

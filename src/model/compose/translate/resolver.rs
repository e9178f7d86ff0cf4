//! A workload's DNS servers, search domains and resolver options.

use super::add_all;
use super::setting::Setting;
use super::workloads::Workload;
use coracle_object::json_fields::FieldsMut;
use coracle_records::compose::{NAMESERVERS_MAX, PodOptions};
use serde_json::{Value, json};
use std::net::IpAddr;

/// The C library reads no more from `resolv.conf`, also under Docker.
const LISTED_SERVERS_MAX: usize = 3;

pub fn set(workload: &Workload, spec: &mut Value, options: &mut PodOptions) {
    // It gets the owner's file.
    if workload.joined().is_some() {
        return;
    }

    let entries = |key: &'static str| {
        workload
            .network_users
            .iter()
            .flat_map(move |service| service.get(key).children())
            .filter(Setting::is_set)
    };

    let mut servers: Vec<IpAddr> = Vec::new();
    for server in entries("dns") {
        match server.text().parse() {
            Err(_) => server.refuse("must be an IP address"),
            Ok(address) if servers.contains(&address) => {}
            Ok(_) if servers.len() == NAMESERVERS_MAX => {
                server.refuse(format!("more than {NAMESERVERS_MAX} servers; remove some"));
            }
            Ok(address) => servers.push(address),
        }
    }
    if !workload.uses_host_network() {
        // Like Docker's, the cluster's DNS answers the project's names, and forwards the rest.
        options.nameservers = servers;
    } else if !servers.is_empty() {
        spec.set("dnsPolicy", "None");
        let listed = servers.iter().take(LISTED_SERVERS_MAX);
        add_all(
            spec,
            ["dnsConfig", "nameservers"],
            listed.map(|server| json!(server)),
        );
    }

    let domains = entries("dns_search").map(|domain| domain.text().to_lowercase().into());
    add_all(spec, ["dnsConfig", "searches"], domains);
    let options = entries("dns_opt").map(|option| match option.text().split_once(':') {
        Some((name, value)) => json!({"name": name, "value": value}),
        None => json!({"name": option.text()}),
    });
    add_all(spec, ["dnsConfig", "options"], options);
}

//! A workload's host name and domain name, and the entries of `/etc/hosts`.

use super::add_all;
use super::workloads::Workload;
use crate::names::object_name;
use coracle_object::json_fields::FieldsMut;
use coracle_object::names::{check_label, check_subdomain};
use coracle_records::compose::{HOSTNAME_BYTES_MAX, PodOptions};
use serde_json::{Value, json};
use std::net::IpAddr;

pub fn set(workload: &Workload, spec: &mut Value, options: &mut PodOptions) {
    set_hostname(workload, spec, options);
    options.domain_name = own_name(workload, "domainname").map(str::to_owned);
    // It gets the owner's file.
    if workload.joined().is_some() {
        return;
    }

    // Server-side apply allows each address only once.
    let mut names_by_address = json!({});
    for entry in workload
        .network_users
        .iter()
        .flat_map(|service| service.get("extra_hosts").children())
    {
        let (name, address) = entry.text().split_once('=').unwrap_or_default();
        let name = name.to_lowercase();
        match address.parse::<IpAddr>() {
            _ if check_subdomain(&name).is_err() => {
                entry.refuse("the name may have only letters, digits, `-` and `.`");
            }
            Ok(address) => match names_by_address.field_mut(&address.to_string()) {
                Value::Array(names) => names.push(name.into()),
                names => *names = json!([name]),
            },
            Err(_) if address == "host-gateway" => options.node_aliases.push(name),
            Err(_) => entry.refuse("needs an IP address or host-gateway"),
        }
    }

    let aliases = names_by_address
        .as_object()
        .into_iter()
        .flatten()
        .map(|(address, names)| {
            let mut alias = json!({"ip": address});
            add_all(
                &mut alias,
                ["hostnames"],
                names.as_array().into_iter().flatten().cloned(),
            );
            alias
        });
    add_all(spec, ["hostAliases"], aliases);
}

fn set_hostname(workload: &Workload, spec: &mut Value, options: &mut PodOptions) {
    let hostname = own_name(workload, "hostname");
    if workload.uses_host_network() {
        spec.set("hostNetwork", true);
        options.hostname = hostname.map(str::to_owned);
        return;
    }

    match hostname.unwrap_or_default().to_lowercase().as_str() {
        "" if workload.replicas > 1 && workload.owns_network() => {}
        // Programs such as RabbitMQ name their data after the host, so it must outlast the pod.
        "" => spec.set("hostname", object_name(workload.owner.key())),
        name if check_label(name).is_ok() => spec.set("hostname", name),
        name if check_subdomain(name).is_ok() => spec.set("hostnameOverride", name),
        name => {
            spec.set("hostname", object_name(name));
            options.hostname = hostname.map(str::to_owned);
        }
    }
}

/// The value of `key` that all users of a network get.
fn own_name<'a>(workload: &Workload<'a>, key: &str) -> Option<&'a str> {
    let (name, own) = (workload.owner.get(key), workload.service.get(key));
    if own.is_set() && own.text() != name.text() {
        own.refuse(format!(
            "the service has the names of {}, whose network it uses; set this key there",
            workload.owner.key()
        ));
    }

    let text = name.text();
    if text.len() > HOSTNAME_BYTES_MAX || !text.chars().all(|letter| letter.is_ascii_graphic()) {
        name.refuse(format!(
            "may have at most {HOSTNAME_BYTES_MAX} ASCII characters, and no spaces"
        ));
    } else if name.is_set() && workload.service.get("uts").text() == "host" {
        name.refuse("cannot be combined with `uts: host`; remove one");
    }
    name.is_set().then_some(text)
}

//! Answers questions about the cluster's domain from its Services, as the Kubernetes DNS specification requires. Pure.
//! <https://github.com/kubernetes/dns/blob/master/docs/specification.md>

mod aliases;
pub mod compose;

use super::names::{ClusterName, DOMAIN, NAME_SERVER, ServiceName, label, parse};
use super::reply::Reply;
use super::reverse;
use crate::catalog::{Endpoint, Kind, ServiceEndpoints, View};
use hickory_proto::ProtoError;
use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Time to live of answers and of negative answers: CoreDNS' default.
pub const TTL_S: u32 = 5;
/// Version of the DNS specification that we implement.
const VERSION: &str = "1.0.1";
/// Most records in an answer. Clients read no more of a headless Service with hundreds of endpoints.
pub const RECORDS_MAX: usize = 256;
/// SRV priority and weight (RFC 2782): the same for all endpoints.
const PRIORITY: u16 = 0;
const WEIGHT: u16 = 100;

/// Data of the cluster's zone besides its Services.
#[derive(Debug, Clone)]
pub struct Zone {
    /// This DNS server's address.
    pub server: IpAddr,
    /// Address ranges whose reverse names only this server knows.
    pub ranges: Vec<IpNet>,
}

/// The answer, or who can give it.
#[derive(Debug, Clone, PartialEq)]
pub enum Lookup {
    Reply(Reply),
    /// An `ExternalName`: the records of `target` have to follow this record.
    Alias {
        record: Box<Record>,
        target: Name,
    },
    /// The name is outside the cluster's domain.
    Outside,
}

/// `turn` rotates the records, because clients tend to use the first address.
pub fn answer(
    question: &Query,
    view: &View,
    zone: &Zone,
    rotation: usize,
) -> Result<Lookup, ProtoError> {
    let name = question.name();
    let Some(cluster_name) = parse(name) else {
        return match reverse::address(name) {
            Some(address) => Ok(reverse_lookup(question, address, view, zone)?),
            None => Ok(Lookup::Outside),
        };
    };
    let query_type = question.query_type();
    let found = find(&cluster_name, question, view, zone)?;
    let Some(mut found) = found.or_else(|| aliases::find(name, view)) else {
        return negative(ResponseCode::NXDomain);
    };
    if let [record] = &found.answers[..]
        && let RData::CNAME(CNAME(target)) = &record.data
        && [RecordType::A, RecordType::AAAA].contains(&query_type)
    {
        let target = target.clone();
        let record = Box::new(found.answers.remove(0));
        return Ok(Lookup::Alias { record, target });
    }
    let matches =
        |record: &Record| query_type == RecordType::ANY || record.record_type() == query_type;
    found.answers.retain(matches);
    found.answers.truncate(RECORDS_MAX);
    if found.answers.is_empty() {
        return negative(ResponseCode::NoError);
    }
    let first = rotation % found.answers.len();
    found.answers.rotate_left(first);
    let mut reply = Reply::code(ResponseCode::NoError);
    reply.answers = found.answers;
    reply.additionals = found.additionals;
    Ok(Lookup::Reply(reply))
}

/// A negative answer: no such name, or no record of that type. It may be cached as long as an answer.
fn negative(code: ResponseCode) -> Result<Lookup, ProtoError> {
    let mut reply = Reply::code(code);
    reply.authorities.push(start_of_authority()?);
    Ok(Lookup::Reply(reply))
}

fn domain() -> Result<Name, ProtoError> {
    Name::from_ascii(format!("{DOMAIN}."))
}

fn name_server() -> Result<Name, ProtoError> {
    Name::from_ascii(format!("{NAME_SERVER}.{DOMAIN}."))
}

fn start_of_authority() -> Result<Record, ProtoError> {
    let mail = Name::from_ascii(format!("hostmaster.{DOMAIN}."))?;
    // Only the last field, the time to live of negative answers, is used: nobody transfers the zone.
    let soa = SOA::new(name_server()?, mail, 1, 7200, 1800, 86400, TTL_S);
    Ok(record(&domain()?, RData::SOA(soa)))
}

fn version() -> Result<TXT, ProtoError> {
    let text = std::iter::once(VERSION.as_bytes());
    TXT::try_new(text).map_err(|_| ProtoError::from("the version is too long for a record"))
}

fn record(name: &Name, data: RData) -> Record {
    Record::from_rdata(name.clone(), TTL_S, data)
}

fn address_record(name: &Name, address: IpAddr) -> Record {
    record(
        name,
        match address {
            IpAddr::V4(address) => RData::A(A(address)),
            IpAddr::V6(address) => RData::AAAA(AAAA(address)),
        },
    )
}

/// The records of a name.
#[derive(Debug, Default)]
struct Records {
    answers: Vec<Record>,
    /// Address records of the targets in `own`.
    additionals: Vec<Record>,
}

impl From<Vec<Record>> for Records {
    fn from(own: Vec<Record>) -> Records {
        Records {
            answers: own,
            additionals: Vec::new(),
        }
    }
}

/// `None`: the name does not exist.
fn find(
    cluster_name: &ClusterName,
    question: &Query,
    view: &View,
    zone: &Zone,
) -> Result<Option<Records>, ProtoError> {
    let name = question.name();
    let found = match cluster_name {
        ClusterName::Unknown => return Ok(None),
        ClusterName::Branch => Records::default(),
        ClusterName::Domain => vec![
            start_of_authority()?,
            record(name, RData::NS(NS(name_server()?))),
        ]
        .into(),
        ClusterName::Version => vec![record(name, RData::TXT(version()?))].into(),
        ClusterName::NameServer => vec![address_record(name, zone.server)].into(),
        ClusterName::Pod(address) => vec![address_record(name, *address)].into(),
        ClusterName::Namespace(namespace) => {
            let services = view.services();
            let first = services.partition_point(|service| *service.namespace < **namespace);
            let exists = services
                .get(first)
                .is_some_and(|service| *service.namespace == **namespace);
            return Ok(exists.then(Records::default));
        }
        ClusterName::Service(service) => {
            let Some(endpoints) = view.service(&service.namespace, &service.name) else {
                return Ok(None);
            };
            return of_service(endpoints, service, question);
        }
        ClusterName::Endpoint { service, host } => {
            let Some(known) = view.service(&service.namespace, &service.name) else {
                return Ok(None);
            };
            let addresses = addresses(known, Some(host));
            if addresses.is_empty() {
                return Ok(None);
            }
            let own = addresses.into_iter().map(|ip| address_record(name, ip));
            own.collect::<Vec<_>>().into()
        }
        ClusterName::Port {
            service,
            port,
            protocol,
        } => {
            let Some(known) = view.service(&service.namespace, &service.name) else {
                return Ok(None);
            };
            let found = ports(known, service, name, Some((port, protocol)))?;
            return Ok((!found.answers.is_empty()).then_some(found));
        }
    };
    Ok(Some(found))
}

fn of_service(
    endpoints: &ServiceEndpoints,
    service: &ServiceName,
    question: &Query,
) -> Result<Option<Records>, ProtoError> {
    let name = question.name();
    if let Kind::ExternalName(target) = &endpoints.kind {
        // The API accepts an IP address as `externalName`, but a CNAME needs a name.
        if target.parse::<IpAddr>().is_ok() {
            return Ok(None);
        }
        let mut target = Name::from_ascii(target.trim_end_matches('.'))?;
        target.set_fqdn(true);
        return Ok(Some(vec![record(name, RData::CNAME(CNAME(target)))].into()));
    }
    let addresses = service_addresses(endpoints);
    if addresses.is_empty() {
        return Ok(None);
    }
    if question.query_type() == RecordType::SRV {
        return ports(endpoints, service, name, None).map(Some);
    }
    let own = addresses.into_iter().map(|ip| address_record(name, ip));
    Ok(Some(own.collect::<Vec<_>>().into()))
}

fn service_addresses(service: &ServiceEndpoints) -> Vec<IpAddr> {
    if service.is_headless() {
        addresses(service, None)
    } else {
        service.cluster_ips.to_vec()
    }
}

/// Whether DNS names include the endpoint.
fn is_published(service: &ServiceEndpoints, endpoint: &Endpoint) -> bool {
    endpoint.ready || service.publish_not_ready
}

fn host(endpoint: &Endpoint) -> String {
    match &endpoint.hostname {
        Some(host) if !host.is_empty() => host.to_ascii_lowercase(),
        _ => label(endpoint.address),
    }
}

/// Addresses of the endpoints with host name `of`, or of all. Duplicates in several slices are removed.
fn addresses(service: &ServiceEndpoints, of: Option<&str>) -> Vec<IpAddr> {
    let mut addresses: Vec<IpAddr> = service
        .endpoints()
        .filter(|(_, one)| is_published(service, one) && of.is_none_or(|name| host(one) == name))
        .map(|(_, one)| one.address)
        .collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

/// `SRV` records of one port, or of all. A headless Service has one for each endpoint.
fn ports(
    endpoints: &ServiceEndpoints,
    service: &ServiceName,
    name: &Name,
    filter: Option<(&String, &String)>,
) -> Result<Records, ProtoError> {
    let matches = |port: &str, protocol: &str| {
        filter.is_none_or(|wanted| wanted.0 == port && wanted.1 == protocol)
    };
    // Sets, because an endpoint may be in several slices. `None` is the Service itself.
    let (mut hosts, mut targets) = (BTreeSet::new(), BTreeSet::new());
    if endpoints.is_headless() {
        for (slice, endpoint) in endpoints
            .endpoints()
            .filter(|(_, one)| is_published(endpoints, one))
        {
            let ports = slice.ports.iter();
            for port in ports.filter(|port| matches(&port.name, port.protocol.name())) {
                targets.insert((Some(host(endpoint)), port.port));
                hosts.insert((Some(host(endpoint)), endpoint.address));
            }
        }
    } else {
        let ports = endpoints.ports.iter();
        let ports = ports.filter(|port| matches(&port.name, port.protocol.name()));
        targets.extend(ports.map(|port| (None, port.port)));
        hosts.extend(endpoints.cluster_ips.iter().map(|address| (None, *address)));
    }
    let full = |host: Option<String>| match host {
        Some(host) => service.endpoint(&host),
        None => service.full(),
    };
    let mut found = Records::default();
    for (host, port) in targets.into_iter().take(RECORDS_MAX) {
        let data = SRV::new(PRIORITY, WEIGHT, port, full(host)?);
        found.answers.push(record(name, RData::SRV(data)));
    }
    for (host, address) in hosts.into_iter().take(RECORDS_MAX) {
        found
            .additionals
            .push(address_record(&full(host)?, address));
    }
    Ok(found)
}

/// `PTR` records of an address: the name of its Service, or its names as an endpoint.
fn reverse_lookup(
    question: &Query,
    address: IpAddr,
    view: &View,
    zone: &Zone,
) -> Result<Lookup, ProtoError> {
    let mut names = Vec::new();
    if let Some(service) = view.by_address(address) {
        names.push(name_of(service).full()?);
    } else {
        for known in view.services() {
            for (_, endpoint) in known.endpoints() {
                if endpoint.address == address && is_published(known, endpoint) {
                    names.push(name_of(known).endpoint(&host(endpoint))?);
                }
            }
        }
    }
    if names.is_empty() {
        let is_ours = zone.ranges.iter().any(|range| range.contains(&address));
        return if is_ours {
            negative(ResponseCode::NXDomain)
        } else {
            Ok(Lookup::Outside)
        };
    }
    if ![RecordType::PTR, RecordType::ANY].contains(&question.query_type()) {
        return negative(ResponseCode::NoError);
    }
    names.sort();
    names.dedup();
    names.truncate(RECORDS_MAX);
    let mut reply = Reply::code(ResponseCode::NoError);
    let data = names.into_iter().map(|name| RData::PTR(PTR(name)));
    reply.answers = data.map(|data| record(question.name(), data)).collect();
    Ok(Lookup::Reply(reply))
}

fn name_of(service: &ServiceEndpoints) -> ServiceName {
    ServiceName {
        namespace: service.namespace.to_string(),
        name: service.name.to_string(),
    }
}

#[cfg(test)]
mod tests;

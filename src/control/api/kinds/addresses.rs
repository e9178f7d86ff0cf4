//! Rules for IP addresses and networks, in upstream's words.

use ipnet::IpNet;
use std::net::IpAddr;

const NOT_AN_ADDRESS: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";

pub fn check_ip(text: &str) -> Result<(), String> {
    text.parse::<IpAddr>()
        .map(drop)
        .map_err(|_| NOT_AN_ADDRESS.to_owned())
}

pub fn check_cidr(text: &str) -> Result<(), String> {
    text.parse::<IpNet>()
        .map(drop)
        .map_err(|_| "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)".to_owned())
}

/// Refuses addresses through which a Service would lead to the node itself, or to a cloud's metadata.
pub fn check_not_special(text: &str) -> Result<(), String> {
    let Ok(address) = text.parse::<IpAddr>().map(|address| address.to_canonical()) else {
        return Ok(());
    };
    let (is_link_local, is_local_multicast) = match address {
        IpAddr::V4(v4) => (v4.is_link_local(), matches!(v4.octets(), [224, 0, 0, _])),
        IpAddr::V6(v6) => (
            v6.is_unicast_link_local(),
            v6.segments()[0] & 0xff0f == 0xff02,
        ),
    };
    Err(if address.is_unspecified() {
        format!("may not be unspecified ({text})")
    } else if address.is_loopback() {
        "may not be in the loopback range (127.0.0.0/8, ::1/128)".to_owned()
    } else if is_link_local {
        "may not be in the link-local range (169.254.0.0/16, fe80::/10)".to_owned()
    } else if is_local_multicast {
        "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)".to_owned()
    } else {
        return Ok(());
    })
}

/// Whether there is more than one address or network of a family.
pub fn repeats_a_family<'a>(texts: impl Iterator<Item = &'a str>) -> bool {
    let (v6, v4): (Vec<&str>, Vec<&str>) = texts.partition(|text| text.contains(':'));
    v6.len() > 1 || v4.len() > 1
}

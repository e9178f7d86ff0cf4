//! IP addresses and networks.

use super::strings::string;
use super::{Function, argument};
use crate::evaluator::value::{Error, Result, Value};
use std::net::IpAddr;

pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        "ip" => |_, arguments| parse_ip(string(argument(arguments, 0)?)?).map(Value::Ip),
        "isIP" => |_, arguments| {
            Ok(Value::Bool(
                parse_ip(string(argument(arguments, 0)?)?).is_ok(),
            ))
        },
        "ip.isCanonical" => |_, arguments| {
            let text = string(argument(arguments, 0)?)?;
            Ok(Value::Bool(parse_ip(text)?.to_string() == text))
        },
        ".family" => |_, arguments| {
            Ok(Value::Int(if address(arguments)?.is_ipv4() {
                4
            } else {
                6
            }))
        },
        ".isUnspecified" => |_, arguments| Ok(Value::Bool(address(arguments)?.is_unspecified())),
        ".isLoopback" => |_, arguments| Ok(Value::Bool(address(arguments)?.is_loopback())),
        ".isLinkLocalMulticast" => {
            |_, arguments| Ok(Value::Bool(is_link_local_multicast(address(arguments)?)))
        }
        ".isLinkLocalUnicast" => {
            |_, arguments| Ok(Value::Bool(is_link_local_unicast(address(arguments)?)))
        }
        ".isGlobalUnicast" => |_, arguments| {
            let address = address(arguments)?;
            let is_broadcast = matches!(address, IpAddr::V4(address) if address.is_broadcast());
            let is_other =
                address.is_unspecified() || address.is_loopback() || address.is_multicast();
            Ok(Value::Bool(
                !is_broadcast && !is_other && !is_link_local_unicast(address),
            ))
        },
        "cidr" => |_, arguments| parse_cidr(string(argument(arguments, 0)?)?),
        "isCIDR" => |_, arguments| {
            Ok(Value::Bool(
                parse_cidr(string(argument(arguments, 0)?)?).is_ok(),
            ))
        },
        ".containsIP" => |_, arguments| {
            let (network, length) = network(argument(arguments, 0)?)?;
            let address = match argument(arguments, 1)? {
                Value::Ip(address) => *address,
                text => parse_ip(string(text)?)?,
            };
            Ok(Value::Bool(
                masked(address, length) == masked(network, length),
            ))
        },
        ".containsCIDR" => |_, arguments| {
            let (outer, length) = network(argument(arguments, 0)?)?;
            let inner = match argument(arguments, 1)? {
                Value::String(text) => parse_cidr(text)?,
                value => value.clone(),
            };
            let (inner, inner_length) = network(&inner)?;
            Ok(Value::Bool(
                length <= inner_length && masked(inner, length) == masked(outer, length),
            ))
        },
        ".ip" => |_, arguments| Ok(Value::Ip(network(argument(arguments, 0)?)?.0)),
        ".prefixLength" => {
            |_, arguments| Ok(Value::Int(network(argument(arguments, 0)?)?.1.into()))
        }
        ".masked" => |_, arguments| {
            let (address, length) = network(argument(arguments, 0)?)?;
            Ok(masked(address, length).map_or(Value::Null, |address| Value::Cidr(address, length)))
        },
        _ => return None,
    })
}

fn address(arguments: &[Value]) -> Result<IpAddr> {
    match argument(arguments, 0)? {
        Value::Ip(address) => Ok(*address),
        _ => Err(Error::no_overload()),
    }
}

fn network(value: &Value) -> Result<(IpAddr, u8)> {
    match value {
        Value::Cidr(address, length) => Ok((*address, *length)),
        _ => Err(Error::no_overload()),
    }
}

fn is_mapped(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.to_ipv4_mapped().is_some())
}

fn parse_ip(text: &str) -> Result<IpAddr> {
    let shown: String = text.chars().take(100).collect();
    let address: IpAddr = text.parse().map_err(|_| {
        Error::new(format!(
            "IP Address {shown:?} parse error during conversion from string: unable to parse IP"
        ))
    })?;
    if is_mapped(address) {
        return Err(Error::new(format!(
            "IPv4-mapped IPv6 address {shown:?} is not allowed"
        )));
    }
    Ok(address)
}

fn parse_cidr<'a>(text: &str) -> Result<Value<'a>> {
    let parse = || {
        let (address, digits) = text.split_once('/')?;
        let address: IpAddr = address.parse().ok()?;
        let length: u8 = digits.parse().ok()?;
        let length_max = if address.is_ipv4() { 32 } else { 128 };
        // Neither a sign nor leading zeros.
        let is_plain = digits == length.to_string();
        (is_plain && length <= length_max && !is_mapped(address))
            .then_some(Value::Cidr(address, length))
    };
    parse().ok_or_else(|| {
        let shown: String = text.chars().take(100).collect();
        Error::new(format!(
            "network address parse error during conversion from string: {shown:?} is no network"
        ))
    })
}

/// The address with only the first bits. `None` if it has fewer.
fn masked(address: IpAddr, length: u8) -> Option<IpAddr> {
    let length = u32::from(length);
    match address {
        IpAddr::V4(address) => {
            let rest = 32_u32.checked_sub(length)?;
            Some(IpAddr::V4(
                (address.to_bits() & u32::MAX.checked_shl(rest).unwrap_or(0)).into(),
            ))
        }
        IpAddr::V6(address) => {
            let rest = 128_u32.checked_sub(length)?;
            Some(IpAddr::V6(
                (address.to_bits() & u128::MAX.checked_shl(rest).unwrap_or(0)).into(),
            ))
        }
    }
}

fn is_link_local_unicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.segments()[0] & 0xffc0 == 0xfe80,
    }
}

fn is_link_local_multicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.octets()[..3] == [224, 0, 0],
        IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
    }
}

//! The value of `--hub-address`.

use super::PORT;
use coracle_object::names::check_subdomain;
use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::str::FromStr;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HubAddress {
    /// A name, or an IP address without brackets.
    pub host: String,
    pub port: u16,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected HOST or HOST:PORT, such as hub.example.com or 192.0.2.1:{PORT}, and no URL")]
pub struct InvalidAddress;

impl HubAddress {
    pub(crate) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }
}

impl FromStr for HubAddress {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<HubAddress, InvalidAddress> {
        let parse_host = |host: &str| {
            let bare = host
                .strip_prefix('[')
                .and_then(|rest| rest.strip_suffix(']'));
            let host = bare.unwrap_or(host).to_ascii_lowercase();
            let is_name = check_subdomain(host.strip_suffix('.').unwrap_or(&host)).is_ok();
            (is_name || host.parse::<IpAddr>().is_ok()).then_some(host)
        };
        if let Some(host) = parse_host(text.trim()) {
            return Ok(HubAddress { host, port: PORT });
        }

        let (host, port) = text.trim().rsplit_once(':').ok_or(InvalidAddress)?;
        Ok(HubAddress {
            host: parse_host(host).ok_or(InvalidAddress)?,
            port: NonZeroU16::from_str(port)
                .map_err(|_| InvalidAddress)?
                .get(),
        })
    }
}

impl fmt::Display for HubAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HubAddress { host, port } = self;
        if host.contains(':') {
            write!(formatter, "[{host}]:{port}")
        } else {
            write!(formatter, "{host}:{port}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_is_optional() {
        for (text, expected) in [
            ("Hub.example.com", Some("hub.example.com:7444")),
            (" 192.0.2.1:443 ", Some("192.0.2.1:443")),
            ("fd00::1", Some("[fd00::1]:7444")),
            ("[fd00::1]:443", Some("[fd00::1]:443")),
            ("", None),
            ("hub:0", None),
            ("https://hub:6443", None),
            ("hub\r\nHost: other:1", None),
        ] {
            let found = text
                .parse()
                .ok()
                .map(|address: HubAddress| address.to_string());
            assert_eq!(found.as_deref(), expected, "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn an_address_is_read_as_it_is_printed(text in r"([\[\]:.]|[0-9a-f]{1,4}|\PC){0,8}") {
            if let Ok(address) = text.parse::<HubAddress>() {
                proptest::prop_assert_eq!(address.to_string().parse(), Ok(address));
            }
        }
    }
}

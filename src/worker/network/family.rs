//! Address families in nftables syntax.

use coracle_object::ip_family::IpFamily;

/// How nftables writes a family.
pub trait FamilySyntax {
    /// Protocol header keyword.
    fn header(self) -> &'static str;
    /// Digit used in the names of chains, sets and maps.
    fn digit(self) -> char;
    /// Type of a set's element.
    fn type_name(self) -> &'static str;
    /// Loopback range.
    fn loopback(self) -> &'static str;
}

impl FamilySyntax for IpFamily {
    fn header(self) -> &'static str {
        match self {
            IpFamily::V4 => "ip",
            IpFamily::V6 => "ip6",
        }
    }

    fn digit(self) -> char {
        match self {
            IpFamily::V4 => '4',
            IpFamily::V6 => '6',
        }
    }

    fn type_name(self) -> &'static str {
        match self {
            IpFamily::V4 => "ipv4_addr",
            IpFamily::V6 => "ipv6_addr",
        }
    }

    fn loopback(self) -> &'static str {
        match self {
            IpFamily::V4 => "127.0.0.0/8",
            IpFamily::V6 => "::1",
        }
    }
}

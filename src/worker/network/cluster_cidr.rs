//! The cluster's pod network as given by `--cluster-cidr`: IPv4, or IPv4 and IPv6.

use super::{Cidr6Error, CidrError, PodCidr, PodCidr6};
use std::fmt;
use std::str::FromStr;

/// `10.42.0.0/16`, or `10.42.0.0/16,fd42::/48`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterCidr {
    pub v4: PodCidr,
    /// None: pods have IPv4 addresses only.
    pub v6: Option<PodCidr6>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClusterCidrError {
    #[error(transparent)]
    V4(#[from] CidrError),
    #[error(transparent)]
    V6(#[from] Cidr6Error),
}

impl From<PodCidr> for ClusterCidr {
    fn from(v4: PodCidr) -> ClusterCidr {
        ClusterCidr { v4, v6: None }
    }
}

impl FromStr for ClusterCidr {
    type Err = ClusterCidrError;

    fn from_str(text: &str) -> Result<ClusterCidr, ClusterCidrError> {
        let (v4, v6) = match text.split_once(',') {
            Some((v4, v6)) => (v4, Some(v6.parse()?)),
            None => (text, None),
        };
        Ok(ClusterCidr {
            v4: v4.parse()?,
            v6,
        })
    }
}

impl fmt::Display for ClusterCidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.v4)?;
        match self.v6 {
            Some(v6) => write!(f, ",{v6}"),
            None => Ok(()),
        }
    }
}

impl TryFrom<String> for ClusterCidr {
    type Error = ClusterCidrError;
    fn try_from(text: String) -> Result<ClusterCidr, ClusterCidrError> {
        text.parse()
    }
}

impl From<ClusterCidr> for String {
    fn from(cidr: ClusterCidr) -> String {
        cidr.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_single_and_dual_stack() {
        for text in ["10.42.0.0/16", "10.42.0.0/16,fd42::/48"] {
            assert_eq!(text.parse::<ClusterCidr>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "fd42::/48",
            "fd42::/48,10.42.0.0/16",
            "10.42.0.0/16,fd42::/48,fd43::/48",
            "10.42.0.0/16,",
        ] {
            assert!(text.parse::<ClusterCidr>().is_err(), "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "([0-9]{1,3}|[./,:]|fd42::|\\PC){0,16}") {
            if let Ok(cidr) = text.parse::<ClusterCidr>() {
                proptest::prop_assert_eq!(cidr.to_string().parse(), Ok(cidr));
            }
            let _ = crate::overlay::Range::parse(&text).map(|range| range.to_string());
        }
    }
}

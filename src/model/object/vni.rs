//! Isolated pod networks per namespace: an annotation selects a VXLAN network identifier (VNI, RFC 7348).

/// It puts the namespace into an isolated network, shared by all namespaces with that number. Without it, pods use the
/// default network.
/// - On: Namespace
/// - Set by: Administrator
/// - Section: Names that you set
pub const ANNOTATION: &str = "coracle.dev/vni";

/// The default network, of all namespaces without the annotation.
pub const DEFAULT: u32 = 1;

/// VNIs have 24 bits (RFC 7348, section 5).
const MAX: u32 = 0xff_ffff;

/// Parses the annotation's value.
pub fn parse(text: &str) -> Result<u32, String> {
    let number = text.parse().ok();
    let number = number.filter(|number| (DEFAULT..=MAX).contains(number));
    number.ok_or_else(|| format!("must be a number from {DEFAULT} (the default network) to {MAX}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_24_bits() {
        for (text, number) in [
            ("1", Some(1)),
            ("16777215", Some(MAX)),
            ("0", None),
            ("16777216", None),
            ("-1", None),
            ("x", None),
        ] {
            assert_eq!(parse(text).ok(), number, "{text}");
        }
    }
}

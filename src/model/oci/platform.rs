//! Compares platforms (image-spec, "Platform Variants"; containerd's platforms package for missing fields).

use super::manifest::DescriptorPlatform;

/// The newest kind of a Node's architecture, which runs all of its variants. A Node does not state its own.
pub fn newest(architecture: &str) -> DescriptorPlatform {
    DescriptorPlatform {
        os: "linux".to_owned(),
        architecture: architecture.to_owned(),
        variant: "v9".to_owned(),
    }
}

/// The 32-bit platform that a 64-bit machine may also run.
pub fn compatible_32_bit(host: &DescriptorPlatform) -> Option<DescriptorPlatform> {
    let (architecture, variant) = match host.architecture.as_str() {
        "arm64" => ("arm", "v8"),
        "amd64" => ("386", ""),
        _ => return None,
    };
    Some(DescriptorPlatform {
        os: host.os.clone(),
        architecture: architecture.to_owned(),
        variant: variant.to_owned(),
    })
}

/// Replaces alternative names and adds the default variant.
fn normalize(platform: &DescriptorPlatform) -> DescriptorPlatform {
    let architecture = platform.architecture.to_ascii_lowercase();
    let variant = platform.variant.to_ascii_lowercase();
    let digits = matches!(variant.as_str(), "5" | "6" | "7" | "8");
    let variant = if digits {
        format!("v{variant}")
    } else {
        variant
    };
    let (architecture, variant) = match (architecture.as_str(), variant.as_str()) {
        ("aarch64", variant) => ("arm64", variant),
        ("x86_64" | "x86-64", variant) => ("amd64", variant),
        ("i386" | "i686", _) => ("386", ""),
        ("armhf", _) | ("arm", "") => ("arm", "v7"),
        ("armel", _) => ("arm", "v6"),
        (architecture, variant) => (architecture, variant),
    };
    DescriptorPlatform {
        os: platform.os.to_ascii_lowercase(),
        architecture: architecture.to_owned(),
        variant: variant.to_owned(),
    }
}

/// How well an image for `offer` runs on `host`: `None` if it does not run, otherwise larger is better.
pub fn match_score(host: &DescriptorPlatform, offer: &DescriptorPlatform) -> Option<u32> {
    let offer = normalize(offer);
    if host.os != offer.os || host.architecture != offer.architecture {
        return None;
    }
    let level = |variant: &str| {
        variant
            .strip_prefix('v')
            .and_then(|v| v.parse::<u32>().ok())
    };
    match (level(&host.variant), level(&offer.variant)) {
        (_, None) if offer.variant.is_empty() => Some(1),
        // amd64 without a stated level runs the baseline only.
        (None, Some(offered)) => (offered == 1).then_some(1),
        // Code for an older 32-bit ARM version runs on a newer one; the nearest version is best.
        (Some(ours), Some(offered)) => (offered <= ours).then_some(1 + offered),
        (_, None) => None,
    }
}

/// `linux/arm/v7`.
pub fn name(platform: &DescriptorPlatform) -> String {
    let mut text = format!("{}/{}", platform.os, platform.architecture);
    if !platform.variant.is_empty() {
        text.push('/');
        text.push_str(&platform.variant);
    }
    text
}

//! Selects the image for this machine from an index (image-spec, "Platform Variants"; containerd's platforms package
//! for missing fields).

use super::compat32;
use coracle_oci::ImageError;
use coracle_oci::manifest::{Descriptor, DescriptorPlatform};
use coracle_oci::platform::{compatible_32_bit, match_score, name};

/// This machine's platform with Go's names, which registries use: `GOARCH` and variant.
pub(super) fn host() -> DescriptorPlatform {
    let machine = nix::sys::utsname::uname()
        .map_or_default(|name| name.machine().to_string_lossy().into_owned());
    from_kernel_name(std::env::consts::ARCH, &machine)
}

/// `architecture` is the one this binary was built for, `machine` the kernel's name for the processor (`uname -m`).
fn from_kernel_name(architecture: &str, machine: &str) -> DescriptorPlatform {
    let (architecture, variant) = match architecture {
        "x86_64" => ("amd64", ""),
        "aarch64" => ("arm64", "v8"),
        // A 32-bit binary may run on a 64-bit kernel, or be built for an older processor than this one.
        "arm" if machine.starts_with("armv8") || machine == "aarch64" => ("arm", "v8"),
        "arm" if machine.starts_with("armv6") => ("arm", "v6"),
        "arm" if machine.starts_with("armv5") => ("arm", "v5"),
        "arm" => ("arm", "v7"),
        "x86" => ("386", ""),
        "powerpc64" => ("ppc64le", ""),
        other => (other, ""),
    };
    DescriptorPlatform {
        os: "linux".to_owned(),
        architecture: architecture.to_owned(),
        variant: variant.to_owned(),
    }
}

fn best<'a>(host: &DescriptorPlatform, entries: &'a [Descriptor]) -> Option<&'a Descriptor> {
    let mut best: Option<(u32, &Descriptor)> = None;
    for entry in entries {
        let score = match &entry.platform {
            Some(platform) => match_score(host, platform),
            // An index of one image may omit the platform.
            None => Some(0),
        };
        if let Some(score) = score
            && best.is_none_or(|(found, _)| score > found)
        {
            best = Some((score, entry));
        }
    }
    best.map(|(_, entry)| entry)
}

/// Selects the index entry that suits this machine best: its own architecture, otherwise 32-bit code if that runs.
pub(super) fn choose<'a>(
    entries: &'a [Descriptor],
    what: &str,
) -> Result<&'a Descriptor, ImageError> {
    choose_for(&host(), entries, &compat32::is_supported).ok_or_else(|| {
        let offered: Vec<String> = entries
            .iter()
            .filter_map(|entry| entry.platform.as_ref())
            .filter(|platform| platform.os != "unknown")
            .map(name)
            .collect();
        ImageError::Platform {
            what: what.to_owned(),
            platform: name(&host()),
            offered: offered.join(", "),
        }
    })
}

fn choose_for<'a>(
    host: &DescriptorPlatform,
    entries: &'a [Descriptor],
    runs_32_bit: &dyn Fn() -> bool,
) -> Option<&'a Descriptor> {
    best(host, entries).or_else(|| {
        let found = best(&compatible_32_bit(host)?, entries)?;
        runs_32_bit().then_some(found)
    })
}

/// Fails if an image's configuration has another platform. Only for images without a platform in an index: the index
/// has precedence (containerd's `images.Manifest`), because builders omit the variant in the configuration, or copy
/// that of another machine.
pub(super) fn check(found: &DescriptorPlatform, what: &str) -> Result<(), ImageError> {
    let host = host();
    // Images made by hand may omit the platform.
    if found.architecture.is_empty()
        || match_score(&host, found).is_some()
        || compatible_32_bit(&host).is_some_and(|sibling| match_score(&sibling, found).is_some())
            && compat32::is_supported()
    {
        return Ok(());
    }
    Err(ImageError::Platform {
        what: what.to_owned(),
        platform: name(&host),
        offered: name(found),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn platform(text: &str) -> DescriptorPlatform {
        let mut parts = text.split('/').map(str::to_owned);
        DescriptorPlatform {
            os: parts.next().unwrap_or_default(),
            architecture: parts.next().unwrap_or_default(),
            variant: parts.next().unwrap_or_default(),
        }
    }

    #[test]
    fn the_nearest_compatible_variant_is_chosen() {
        for (host, offers, best) in [
            (
                "linux/arm/v7",
                vec!["linux/arm/v5", "linux/arm/v7", "linux/arm/v6"],
                Some("linux/arm/v7"),
            ),
            (
                "linux/arm/v6",
                vec!["linux/arm/v7", "linux/arm/v5", "linux/arm/v6"],
                Some("linux/arm/v6"),
            ),
            ("linux/arm/v6", vec!["linux/arm/v7"], None),
            (
                "linux/arm64/v8",
                vec!["linux/amd64", "linux/arm64"],
                Some("linux/arm64"),
            ),
            (
                "linux/arm64/v8",
                vec!["linux/arm64/v8", "linux/arm64"],
                Some("linux/arm64/v8"),
            ),
            (
                "linux/amd64",
                vec!["linux/amd64/v3", "linux/amd64"],
                Some("linux/amd64"),
            ),
            ("linux/amd64", vec!["linux/amd64/v3"], None),
            (
                "linux/amd64",
                vec!["windows/amd64", "unknown/unknown"],
                None,
            ),
        ] {
            let host = platform(host);
            let found = offers
                .iter()
                .filter_map(|offer| {
                    match_score(&host, &platform(offer)).map(|score| (score, *offer))
                })
                .max()
                .map(|(_, offer)| offer);
            assert_eq!(found, best, "{host:?} among {offers:?}");
        }
    }

    #[test]
    fn a_32_bit_image_is_the_last_choice() {
        let entry = |text: &str| Descriptor {
            media_type: String::new(),
            digest: text.to_owned(),
            size: 0,
            platform: Some(platform(text)),
            annotations: None,
        };
        for (host, offers, runs, best) in [
            (
                "linux/arm64/v8",
                vec!["linux/arm/v6", "linux/arm/v7"],
                true,
                Some("linux/arm/v7"),
            ),
            ("linux/arm64/v8", vec!["linux/arm/v7"], false, None),
            (
                "linux/arm64/v8",
                vec!["linux/arm/v7", "linux/arm64"],
                true,
                Some("linux/arm64"),
            ),
            ("linux/amd64", vec!["linux/386"], true, Some("linux/386")),
            ("linux/amd64", vec!["linux/arm/v7"], true, None),
            ("linux/arm/v7", vec!["linux/arm64"], true, None),
            // Names of older tools; `arm` without a variant is v7.
            ("linux/arm/v6", vec!["linux/arm"], true, None),
            ("linux/arm/v7", vec!["linux/arm"], true, Some("linux/arm")),
            (
                "linux/arm64/v8",
                vec!["linux/aarch64"],
                true,
                Some("linux/aarch64"),
            ),
            (
                "linux/arm/v7",
                vec!["linux/arm/6"],
                true,
                Some("linux/arm/6"),
            ),
        ] {
            let entries: Vec<Descriptor> = offers.iter().map(|offer| entry(offer)).collect();
            let found = choose_for(&platform(host), &entries, &|| runs);
            let found = found.map(|entry| entry.digest.as_str());
            assert_eq!(found, best, "{host} among {offers:?}");
        }
    }

    #[test]
    fn the_arm_variant_comes_from_the_kernel() {
        for (architecture, machine, expected) in [
            ("arm", "armv7l", "linux/arm/v7"),
            ("arm", "armv6l", "linux/arm/v6"),
            ("arm", "armv8l", "linux/arm/v8"),
            ("arm", "aarch64", "linux/arm/v8"),
            ("aarch64", "aarch64", "linux/arm64/v8"),
            ("x86_64", "x86_64", "linux/amd64"),
        ] {
            assert_eq!(name(&from_kernel_name(architecture, machine)), expected);
        }
    }
}

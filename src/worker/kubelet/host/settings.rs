//! Reservations and eviction thresholds: defaults of the board's profile, overridden by the command line.

use super::threshold::{Signal, Threshold, parse_hard, parse_reclaims, parse_soft};
use crate::host::usage::filesystem;
use coracle_object::duration::parse_non_negative_ms;
use coracle_object::quantity::Quantity;
use coracle_profile::Profile;
use std::path::Path;

/// How long a pressure condition stays after its signal was last seen (upstream's default).
const PRESSURE_TRANSITION: &str = "5m";
/// Minimum age of an unused image before it is removed (upstream's default).
const IMAGE_AGE_MIN: &str = "2m";

/// Smallest accepted limit: below this, a container with a few threads cannot start.
const POD_PIDS_MIN: i64 = 16;

/// Command line values; `None`: use the profile's value or upstream's default.
#[derive(Debug, Clone, Default)]
pub struct Flags {
    pub eviction_hard: Option<String>,
    pub eviction_soft: Option<String>,
    pub eviction_soft_grace_period: Option<String>,
    pub eviction_minimum_reclaim: Option<String>,
    pub eviction_pressure_transition_period: Option<String>,
    pub eviction_max_pod_grace_period: Option<i64>,
    pub system_reserved: Option<String>,
    pub kube_reserved: Option<String>,
    pub image_gc_high_threshold: Option<u8>,
    pub image_gc_low_threshold: Option<u8>,
    pub minimum_image_ttl_duration: Option<String>,
    pub pod_max_pids: Option<i64>,
    pub swap_behavior: SwapBehavior,
}

/// The kubelet's `memorySwap.swapBehavior`. Compose services follow Docker's rules instead.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub enum SwapBehavior {
    #[default]
    NoSwap,
    LimitedSwap,
}

impl std::str::FromStr for SwapBehavior {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<SwapBehavior, Self::Err> {
        match text {
            "NoSwap" => Ok(SwapBehavior::NoSwap),
            "LimitedSwap" => Ok(SwapBehavior::LimitedSwap),
            _ => Err("use NoSwap or LimitedSwap"),
        }
    }
}

/// Validated settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub thresholds: Vec<Threshold>,
    pub pressure_transition_ms: i64,
    /// Maximum grace period after a soft threshold, in seconds.
    pub pod_grace_s_max: i64,
    /// Reserved for the system and this program together.
    pub reserved: Reserved,
    pub image_gc: ImageGc,
    /// Maximum processes and threads per pod; 0: no limit.
    pub pod_pids_max: i64,
    pub swap_behavior: SwapBehavior,
}

/// Resources that pods cannot use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reserved {
    pub cpu_milli: i64,
    pub memory_bytes: i64,
    pub ephemeral_storage_bytes: i64,
    pub pids: i64,
}

/// When to remove unused images.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImageGc {
    /// Start removing images above this disk usage, in percent; 100: never.
    pub high_percent: u8,
    /// Stop at this disk usage.
    pub low_percent: u8,
    pub age_min_ms: i64,
}

impl Settings {
    /// # Errors
    /// A flag is invalid; the message names it and the problem.
    pub fn new(profile: &Profile, flags: &Flags) -> Result<Settings, String> {
        let own = &profile.eviction;
        let text = |value: &Option<String>, default: &str| -> String {
            value.clone().unwrap_or_else(|| default.to_owned())
        };
        let at = |flag: &'static str| move |why: String| format!("--{flag}: {why}");
        let mut thresholds =
            parse_hard(&text(&flags.eviction_hard, &own.hard)).map_err(at("eviction-hard"))?;
        let soft = parse_soft(
            &text(&flags.eviction_soft, ""),
            &text(&flags.eviction_soft_grace_period, ""),
        )
        .map_err(at("eviction-soft"))?;
        thresholds.extend(soft);
        parse_reclaims(&text(&flags.eviction_minimum_reclaim, ""), &mut thresholds)
            .map_err(at("eviction-minimum-reclaim"))?;
        let transition = text(
            &flags.eviction_pressure_transition_period,
            PRESSURE_TRANSITION,
        );
        let age = text(&flags.minimum_image_ttl_duration, IMAGE_AGE_MIN);
        let system = parse_reserved(&text(&flags.system_reserved, &own.system_reserved))
            .map_err(at("system-reserved"))?;
        let kube = parse_reserved(&text(&flags.kube_reserved, "")).map_err(at("kube-reserved"))?;
        let image_gc = ImageGc {
            high_percent: flags
                .image_gc_high_threshold
                .unwrap_or(own.image_gc_high_percent),
            low_percent: flags
                .image_gc_low_threshold
                .unwrap_or(own.image_gc_low_percent),
            age_min_ms: parse_non_negative_ms(&age).map_err(at("minimum-image-ttl-duration"))?,
        };
        if image_gc.high_percent > 100 || image_gc.low_percent >= image_gc.high_percent {
            return Err(format!(
                "--image-gc-low-threshold ({}) must be below --image-gc-high-threshold ({}), which must be at most 100",
                image_gc.low_percent, image_gc.high_percent
            ));
        }
        // Upstream accepts 0 and -1 for no limit.
        let pod_pids_max = flags.pod_max_pids.unwrap_or(profile.pod_pids_max).max(0);
        if (1..POD_PIDS_MIN).contains(&pod_pids_max) {
            return Err(format!(
                "--pod-max-pids={pod_pids_max}: must be at least {POD_PIDS_MIN}, or 0 for no limit"
            ));
        }
        Ok(Settings {
            thresholds,
            pressure_transition_ms: parse_non_negative_ms(&transition)
                .map_err(at("eviction-pressure-transition-period"))?,
            pod_grace_s_max: flags.eviction_max_pod_grace_period.unwrap_or(0).max(0),
            reserved: Reserved {
                cpu_milli: system.cpu_milli.saturating_add(kube.cpu_milli),
                memory_bytes: system.memory_bytes.saturating_add(kube.memory_bytes),
                ephemeral_storage_bytes: system
                    .ephemeral_storage_bytes
                    .saturating_add(kube.ephemeral_storage_bytes),
                pids: system.pids.saturating_add(kube.pids),
            },
            image_gc,
            pod_pids_max,
            swap_behavior: flags.swap_behavior,
        })
    }

    /// The free bytes below which pods are evicted, for a disk of this capacity. It counts as the disk of pods or images
    /// if it is as large as theirs, because subvolumes of one disk have different device numbers.
    pub fn disk_threshold(&self, capacity: u64, pods_dir: &Path, images_dir: &Path) -> u64 {
        let is_on_it =
            |directory| filesystem(directory).is_none_or(|disk| disk.capacity_bytes == capacity);
        let applies = |threshold: &&Threshold| match threshold.signal {
            Signal::NodefsAvailable => is_on_it(pods_dir),
            Signal::ImagefsAvailable => is_on_it(images_dir),
            _ => false,
        };
        let thresholds = self.thresholds.iter().filter(applies);
        thresholds
            .map(|threshold| threshold.amount.of(capacity))
            .max()
            .unwrap_or(0)
    }

    /// Bytes of `capacity` kept free by the hard threshold of `signal`.
    pub fn hard_bytes(&self, signal: Signal, capacity: i64) -> i64 {
        let hard = |one: &&Threshold| one.signal == signal && one.grace_ms.is_none();
        let amount = self
            .thresholds
            .iter()
            .find(hard)
            .map(|threshold| threshold.amount);
        let capacity = u64::try_from(capacity).unwrap_or(0);
        amount.map_or(0, |amount| {
            i64::try_from(amount.of(capacity)).unwrap_or(i64::MAX)
        })
    }
}

/// `cpu=100m,memory=128Mi,ephemeral-storage=1Gi`.
fn parse_reserved(text: &str) -> Result<Reserved, String> {
    let mut reserved = Reserved::default();
    for one in text
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
    {
        let (name, amount) = one
            .split_once('=')
            .ok_or_else(|| format!("{one:?} must be written as <resource>=<quantity>"))?;
        let quantity = Quantity::parse(amount)
            .map_err(|why| format!("{amount:?} is not a quantity: {why}"))?;
        if quantity.nano < 0 {
            return Err(format!("{one:?}: a reservation cannot be negative"));
        }
        match name {
            "cpu" => reserved.cpu_milli = quantity.milli(),
            "memory" => reserved.memory_bytes = quantity.value(),
            "pid" => reserved.pids = quantity.value(),
            "ephemeral-storage" => reserved.ephemeral_storage_bytes = quantity.value(),
            other => {
                return Err(format!(
                    "cannot reserve {other:?}; use cpu, memory, ephemeral-storage or pid"
                ));
            }
        }
    }
    Ok(reserved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_gives_settings_and_flags_win() {
        for profile in coracle_profile::all().unwrap() {
            let settings = Settings::new(&profile, &Flags::default()).unwrap();
            assert!(
                settings.hard_bytes(Signal::MemoryAvailable, 1 << 29) > 0,
                "{}",
                profile.name
            );
            assert_eq!(settings.pressure_transition_ms, 300_000);
        }
        let profile = coracle_profile::named("pi-4").unwrap();
        let flags = Flags {
            eviction_hard: Some("nodefs.available<10%".into()),
            system_reserved: Some("cpu=100m,memory=64Mi".into()),
            kube_reserved: Some("memory=36Mi".into()),
            ..Flags::default()
        };
        let settings = Settings::new(&profile, &flags).unwrap();
        assert_eq!(settings.hard_bytes(Signal::NodefsAvailable, 1000), 100);
        assert_eq!(settings.hard_bytes(Signal::MemoryAvailable, 1000), 0);
        assert_eq!(settings.reserved.memory_bytes, 100 << 20);
        assert_eq!(settings.reserved.cpu_milli, 100);
    }

    #[test]
    fn the_highest_threshold_of_a_disk_counts() {
        let root = Path::new("/");
        let capacity = filesystem(root).unwrap().capacity_bytes;
        let threshold = |soft: &str, capacity| {
            let flags = Flags {
                eviction_soft: Some(soft.into()),
                eviction_soft_grace_period: Some("nodefs.available=1m".into()),
                ..Flags::default()
            };
            let settings = Settings::new(&coracle_profile::named("pi-4").unwrap(), &flags);
            settings.unwrap().disk_threshold(capacity, root, root)
        };
        assert_eq!(threshold("", capacity), capacity * 15 / 100);
        assert_eq!(threshold("nodefs.available<50%", capacity), capacity / 2);
        assert_eq!(threshold("", capacity + 4096), 0);
    }

    #[test]
    fn invalid_flags_are_named() {
        let profile = coracle_profile::named("pi-4").unwrap();
        for (flags, why) in [
            (
                Flags {
                    kube_reserved: Some("disk=1".into()),
                    ..Flags::default()
                },
                "--kube-reserved: cannot reserve",
            ),
            (
                Flags {
                    eviction_soft: Some("memory.available<1Gi".into()),
                    ..Flags::default()
                },
                "--eviction-soft:",
            ),
            (
                Flags {
                    image_gc_high_threshold: Some(50),
                    ..Flags::default()
                },
                "must be below",
            ),
        ] {
            let error = Settings::new(&profile, &flags).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}

//! Flags of `coracle up` for reserved resources, eviction and garbage collection, with kubelet's names and syntax.
//! <https://kubernetes.io/docs/reference/command-line-tools-reference/kubelet/>

use coracle_kubelet::{EvictionFlags, Settings, SwapBehavior};
use coracle_profile::Profile;

#[derive(Debug, Default, clap::Args)]
pub struct PressureArgs {
    /// Evict pods at once below these thresholds, such as memory.available<100Mi,nodefs.available<10% [default: from
    /// the profile].
    #[arg(long, value_name = "THRESHOLDS")]
    eviction_hard: Option<String>,
    /// Evict pods below these thresholds after a grace period, such as memory.available<300Mi.
    #[arg(
        long,
        value_name = "THRESHOLDS",
        requires = "eviction_soft_grace_period"
    )]
    eviction_soft: Option<String>,
    /// Grace period of each soft threshold, such as memory.available=1m30s.
    #[arg(long, value_name = "PERIODS", requires = "eviction_soft")]
    eviction_soft_grace_period: Option<String>,
    /// How much to free beyond a threshold that was crossed, such as nodefs.available=500Mi.
    #[arg(long, value_name = "AMOUNTS")]
    eviction_minimum_reclaim: Option<String>,
    /// How long a pressure condition remains after the pressure has ended [default: 5m].
    #[arg(long, value_name = "DURATION")]
    eviction_pressure_transition_period: Option<String>,
    /// Longest termination grace period of pods that a soft threshold evicts, in seconds [default: 0].
    #[arg(long, value_name = "SECONDS")]
    eviction_max_pod_grace_period: Option<i64>,
    /// Resources reserved for the system, such as cpu=100m,memory=64Mi,ephemeral-storage=1Gi,pid=1000 [default: from
    /// the profile].
    #[arg(long, value_name = "RESOURCES")]
    system_reserved: Option<String>,
    /// Resources reserved for coracle itself [default: none].
    #[arg(long, value_name = "RESOURCES")]
    kube_reserved: Option<String>,
    /// Remove unused images when the disk is fuller than this percentage; 100 disables it [default: from the profile].
    #[arg(long, value_name = "PERCENT")]
    image_gc_high_threshold: Option<u8>,
    /// Stop removing images when disk usage is below this percentage [default: from the profile].
    #[arg(long, value_name = "PERCENT")]
    image_gc_low_threshold: Option<u8>,
    /// Keep unused images for at least this time [default: 2m].
    #[arg(long, value_name = "DURATION")]
    minimum_image_ttl_duration: Option<String>,
    /// Most processes and threads per pod; 0 means no limit [default: from the profile].
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    pod_max_pids: Option<i64>,
    /// With LimitedSwap, Burstable pods may use the host's swap, on cgroup v2 [default: NoSwap].
    #[arg(long, value_name = "BEHAVIOR")]
    swap_behavior: Option<SwapBehavior>,
}

impl PressureArgs {
    /// Checks the flags and fills in the profile's defaults.
    pub fn settings(self, profile: &Profile) -> Result<Settings, anyhow::Error> {
        let flags = EvictionFlags {
            eviction_hard: self.eviction_hard,
            eviction_soft: self.eviction_soft,
            eviction_soft_grace_period: self.eviction_soft_grace_period,
            eviction_minimum_reclaim: self.eviction_minimum_reclaim,
            eviction_pressure_transition_period: self.eviction_pressure_transition_period,
            eviction_max_pod_grace_period: self.eviction_max_pod_grace_period,
            system_reserved: self.system_reserved,
            kube_reserved: self.kube_reserved,
            image_gc_high_threshold: self.image_gc_high_threshold,
            image_gc_low_threshold: self.image_gc_low_threshold,
            minimum_image_ttl_duration: self.minimum_image_ttl_duration,
            pod_max_pids: self.pod_max_pids,
            swap_behavior: self.swap_behavior.unwrap_or_default(),
        };
        Settings::new(profile, &flags).map_err(anyhow::Error::msg)
    }
}

/// Settings for a short-lived node on a work machine, whose disk may be fuller than a board's should be: no pod is
/// evicted and no image removed, as in kind.
pub fn without_eviction(profile: &Profile) -> Result<Settings, anyhow::Error> {
    let args = PressureArgs {
        eviction_hard: Some("memory.available<1Mi".to_owned()),
        image_gc_high_threshold: Some(100),
        ..PressureArgs::default()
    };
    args.settings(profile)
}

//! The codes of the problems that a node reports about itself.

crate::codes! {
    /// A code never changes, and has a row in docs/reference/problem-codes.md.
    HostCode:
    AddressInUse,
    AlertUndelivered,
    AlertsMisconfigured,
    ApiPortBlocked,
    CertificateNotRenewed,
    ChannelUnreadable,
    ClaimFillingUp,
    DefaultRouteLost,
    DeviceMissing,
    DiskFillingUp,
    DiskRefusesWrites,
    DutyOverdue,
    ForwardPolicy,
    HeartbeatUndelivered,
    HostFileMissing,
    HubApprovalPending,
    HubEnrolmentFull,
    HubFailed,
    HubKeyOutdated,
    HubRefused,
    HubRestored,
    HubSiteCloned,
    HubUnreachable,
    KernelTableFull,
    LocalVolumeMissing,
    LocalVolumeOrphaned,
    MeshOverTcp,
    NetworkRulesOutdated,
    NetworksCollide,
    NftCrashes,
    NodeAddress,
    NodeRemoved,
    PodLimitReached,
    PodLogsErrors,
    PodNetworkBroken,
    PodStalled,
    PodVolumeBroken,
    PodsCutOff,
    PortBlocked,
    ReleaseUpgradeFailed,
    ResolverUnreachable,
    RunDirectoryFull,
    ScrubOverdue,
    SignInMisconfigured,
    SignInProviderUnreachable,
    SnapshotOverdue,
    VolumeCopyFailed,
    VolumeDiverged,
    VolumeOrphaned,
    VolumeRecordRefused,
    VolumeStalled,
    VolumeWaits,
}

impl HostCode {
    /// The problems of a site's link to its hub. The site works without that link.
    pub const HUB_LINK: [HostCode; 4] = [
        HostCode::HubApprovalPending,
        HostCode::HubRefused,
        HostCode::HubSiteCloned,
        HostCode::HubUnreachable,
    ];

    pub fn is_about_hub_link(code: &str) -> bool {
        HostCode::HUB_LINK.iter().any(|own| own.as_str() == code)
    }
}

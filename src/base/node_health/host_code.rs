//! The codes of the problems that a node reports about itself.

crate::codes! {
    /// A released code is never renamed. Its comment becomes its row in docs/reference/problem-codes.md.
    HostCode:
    /// Another machine uses a load balancer address or the API's address.
    /// - Severity: act; watch if that machine answers no probes
    /// - Fix: Change that machine's address, and keep the cluster's addresses out of the DHCP range.
    /// - Section: Network
    AddressInUse,
    /// A server cannot deliver an alert, and keeps retrying, or it has dropped one within the last day.
    /// - Severity: watch
    /// - Fix: Check the network and `coracle alerts`, then run `coracle alerts test`.
    /// - Section: Alerts and release channels
    AlertUndelivered,
    /// The stored alert settings are invalid.
    /// - Severity: act
    /// - Fix: Run `coracle alerts set` again.
    /// - Section: Alerts and release channels
    AlertsMisconfigured,
    /// One client's requests have kept a server busy for a minute.
    /// - Severity: watch
    /// - Fix: Make that client watch instead of polling, or stop it.
    /// - Section: Cluster
    ApiClientLoad,
    /// A server with `--api-address` accepts no connections to its API.
    /// - Severity: act; watch if the port was never reached and is closed on all servers
    /// - Fix: Open TCP 6443 in its firewall, also for the other servers.
    /// - Section: Network
    ApiPortBlocked,
    /// A node cannot load the AppArmor profile that keeps the host's profiles away from containers.
    /// - Severity: watch
    /// - Fix: Reinstall the package `apparmor`. The next container's start tries again.
    /// - Section: Nodes
    AppArmorProfileNotLoaded,
    /// A node cannot check or renew its certificate, or that of its API. Or the leader cannot work on those of
    /// Ingresses.
    /// - Severity: act
    /// - Fix: Check its disk, its link to the servers, and their clocks; for Ingresses, `coracle tls`.
    /// - Section: Cluster
    CertificateNotRenewed,
    /// The site has failed to read its channel for three intervals.
    /// - Severity: act
    /// - Fix: Check the link, the web server and `--release-channel`.
    /// - Section: Alerts and release channels
    ChannelUnreadable,
    /// A mounted claim is running out of space or inodes.
    /// - Severity: watch below 5 % free, act below 2 %; or by its trend
    /// - Fix: Delete files or grow the volume.
    /// - Section: Volumes
    ClaimFillingUp,
    /// A restore or recovery has split the cluster, and a server has met nodes of the other side.
    /// - Severity: act; watch if one side may be a rehearsal
    /// - Fix: Run `coracle snapshot confirm` on the side to keep, or end the rehearsal.
    /// - Section: Cluster
    ClusterForked,
    /// After a move of the data directory, a claim still uses the old place, both places have newer data, or older copies are kept.
    /// - Severity: act; watch for older copies
    /// - Fix: Keep the old disk until you have done what the message says.
    /// - Section: Volumes
    DataInTwoPlaces,
    /// The host has lost its default route, or its gateway is silent.
    /// - Severity: act; watch on a metered link
    /// - Fix: Check the router and DHCP. If it is intended, restart Coracle on that node.
    /// - Section: Nodes
    DefaultRouteLost,
    /// A container's device is unplugged.
    /// - Severity: act
    /// - Fix: Plug it in. If its name has changed, use a path in `/dev/serial/by-id`.
    /// - Section: Nodes
    DeviceMissing,
    /// A disk is close to the eviction threshold, or will reach it soon.
    /// - Severity: watch below 5 % free, act below 2 %; or by its trend
    /// - Fix: Delete files, or use a larger card.
    /// - Section: Disks
    DiskFillingUp,
    /// A test write has failed.
    /// - Severity: act
    /// - Fix: Check the power supply and the kernel log, and replace the SD card.
    /// - Section: Disks
    DiskRefusesWrites,
    /// Garbage collection, eviction or other recurring work of a node keeps failing or hangs.
    /// - Severity: act; watch for the files of the ingress
    /// - Fix: Fix the error in the message. Without one, look for a hanging disk or mount, and restart the node.
    /// - Section: Nodes
    DutyOverdue,
    /// The iptables FORWARD chain drops pod traffic, and the node could not add its exception.
    /// - Severity: act
    /// - Fix: Run `sudo coracle doctor` on the node.
    /// - Section: Network
    ForwardPolicy,
    /// The servers have elected a leader more than eight times within two minutes.
    /// - Severity: watch
    /// - Fix: Check the servers' links, power and load.
    /// - Section: Cluster
    FrequentElections,
    /// Requests to the heartbeat URL fail.
    /// - Severity: watch
    /// - Fix: Check the network and the URL.
    /// - Section: Alerts and release channels
    HeartbeatUndelivered,
    /// A node cannot save its history, or has dropped a damaged part of it within the last day.
    /// - Severity: watch
    /// - Fix: Check its disk with `sudo coracle doctor --verify`. Only history is lost.
    /// - Section: Nodes
    HistoryIncomplete,
    /// The node's binary, `nft` or the run directory is gone.
    /// - Severity: act
    /// - Fix: Put the program back. For the run directory, reboot.
    /// - Section: Nodes
    HostFileMissing,
    /// This site waits for approval.
    /// - Severity: watch
    /// - Fix: Run the printed command on the hub.
    /// - Section: The link between site and hub
    HubApprovalPending,
    /// This hub turns sites away, because too many of one token wait for approval.
    /// - Severity: watch
    /// - Fix: Approve them, or run `coracle site token rm ID --pending`.
    /// - Section: The link between site and hub
    HubEnrolmentFull,
    /// A server cannot listen for sites, or cannot store or read the `--hub` flags and keys.
    /// - Severity: act
    /// - Fix: Fix the error in the message.
    /// - Section: The link between site and hub
    HubFailed,
    /// This hub was restored with a new authority and has its old key, or sites may still trust a replaced key.
    /// - Severity: act; watch for ten minutes after a rotation or restart
    /// - Fix: Replace the key with `coracle site key rotate`; `coracle site key status` lists the sites.
    /// - Section: The link between site and hub
    HubKeyOutdated,
    /// This site is revoked, its token is invalid or for another hub, or too many sites wait.
    /// - Severity: watch
    /// - Fix: Follow the advice for the printed reason.
    /// - Section: The link between site and hub
    HubRefused,
    /// This hub was restored, and its sites wait for confirmation.
    /// - Severity: act
    /// - Fix: Repeat later revocations, then run `coracle site approve --restored`.
    /// - Section: The link between site and hub
    HubRestored,
    /// Another running cluster has this site's key.
    /// - Severity: watch
    /// - Fix: Give the copy a new key with `coracle site identity --reset`.
    /// - Section: The link between site and hub
    HubSiteCloned,
    /// This site has had no link to its hub for 20 s.
    /// - Severity: watch
    /// - Fix: Check `--hub-address`, and that UDP or TCP passes to that port.
    /// - Section: The link between site and hub
    HubUnreachable,
    /// The host uses 90 % of its kernel's limit of tracked connections or open files.
    /// - Severity: act
    /// - Fix: Find the program that opens them, or raise the sysctl in the message.
    /// - Section: Nodes
    KernelTableFull,
    /// The path to another node drops large packets without an error. The node sends smaller ones.
    /// - Severity: watch
    /// - Fix: Correct the MTU of the device between them, or give both nodes' links the MTU in the message.
    /// - Section: Network
    LargePacketsDropped,
    /// A local claim's directory is gone, was replaced, was created again empty, or is outdated after a restored snapshot.
    /// - Severity: act
    /// - Fix: Mount its disk, restore the claim, or accept the loss as the message says.
    /// - Section: Volumes
    LocalVolumeMissing,
    /// A node has data of a local claim that no volume owns.
    /// - Severity: watch
    /// - Fix: Copy what you need, and remove the directory.
    /// - Section: Volumes
    LocalVolumeOrphaned,
    /// A node reaches a server only over TCP.
    /// - Severity: watch
    /// - Fix: Open UDP 7443. The node switches back automatically.
    /// - Section: Network
    MeshOverTcp,
    /// A node cannot update its rules for Services or NetworkPolicies, or its routes to other nodes.
    /// - Severity: act
    /// - Fix: Run `sudo coracle doctor` on it.
    /// - Section: Network
    NetworkRulesOutdated,
    /// The pod or Service network overlaps with a host network.
    /// - Severity: act if the host's own address is affected, otherwise watch
    /// - Fix: Renumber that network, or recreate the cluster with another `--cluster-cidr` or `--service-cidr`.
    /// - Section: Network
    NetworksCollide,
    /// `nft` crashes, so the rules for Services and NetworkPolicies are not updated.
    /// - Severity: act
    /// - Fix: Upgrade the package `nftables`.
    /// - Section: Network
    NftCrashes,
    /// The node has no IP address, or advertises one that the host does not have.
    /// - Severity: watch
    /// - Fix: Check its cable, Wi-Fi and DHCP. Correct `--advertise` unless you use port forwarding.
    /// - Section: Network
    NodeAddress,
    /// This node was removed from its cluster.
    /// - Severity: act
    /// - Fix: Run `sudo coracle reset`, which also deletes its volumes, and join with a new token.
    /// - Section: Nodes
    NodeRemoved,
    /// A node keeps out another one, whose release is older than the previous one.
    /// - Severity: act
    /// - Fix: Install the release that the message names on that node, and restart its service.
    /// - Section: Cluster
    PeerTooOld,
    /// A ready pod is out of PIDs or file descriptors, or keeps losing processes to the OOM killer.
    /// - Severity: act
    /// - Fix: Raise the limit, or find the leak.
    /// - Section: Workloads
    PodLimitReached,
    /// A ready pod has lost its route, address or link.
    /// - Severity: act
    /// - Fix: Delete the pod.
    /// - Section: Workloads
    PodNetworkBroken,
    /// A ready pod has been stopped or frozen for a minute, or has hung or accepted no connections for three.
    /// - Severity: act
    /// - Fix: Delete the pod, and give it a liveness probe.
    /// - Section: Workloads
    PodStalled,
    /// A ready pod's host path is gone, read-only, full or without its disk, or a volume in memory is full.
    /// - Severity: act; watch for files that are not refreshed
    /// - Fix: Delete files, or mount the disk and delete the pod.
    /// - Section: Workloads
    PodVolumeBroken,
    /// A node's pods cannot reach each other, DNS or the API.
    /// - Severity: act
    /// - Fix: Run `sudo coracle doctor` on it to find the firewall.
    /// - Section: Network
    PodsCutOff,
    /// A node's ingress or node port accepts no connections from another node.
    /// - Severity: act; watch if the port was never reached
    /// - Fix: Allow the port in its firewall.
    /// - Section: Network
    PortBlocked,
    /// A pod or a replicated volume has a process from before the previous release, and its node cannot finish restarting it.
    /// - Severity: watch
    /// - Fix: Let the pod in the message finish, mend it, or delete it.
    /// - Section: Workloads
    ProcessOutdated,
    /// An update of the board's system has left the file `/run/reboot-required`.
    /// - Severity: watch
    /// - Fix: Run `coracle node reboot NODE`.
    /// - Section: Nodes
    RebootRequired,
    /// A node has rejected the binary of a release. The release's objects stay.
    /// - Severity: act
    /// - Fix: Publish a release with a working binary, or run `coracle upgrade --cluster --binary PATH`.
    /// - Section: Alerts and release channels
    ReleaseUpgradeFailed,
    /// Pods cannot resolve outside names, because none of the node's resolvers works, or none of a domain.
    /// - Severity: act
    /// - Fix: Check the uplink and the node's `resolv.conf`, or the domain's `forward`.
    /// - Section: Network
    ResolverUnreachable,
    /// The cluster is a rehearsal of a restore. It takes no boards from the original, announces no addresses, and sends
    /// no alerts or reports to a hub.
    /// - Severity: watch
    /// - Fix: If it replaces the original, run `coracle snapshot confirm`.
    /// - Section: Cluster
    RestoreUnconfirmed,
    /// The file system of `/run/coracle` is out of space or inodes, or soon will be. Then probes and new containers
    /// fail.
    /// - Severity: act; watch if nearly full
    /// - Fix: Find what fills it with `du -x` and `du -x --inodes`, or reboot.
    /// - Section: Disks
    RunDirectoryFull,
    /// A server cannot save the rules of DNS and the ingress for its next restart, or still serves the saved ones, because
    /// its store is behind them.
    /// - Severity: watch
    /// - Fix: Free space in `/run`, or bring the other servers back.
    /// - Section: Network
    SavedRulesOutdated,
    /// The regular check of the store, the images or a volume's copy fails or does not end.
    /// - Severity: act
    /// - Fix: Check the disk, and run `sudo coracle doctor --verify`.
    /// - Section: Disks
    ScrubOverdue,
    /// Within the last two minutes, an application was refused or slowed down at a limit that it shares with others.
    /// - Severity: watch
    /// - Fix: Find out why the named application hangs or takes so much. The problem ends by itself.
    /// - Section: Nodes
    SharedLimitReached,
    /// Kubernetes would reject the file in `--authentication-config`.
    /// - Severity: watch
    /// - Fix: Correct the file and restart the node.
    /// - Section: Cluster
    SignInMisconfigured,
    /// A server cannot fetch the OpenID Connect provider's keys.
    /// - Severity: watch
    /// - Fix: Check the provider and its certificate authority. The server retries each minute.
    /// - Section: Cluster
    SignInProviderUnreachable,
    /// The leader has had to restart the transfer of its store to another server three times, or the only voter cannot
    /// write the second copy of its store.
    /// - Severity: act; watch for the second copy
    /// - Fix: Fix the error in the message. The link between the servers must be faster than the cluster's writes.
    /// - Section: Cluster
    SnapshotKeepsFailing,
    /// A server cannot take its scheduled snapshot or the one before an upgrade, cannot read the schedule, or cannot upload
    /// to the cluster's repository.
    /// - Severity: act; watch for a damaged or omitted file in the repository
    /// - Fix: Fix the error in the message. The server retries within 10 minutes, or 30 for an upload.
    /// - Section: Backups
    SnapshotOverdue,
    /// A node cannot use its copy.
    /// - Severity: act if the volume depends on this copy, otherwise watch
    /// - Fix: Free space or replace the disk. The node retries automatically.
    /// - Section: Volumes
    VolumeCopyFailed,
    /// A kept copy may have acknowledged writes that its volume lacks.
    /// - Severity: act
    /// - Fix: Use `coracle volume adopt` to get the data, or `coracle volume discard`.
    /// - Section: Volumes
    VolumeDiverged,
    /// A node has a copy that no volume lists.
    /// - Severity: act; watch if the volume still exists
    /// - Fix: Use `coracle volume adopt` or `coracle volume discard`.
    /// - Section: Volumes
    VolumeOrphaned,
    /// A restored snapshot has put a replicated claim back on a volume that it had given up.
    /// - Severity: act
    /// - Fix: Adopt the newer copy, restore the claim, or accept the data as the message says.
    /// - Section: Volumes
    VolumeOutdated,
    /// An agent has a newer record of a volume, which it is not allowed to store.
    /// - Severity: act
    /// - Fix: If you have recovered the cluster or the volume, run the `coracle annotate` command in the message.
    /// - Section: Volumes
    VolumeRecordRefused,
    /// A copy does not respond or has lost its file, and no other copy can take over.
    /// - Severity: act
    /// - Fix: Do not restart the node. Bring a second copy up or make a backup, and check the disk.
    /// - Section: Volumes
    VolumeStalled,
    /// Writes are blocked, because the node reaches neither the other copy nor a quorum.
    /// - Severity: act
    /// - Fix: Bring those nodes back. If they are permanently lost, use `coracle volume recover`.
    /// - Section: Volumes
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

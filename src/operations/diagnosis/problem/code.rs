//! The codes of the problems that a server finds. Nodes have their own, for the problems that they report.

coracle_node_health::codes! {
    /// A released code is never renamed. Its comment becomes its row in docs/reference/problem-codes.md.
    Code:
    /// The API has refused the same request of a service account with 401 or 403, at least four times over two minutes.
    /// - Severity: act; watch if the request may be optional
    /// - Fix: Give the client a new token, or bind a role to the account.
    /// - Section: Workloads
    AccountRefused,
    /// The previous certificate authority is still trusted, as after an interrupted `node remove --stolen`.
    /// - Severity: watch
    /// - Fix: Hand out new kubeconfigs, and run `coracle certs rotate-ca --finish`.
    /// - Section: Cluster
    AuthorityRotationUnfinished,
    /// restic has found errors in the repository.
    /// - Severity: act
    /// - Fix: Check its disk, and set the schedule again with a new repository. A backup with `--read-back 100%` that finds
    ///   no error also ends it. Use `restic repair` only to salvage
    ///   files: it cuts the damaged parts out of them, and a restore of such a backup reports no error.
    /// - Section: Backups
    BackupDamaged,
    /// The backups of a Compose project lack a mount that a service can write to. They are made, but do not count as good.
    /// - Severity: act
    /// - Fix: List the path in `x-coracle.host_paths` to leave it out, or in `claim_paths` and import its data.
    /// - Section: Backups
    BackupIncomplete,
    /// The repository is on the same disk as the claim's data. Backups are made, but do not count as good.
    /// - Severity: act
    /// - Fix: Put the repository on another disk, or accept it with `coracle volume backup CLAIM --same-disk`.
    /// - Section: Backups
    BackupOnSameDisk,
    /// A scheduled backup is an hour late, six hours while it waits for its turn, or a day while it is running, or its schedule has no next time, or the last one is dated in the future.
    /// - Severity: act; watch if the CronJob is suspended
    /// - Fix: Check the CronJob `backup-CLAIM` and its Job, and run `coracle volume backup CLAIM`.
    /// - Section: Backups
    BackupOverdue,
    /// `coracle.dev/backup` or `coracle.dev/backup-schedule` has a value that cannot be read. The claim is backed up without it.
    /// - Severity: act
    /// - Fix: Correct the annotation of the claim or its namespace.
    /// - Section: Backups
    BackupSettingIgnored,
    /// Backups are suspended, because the volume is new, empty or lost, or the repository has forked or may belong to another cluster.
    /// - Severity: act; watch for an offline volume or a rehearsal, while no backup is overdue
    /// - Fix: Bring its node back, restore the claim, confirm a restored cluster, or run `coracle volume backup CLAIM --accept-volume`.
    /// - Section: Backups
    BackupWaits,
    /// The flash memory has used up its expected lifetime.
    /// - Severity: watch from 90 %, act from 100 %
    /// - Fix: Take a snapshot and replace it.
    /// - Section: Disks
    CardWorn,
    /// A node has not renewed its certificate in time.
    /// - Severity: act
    /// - Fix: Reconnect the node. If it does not renew, let it join again with a new token.
    /// - Section: Cluster
    CertificateExpired,
    /// A replicated claim is out of space or inodes.
    /// - Severity: act; watch if nearly full
    /// - Fix: Delete files or grow the volume.
    /// - Section: Volumes
    ClaimFull,
    /// A claim has no volume, for example because its class does not exist.
    /// - Severity: act
    /// - Fix: Run `coracle why pvc/NAME`.
    /// - Section: Volumes
    ClaimNotBound,
    /// The claim's new size does not fit on its nodes.
    /// - Severity: act
    /// - Fix: Free disk space, or lower the request again.
    /// - Section: Volumes
    ClaimNotResized,
    /// A conversion, restore, import or export has failed.
    /// - Severity: act
    /// - Fix: Read the Job's log. Then repeat the command, or run `coracle volume cancel CLAIM`.
    /// - Section: Volumes
    ClaimReplacementFailed,
    /// A conversion, restore, import or export is taking too long.
    /// - Severity: act
    /// - Fix: Remove the obstacle that the message names, or run `coracle volume cancel CLAIM`.
    /// - Section: Volumes
    ClaimReplacementStuck,
    /// A claim is being converted, restored, imported or exported.
    /// - Severity: watch
    /// - Fix: Wait.
    /// - Section: Volumes
    ClaimReplacing,
    /// Ten minutes after the cluster's backups were ordered, claims that have not opted out have no schedule.
    /// - Severity: act
    /// - Fix: `coracle volume ls` says why. Annotate those that need no backup with `coracle.dev/backup=false`.
    /// - Section: Backups
    ClaimsWithoutBackup,
    /// The node's clock differs from the cluster time by a minute or more.
    /// - Severity: watch
    /// - Fix: Run an NTP client on all nodes, or set the clock with `date -s`.
    /// - Section: Nodes
    ClockSkew,
    /// A node's certificate ends within 30 days, or the cluster's authority within 180.
    /// - Severity: act
    /// - Fix: Check the servers' clocks. Read the node's log, or run `coracle certs rotate-ca` for the authority.
    /// - Section: Cluster
    ClusterCertificateExpiring,
    /// Stored objects are using up their memory budget.
    /// - Severity: watch from 75 %, act from 88 %
    /// - Fix: Delete or scale down the objects that the message names, or give the servers more memory.
    /// - Section: Cluster
    ClusterFull,
    /// A part of `coracle restore` has failed.
    /// - Severity: act
    /// - Fix: Remove the cause, and run the command that the message names. Deleting the ConfigMap `kube-system/coracle-restore` gives up.
    /// - Section: Cluster
    ClusterRestoreFailed,
    /// The leader is carrying out `coracle restore`.
    /// - Severity: watch
    /// - Fix: Wait.
    /// - Section: Cluster
    ClusterRestoring,
    /// A Compose project has data, but no services.
    /// - Severity: watch
    /// - Fix: Start it again under its name, or delete the data with `coracle compose -p NAME down -v --binds`.
    /// - Section: Volumes
    ComposeClaimAbandoned,
    /// A Compose project uses a path or device of a node that cannot run it now, so it does not fail over.
    /// - Severity: watch
    /// - Fix: Bring the node back, or provide the path on another node and run `coracle compose up --node NODE`.
    /// - Section: Workloads
    ComposeProjectPinned,
    /// A Compose service of the manifests folder runs as before an upgrade, so some of its keys are not obeyed yet.
    /// - Severity: watch
    /// - Fix: Change the service in its file, for example by a new variable. It then restarts once.
    /// - Section: Workloads
    ComposeServiceOutdated,
    /// A container was killed for its memory in the last day. Its pod may have been replaced since.
    /// - Severity: watch
    /// - Fix: Raise its memory limit, or find the leak with `coracle history`.
    /// - Section: Workloads
    ContainerOutOfMemory,
    /// A CronJob's run hangs, has not begun, or has failed and was deleted.
    /// - Severity: act; watch for a long first run under `Forbid`
    /// - Fix: Run `coracle why cronjob/NAME`. Delete a hung Job. Set `activeDeadlineSeconds` to the time that a run may
    ///   take.
    /// - Section: Workloads
    CronJobOverdue,
    /// The node has repaired corrupt data.
    /// - Severity: watch
    /// - Fix: Replace the SD card if this happens again.
    /// - Section: Disks
    DamageRepaired,
    /// An object is still there 2 minutes after its deletion.
    /// - Severity: act
    /// - Fix: Run `coracle why KIND/NAME`. Start the controller of its finalizer, or stop the pods that use a claim.
    /// - Section: Workloads
    DeletionStuck,
    /// The disk is at least 90 % full.
    /// - Severity: watch
    /// - Fix: Delete files, or use a larger card.
    /// - Section: Disks
    DiskNearlyFull,
    /// A block of `coredns-custom` has a mistake or is not supported, so its names fail.
    /// - Severity: act
    /// - Fix: Correct or remove the named line.
    /// - Section: Network
    DnsRulesSkipped,
    /// A setting of `coredns-custom`, or the ConfigMap `coredns`, has no effect.
    /// - Severity: watch
    /// - Fix: Remove it.
    /// - Section: Network
    DnsSettingIgnored,
    /// A replicated volume's ext4 has found an error and refuses writes.
    /// - Severity: act
    /// - Fix: Delete the claim's pods. The next mount repairs it.
    /// - Section: Volumes
    FileSystemErrors,
    /// e2fsck has changed a volume's file system.
    /// - Severity: act
    /// - Fix: Check the data, then run `coracle volume accept-damage CLAIM`.
    /// - Section: Volumes
    FileSystemRepaired,
    /// A listener is refused, conflicts with another, or has an invalid reference.
    /// - Severity: act; watch if it is partly served
    /// - Fix: Correct the listener as its condition says.
    /// - Section: Network
    GatewayListenerNotServed,
    /// The Gateway's controller refuses it, or has no address for it.
    /// - Severity: act
    /// - Fix: Correct what its condition names.
    /// - Section: Network
    GatewayNotProgrammed,
    /// The Gateway's class is missing or not accepted, or its controller does not answer.
    /// - Severity: act; watch for a class without Gateways
    /// - Fix: Start that controller, or use the class `coracle` and a server with `--ingress`.
    /// - Section: Network
    GatewayNotServed,
    /// Helm has failed for a HelmChart object.
    /// - Severity: act
    /// - Fix: Run `coracle why helmchart/NAME`, and correct the chart or its values.
    /// - Section: Workloads
    HelmChartFailed,
    /// Sites do not trust the key that has signed the hub's channel, or the copy in `--hub-channel` would undo a
    /// withdrawal, a revocation or a declaration.
    /// - Severity: act
    /// - Fix: Copy the right channel, or correct `--release-key` at those sites.
    /// - Section: The link between site and hub
    HubChannelRefused,
    /// A server's `--hub-channel` is missing, stale or incomplete, which is urgent after ten minutes without any good
    /// copy. Or a server cannot store the channel's files.
    /// - Severity: watch, act
    /// - Fix: Copy or push the channel again, or free the disk.
    /// - Section: The link between site and hub
    HubChannelUnreadable,
    /// Nodes have imported different images under one tag.
    /// - Severity: act
    /// - Fix: Import the right one with `coracle image import`.
    /// - Section: Workloads
    ImageDiffers,
    /// An imported image has lacked its second copy for 10 minutes, or no ready node has it and no workload needs it.
    /// - Severity: watch
    /// - Fix: Start the named node, or free space on it.
    /// - Section: Workloads
    ImageLacksCopy,
    /// No ready node has an imported image that a workload needs, or the record of those images is damaged.
    /// - Severity: act
    /// - Fix: Start a node that keeps it, or import it again.
    /// - Section: Workloads
    ImageUnavailable,
    /// The Ingress or route names a Service or port that does not exist.
    /// - Severity: act
    /// - Fix: Create the Service or correct the name. Use the Service's `port`, not its `targetPort`.
    /// - Section: Network
    IngressBackendMissing,
    /// The Ingress or route answers 500 or 502, because the Secret, ServersTransport or policy for TLS to its backend is missing or invalid.
    /// - Severity: act
    /// - Fix: Create or correct the object that the message names.
    /// - Section: Network
    IngressBackendTlsInvalid,
    /// The certificate has expired.
    /// - Severity: act
    /// - Fix: Renew it.
    /// - Section: Network
    IngressCertificateExpired,
    /// The certificate has under 21 days and a quarter of its lifetime left.
    /// - Severity: watch; act under 7 days and a sixth of its lifetime
    /// - Fix: Renew it.
    /// - Section: Network
    IngressCertificateExpiring,
    /// The TLS Secret is missing or unusable, or its certificate is for other hosts or not yet valid.
    /// - Severity: act; watch if it names no Secret or another one covers the host
    /// - Fix: Create the Secret again, or repair its issuer.
    /// - Section: Network
    IngressCertificateInvalid,
    /// Coracle cannot get a certificate for all hosts.
    /// - Severity: act; watch if another Secret covers the host
    /// - Fix: Remove the cause that it names, and run `coracle tls renew`.
    /// - Section: Network
    IngressCertificateNotIssued,
    /// The certificate is still valid, but its renewal fails, or it comes from a cert-manager that is not installed.
    /// - Severity: watch; act under 7 days and a sixth of its lifetime
    /// - Fix: Remove the cause that it names, or run `coracle tls adopt`.
    /// - Section: Network
    IngressCertificateNotRenewed,
    /// The Ingress names a class that does not exist.
    /// - Severity: act
    /// - Fix: Install that controller, serve the class with `--ingress-classes`, or use one from
    ///   `coracle get ingressclass`.
    /// - Section: Network
    IngressClassMissing,
    /// The Ingress or route answers 403, because it has an invalid annotation or asks for a protection that the built-in
    /// ingress lacks.
    /// - Severity: act
    /// - Fix: Correct, replace or remove the annotation or filter, or install its controller.
    /// - Section: Network
    IngressClosed,
    /// No controller serves the Ingress, or none has given it an address.
    /// - Severity: act
    /// - Fix: Start a server with `--ingress`, or repair the controller of its class.
    /// - Section: Network
    IngressNotServed,
    /// The password Secret of an Ingress or route is missing or empty, or has an invalid entry.
    /// - Severity: act
    /// - Fix: Create the Secret from a file that `htpasswd -B` wrote.
    /// - Section: Network
    IngressPasswordsInvalid,
    /// A Service, a hostPort or another program has a port of the built-in ingress.
    /// - Severity: act
    /// - Fix: Free the port. The ingress takes it by itself.
    /// - Section: Network
    IngressPortTaken,
    /// A request failed at least 30 s ago, and a trial of the route's own path fails too.
    /// - Severity: act; watch if a working application might answer like that
    /// - Fix: Read the application's log.
    /// - Section: Network
    IngressRequestsFail,
    /// The Ingress has no path, or none of its TLS hosts has a rule.
    /// - Severity: act; watch if the certificate names the rules' hosts instead
    /// - Fix: Name the same hosts under `tls` and `rules`.
    /// - Section: Network
    IngressRuleMissing,
    /// An earlier or stricter rule has the same host and path, with another Service or other guards. Or a canary has no
    /// main Ingress.
    /// - Severity: act
    /// - Fix: Change or remove one of the rules.
    /// - Section: Network
    IngressShadowed,
    /// The sign-in service of an Ingress or route does not exist, or has failed for 30 s.
    /// - Severity: act
    /// - Fix: Repair the service, or correct `auth-url`.
    /// - Section: Network
    IngressSignInFailing,
    /// The Service of an Ingress or route cannot answer.
    /// - Severity: watch if scaled to zero, otherwise as its Service
    /// - Fix: Scale the workload up, or repair the Service.
    /// - Section: Network
    IngressUnavailable,
    /// A Job has failed.
    /// - Severity: act; watch for `helm test`
    /// - Fix: Read `coracle why job/NAME` and `coracle logs job/NAME`.
    /// - Section: Workloads
    JobFailed,
    /// The Service has no address, or a new port is not served: the port is taken, the pool is used up, the class has
    /// no controller, or admission blocks the leader.
    /// - Severity: act
    /// - Fix: Change the port, extend the pool, remove the class, or let the leader update Services.
    /// - Section: Network
    LoadBalancerPending,
    /// The leader has given up a node's maintenance or reboot, or cannot read their record.
    /// - Severity: watch; act for the record
    /// - Fix: Remove the cause in the message, and order it again.
    /// - Section: Nodes
    MaintenanceFailed,
    /// Objects have left the manifests folder or the release, and stay because deleting them may delete data.
    /// - Severity: watch
    /// - Fix: Put the file back, or delete them with `kubectl`. To keep one, remove its annotation `coracle.dev/manifest`.
    /// - Section: Workloads
    ManifestDataKept,
    /// A file in the manifests folder could not be applied.
    /// - Severity: act
    /// - Fix: Run `coracle why manifest/NAME`, and correct the file.
    /// - Section: Workloads
    ManifestNotApplied,
    /// Only the first 100 problems are listed.
    /// - Severity: act or watch
    /// - Fix: Fix those first.
    /// - Section: Cluster
    MoreProblems,
    /// The servers have no leader, usually because most voters are unreachable. Pods keep running, but nothing can be
    /// changed.
    /// - Severity: act
    /// - Fix: Start the other servers and check that UDP 7443 is open. If they are permanently lost, run
    ///   `coracle recover`.
    /// - Section: Cluster
    NoQuorum,
    /// The Node has a condition that no other code covers.
    /// - Severity: watch; act for `NetworkUnavailable`
    /// - Fix: Read `coracle describe node NODE`.
    /// - Section: Nodes
    NodeCondition,
    /// The node is cordoned and accepts no new pods.
    /// - Severity: watch
    /// - Fix: Run `coracle uncordon NODE`.
    /// - Section: Nodes
    NodeCordoned,
    /// The node process crashed or caught a panic in the last hour.
    /// - Severity: watch
    /// - Fix: Report the bug with the node's log.
    /// - Section: Nodes
    NodeCrashed,
    /// The node has damage that it cannot repair, or two boards have the same identity.
    /// - Severity: act
    /// - Fix: For damage, follow the message, or restore a snapshot or backup. On a cloned board, run
    ///   `sudo coracle reset` and add it under another name.
    /// - Section: Disks
    NodeDataProblem,
    /// The board has reached 80 °C.
    /// - Severity: watch
    /// - Fix: Add a heat sink or a fan, or move it out of the sun.
    /// - Section: Nodes
    NodeHot,
    /// The leader drains the node, or it waits for its reboot or to be switched off.
    /// - Severity: watch
    /// - Fix: Wait, or end it with `coracle node maintenance NODE --end` or `coracle node reboot --cancel`.
    /// - Section: Nodes
    NodeInMaintenance,
    /// The node reports that it is not Ready, has never reported, or has been connected for a minute and has no Node.
    /// - Severity: act
    /// - Fix: Read `sudo journalctl -u coracle -n 50` on it.
    /// - Section: Nodes
    NodeNotReady,
    /// The node evicts pods because it is short of memory, disk space or process IDs.
    /// - Severity: act
    /// - Fix: Free that resource, or move pods to other nodes.
    /// - Section: Nodes
    NodePressure,
    /// `coracle node reboot` has told the board to reboot, or it is just back. What stops with it is listed here, for ten minutes each.
    /// - Severity: watch
    /// - Fix: Wait.
    /// - Section: Nodes
    NodeRebooting,
    /// A node does not answer. A new agent counts once it has registered its Node.
    /// - Severity: act; watch in the first hour of a drained node
    /// - Fix: Check its power, network and SD card, and UDP 7443. If it is dead, run `coracle node remove NODE`.
    /// - Section: Nodes
    NodeUnreachable,
    /// A rolling upgrade is restarting the node.
    /// - Severity: watch
    /// - Fix: Wait.
    /// - Section: Nodes
    NodeUpgrading,
    /// Another controller keeps undoing what Coracle writes to an object, or has taken over a Service's load balancer.
    /// - Severity: act; watch if Coracle has given way
    /// - Fix: Make that controller leave the object alone. Beside MetalLB, set `--load-balancer-addresses none`.
    /// - Section: Workloads
    ObjectContested,
    /// Somebody has deleted objects of a manifests folder or a release.
    /// - Severity: act
    /// - Fix: Create them again with `coracle delete manifest NAME`, which reapplies the file, or with
    ///   `coracle release repair`. If they should stay deleted, remove them from the files.
    /// - Section: Workloads
    ObjectMissing,
    /// An object of any other kind does not get what it asks for, such as an autoscaler, an APIService or a custom
    /// resource.
    /// - Severity: act; watch if a custom resource owns it, or if it may only record a past run
    /// - Fix: Run `coracle why KIND/NAME`, and read the log of its controller.
    /// - Section: Workloads
    ObjectNotReady,
    /// An operation has failed after its command or page had gone, or its record cannot be read.
    /// - Severity: watch
    /// - Fix: Remove the cause in the message and order it again, or end the report with `coracle operation cancel ID`.
    /// - Section: Workloads
    OperationFailed,
    /// A node's pods cannot reach the pods of other nodes.
    /// - Severity: act
    /// - Fix: Look for a firewall on those nodes or between them.
    /// - Section: Network
    PodsCannotReachNodes,
    /// A workload's pod was rejected or evicted three times in a row, and is replaced with a delay.
    /// - Severity: act
    /// - Fix: Fix the reason in the message. `coracle rollout restart` ends the delay.
    /// - Section: Workloads
    PodsKeepFailing,
    /// The API rejects a workload's pods, for example because of a quota.
    /// - Severity: act
    /// - Fix: Correct what the message names.
    /// - Section: Workloads
    PodsNotCreated,
    /// A container cannot start or keeps failing, or a pod is not ready and has made no progress for a minute. Pulls,
    /// probes, init containers and preemption get more time.
    /// - Severity: act; watch during a long pull, start or init container
    /// - Fix: Run `coracle why pod/NAME`.
    /// - Section: Workloads
    PodsNotReady,
    /// A workload needs a ConfigMap, Secret, key, claim, account or class that does not exist. Its present pods
    /// may still run.
    /// - Severity: act
    /// - Fix: Create it, or correct the reference.
    /// - Section: Workloads
    ReferenceMissing,
    /// An error or a postponed release has kept the site behind for three intervals, a download or trial has lasted two
    /// days, or no server has followed the channel for a minute.
    /// - Severity: act
    /// - Fix: Remove the cause in the message. The site goes on by itself, or at once with `coracle release retry`.
    /// - Section: Alerts and release channels
    ReleaseBehind,
    /// Leases have held a release back for longer than `--release-hold-alarm`.
    /// - Severity: act
    /// - Fix: Stop the holder and delete its Lease.
    /// - Section: Alerts and release channels
    ReleaseHeld,
    /// A Lease has the label that holds releases, in a namespace that may not hold them.
    /// - Severity: watch
    /// - Fix: Give the namespace the label `coracle.dev/hold-releases`, or delete the Lease.
    /// - Section: Alerts and release channels
    ReleaseHoldIgnored,
    /// The channel is not signed by a trusted key, or the site lacks a value or secret of the release.
    /// - Severity: act
    /// - Fix: Check `--release-key`, and who has changed the channel. Or set the value that the message names.
    /// - Section: Alerts and release channels
    ReleaseRefused,
    /// A release has failed its checks, or was rolled back.
    /// - Severity: act
    /// - Fix: Publish a mended release, or withdraw this one. If the cause was at the site, remove it and run
    ///   `coracle release retry`.
    /// - Section: Alerts and release channels
    ReleaseUndone,
    /// The channel cannot be read, the disk is full or failing, or a Lease is holding a release back.
    /// - Severity: watch
    /// - Fix: Check the link to the channel and the disk, or wait for the Lease's holder. The site retries
    ///   automatically.
    /// - Section: Alerts and release channels
    ReleaseWaits,
    /// A workload lacks pods and makes no progress, although no pod has failed.
    /// - Severity: act
    /// - Fix: Run `coracle why KIND/NAME`, and read its events.
    /// - Section: Workloads
    RolloutStalled,
    /// A route names no Gateway, or one that is missing, refuses it or does not answer.
    /// - Severity: act; watch if a parent of another kind does not answer
    /// - Fix: Correct `parentRefs` or `hostnames`, or the listener's `allowedRoutes`.
    /// - Section: Network
    RouteNotAttached,
    /// A route's backend lacks a grant or has an unknown kind, or its controller drops a rule.
    /// - Severity: act
    /// - Fix: Create a ReferenceGrant in the backend's namespace, or correct the rule.
    /// - Section: Network
    RouteRuleNotServed,
    /// No node answers for an external or load balancer address.
    /// - Severity: act
    /// - Fix: Use a pool on the nodes' LAN, or a node's own address.
    /// - Section: Network
    ServiceAddressUnreachable,
    /// NetworkPolicies block the ingress, all outside clients or everybody.
    /// - Severity: act; watch if the Service is not exposed
    /// - Fix: Add a rule for those clients, with the pod's own port. A rule that admits `kube-system` admits the
    ///   ingress.
    /// - Section: Network
    ServiceBlockedByPolicy,
    /// Ready endpoints accept no connections on the target port.
    /// - Severity: act; watch if the port has never answered and its feature may be off
    /// - Fix: Correct `targetPort` or `protocol`, make the program listen on all addresses, or restart it.
    /// - Section: Network
    ServicePortClosed,
    /// No pod has the Service's named target port.
    /// - Severity: act; watch if another port works or the Service is headless or owned, unless an Ingress uses it
    /// - Fix: Correct `targetPort`, or give a container port that name.
    /// - Section: Network
    ServicePortMissing,
    /// A port has no endpoint, or an ExternalName points to a missing Service.
    /// - Severity: act; watch if another port works or the Service is headless or owned, unless an Ingress uses it
    /// - Fix: Add a selector, or correct the EndpointSlice or `externalName`.
    /// - Section: Network
    ServiceWithoutEndpoints,
    /// A traffic policy is `Local`, and some nodes have no pod.
    /// - Severity: watch
    /// - Fix: Use `Cluster`, or run a pod on each node.
    /// - Section: Network
    ServiceWithoutLocalPods,
    /// The Service's selector matches no pod and no workload.
    /// - Severity: act; watch if headless or owned by another object, unless an Ingress or StatefulSet names it
    /// - Fix: Correct the selector or the pods' labels, or delete the Service.
    /// - Section: Network
    ServiceWithoutPods,
    /// A node skips an object, request or component that has crashed it or cannot be decoded.
    /// - Severity: act
    /// - Fix: Change or delete the object, or stop the client. Report the bug.
    /// - Section: Workloads
    SetAside,
    /// An entry of the ConfigMap `kube-system/coracle-silences` is invalid, and silences nothing.
    /// - Severity: watch
    /// - Fix: Correct it, or run `coracle alerts unsilence --all`.
    /// - Section: Alerts and release channels
    SilenceUnreadable,
    /// A site's clock differs from the hub's by five minutes or more.
    /// - Severity: watch
    /// - Fix: Run an NTP client there. If many sites have it, check the hub's clock.
    /// - Section: The link between site and hub
    SiteClockSkew,
    /// More than one cluster connects with a site's key.
    /// - Severity: act
    /// - Fix: Switch the copy off, or run `coracle site revoke NAME --reenrol` and approve each again.
    /// - Section: The link between site and hub
    SiteCloned,
    /// A site waits for approval.
    /// - Severity: watch
    /// - Fix: Check its fingerprint, and then approve or revoke it.
    /// - Section: The link between site and hub
    SitePending,
    /// A wave takes too long, or the state of the rollouts cannot be read.
    /// - Severity: act
    /// - Fix: Mend the named sites, or run `coracle site rollout skip`.
    /// - Section: The link between site and hub
    SiteRolloutStalled,
    /// A site has gone back from a release, or its application has failed with it.
    /// - Severity: act
    /// - Fix: Publish a mended release, withdraw this one, or run `coracle site rollout resume`.
    /// - Section: The link between site and hub
    SiteRolloutStopped,
    /// A pause holds a release back, which is urgent after a day. Or a site's wave is no number.
    /// - Severity: watch, act
    /// - Fix: Run `coracle site rollout resume`, or correct the label.
    /// - Section: The link between site and hub
    SiteRolloutWaits,
    /// An approved site has had no connection for `--hub-silent-after`.
    /// - Severity: act
    /// - Fix: Check its power and its internet link. If many are silent, check that the hub can be reached.
    /// - Section: The link between site and hub
    SiteSilent,
    /// A site reports an urgent problem, or cannot check itself. The subject is the site's own code.
    /// - Severity: act; watch before its first report
    /// - Fix: Run `coracle site show NAME`.
    /// - Section: The link between site and hub
    SiteUnwell,
    /// The disk is full, out of inodes, read-only or stalled, or the store has failed.
    /// - Severity: act
    /// - Fix: Delete files if it is full. If it is read-only or stalled, check the power supply, reboot and replace the
    ///   SD card. A failed store restarts and repairs itself.
    /// - Section: Disks
    StorageFault,
    /// The processor is slowed down by heat or low voltage.
    /// - Severity: watch
    /// - Fix: Improve the cooling or the power supply.
    /// - Section: Nodes
    Throttled,
    /// The board gets too little power.
    /// - Severity: watch
    /// - Fix: Use the power supply made for the board, and a short cable.
    /// - Section: Nodes
    UnderVoltage,
    /// A check could not run, so the cluster is not reported as healthy.
    /// - Severity: act; watch if you lack permission or a node's check is slow
    /// - Fix: Fix the error in the message and try again.
    /// - Section: Cluster
    Unknown,
    /// A rolling upgrade stopped before the last node.
    /// - Severity: watch
    /// - Fix: Run `sudo coracle upgrade --cluster` to see why, then repeat the upgrade.
    /// - Section: Cluster
    UpgradeStopped,
    /// Some blocks are corrupt on all reachable copies, or a torn copy was recovered.
    /// - Severity: act
    /// - Fix: Bring other copies back, restore a backup, or run `coracle volume accept-damage CLAIM`.
    /// - Section: Volumes
    VolumeDamaged,
    /// A volume has fewer current copies than it should.
    /// - Severity: act; watch while a copy catches up
    /// - Fix: Bring the node back, free space on it, or add a node without taints.
    /// - Section: Volumes
    VolumeDegraded,
    /// No Ready node has a current copy, or the volume's record cannot be read.
    /// - Severity: act
    /// - Fix: Bring such a node back. Otherwise recover an older copy with `coracle volume recover`, or restore a
    ///   backup.
    /// - Section: Volumes
    VolumeUnavailable,
    /// The nodes lack disk space for a new volume.
    /// - Severity: act
    /// - Fix: Free some space, add a node or request less.
    /// - Section: Volumes
    VolumeWaitsForRoom,
    /// A voting server or witness does not answer. The cluster still has a quorum.
    /// - Severity: act
    /// - Fix: Check its power, network and firewall.
    /// - Section: Cluster
    VotersUnreachable,
    /// A server cannot use an admission or conversion webhook.
    /// - Severity: act; watch with `failurePolicy: Ignore`, after only one failed call, or for a kind without objects
    /// - Fix: Repair its server or `caBundle`, or delete its configuration.
    /// - Section: Network
    WebhookFailing,
    /// A CronJob is suspended or never due, a Deployment is paused, or a DaemonSet fits no node.
    /// - Severity: watch
    /// - Fix: Resume it, or correct its schedule or node selector, unless this is intended.
    /// - Section: Workloads
    WorkloadInactive,
}

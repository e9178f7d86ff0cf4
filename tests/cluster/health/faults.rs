//! Ways to break a cluster of three servers and an agent.

use super::AGENT;
use crate::common::run;
use crate::lab::Lab;
use std::process::Command;

pub enum Fault {
    /// The object's kind and `spec`. Its name is `broken`.
    Object(&'static str, &'static str, &'static str),
    /// A rule of a firewall on the agent, and its hook. `PODS` is the agent's pod network.
    Firewall(&'static str, &'static str),
    /// Commands on the agent that cause and end it. `$DATA` is its data directory, `$PID` its process, and `$MANIFESTS` the servers' folder.
    Shell(&'static str, &'static str),
    Kill(fn(leader: usize) -> Vec<usize>),
    /// A follower cannot append to its log, so it starts again and exits.
    RaftEnds,
    Clone,
}

use Fault::{Firewall, Kill, Object, Shell};

const NETWORKING: &str = "networking.k8s.io/v1";

/// The code and the words that `coracle status` must have for a fault.
pub type Case = (&'static str, &'static str, Fault);

#[rustfmt::skip]
pub const OBJECTS: &[Case] = &[
    ("ServiceWithoutPods", "app=wbe matches no pod", Object("v1", "Service", "{selector: {app: wbe}, ports: [{port: 80}]}")),
    ("ServicePortMissing", "htp", Object("v1", "Service", "{selector: {app: web}, ports: [{port: 80, targetPort: htp}]}")),
    ("IngressBackendMissing", "does not exist", Object(NETWORKING, "Ingress", "{defaultBackend: {service: {name: gone, port: {number: 80}}}}")),
    ("IngressBackendMissing", "port 81", Object(NETWORKING, "Ingress", "{defaultBackend: {service: {name: web, port: {number: 81}}}}")),
    ("IngressClassMissing", "nginx", Object(NETWORKING, "Ingress", "{ingressClassName: nginx, defaultBackend: {service: {name: web, port: {number: 80}}}}")),
    ("ClaimNotBound", "cannot share", Object("v1", "PersistentVolumeClaim", "{accessModes: [ReadWriteMany], resources: {requests: {storage: 1Mi}}}")),
    ("ClaimNotBound", "does not exist", Object("v1", "PersistentVolumeClaim", "{storageClassName: fast, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}")),
    ("PodsNotReady", "must not pull its image", Object("v1", "Pod", "{containers: [{name: a, image: absent, imagePullPolicy: Never}]}")),
    ("PodsNotReady", "settings", Object("v1", "Pod", "{containers: [{name: a, image: coracle.local/hello, envFrom: [{configMapRef: {name: settings}}]}]}")),
    ("PodsNotReady", "exit", Object("v1", "Pod", "{containers: [{name: a, image: coracle.local/hello, args: [--wrong]}]}")),
    ("JobFailed", "backoffLimit", Object("batch/v1", "Job", "{backoffLimit: 0, template: {spec: {restartPolicy: Never, containers: [{name: a, image: coracle.local/hello, args: [--wrong]}]}}}")),
    ("PodsNotCreated", "nobody", Object("apps/v1", "Deployment", "{selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {serviceAccountName: nobody, containers: [{name: a, image: a}]}}}")),
    ("HelmChartFailed", "the chart broken", Object("helm.cattle.io/v1", "HelmChart", "{chart: web, jobImage: coracle.local/hello, backOffLimit: 0}")),
    ("ManifestNotApplied", "typo.yaml", Shell("echo 'kind: [' > $MANIFESTS/typo.yaml", "rm $MANIFESTS/typo.yaml")),
];

#[rustfmt::skip]
pub const NETWORKS: &[Case] = &[
    ("PodsCutOff", "each other", Firewall("forward", "drop")),
    ("PodsCutOff", "cannot reach DNS", Firewall("input", "udp dport 10053 drop")),
    ("PodsCutOff", "cannot reach the API", Firewall("input", "ip saddr PODS meta l4proto tcp drop")),
    ("PodsCannotReachNodes", "cannot reach the pods of", Firewall("forward", "ip saddr PODS ip daddr != PODS drop")),
    ("NodeUnreachable", "UDP 7443", Firewall("input", "udp dport 7443 drop; tcp sport 7443 drop")),
    ("NetworksCollide", "10.43.0.0/24", Shell("ip addr add 10.43.0.57/24 dev eth0", "ip addr del 10.43.0.57/24 dev eth0")),
];

#[rustfmt::skip]
pub const HOSTS: &[Case] = &[
    ("StorageFault", "its disk is full", Shell("! cat /dev/zero > $DATA/../filling", "rm $DATA/../filling")),
    ("StorageFault", "inodes", Shell("mkdir $DATA/../many; cd $DATA/../many; ! seq $(stat -fc %c .) | xargs touch 2> /dev/null", "rm -r $DATA/../many")),
    ("StorageFault", "its disk is read-only", Shell("nsenter -t $PID -m mount --bind -o ro $DATA $DATA", "nsenter -t $PID -m umount $DATA")),
    ("StorageFault", "the directory is gone", Shell("mv $DATA $DATA.away", "mv -T $DATA.away $DATA")),
    ("NftCrashes", "signal 11", Shell("touch $DATA/../../crash; nft flush ruleset", "rm $DATA/../../crash")),
    ("DiskRefusesWrites", "no answer", Shell("fsfreeze --freeze $DATA/..", "fsfreeze --unfreeze $DATA/..")),
    ("DiskRefusesWrites", "not permitted", Shell("chattr +i $DATA", "chattr -i $DATA")),
];

#[rustfmt::skip]
pub const NODES: &[Case] = &[
    ("NodeUnreachable", "does not answer", Shell("kill -STOP $PID", "kill -CONT $PID")),
    ("VotersUnreachable", "If one more fails", Fault::RaftEnds),
    ("NodeUnreachable", "does not answer", Kill(|_| vec![AGENT])),
    ("VotersUnreachable", "If one more fails", Kill(|leader| vec![(leader + 1) % 3])),
    ("VotersUnreachable", "If one more fails", Kill(|leader| vec![leader])),
    ("NoQuorum", "2 of 3 voting servers", Kill(|leader| vec![(leader + 1) % 3, (leader + 2) % 3])),
    ("NoQuorum", "2 of 3 voting servers", Kill(|leader| vec![leader, (leader + 1) % 3])),
    ("NodeDataProblem", "Two boards have the identity", Fault::Clone),
];

/// Takes the fault away. A test that fails must not leave a disk or a process frozen.
pub struct Undo(Command);

impl Drop for Undo {
    fn drop(&mut self) {
        let ended = run(&mut self.0);
        assert!(ended.ok || std::thread::panicking(), "{}", ended.stderr);
    }
}

impl Fault {
    /// Nodes that it kills stay down.
    pub fn cause(&self, lab: &mut Lab, manifests: &std::path::Path) -> Option<Undo> {
        let shell = |script: &str| {
            let mut command = lab.command_in(AGENT, "sh");
            command
                .args(["-ec", script])
                .env("DATA", lab.nodes[AGENT].data_dir())
                .env("PID", lab.nodes[AGENT].pid().to_string())
                .env("MANIFESTS", manifests);
            command
        };
        match self {
            Object(version, kind, spec) => {
                lab.nodes[0].apply(&format!(
                    "apiVersion: {version}\nkind: {kind}\nmetadata: {{name: broken}}\nspec: {spec}"
                ));
                // A chart that Helm cannot install cannot be uninstalled either.
                let mut delete = shell(&format!(
                    r#"kubectl delete {kind} broken --now --wait=false; kubectl patch {kind} broken --type=merge -p '{{"metadata": {{"finalizers": null}}}}' || ! kubectl get {kind} broken"#
                ));
                delete.env(
                    "KUBECONFIG",
                    lab.nodes[0].data_dir().join("admin.kubeconfig"),
                );
                return Some(Undo(delete));
            }
            Firewall(hook, rule) => {
                let pods = lab.nodes[0].value(
                    "",
                    &format!("node/{}", lab.nodes[AGENT].name),
                    "{.spec.podCIDR}",
                );
                let chain = format!(
                    "chain wall {{ type filter hook {hook} priority 0; {}; }}",
                    rule.replace("PODS", &pods)
                );
                run(&mut shell(&format!(
                    "nft 'add table inet wall {{ {chain}; }}'"
                )))
                .must();
                return Some(Undo(shell("nft delete table inet wall")));
            }
            Shell(cause, undo) => {
                run(&mut shell(cause)).must();
                return Some(Undo(shell(undo)));
            }
            Fault::RaftEnds => {
                let follower = if lab.await_voters(0, 3) == 1 { 2 } else { 1 };
                let log = lab.nodes[follower].data_dir().join("store/log");
                let undo = Undo(shell(&format!("chattr -R -i {}", log.display())));
                run(&mut shell(&format!("chattr -R +i {}", log.display()))).must();
                lab.nodes[0]
                    .kubectl(&["create", "configmap", "entry"])
                    .must();
                lab.nodes[follower].wait_for_crash();
                return Some(undo);
            }
            Kill(victims) => {
                for victim in victims(lab.await_voters(0, 3)) {
                    lab.nodes[victim].kill_hard();
                }
            }
            Fault::Clone => {
                let copy = lab.add_node();
                let copied = lab.nodes[copy].data_dir();
                run(Command::new("cp")
                    .arg("-a")
                    .args([&lab.nodes[AGENT].data_dir(), &copied]))
                .must();
                coracle_host::mirror::remove(&copied.join("host.json")).unwrap();
                let name = lab.nodes[AGENT].name.clone();
                let own_name = std::mem::replace(&mut lab.nodes[copy].name, name);
                run(&mut lab.nodes[copy].up_command()).must_fail_with("this node is kept out");
                lab.nodes[copy].name = own_name;
            }
        }
        None
    }
}

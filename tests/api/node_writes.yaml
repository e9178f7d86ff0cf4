# The objects of the agent `probe`, which has no kubelet.
{apiVersion: v1, kind: Node, metadata: {name: probe}}
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: probe, namespace: kube-node-lease}}
---
{apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: probe}, spec: {drivers: []}}
---
apiVersion: v1
kind: Pod
metadata: {name: probe}
spec:
  nodeName: probe
  tolerations: [{operator: Exists}]
  containers: [{name: main, image: none}]
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: probe}}
  - {name: key, projected: {sources: [{podCertificate: {signerName: example.com/signer, keyType: ECDSAP256, credentialBundlePath: key}}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: probe
  annotations: {volume.kubernetes.io/selected-node: probe, volume.kubernetes.io/storage-provisioner: coracle.dev/local-path}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: probe
  annotations:
    coracle.dev/replication: >-
      {"version": 1, "epoch": 1, "primary": "probe", "isMounted": false, "bytes": 16777216, "formattedBytes": 16777216, "wantedCopies": 1,
      "copies": {"probe": "current"}, "hasLostData": false, "scrubRequests": 0, "isDeleted": false}
spec: {capacity: {storage: 16Mi}, accessModes: [ReadWriteOnce], csi: {driver: replicated.coracle.dev, volumeHandle: probe}}
---
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: probe}
eventTime: "2026-01-01T00:00:00.000000Z"
action: Start
reason: Started
type: Normal
reportingController: kubelet
reportingInstance: probe
---
# No role takes a node beyond the table.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: probe}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: Group, name: "system:nodes"}]

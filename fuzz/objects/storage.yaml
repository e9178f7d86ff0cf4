apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: demo}
data: {level: debug, A: "$(B)"}
binaryData: {logo: /w==}
---
apiVersion: v1
kind: Secret
metadata: {name: password, namespace: demo}
data: {password: YQ==}
---
apiVersion: v1
kind: Secret
metadata: {name: registry, namespace: demo}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths": {}}'}
---
apiVersion: v1
kind: Secret
metadata: {name: token, namespace: demo, annotations: {kubernetes.io/service-account.name: default}}
type: kubernetes.io/service-account-token
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fast}
provisioner: disk.example.com
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
parameters: {type: ssd}
allowedTopologies: [{matchLabelExpressions: [{key: topology.kubernetes.io/zone, values: [a]}]}]
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: disk.example.com}
spec: {attachRequired: true, storageCapacity: true, volumeLifecycleModes: [Persistent, Ephemeral], tokenRequests: [{audience: disk, expirationSeconds: 600}]}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: board}
spec: {drivers: [{name: disk.example.com, nodeID: board, topologyKeys: [topology.kubernetes.io/zone], allocatable: {count: 4}}]}
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata: {name: zone-a, namespace: demo}
storageClassName: fast
capacity: 10Gi
maximumVolumeSize: 5Gi
nodeTopology: {matchLabels: {topology.kubernetes.io/zone: a}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: fast
  claimRef: {namespace: demo, name: data}
  csi: {driver: disk.example.com, volumeHandle: disk-1, fsType: ext4, volumeAttributes: {a: b}}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: topology.kubernetes.io/zone, operator: In, values: [a]}]}]}}
status: {phase: Bound}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: share, labels: {kind: share}}
spec:
  capacity: {storage: 5Gi}
  accessModes: [ReadWriteMany]
  storageClassName: fast
  mountOptions: ["nfsvers=4.1,hard"]
  nfs: {server: files.invalid, path: /share}
status: {phase: Available}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: demo, annotations: {pv.kubernetes.io/bind-completed: "yes"}}
spec: {accessModes: [ReadWriteOnce], storageClassName: fast, volumeName: disk, resources: {requests: {storage: 1Gi}}}
status: {phase: Bound, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: unbound, namespace: demo}
spec: {accessModes: [ReadWriteMany], storageClassName: fast, resources: {requests: {storage: 2Gi}}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: disk-on-board}
spec: {attacher: disk.example.com, nodeName: board, source: {persistentVolumeName: disk}}
status: {attached: true}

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
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata: {name: quick}
driverName: disk.example.com
parameters: {iops: "500"}
---
apiVersion: storagemigration.k8s.io/v1
kind: StorageVersionMigration
metadata: {name: maps}
spec: {resource: {group: "", resource: configmaps}}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: camera}
spec:
  selectors: [{cel: {expression: "device.driver == 'cameras.example.com'"}}]
  config: [{opaque: {driver: cameras.example.com, parameters: {rate: 30}}}]
---
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata: {name: dusty}
spec: {deviceSelector: {device: back}, taint: {key: dust, effect: NoExecute}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: cameras}
spec:
  driver: cameras.example.com
  allNodes: true
  pool: {name: all, generation: 1, resourceSliceCount: 1}
  devices:
  - {name: front, attributes: {bus: {int: 1}, firmware: {version: 1.2.0}}, capacity: {memory: {value: 1Gi}}}
  - {name: back, attributes: {bus: {int: 1}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: camera, namespace: demo}
spec:
  devices:
    requests: [{name: one, exactly: {deviceClassName: camera, count: 1}}]
    constraints: [{matchAttribute: cameras.example.com/bus}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: camera, namespace: demo}
spec: {spec: {devices: {requests: [{name: one, firstAvailable: [{name: any, deviceClassName: camera}]}]}}}
---
apiVersion: certificates.k8s.io/v1
kind: PodCertificateRequest
metadata: {name: web, namespace: demo}
spec:
  signerName: example.com/pods
  podName: web
  podUID: a
  serviceAccountName: default
  serviceAccountUID: b
  nodeName: one
  nodeUID: c
  stubPKCS10Request: MH8wMwIBADAAMCowBQYDK2VwAyEADDwQujjAFrNYkPtsvEDE3z+ORApkf/ANKj7zwrFRQ9SgADAFBgMrZXADQQDpnTMLaIQS+Kg6uE1ZOht6mVjHlGZmWAS3A8fpwt2vMLvbbDTQRGdn1pPtd0yS7z/7GWwm06jsj6AcM2MkJgwK

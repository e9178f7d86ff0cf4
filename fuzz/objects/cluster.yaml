# Namespaces, nodes, access rules and admission. Webhooks match no kind that exists.
apiVersion: v1
kind: Namespace
metadata: {name: demo, labels: {team: a, pod-security.kubernetes.io/warn: restricted}}
---
apiVersion: v1
kind: Namespace
metadata: {name: limited, labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: v1.30}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: builder, namespace: demo}
imagePullSecrets: [{name: registry}]
---
apiVersion: v1
kind: Node
metadata:
  name: board
  labels: {kubernetes.io/hostname: board, kubernetes.io/os: linux, topology.kubernetes.io/zone: a, cores: "4"}
spec: {podCIDR: 10.42.0.0/24, podCIDRs: [10.42.0.0/24]}
status:
  capacity: {cpu: "4", memory: 1Gi, pods: "110", ephemeral-storage: 16Gi, hugepages-2Mi: 64Mi, example.com/serial: "2"}
  allocatable: {cpu: "4", memory: 900Mi, pods: "110", ephemeral-storage: 16Gi, hugepages-2Mi: 64Mi, example.com/serial: "2"}
  addresses: [{type: InternalIP, address: 192.0.2.10}]
  conditions: [{type: Ready, status: "True", lastHeartbeatTime: "2025-01-01T00:00:00Z", lastTransitionTime: "2025-01-01T00:00:00Z"}]
  images: [{names: ["docker.io/library/web:1"], sizeBytes: 50000000}]
---
apiVersion: v1
kind: Node
metadata:
  name: lost
  labels: {kubernetes.io/hostname: lost, kubernetes.io/os: linux, topology.kubernetes.io/zone: b}
spec:
  taints: [{key: site, value: far, effect: NoExecute, timeAdded: "2025-01-01T00:00:00Z"}]
status:
  capacity: {cpu: "1", memory: 512Mi, pods: "10"}
  allocatable: {cpu: "1", memory: 512Mi, pods: "10"}
  conditions: [{type: Ready, status: Unknown, lastTransitionTime: "2025-01-01T00:00:00Z"}]
---
apiVersion: v1
kind: LimitRange
metadata: {name: defaults, namespace: limited}
spec:
  limits:
    - {type: Container, min: {cpu: 1m}, default: {cpu: 500m, memory: 64Mi}, defaultRequest: {cpu: 100m}, maxLimitRequestRatio: {cpu: "10"}}
    - {type: Pod, max: {memory: 1Gi}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: quota, namespace: limited}
spec:
  hard: {pods: "10", requests.cpu: "2", limits.memory: 1Gi}
  scopeSelector: {matchExpressions: [{scopeName: NotTerminating, operator: Exists}]}
status:
  hard: {pods: "10", requests.cpu: "2", limits.memory: 1Gi}
  used: {pods: "0", requests.cpu: "0", limits.memory: "0"}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: urgent}
value: 1000
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: sandboxed}
handler: runsc
overhead: {podFixed: {cpu: 10m, memory: 8Mi}}
scheduling: {nodeSelector: {kubernetes.io/os: linux}, tolerations: [{key: site, operator: Exists}]}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: leader, namespace: demo}
spec: {holderIdentity: a, leaseDurationSeconds: 15, renewTime: "2025-01-01T00:00:00.000000Z", leaseTransitions: 1}
---
apiVersion: v1
kind: Event
metadata: {name: started, namespace: demo}
involvedObject: {apiVersion: v1, kind: Pod, namespace: demo, name: running}
reason: Started
message: Started container
type: Normal
count: 2
firstTimestamp: "2025-01-01T00:00:00Z"
lastTimestamp: "2025-01-01T00:01:00Z"
---
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: pulled, namespace: demo}
regarding: {apiVersion: v1, kind: Pod, namespace: demo, name: running}
eventTime: "2025-01-01T00:00:00.000000Z"
series: {count: 2, lastObservedTime: "2025-01-01T00:01:00.000000Z"}
reportingController: example.com/puller
reportingInstance: a
action: Pull
reason: Pulled
type: Normal
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: reader, labels: {aggregate: "true"}}
rules:
  - {apiGroups: [""], resources: [pods, pods/log], verbs: [get, list]}
  - {nonResourceURLs: [/metrics, /healthz/*], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: aggregated}
aggregationRule: {clusterRoleSelectors: [{matchLabels: {aggregate: "true"}}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: readers}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reader}
subjects: [{kind: Group, name: readers}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: editor, namespace: demo}
rules: [{apiGroups: [apps], resources: ["*"], resourceNames: [web], verbs: ["*"]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: editors, namespace: demo}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: editor}
subjects: [{kind: ServiceAccount, name: default, namespace: demo}, {kind: User, name: ada}]
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: batch}
spec:
  type: Limited
  limited:
    nominalConcurrencyShares: 10
    lendablePercent: 50
    limitResponse: {type: Queue, queuing: {queues: 16, handSize: 4, queueLengthLimit: 50}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: batch}
spec:
  priorityLevelConfiguration: {name: batch}
  matchingPrecedence: 900
  distinguisherMethod: {type: ByUser}
  rules:
    - subjects: [{kind: User, user: {name: ada}}]
      resourceRules: [{verbs: [list], apiGroups: ["*"], resources: ["*"], namespaces: [demo]}]
      nonResourceRules: [{verbs: [get], nonResourceURLs: [/healthz/*]}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.example.com}
spec: {group: example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 10}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: checks}
webhooks:
  - name: check.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    timeoutSeconds: 5
    clientConfig: {service: {namespace: demo, name: hooks, path: /check, port: 443}}
    rules: [{apiGroups: [none.example.com], apiVersions: [v1], operations: [CREATE], resources: [things/*]}]
    matchConditions: [{name: users, expression: "!request.userInfo.username.startsWith('system:')"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: changes}
webhooks:
  - name: change.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {url: "https://hooks.invalid:8443/change"}
    namespaceSelector: {matchLabels: {team: a}}
    rules: [{apiGroups: [none.example.com], apiVersions: [v1], operations: ["*"], resources: [things]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: replicas}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [replicasets]}]}
  variables: [{name: count, expression: object.spec.replicas}]
  validations:
    - {expression: "variables.count * 2 <= 10 && object.metadata.name.matches('^[a-z]+')", messageExpression: "'%d is too many'.format([variables.count])"}
  auditAnnotations: [{key: count, valueExpression: string(variables.count)}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: replicas}
spec: {policyName: replicas, validationActions: [Warn], matchResources: {namespaceSelector: {matchLabels: {team: a}}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: label}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [podtemplates]}]}
  reinvocationPolicy: Never
  mutations:
    - {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{metadata: Object.metadata{labels: {'seen': 'true'}}}"}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: label}
spec: {policyName: label}
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: {name: patch}
spec:
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints: {resourceRules: [{apiGroups: [none.example.com], apiVersions: [v1], operations: [CREATE], resources: [things]}]}
  reinvocationPolicy: IfNeeded
  mutations:
    - {patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/spec/' + jsonpatch.escapeKey('a/b'), value: 1}]"}}
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata: {name: patch}
spec: {policyName: patch, paramRef: {name: settings, namespace: demo, parameterNotFoundAction: Allow}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gauges.example.org}
spec:
  group: example.org
  scope: Cluster
  names: {plural: gauges, kind: Gauge}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, properties: {limit: {type: integer, maximum: 10}}}}
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: ada}
spec:
  signerName: kubernetes.io/kube-apiserver-client
  usages: [client auth]
  expirationSeconds: 3600
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTk1FRUNBUUF3RGpFTU1Bb0dBMVVFQXd3RFlXUmhNQ293QlFZREsyVndBeUVBUzhKeE0wWjUzTGdmREUzagp3UENwRU1sM0dYRE81ai91c0VEYmw0S3Z4MmlnQURBRkJnTXJaWEFEUVFEVmVBTEdIYS9aNGJPLzNsZjJwME1XClc4Wm80Z2cva2ZhU2x4MlJ3OWdMRG1lZjZOd2pFSWN2N3NEZCtpeTdQM1ZKdG96QjEyUmdlWUxuSXp5dXVjOFAKLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
---
apiVersion: certificates.k8s.io/v1
kind: ClusterTrustBundle
metadata: {name: roots}
spec:
  trustBundle: |
    -----BEGIN CERTIFICATE-----
    MIIBODCB66ADAgECAhR1Q6Nt9rYM+GuQ+AccGy/DzIigTjAFBgMrZXAwEjEQMA4G
    A1UEAwwHZXhhbXBsZTAeFw0yNjEyMjYxNjUwNTZaFw0zNjEyMjMxNjUwNTZaMBIx
    EDAOBgNVBAMMB2V4YW1wbGUwKjAFBgMrZXADIQDGuqSNR1POz1Ro8jJbuGrMCmu7
    hXHC5WWf4eWQR47tz6NTMFEwHQYDVR0OBBYEFN2EEYAvfYzAJOU6YfcJ8MkL5ZQq
    MB8GA1UdIwQYMBaAFN2EEYAvfYzAJOU6YfcJ8MkL5ZQqMA8GA1UdEwEB/wQFMAMB
    Af8wBQYDK2VwA0EAeUkS/EEOfz4uVNDSEOO3PvZlVm8wCu/zwaM0pTj154M4yCBS
    hann7L8O9pKvq65pAEnwCkZ2VeKGhqA/fynADw==
    -----END CERTIFICATE-----

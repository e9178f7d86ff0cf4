apiVersion: v1
kind: Pod
metadata: {name: running, namespace: demo, labels: {app: running}, annotations: {controller.kubernetes.io/pod-deletion-cost: "5"}}
spec:
  nodeName: board
  automountServiceAccountToken: false
  activeDeadlineSeconds: 100000
  terminationGracePeriodSeconds: 30
  os: {name: linux}
  readinessGates: [{conditionType: example.com/gate}]
  initContainers:
    - {name: prepare, image: prepare, args: [once]}
    - {name: proxy, image: proxy, args: [serve], restartPolicy: Always, resources: {requests: {cpu: 10m}}}
  containers:
    - name: web
      image: "registry.example.com:5000/team/web:1"
      command: [serve, "$(LEVEL)"]
      restartPolicy: Never
      restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
      ports: [{name: http, containerPort: 8080, hostPort: 80}]
      resources: {requests: {cpu: "2", memory: 16Mi}, limits: {cpu: "3", memory: 32Mi, ephemeral-storage: 1Gi}}
      resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
      startupProbe: {tcpSocket: {port: http}, failureThreshold: 30, initialDelaySeconds: 1}
      readinessProbe: {httpGet: {path: /ready, port: 8080, httpHeaders: [{name: Host, value: a}]}}
      livenessProbe: {grpc: {port: 9000}, terminationGracePeriodSeconds: 5}
      lifecycle: {preStop: {sleep: {seconds: 2}}, stopSignal: SIGUSR1}
  ephemeralContainers: [{name: debug, image: debug, args: [sh], targetContainerName: web}]
status:
  phase: Running
  podIP: 10.42.0.9
  startTime: "2025-01-01T00:00:00Z"
  conditions: [{type: Ready, status: "True", lastTransitionTime: "2025-01-01T00:00:00Z"}]
  containerStatuses:
    - name: web
      image: web
      imageID: web
      ready: true
      restartCount: 1
      allocatedResources: {cpu: "1", memory: 16Mi}
      state: {running: {startedAt: "2025-01-01T00:01:00Z"}}
      lastState: {terminated: {exitCode: 42, startedAt: "2025-01-01T00:00:00Z", finishedAt: "2025-01-01T00:00:30Z"}}
---
apiVersion: v1
kind: Pod
metadata: {name: volumes, namespace: demo, labels: {app: volumes}}
spec:
  securityContext: {fsGroup: 2000}
  containers:
    - name: app
      image: app
      args: ["$(A)$$(B)"]
      resources: {limits: {memory: 32Mi, hugepages-2Mi: 2Mi}}
      envFrom: [{prefix: APP_, configMapRef: {name: settings}}, {secretRef: {name: password}}]
      env:
        - {name: A, value: "a$(APP_level)"}
        - {name: B, value: "$(A)$(A)"}
        - {name: LABEL, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}
        - {name: MEMORY, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}
        - {name: PASSWORD, valueFrom: {secretKeyRef: {name: password, key: password}}}
      volumeMounts:
        - {name: settings, mountPath: /etc/app, readOnly: true}
        - {name: scratch, mountPath: /tmp, subPathExpr: "$(LABEL)/a"}
  volumes:
    - {name: settings, configMap: {name: settings, defaultMode: 420, items: [{key: level, path: a/level, mode: 256}]}}
    - {name: password, secret: {secretName: password}}
    - {name: scratch, emptyDir: {medium: Memory, sizeLimit: 8Mi}}
    - {name: pages, emptyDir: {medium: HugePages-2Mi}}
    - {name: host, hostPath: {path: /var/log, type: Directory}}
    - {name: data, persistentVolumeClaim: {claimName: data}}
    - {name: unbound, persistentVolumeClaim: {claimName: unbound}}
    - {name: share, nfs: {server: files.invalid, path: /share}}
    - {name: inline, csi: {driver: disk.example.com, volumeAttributes: {size: 1Gi}}}
    - {name: model, image: {reference: "model:1"}}
    - name: all
      projected:
        sources:
          - serviceAccountToken: {path: token, audience: a, expirationSeconds: 3600}
          - clusterTrustBundle: {path: roots, name: roots}
          - downwardAPI:
              items:
                - {path: labels, fieldRef: {fieldPath: metadata.labels}}
                - {path: cpu, resourceFieldRef: {containerName: app, resource: limits.cpu, divisor: 1m}}
---
apiVersion: v1
kind: Pod
metadata: {name: choosy, namespace: demo, labels: {app: choosy}}
spec:
  automountServiceAccountToken: false
  tolerations: [{key: site, operator: Exists, effect: NoExecute, tolerationSeconds: 60}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: cores, operator: Gt, values: ["2"]}]
          - matchFields: [{key: metadata.name, operator: In, values: [lost]}]
      preferredDuringSchedulingIgnoredDuringExecution:
        - {weight: 50, preference: {matchExpressions: [{key: topology.kubernetes.io/zone, operator: In, values: [a]}]}}
    podAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - {weight: 10, podAffinityTerm: {topologyKey: topology.kubernetes.io/zone, labelSelector: {matchLabels: {app: web}}}}
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: choosy}}, namespaceSelector: {}}
  topologySpreadConstraints:
    - {maxSkew: 3, minDomains: 2, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}}
    - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: web}}}
  containers: [{name: app, image: "web:1", args: [serve], resources: {requests: {cpu: 100m, memory: 16Mi}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: urgent, namespace: demo}
spec:
  automountServiceAccountToken: false
  priorityClassName: urgent
  runtimeClassName: sandboxed
  resources: {requests: {cpu: "3"}, limits: {cpu: "4", memory: 64Mi}}
  containers: [{name: app, image: app, args: [serve], resources: {limits: {example.com/serial: "1"}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: stranded, namespace: demo}
spec:
  nodeName: lost
  automountServiceAccountToken: false
  tolerations: [{key: site, operator: Exists, effect: NoExecute, tolerationSeconds: 60}]
  hostname: a
  subdomain: manual
  setHostnameAsFQDN: true
  hostAliases: [{ip: 192.0.2.7, hostnames: [printer]}]
  dnsConfig: {nameservers: [192.0.2.53], searches: [example.com], options: [{name: ndots, value: "2"}]}
  securityContext:
    runAsUser: 1000
    supplementalGroups: [20]
    sysctls: [{name: net.ipv4.ip_local_port_range, value: "1024 65535"}]
    seccompProfile: {type: Localhost, localhostProfile: a/b.json}
  containers:
    - name: app
      image: "app@sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
      args: [serve]
      lifecycle: {postStart: {exec: {command: [warm]}}}
      securityContext: {runAsGroup: 3000, runAsNonRoot: true, capabilities: {add: [NET_BIND_SERVICE], drop: [ALL]}}
  volumes: [{name: own, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: small, namespace: limited}
spec:
  automountServiceAccountToken: false
  schedulingGates: [{name: example.com/wait}]
  containers: [{name: app, image: app, args: [serve]}]

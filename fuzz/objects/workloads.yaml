apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: demo}
spec:
  replicas: 2
  minReadySeconds: 5
  strategy: {rollingUpdate: {maxSurge: 25%, maxUnavailable: 1}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - {name: web, image: "web:1", args: [serve], ports: [{name: http, containerPort: 8080}], resources: {requests: {cpu: 100m, memory: 16Mi}}}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: idle, namespace: demo, annotations: {deployment.kubernetes.io/revision: "1", deployment.kubernetes.io/max-replicas: "3"}}
spec:
  replicas: 0
  selector: {matchExpressions: [{key: app, operator: In, values: [idle]}]}
  template: {metadata: {labels: {app: idle}}, spec: {containers: [{name: idle, image: idle}]}}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: old, namespace: demo}
spec:
  replicas: 1
  minReadySeconds: 5
  template: {metadata: {labels: {app: old}}, spec: {containers: [{name: old, image: old}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: demo}
spec:
  replicas: 2
  minReadySeconds: 5
  serviceName: manual
  ordinals: {start: 1}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0, maxUnavailable: 1}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}
  selector: {matchLabels: {app: db}}
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: db}]}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: cache, namespace: demo}
spec:
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: cache}}
  template: {metadata: {labels: {app: cache}}, spec: {containers: [{name: cache, image: cache}]}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs, namespace: demo}
spec:
  minReadySeconds: 5
  updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  selector: {matchLabels: {app: logs}}
  template: {metadata: {labels: {app: logs}}, spec: {containers: [{name: logs, image: logs}]}}
---
apiVersion: apps/v1
kind: ControllerRevision
metadata: {name: db-earlier, namespace: demo, labels: {app: db}}
revision: 1
data: {spec: {template: {$patch: replace, metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: "db:0"}]}}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: shards, namespace: demo}
spec:
  completionMode: Indexed
  completions: 5
  parallelism: 1
  backoffLimitPerIndex: 1
  maxFailedIndexes: 2
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 60
  successPolicy: {rules: [{succeededIndexes: "0,2-3", succeededCount: 2}]}
  podFailurePolicy: {rules: [{action: FailIndex, onExitCodes: {operator: In, values: [42]}}]}
  manualSelector: true
  selector: {matchLabels: {app: shards}}
  template: {metadata: {labels: {app: shards}}, spec: {restartPolicy: Never, containers: [{name: work, image: work}]}}
status: {completedIndexes: "0", succeeded: 1}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once, namespace: demo}
spec:
  backoffLimit: 3
  manualSelector: true
  selector: {matchLabels: {app: once}}
  template: {metadata: {labels: {app: once}}, spec: {restartPolicy: OnFailure, containers: [{name: work, image: work}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: done, namespace: demo}
spec:
  ttlSecondsAfterFinished: 60
  template: {spec: {restartPolicy: Never, containers: [{name: work, image: work}]}}
status:
  startTime: "2025-01-01T00:00:00Z"
  completionTime: "2025-01-01T00:01:00Z"
  succeeded: 1
  conditions:
    - {type: SuccessCriteriaMet, status: "True", lastTransitionTime: "2025-01-01T00:01:00Z"}
    - {type: Complete, status: "True", lastTransitionTime: "2025-01-01T00:01:00Z"}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report, namespace: demo}
spec:
  schedule: "*/5 1-23/2 1,15 JAN-dec ?"
  timeZone: Europe/Berlin
  startingDeadlineSeconds: 300
  concurrencyPolicy: Replace
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: work, image: work}]}}}}
status: {lastScheduleTime: "2025-01-01T00:00:00Z"}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: tick, namespace: demo}
spec:
  schedule: "@every 1h30m"
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: work, image: work}]}}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web, namespace: demo}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 1
  maxReplicas: 10
  metrics:
    - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
    - {type: ContainerResource, containerResource: {name: memory, container: web, target: {type: AverageValue, averageValue: 32Mi}}}
    - {type: External, external: {metric: {name: queue}, target: {type: Value, value: "10"}}}
  behavior:
    scaleUp: {stabilizationWindowSeconds: 0, tolerance: 50m, policies: [{type: Percent, value: 100, periodSeconds: 15}]}
    scaleDown: {policies: [{type: Pods, value: 1, periodSeconds: 60}]}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: db, namespace: demo}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: db}, maxReplicas: 3, targetCPUUtilizationPercentage: 80}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: demo}
spec: {maxUnavailable: 50%, selector: {matchLabels: {app: web}}}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: template, namespace: demo}
template: {spec: {containers: [{name: a, image: a}]}}

# Small pods and what `kubectl get pods` says of them. Each row names where upstream promises it:
# `docs/` is kubernetes.io/docs/, `e2e/` is test/e2e/common/node/ and `e2e_node/` is test/e2e_node/ in kubernetes/kubernetes.
#
# A container without an image gets the busybox of these tests, a pod without a grace period one second.
# `sh` is short for a container `main` that runs this script. `status` may name several words where upstream alternates.
# `restarts` is a number or a least number (`1+`); `codes` are exit codes of the newest ended run, by container.

# Exit codes and restart policies
- name: exit-0-never
  source: docs/concepts/workloads/pods/pod-lifecycle/#pod-phase
  policy: Never
  sh: exit 0
  expect: {status: Completed, ready: 0/1, restarts: "0", phase: Succeeded, codes: {main: 0}}
- name: exit-1-never
  source: e2e/runtime.go, "should run with the expected status", terminate-cmd-rpn
  policy: Never
  sh: exit 1
  expect: {status: Error, ready: 0/1, restarts: "0", phase: Failed, codes: {main: 1}}
- name: exit-255-never
  source: docs/tasks/debug/debug-application/determine-reason-pod-failure/
  policy: Never
  sh: exit 255
  expect: {status: Error, ready: 0/1, restarts: "0", phase: Failed, codes: {main: 255}}
- name: exit-0-onfailure
  source: docs/concepts/workloads/pods/pod-lifecycle/#restart-policy
  policy: OnFailure
  sh: exit 0
  expect: {status: Completed, ready: 0/1, restarts: "0", phase: Succeeded, codes: {main: 0}}
- name: exit-1-onfailure
  source: docs/concepts/workloads/pods/pod-lifecycle/#restart-policy
  policy: OnFailure
  sh: exit 1
  expect: {status: CrashLoopBackOff, ready: 0/1, restarts: 1+, phase: Running, codes: {main: 1}}
- name: exit-0-always
  source: docs/concepts/workloads/pods/pod-lifecycle/#restart-policy
  policy: Always
  sh: exit 0
  expect: {status: CrashLoopBackOff, ready: 0/1, restarts: 1+, phase: Running, codes: {main: 0}}
- name: exit-1-always
  source: docs/concepts/workloads/pods/pod-lifecycle/#restart-policy
  policy: Always
  sh: exit 1
  expect: {status: CrashLoopBackOff, ready: 0/1, restarts: 1+, phase: Running, codes: {main: 1}}
- name: third-run-stays
  source: e2e/runtime.go, "should run with the expected status", terminate-cmd-rpa
  policy: Always
  spec:
    volumes: [{name: count, emptyDir: {medium: Memory}}]
    containers:
    - name: main
      command: [sh, -c, "echo x >> /c/f; n=$(wc -l < /c/f); test $n -eq 1 && exit 1; test $n -eq 2 && exit 0; sleep 3600"]
      volumeMounts: [{name: count, mountPath: /c}]
  expect: {status: Running, ready: 1/1, restarts: "2", phase: Running, codes: {main: 0}}
- name: second-run-succeeds
  source: e2e/runtime.go, "should run with the expected status", terminate-cmd-rpof
  policy: OnFailure
  spec:
    volumes: [{name: count, emptyDir: {}}]
    containers:
    - name: main
      command: [sh, -c, "echo x >> /c/f; n=$(wc -l < /c/f); test $n -eq 1 && exit 1; exit 0"]
      volumeMounts: [{name: count, mountPath: /c}]
  expect: {status: Completed, ready: 0/1, restarts: "1", phase: Succeeded, codes: {main: 0}}
- name: runs
  source: docs/concepts/workloads/pods/pod-lifecycle/#container-state-running
  sh: sleep 3600
  expect: {status: Running, ready: 1/1, restarts: "0", phase: Running}
- name: no-such-command
  source: containerd internal/cri/server/container_start.go (exit code 128, reason StartError)
  policy: Never
  spec: {containers: [{name: main, command: [/no/such/command]}]}
  expect: {status: StartError, ready: 0/1, restarts: "0", phase: Failed, codes: {main: 128}}
- name: over-its-memory
  source: docs/tasks/configure-pod-container/assign-memory-resource/#exceed-a-container-s-memory-limit; e2e_node/oomkiller_linux_test.go
  policy: Never
  spec:
    containers:
    - name: main
      command: [sh, -c, "exec tail -c 200000000 /dev/zero"]
      resources: {limits: {memory: 16Mi}}
  expect: {status: OOMKilled, ready: 0/1, restarts: "0", phase: Failed, codes: {main: 137}}

# Several containers
- name: one-of-two-done
  source: pkg/printers/internalversion/printers.go printPod (NotReady while one container still runs)
  policy: Never
  spec:
    containers:
    - {name: done, command: [sh, -c, exit 0]}
    - {name: runs, command: [sleep, "3600"]}
  expect: {status: NotReady, ready: 1/2, restarts: "0", phase: Running, codes: {done: 0}}
- name: one-of-two-failed
  source: docs/concepts/workloads/pods/pod-lifecycle/#pod-phase
  policy: Never
  spec:
    containers:
    - {name: fails, command: [sh, -c, exit 3]}
    - {name: runs, command: [sleep, "3600"]}
  expect: {status: Error, ready: 1/2, restarts: "0", phase: Running, codes: {fails: 3}}
- name: both-done
  source: docs/concepts/workloads/pods/pod-lifecycle/#pod-phase
  policy: Never
  spec:
    containers:
    - {name: first, command: [sh, -c, exit 0]}
    - {name: second, command: [sh, -c, exit 0]}
  expect: {status: Completed, ready: 0/2, restarts: "0", phase: Succeeded, codes: {first: 0, second: 0}}
- name: first-failed-second-done
  source: docs/concepts/workloads/pods/pod-lifecycle/#pod-phase
  policy: Never
  spec:
    containers:
    - {name: first, command: [sh, -c, exit 7]}
    - {name: second, command: [sh, -c, exit 0]}
  expect: {status: Error, ready: 0/2, restarts: "0", phase: Failed, codes: {first: 7, second: 0}}

# Init containers
- name: init-then-run
  source: e2e/init_container.go, "should invoke init containers on a RestartAlways pod"
  spec:
    initContainers: [{name: init1, command: [sh, -c, exit 0]}, {name: init2, command: [sh, -c, exit 0]}]
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: Running, ready: 1/1, restarts: "0", phase: Running, codes: {init1: 0, init2: 0}}
- name: init-then-done
  source: e2e/init_container.go, "should invoke init containers on a RestartNever pod"
  policy: Never
  spec:
    initContainers: [{name: init1, command: [sh, -c, exit 0]}]
    containers: [{name: main, command: [sh, -c, exit 0]}]
  expect: {status: Completed, ready: 0/1, restarts: "0", phase: Succeeded, codes: {init1: 0, main: 0}}
- name: init-fails-never
  source: e2e/init_container.go, "should not start app containers and fail the pod if init containers fail on a RestartNever pod"
  policy: Never
  spec:
    initContainers: [{name: init1, command: [sh, -c, exit 0]}, {name: init2, command: [sh, -c, exit 4]}]
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: "Init:Error", ready: 0/1, restarts: "0", phase: Failed, codes: {init1: 0, init2: 4}}
- name: init-fails-always
  source: e2e/init_container.go, "should not start app containers if init containers fail on a RestartAlways pod"
  policy: Always
  spec:
    initContainers: [{name: init1, command: [sh, -c, exit 1]}]
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: "Init:CrashLoopBackOff", ready: 0/1, restarts: 1+, phase: Pending, codes: {init1: 1}}
- name: init-waits
  source: docs/tasks/debug/debug-application/debug-init-containers/#understanding-pod-status
  spec:
    initContainers: [{name: init1, command: [sleep, "3600"]}]
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: "Init:0/1", ready: 0/1, restarts: "0", phase: Pending}
- name: second-init-waits
  source: docs/tasks/debug/debug-application/debug-init-containers/#understanding-pod-status
  spec:
    initContainers: [{name: init1, command: [sh, -c, exit 0]}, {name: init2, command: [sleep, "3600"]}]
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: "Init:1/2", ready: 0/1, restarts: "0", phase: Pending, codes: {init1: 0}}
- name: init-without-image
  source: docs/concepts/containers/images/#image-pull-policy; pkg/kubelet/images/types.go
  spec:
    initContainers: [{name: init1, image: "test.local/absent:1", imagePullPolicy: Never}]
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: "Init:ErrImageNeverPull", ready: 0/1, restarts: "0", phase: Pending}

# Sidecars
- name: sidecar-beside-main
  source: docs/concepts/workloads/pods/sidecar-containers/; e2e_node/container_lifecycle_test.go
  spec:
    initContainers: [{name: sidecar, restartPolicy: Always, command: [sleep, "3600"]}]
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: Running, ready: 2/2, restarts: "0", phase: Running}
- name: sidecar-ends-with-main
  source: docs/concepts/workloads/pods/sidecar-containers/#jobs-with-sidecar-containers
  policy: Never
  spec:
    initContainers: [{name: sidecar, restartPolicy: Always, command: [sh, -c, "trap 'exit 0' TERM; sleep 3600 & wait"]}]
    containers: [{name: main, command: [sh, -c, "sleep 1; exit 0"]}]
  expect: {status: Completed, ready: 0/2, restarts: "0", phase: Succeeded, codes: {main: 0, sidecar: 0}}
- name: sidecar-before-init
  source: e2e_node/container_lifecycle_test.go, "should start the containers in order"
  policy: Never
  spec:
    initContainers:
    - {name: sidecar, restartPolicy: Always, command: [sh, -c, "trap 'exit 0' TERM; sleep 3600 & wait"]}
    - {name: init1, command: [sh, -c, exit 0]}
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: Running, ready: 2/2, restarts: "0", phase: Running, codes: {init1: 0}}
- name: sidecar-not-started
  source: docs/concepts/workloads/pods/sidecar-containers/ (a startup probe holds the next container back)
  spec:
    initContainers:
    - name: sidecar
      restartPolicy: Always
      command: [sleep, "3600"]
      startupProbe: {exec: {command: ["false"]}, periodSeconds: 1, failureThreshold: 1000}
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: "Init:0/1", ready: 0/2, restarts: "0", phase: Pending}
- name: sidecar-restarts
  source: e2e_node/container_lifecycle_test.go, "should restart when a restartable init container exits"
  policy: Never
  spec:
    initContainers: [{name: sidecar, restartPolicy: Always, command: [sh, -c, exit 5]}]
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: "Init:CrashLoopBackOff|Init:Error|Running", restarts: 1+, codes: {sidecar: 5}}

# Restart policies of containers
- name: rule-matches
  source: e2e/container_restart_policy.go, "should restart container on rule match"
  policy: Never
  spec:
    containers:
    - name: main
      command: [sh, -c, exit 42]
      restartPolicy: Never
      restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
  expect: {status: CrashLoopBackOff, ready: 0/1, restarts: 1+, phase: Running, codes: {main: 42}}
- name: rule-does-not-match
  source: e2e/container_restart_policy.go, "should not restart container on rule mismatch, container restart policy Never"
  policy: Never
  spec:
    containers:
    - name: main
      command: [sh, -c, exit 1]
      restartPolicy: Never
      restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
  expect: {status: Error, ready: 0/1, restarts: "0", phase: Failed, codes: {main: 1}}
- name: container-never-in-always
  source: e2e/container_restart_policy.go, "should restart container on container-level restart policy Never"
  policy: Always
  spec: {containers: [{name: main, command: [sh, -c, exit 1], restartPolicy: Never}]}
  expect: {status: Error, ready: 0/1, restarts: "0", phase: Failed, codes: {main: 1}}
- name: container-always-in-never
  source: e2e/container_restart_policy.go, "should restart container on container-level restart policy Always"
  policy: Never
  spec: {containers: [{name: main, command: [sh, -c, exit 1], restartPolicy: Always}]}
  expect: {status: CrashLoopBackOff, ready: 0/1, restarts: 1+, phase: Running, codes: {main: 1}}

# Probes
- name: liveness-fails
  source: e2e/container_probe.go, "should be restarted with a exec \"cat /tmp/health\" liveness probe"
  spec:
    containers:
    - name: main
      command: [sh, -c, "echo ok > /tmp/health; sleep 2; rm /tmp/health; sleep 3600"]
      livenessProbe: {exec: {command: [cat, /tmp/health]}, periodSeconds: 1, failureThreshold: 1}
  expect: {restarts: 1+, phase: Running, codes: {main: 137}}
- name: liveness-holds
  source: e2e/container_probe.go, "should *not* be restarted with a exec \"cat /tmp/health\" liveness probe"
  spec:
    containers:
    - name: main
      command: [sh, -c, "echo ok > /tmp/health; sleep 3600"]
      # In place of upstream's long initial delay.
      startupProbe: {exec: {command: [cat, /tmp/health]}, timeoutSeconds: 5, periodSeconds: 1, failureThreshold: 60}
      # As upstream's: a second, the default, is too short where the machine is busy.
      livenessProbe: {exec: {command: [cat, /tmp/health]}, timeoutSeconds: 5, periodSeconds: 1, failureThreshold: 1}
  expect: {status: Running, ready: 1/1, restarts: "0", phase: Running}
- name: readiness-fails
  source: e2e/container_probe.go, "with readiness probe that fails should never be ready and never restart"
  spec:
    containers:
    - name: main
      command: [sleep, "3600"]
      readinessProbe: {exec: {command: ["false"]}, periodSeconds: 1}
  expect: {status: Running, ready: 0/1, restarts: "0", phase: Running, conditions: {Ready: "False", ContainersReady: "False"}}
- name: readiness-over-http
  source: e2e/container_probe.go, "with readiness probe should not be ready before initial delay and never restart"
  spec:
    containers:
    - name: main
      command: [sh, -c, "mkdir -p /tmp/www; echo fine > /tmp/www/index.html; exec httpd -f -p 8080 -h /tmp/www"]
      ports: [{name: web, containerPort: 8080}]
      readinessProbe: {httpGet: {path: /index.html, port: web}, initialDelaySeconds: 1, periodSeconds: 1}
  expect: {status: Running, ready: 1/1, restarts: "0", phase: Running, conditions: {Ready: "True"}}
- name: liveness-over-tcp-fails
  source: e2e/container_probe.go, "should be restarted with a tcp liveness probe" (connection refused)
  spec:
    containers:
    - name: main
      command: [sleep, "3600"]
      livenessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 2}
  expect: {restarts: 1+, phase: Running, codes: {main: 137}}
- name: startup-fails
  source: e2e/container_probe.go, "should be restarted startup probe fails"
  spec:
    containers:
    - name: main
      command: [sleep, "3600"]
      startupProbe: {exec: {command: ["false"]}, periodSeconds: 1, failureThreshold: 2}
  expect: {restarts: 1+, phase: Running, codes: {main: 137}}
- name: startup-delays-liveness
  source: e2e/container_probe.go, "should *not* be restarted by liveness probe because startup probe delays it"
  spec:
    containers:
    - name: main
      command: [sleep, "3600"]
      livenessProbe: {exec: {command: ["false"]}, periodSeconds: 1, failureThreshold: 1}
      startupProbe: {exec: {command: ["false"]}, periodSeconds: 1, failureThreshold: 1000}
  expect: {status: Running, ready: 0/1, restarts: "0", phase: Running}
- name: ready-after-startup
  source: e2e/container_probe.go, "should be ready immediately after startupProbe succeeds"
  spec:
    containers:
    - name: main
      command: [sh, -c, "sleep 2; touch /tmp/up; sleep 3600"]
      startupProbe: {exec: {command: [cat, /tmp/up]}, periodSeconds: 1, failureThreshold: 1000}
      readinessProbe: {exec: {command: ["true"]}, periodSeconds: 10}
  expect: {status: Running, ready: 1/1, restarts: "0", phase: Running}
- name: readiness-gate-open
  source: docs/concepts/workloads/pods/pod-lifecycle/#pod-readiness-gate
  spec:
    readinessGates: [{conditionType: example.com/feature}]
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: Running, ready: 1/1, restarts: "0", phase: Running, conditions: {Ready: "False", ContainersReady: "True"}}

# Images
- name: image-never-pulled
  source: docs/concepts/containers/images/#image-pull-policy
  spec: {containers: [{name: main, image: "test.local/absent:1", imagePullPolicy: Never}]}
  expect: {status: ErrImageNeverPull, ready: 0/1, restarts: "0", phase: Pending}
- name: image-name-invalid
  source: pkg/kubelet/images/types.go (ErrInvalidImageName); docs/tasks/debug/debug-application/debug-pods/
  spec: {containers: [{name: main, image: "Not A Name"}]}
  expect: {status: InvalidImageName, ready: 0/1, restarts: "0", phase: Pending}
- name: image-from-nowhere
  source: e2e/runtime.go, "should not be able to pull image from invalid registry"
  spec: {containers: [{name: main, image: "127.0.0.1:1/nothing:1", imagePullPolicy: Always}]}
  expect: {status: "ErrImagePull|ImagePullBackOff", ready: 0/1, restarts: "0", phase: Pending}

# Configuration
- name: no-such-configmap
  source: docs/tasks/configure-pod-container/configure-pod-configmap/#restrictions
  spec: {containers: [{name: main, command: [sleep, "3600"], envFrom: [{configMapRef: {name: absent}}]}]}
  expect: {status: CreateContainerConfigError, ready: 0/1, restarts: "0", phase: Pending}
- name: no-such-secret-key
  source: docs/concepts/configuration/secret/#optional-secrets
  spec: {containers: [{name: main, command: [sleep, "3600"], env: [{name: A, valueFrom: {secretKeyRef: {name: absent, key: a}}}]}]}
  expect: {status: CreateContainerConfigError, ready: 0/1, restarts: "0", phase: Pending}
- name: optional-configmap
  source: docs/tasks/configure-pod-container/configure-pod-configmap/#optional-references
  spec: {containers: [{name: main, command: [sleep, "3600"], envFrom: [{configMapRef: {name: absent, optional: true}}]}]}
  expect: {status: Running, ready: 1/1, restarts: "0", phase: Running}
- name: no-such-configmap-volume
  source: docs/tasks/configure-pod-container/configure-pod-configmap/#restrictions
  spec:
    volumes: [{name: v, configMap: {name: absent}}]
    containers: [{name: main, command: [sleep, "3600"], volumeMounts: [{name: v, mountPath: /v}]}]
  expect: {status: ContainerCreating, ready: 0/1, restarts: "0", phase: Pending}
- name: optional-configmap-volume
  source: docs/tasks/configure-pod-container/configure-pod-configmap/#optional-references
  spec:
    volumes: [{name: v, configMap: {name: absent, optional: true}}]
    containers: [{name: main, command: [sleep, "3600"], volumeMounts: [{name: v, mountPath: /v}]}]
  expect: {status: Running, ready: 1/1, restarts: "0", phase: Running}
- name: no-such-host-directory
  source: docs/concepts/storage/volumes/#hostpath-volume-types
  spec:
    volumes: [{name: v, hostPath: {path: /no/such/directory, type: Directory}}]
    containers: [{name: main, command: [sleep, "3600"], volumeMounts: [{name: v, mountPath: /v}]}]
  expect: {status: ContainerCreating, ready: 0/1, restarts: "0", phase: Pending}
- name: no-such-claim
  source: docs/concepts/storage/persistent-volumes/#claims-as-volumes (the scheduler waits for the claim)
  spec:
    volumes: [{name: v, persistentVolumeClaim: {claimName: absent}}]
    containers: [{name: main, command: [sleep, "3600"], volumeMounts: [{name: v, mountPath: /v}]}]
  expect: {status: Pending, ready: 0/1, restarts: "0", phase: Pending, conditions: {PodScheduled: "False"}}
- name: subpath-expands-to-absolute
  source: e2e/expansion.go, "should fail substituting values in a volume subpath with absolute path"
  spec:
    volumes: [{name: v, emptyDir: {}}]
    containers:
    - name: main
      command: [sleep, "3600"]
      env: [{name: P, value: /tmp}]
      volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(P)}]
  expect: {status: CreateContainerConfigError, ready: 0/1, restarts: "0", phase: Pending}
- name: arguments-over-the-image
  source: e2e/containers.go, "should be able to override the image's default command and arguments"
  policy: Never
  spec: {containers: [{name: main, command: [sh, -c], args: ["test $0 = a && test $1 = b", a, b]}]}
  expect: {status: Completed, ready: 0/1, restarts: "0", phase: Succeeded, codes: {main: 0}}
- name: variables-in-arguments
  source: e2e/expansion.go, "should allow substituting values in a container's args"
  policy: Never
  spec: {containers: [{name: main, command: [sh, -c], args: ["test '$(WORD)' = tide && test '$$(WORD)' = '$'\"(WORD)\""], env: [{name: WORD, value: tide}]}]}
  expect: {status: Completed, ready: 0/1, restarts: "0", phase: Succeeded, codes: {main: 0}}

# Hooks, deadlines, last words
- name: post-start-fails
  source: docs/concepts/containers/container-lifecycle-hooks/#hook-handler-execution; e2e/lifecycle_hook.go
  spec: {containers: [{name: main, command: [sleep, "3600"], lifecycle: {postStart: {exec: {command: ["false"]}}}}]}
  expect: {status: "PostStartHookError|CrashLoopBackOff", ready: 0/1, restarts: 1+}
- name: post-start-succeeds
  source: e2e/lifecycle_hook.go, "should execute poststart exec hook properly"
  spec:
    containers:
    - name: main
      command: [sleep, "3600"]
      lifecycle: {postStart: {exec: {command: [touch, /tmp/hooked]}}}
      readinessProbe: {exec: {command: [cat, /tmp/hooked]}, periodSeconds: 1}
  expect: {status: Running, ready: 1/1, restarts: "0", phase: Running}
- name: past-its-deadline
  source: docs/concepts/workloads/pods/init-containers/#detailed-behavior (activeDeadlineSeconds); pkg/kubelet/active_deadline.go
  spec:
    activeDeadlineSeconds: 2
    containers: [{name: main, command: [sleep, "3600"]}]
  # On a slow machine the container has not begun by then (pkg/kubelet/status/status_manager.go, TerminatePod).
  expect: {status: "Error|DeadlineExceeded|ContainerStatusUnknown", ready: 0/1, restarts: "0", phase: Failed, reason: DeadlineExceeded, codes: {main: 137}}
- name: last-words-in-a-file
  source: e2e/runtime.go, "should report termination message if TerminationMessagePath is set as non-root user and at a non-default path"
  policy: Never
  spec:
    containers:
    - name: main
      command: [sh, -c, "printf DONE > /dev/termination-custom-log"]
      terminationMessagePath: /dev/termination-custom-log
      securityContext: {runAsUser: 10000}
  expect: {status: Completed, ready: 0/1, restarts: "0", phase: Succeeded, codes: {main: 0}, message: DONE}
- name: last-words-in-the-log
  source: e2e/runtime.go, "should report termination message from log output if TerminationMessagePolicy FallbackToLogsOnError is set"
  policy: Never
  spec: {containers: [{name: main, command: [sh, -c, "printf DONE; false"], terminationMessagePolicy: FallbackToLogsOnError}]}
  expect: {status: Error, ready: 0/1, restarts: "0", phase: Failed, codes: {main: 1}, message: DONE}
- name: no-last-words-on-success
  source: e2e/runtime.go, "should report termination message as empty when pod succeeds and TerminationMessagePolicy FallbackToLogsOnError is set"
  policy: Never
  spec: {containers: [{name: main, command: [sh, -c, "printf DONE; true"], terminationMessagePolicy: FallbackToLogsOnError}]}
  expect: {status: Completed, ready: 0/1, restarts: "0", phase: Succeeded, codes: {main: 0}, message: ""}

# Placement and admission
- name: selects-no-node
  source: docs/tasks/configure-pod-container/assign-pods-nodes/
  spec: {nodeSelector: {no-node: has-this}, containers: [{name: main, command: [sleep, "3600"]}]}
  expect: {status: Pending, ready: 0/1, restarts: "0", phase: Pending, conditions: {PodScheduled: "False"}}
- name: wants-too-much
  source: docs/concepts/configuration/manage-resources-containers/#my-pods-are-pending-with-event-message-failedscheduling
  spec: {containers: [{name: main, command: [sleep, "3600"], resources: {requests: {cpu: "4000"}}}]}
  expect: {status: Pending, ready: 0/1, restarts: "0", phase: Pending, conditions: {PodScheduled: "False"}}
- name: bound-to-a-full-node
  source: pkg/kubelet/lifecycle/predicate.go (OutOf<resource>); e2e/security_context.go names its constants
  bound: true
  spec: {containers: [{name: main, command: [sleep, "3600"], resources: {requests: {cpu: "4000"}}}]}
  expect: {status: OutOfcpu, ready: 0/1, restarts: "0", phase: Failed, reason: OutOfcpu}
- name: bound-to-the-wrong-node
  source: pkg/kubelet/lifecycle/predicate.go (NodeAffinity)
  bound: true
  spec: {nodeSelector: {no-node: has-this}, containers: [{name: main, command: [sleep, "3600"]}]}
  expect: {status: NodeAffinity, ready: 0/1, restarts: "0", phase: Failed, reason: NodeAffinity}

# Security
- name: root-where-forbidden
  source: e2e/security_context.go, "should not run without a specified user ID"
  policy: Never
  spec: {containers: [{name: main, command: [id], securityContext: {runAsNonRoot: true}}]}
  expect: {status: CreateContainerConfigError, ready: 0/1, restarts: "0", phase: Pending}
- name: root-named-where-forbidden
  source: e2e/security_context.go, "should not run with an explicit root user ID"
  policy: Never
  spec: {containers: [{name: main, command: [id], securityContext: {runAsNonRoot: true, runAsUser: 0}}]}
  expect: {status: CreateContainerConfigError, ready: 0/1, restarts: "0", phase: Pending}
- name: selinux-on-a-host-without
  source: docs/tasks/configure-pod-container/security-context/#assign-selinux-labels-to-a-container
  policy: Never
  spec:
    securityContext: {seLinuxOptions: {level: "s0:c0,c1"}}
    containers: [{name: main, command: [id], securityContext: {seLinuxOptions: {type: spc_t}}}]
  expect: {status: Completed, ready: 0/1, restarts: "0", phase: Succeeded, codes: {main: 0}}
- name: user-1000
  source: e2e/security_context.go, "should run the container with uid 65534" (another number)
  policy: Never
  spec: {containers: [{name: main, command: [sh, -c, "test $(id -u) = 1000"], securityContext: {runAsUser: 1000, runAsNonRoot: true}}]}
  expect: {status: Completed, ready: 0/1, restarts: "0", phase: Succeeded, codes: {main: 0}}
- name: root-file-system-read-only
  source: e2e/security_context.go, "should run the container with readonly rootfs when readOnlyRootFilesystem=true"
  policy: Never
  spec: {containers: [{name: main, command: [sh, -c, "touch /checkfile"], securityContext: {readOnlyRootFilesystem: true}}]}
  expect: {status: Error, ready: 0/1, restarts: "0", phase: Failed, codes: {main: 1}}
- name: not-privileged
  source: e2e/security_context.go, "should run the container as unprivileged when false"
  policy: Never
  spec: {containers: [{name: main, command: [sh, -c, "ip link add dummy0 type dummy && exit 0; exit 9"], securityContext: {privileged: false}}]}
  expect: {status: Error, ready: 0/1, restarts: "0", phase: Failed, codes: {main: 9}}
- name: sysctl-unsafe
  source: e2e/sysctl.go, "should not launch unsafe, but not explicitly enabled sysctls on the node"
  policy: Never
  spec:
    securityContext: {sysctls: [{name: kernel.msgmax, value: "10000000000"}]}
    containers: [{name: main, command: [sleep, "3600"]}]
  expect: {status: SysctlForbidden, ready: 0/1, restarts: "0", phase: Failed, reason: SysctlForbidden}
- name: sysctl-safe
  source: e2e/sysctl.go, "should support sysctls"
  policy: Never
  spec:
    securityContext: {sysctls: [{name: kernel.shm_rmid_forced, value: "1"}]}
    containers: [{name: main, command: [sh, -c, "test $(cat /proc/sys/kernel/shm_rmid_forced) = 1"]}]
  expect: {status: Completed, ready: 0/1, restarts: "0", phase: Succeeded, codes: {main: 0}}
- name: own-users
  source: e2e/security_context.go, "must create the user namespace if set to false"
  policy: Never
  spec:
    hostUsers: false
    containers: [{name: main, command: [sh, -c, "grep -q ' 65536$' /proc/self/uid_map"]}]
  expect: {status: Completed, ready: 0/1, restarts: "0", phase: Succeeded, codes: {main: 0}}

# systemd as a container's first process. It is not privileged, so it cannot change the node's sysctls. It needs a
# writable cgroup: the script mounts the container's own.
apiVersion: v1
kind: ConfigMap
metadata: {name: units}
data:
  hello.service: |
    [Unit]
    DefaultDependencies=no
    [Service]
    ExecStart=/bin/sleep infinity
---
apiVersion: v1
kind: Pod
metadata: {name: machine}
spec:
  terminationGracePeriodSeconds: 90
  os: {name: linux}
  containers:
    - name: machine
      image: test.local/programs:1
      command:
        - sh
        - -ec
        - |
          cp /units/hello.service /etc/systemd/system/
          exec unshare --cgroup sh -ec '
            if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
              mount -o remount,bind,rw /sys/fs/cgroup
            else
              mount -t tmpfs none /sys/fs/cgroup
              mkdir /sys/fs/cgroup/systemd
              mount -t cgroup -o none,name=systemd none /sys/fs/cgroup/systemd
            fi
            exec /lib/systemd/systemd --unit=hello.service'
      env: [{name: container, value: coracle}]
      tty: true
      lifecycle: {stopSignal: SIGRTMIN+3}
      securityContext: {capabilities: {add: [SYS_ADMIN]}, appArmorProfile: {type: Unconfined}}
      volumeMounts: [{name: units, mountPath: /units}, {name: run, mountPath: /run}]
  volumes: [{name: units, configMap: {name: units}}, {name: run, emptyDir: {medium: Memory}}]

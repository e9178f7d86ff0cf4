# Variables, commands and the sandbox of a container.

# Immich and Paperless: `environment` wins over `env_file`, which wins over the image.
precedence-of-variables:
  compose:
    services:
      a:
        image: "busybox:entrypoint"
        env_file: [app.env, {path: optional.env, required: false}]
        environment: ["B=compose", "C=${FROM_DOTENV}", "D=${UNSET:-default}", PASSED]
  files: {app.env: "MODE=file\nB=file\n", .env: "FROM_DOTENV=dotenv\n"}
  run: |
    PASSED=shell q up -d
    inside a 'echo $EDITION $MODE $B $C $D $PASSED ${FROM_DOTENV:-absent}'

# Vaultwarden's ADMIN_TOKEN is a hash with dollar signs.
dollar-signs-in-values:
  compose: {services: {a: {environment: {A: "$$argon2id$$v=19$$(B)", B: "${TOKEN}", C: "two\nlines"}}}}
  files: {.env: "TOKEN='$argon2id$v=19'\n"}
  run: |
    q up -d
    inside a 'echo "$A"; echo "$B"; echo "$C"'

# Programs take KUBERNETES_SERVICE_HOST or a token as a sign of a cluster, and REDIS_PORT as their setting.
no-signs-of-a-cluster:
  compose: {services: {a: {init: false, stop_grace_period: 1s}, redis: {ports: ["8251:6379"]}}}
  run: |
    q up -d redis
    q up -d
    inside a 'cat /proc/1/environ' | tr '\0' '\n' | cut -d = -f 1 | sort | xargs
    works inside a 'test -e /var/run/secrets'

# `command` keeps the image's entrypoint, and `entrypoint` drops the image's command.
entrypoint-and-command:
  compose:
    services:
      image: {image: "busybox:entrypoint", command: null}
      command: {image: "busybox:entrypoint", command: pwd}
      entrypoint: {image: "busybox:entrypoint", command: null, entrypoint: echo alone}
  run: |
    q up -d
    for service in image command entrypoint; do await_output exited state $service; logs $service; done

# Zigbee2MQTT without root: `user` and `group_add: [dialout]`.
user-and-groups:
  compose: {services: {a: {user: "1001:1001", group_add: [dialout, "989"]}, b: {user: www-data}}}
  run: |
    q up -d
    inside a 'id -u; id -G | xargs -n 1 | sort -n | xargs; echo $HOME'
    inside b 'id -u; id -G; echo $HOME'

# Pi-hole adds capabilities, and hardened files drop them all.
capabilities:
  compose:
    services:
      pihole: {cap_add: [NET_ADMIN, SYS_NICE]}
      hardened: {cap_drop: [ALL], security_opt: ["no-new-privileges:true"]}
  run: |
    q up -d
    for service in pihole hardened; do inside $service 'grep -E "^(CapEff|NoNewPrivs|Seccomp):" /proc/self/status' | xargs; done

# Vaultwarden listens on port 80 as an ordinary user, and Uptime Kuma needs sockets for ping.
low-port-without-root:
  compose: {services: {a: {user: "1000", command: httpd -f -h /etc}}}
  run: |
    q up -d
    await_output yes works get_from a 127.0.0.1/passwd
    inside a 'cat /proc/sys/net/ipv4/ping_group_range' | xargs

# Hardened files have a read-only root and a tmpfs, which a restart empties.
read-only-with-tmpfs:
  compose: {services: {a: {read_only: true, tmpfs: ["/run:size=8m"]}}}
  run: |
    q up -d
    works inside a 'touch /x'
    works inside a 'touch /run/app.pid'
    inside a 'df -m /run' | awk 'END { print $2 }'
    q restart
    inside a 'ls /run | wc -l'

# Immich's database has `shm_size`, and Elasticsearch has `ulimits`.
shared-memory-and-ulimits:
  compose: {services: {a: {shm_size: 128mb, ulimits: {nofile: {soft: 2000, hard: 4000}}}, b: {}}}
  run: |
    q up -d
    for service in a b; do inside $service 'df -m /dev/shm' | awk 'END { print $2 }'; done
    inside a 'ulimit -Sn; ulimit -Hn'

# Zigbee2MQTT gets its adapter under another name. /dev/zero stands in for it.
device-under-another-name:
  compose: {services: {a: {devices: ["/dev/zero:/dev/ttyACM0"]}}}
  run: |
    q up -d
    inside a 'stat -c "%F %t:%T" /dev/ttyACM0; head -c 4 /dev/ttyACM0 | wc -c'

# Pi-hole has a `hostname`, and Nextcloud finds its office server through `extra_hosts`.
host-name-and-extra-hosts:
  compose: {services: {a: {hostname: pihole, extra_hosts: ["office.example.org=127.0.0.1"], command: httpd -f -h /etc}}}
  run: |
    q up -d
    inside a 'hostname; echo $HOSTNAME'
    await_output pihole get_from a office.example.org/hostname
    await_output pihole get_from a pihole/hostname

# s6-overlay, in LinuxServer's images, must be process 1.
command-is-process-one:
  compose:
    services:
      a: {init: false, command: [sh, -c, "echo $$$$; trap exit TERM; sleep 1000 & wait"]}
  run: |
    q up -d
    await_output 1 logs a

# An override file adds a variable and a mount to the manual's file.
override-file:
  compose: {services: {a: {environment: {A: base, B: base}}}}
  files:
    compose.override.yaml: |
      services: {a: {environment: {B: override}, working_dir: /srv/app, volumes: ["./extra:/extra:ro"]}}
    extra/file: "extra\n"
  run: |
    q up -d
    inside a 'echo $A $B; pwd; cat /extra/file'

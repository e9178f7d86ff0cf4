# What `up`, `stop`, `start`, `restart` and `down` do to containers.

# nginx resolves its upstream once, so the address must stay although another project has freed a lower one.
restart-keeps-the-address:
  files:
    other/compose.yaml: |
      services: {b: {image: "busybox:1.29", init: true, command: sleep 1000}}
  run: |
    other up -d >&2
    q up -d
    before=$(address a)
    works other down -v
    q restart
    works test "${before:-none}" = "$(address a)"

# Home Assistant: a package that was installed in the container outlives `restart`, but not a new container.
own-files-until-recreation:
  run: |
    q up -d
    inside a 'echo package > /installed'
    q restart
    works inside a 'test -e /installed'
    q up -d --force-recreate
    works inside a 'test -e /installed'

# Vaultwarden is stopped for a backup, and has its own files afterwards.
own-files-after-stop:
  run: |
    q up -d
    inside a 'echo cached > /icon'
    q stop
    state a
    q start
    state a
    inside a 'cat /icon'

# An update script runs `up -d` every night, and only the changed service gets a new container.
up-replaces-only-what-changed:
  compose: {services: {app: {environment: {V: "${V:-1}"}}, db: {}}}
  run: |
    q up -d
    for service in app db; do inside $service 'touch /mark'; done
    q up -d
    for service in app db; do works inside $service 'test -e /mark'; done
    V=2 q up -d
    for service in app db; do works inside $service 'test -e /mark'; done

# Immich's manual warns that `restart` does not apply a changed .env.
restart-ignores-new-variables:
  compose: {services: {a: {env_file: [.env]}}}
  files: {.env: "TZ=UTC\n"}
  run: |
    q up -d
    echo TZ=Europe/Berlin > .env
    q restart
    inside a 'echo $TZ'
    q up -d
    inside a 'echo $TZ'

# Zigbee2MQTT is restarted, and the broker keeps running.
restart-of-one-service:
  compose:
    services:
      bridge: {command: "sh -c 'echo start >> /v/bridge; exec sleep 1000'", volumes: ["shared:/v"], depends_on: [broker]}
      broker: {command: "sh -c 'echo start >> /v/broker; exec sleep 1000'", volumes: ["shared:/v"]}
    volumes: {shared: {}}
  run: |
    q up -d
    await inside broker 'test -e /v/bridge'
    q restart bridge
    await_output 2 inside broker 'wc -l < /v/bridge'
    inside broker 'wc -l < /v/broker'

# PostgreSQL gets SIGTERM, and the time to write its checkpoint.
stop-waits-for-a-clean-exit:
  compose:
    services:
      a:
        command: [sh, -c, "trap 'sleep 1; echo clean > /v/state; exit 0' TERM; echo dirty > /v/state; sleep 1000 & wait"]
        volumes: ["./v:/v"]
  run: |
    q up -d
    await_output dirty inside a 'cat /v/state'
    q stop
    cat v/state
    field ExitCode a

# A program that ignores SIGTERM is killed after its `stop_grace_period`.
stop-kills-after-the-grace-period:
  compose: {services: {a: {init: false, stop_grace_period: 2s}}}
  run: |
    q up -d
    SECONDS=0
    q stop
    between 2 8 $SECONDS
    field ExitCode a

# nginx's image has a STOPSIGNAL, and the file can name another.
stop-signals:
  compose:
    services:
      image:
        image: "busybox:stopsignal"
        command: &traps [sh, -c, "trap 'exit 11' USR1; trap 'exit 12' USR2; touch /tmp/ready; sleep 1000 & wait"]
      file: {image: "busybox:stopsignal", command: *traps, stop_signal: SIGUSR2}
  run: |
    q up -d
    for service in image file; do await inside $service 'test -e /tmp/ready'; done
    q stop
    field ExitCode image
    field ExitCode file

# Immich dropped a service in an update: it runs on until `--remove-orphans`.
orphan-runs-until-removed:
  files:
    old.yaml: |
      services: {microservices: {image: "busybox:1.29", init: true, command: sleep 1000}}
  run: |
    export COMPOSE_FILE=compose.yaml:old.yaml
    q up -d
    COMPOSE_FILE=compose.yaml q up -d
    running
    COMPOSE_FILE=compose.yaml q up -d --remove-orphans
    running

# An optional tool such as Adminer runs only with its profile.
profile-adds-a-service:
  compose: {services: {a: {}, adminer: {profiles: [tools]}}}
  run: |
    q up -d
    running
    COMPOSE_PROFILES=tools q up -d
    COMPOSE_PROFILES=tools running

# Compose's tests of `--scale`: up, and down again.
scale-up-and-down:
  run: |
    q up -d --scale a=3
    state a
    q up -d --scale a=1
    state a

# `up -d` also starts a service that was stopped.
up-starts-a-stopped-service:
  compose: {services: {a: {}, b: {}}}
  run: |
    q up -d
    q stop b
    running
    q up -d
    running

# A systemd unit runs `up` in the foreground, and ends it with SIGTERM.
attached-up-stops-on-a-signal:
  compose: {services: {a: {command: sh -c 'echo serving; exec sleep 1000'}}}
  run: |
    q config -q
    timeout --foreground 60 $COMPOSE up --no-log-prefix > printed &
    await_output serving grep -o serving printed
    kill $!
    wait
    state a

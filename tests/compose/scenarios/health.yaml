# Health checks and `depends_on`. Times are measured inside a container, so a slow client does not change them.

# PostgreSQL's temporary server must not count: the first check comes after one interval.
first-check-after-the-interval:
  compose:
    services:
      a:
        command: &note-start [sh, -c, 'cut -d " " -f 1 /proc/uptime > /tmp/start; exec sleep 1000']
        healthcheck: {test: 'cut -d " " -f 1 /proc/uptime >> /tmp/checks', interval: 5s}
  run: |
    q up -d --wait
    between 4 8 "$(inside a 'cat /tmp/start /tmp/checks' | awk 'NR == 1 { start = $1 } NR == 2 { print $1 - start }')"

# Immich's database has a long interval, and `start_interval` makes it healthy soon.
start-interval-until-healthy:
  compose:
    services:
      a:
        command: *note-start
        healthcheck:
          test: 'cut -d " " -f 1 /proc/uptime >> /tmp/checks; [ $$(wc -l < /tmp/checks) -ge 3 ]'
          interval: 5m
          start_period: 5m
          start_interval: 1s
          retries: 1
  run: |
    q up -d --wait --wait-timeout 20
    between 2 7 "$(inside a 'cat /tmp/start /tmp/checks' | awk 'NR == 1 { start = $1 } NR == 4 { print $1 - start }')"
    sleep 3
    inside a 'wc -l < /tmp/checks'

# Jellyfin starts slowly, and failed checks within `start_period` do not make it unhealthy.
start-period-forgives-failures:
  compose:
    services:
      a:
        healthcheck: {test: 'echo >> /tmp/checks; test -e /tmp/ready', interval: 1s, retries: 1, start_period: 2m, start_interval: 1s}
  run: |
    q up -d
    await inside a 'test $(wc -l < /tmp/checks) -ge 3'
    health a
    inside a 'touch /tmp/ready'
    await_output healthy health a
    inside a 'rm /tmp/ready'
    await_output unhealthy health a

# Vaultwarden's image has a check. An unhealthy container keeps running, and can recover.
check-of-the-image:
  compose: {services: {a: {image: "busybox:healthcheck", restart: always}}}
  run: |
    q up -d
    inside a 'touch /mark'
    await_output unhealthy health a
    state a
    inside a 'touch /tmp/ready'
    await_output healthy health a
    works inside a 'test -e /mark'

# Immich's file has `healthcheck: disable`, which turns the image's check off.
disabled-check:
  compose: {services: {a: {image: "busybox:healthcheck", healthcheck: {disable: true}}}}
  run: |
    q up -d --wait --wait-timeout 20
    echo "health: $(health a)"

# A check that hangs fails after its `timeout`, and so does `up --wait`.
hanging-check-fails:
  compose: {services: {a: {healthcheck: {test: [CMD, sleep, "30"], interval: 1s, timeout: 1s, retries: 2}}}}
  run: |
    q config -q
    q up -d --wait --wait-timeout 20
    health a

# An unhealthy service still has its name and its port.
unhealthy-is-reachable:
  compose:
    services:
      a: {}
      web: {command: httpd -f -h /etc, ports: ["8231:80"], healthcheck: {test: "false", interval: 1s, retries: 1}}
  run: |
    q up -d
    await_output unhealthy health web
    await_output yes works get_from a web/passwd
    await_output yes works get_from_lan $BOARD:8231/passwd

# Paperless waits until its database is healthy.
dependent-waits-for-health:
  compose:
    services:
      db:
        command: sh -c 'sleep 2; touch /v/ready; exec sleep 1000'
        healthcheck: {test: [CMD, test, -e, /v/ready], interval: 1s, retries: 20}
        volumes: ["shared:/v"]
      app: {command: sh -c 'ls /v; exec sleep 1000', volumes: ["shared:/v"], depends_on: {db: {condition: service_healthy}}}
    volumes: {shared: {}}
  run: |
    q up -d
    await_output ready logs app

# A database that never gets healthy fails `up`, and the application does not start.
unhealthy-dependency-fails-up:
  compose:
    services:
      db: {healthcheck: {test: "false", interval: 1s, retries: 2}}
      app: {depends_on: {db: {condition: service_healthy}}}
  run: |
    q config -q
    q up -d
    running

# An application waits for its migration, and does not start after a failed one.
dependent-waits-for-completion:
  compose:
    services:
      migrate: {command: "sh -c 'echo schema > /v/db; exit ${CODE:-0}'", volumes: ["shared:/v"]}
      app: {volumes: ["shared:/v"], depends_on: {migrate: {condition: service_completed_successfully}}}
    volumes: {shared: {}}
  run: |
    q config -q
    CODE=1 q up -d
    echo "running: $(running)"
    q up -d
    inside app 'cat /v/db'

# Compose's tests of `depends_on.restart`: `restart` of a dependency also restarts the services that ask for it.
restart-follows-the-dependency:
  compose:
    services:
      db: {volumes: ["shared:/v"]}
      with:
        command: sh -c 'echo start >> /v/with; exec sleep 1000'
        volumes: ["shared:/v"]
        depends_on: {db: {condition: service_started, restart: true}}
      without: {command: sh -c 'echo start >> /v/without; exec sleep 1000', volumes: ["shared:/v"], depends_on: [db]}
    volumes: {shared: {}}
  run: |
    q up -d
    await inside db 'test -e /v/with -a -e /v/without'
    q restart db
    await_output 2 inside db 'wc -l < /v/with'
    inside db 'wc -l < /v/without'

# `up SERVICE` brings its dependencies, unless it has `--no-deps`.
up-of-one-service:
  compose: {services: {app: {depends_on: [db]}, db: {}, unrelated: {}}}
  run: |
    q up -d --no-deps app
    running
    q up -d app
    running

# `stop` ends the application before its database.
stop-in-reverse-order:
  compose:
    services:
      db:
        command: [sh, -c, "trap 'echo db >> /v/order; exit' TERM; touch /v/db; sleep 1000 & wait"]
        volumes: ["shared:/v"]
      app:
        command: [sh, -c, "trap 'sleep 1; echo app >> /v/order; exit' TERM; touch /v/app; sleep 1000 & wait"]
        volumes: ["shared:/v"]
        depends_on: [db]
    volumes: {shared: {}}
  run: |
    q up -d
    await inside db 'test -e /v/db -a -e /v/app'
    q stop
    q start db
    inside db 'cat /v/order'

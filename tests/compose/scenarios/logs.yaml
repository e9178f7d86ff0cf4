# Logs.

# Zigbee2MQTT has failed, and its owner looks for the reason.
log-of-a-failed-service:
  compose: {services: {a: {command: sh -c 'echo no adapter >&2; exit 1'}}}
  run: |
    q config -q
    compose up -d >&2
    await_output exited state a
    logs a 2>&1

# The log of a service that restarts has the lines of all its runs.
log-of-all-runs:
  compose:
    services:
      a:
        restart: always
        command: [sh, -c, 'echo >> /v/runs; n=$$(wc -l < /v/runs); echo "run $$n"; [ $$n -ge 3 ] && exec sleep 1000']
        volumes: ["shared:/v"]
    volumes: {shared: {}}
  run: |
    q up -d
    await_output 1 count_logs 'run 3' a
    logs a

# Pi-hole prints its random password once, and the owner finds it after a restart.
log-outlives-restart:
  compose:
    services:
      a:
        command: [sh, -c, '[ -e /v/password ] || echo password | tee /v/password; echo ready; exec sleep 1000']
        volumes: ["shared:/v"]
    volumes: {shared: {}}
  run: |
    q up -d
    await_output 1 count_logs ready a
    q restart
    await_output 2 count_logs ready a
    logs a

# A database's last lines show whether it has stopped cleanly.
log-of-a-shutdown:
  compose: {services: {a: {command: [sh, -c, "trap 'echo shut down; exit' TERM; echo ready; sleep 1000 & wait"]}}}
  run: |
    q up -d
    await_output ready logs a
    q stop
    logs a
    logs --tail 1 a

# A new container begins a new log, and `down` leaves none.
log-ends-with-the-container:
  compose: {services: {a: {command: "sh -c 'echo version ${V:-1}; exec sleep 1000'"}}}
  run: |
    q up -d
    await_output 'version 1' logs a
    V=2 q up -d
    await_output 'version 2' logs a
    q down
    logs a | wc -l

# Requests for help ask for `--tail`, `--since` or `--timestamps`.
log-options:
  compose: {services: {a: {command: sh -c 'seq 5; exec sleep 1000'}}}
  run: |
    q up -d
    await_output 5 logs --tail 1 a
    logs -n 2 a
    logs --since 1h a | wc -l
    logs --since 2999-01-01T00:00:00Z a | wc -l
    logs --timestamps a | grep -cE '^[0-9-]{10}T[0-9:.]+Z [1-5]$'

# `logs` without a service has all services, each line with its origin.
log-of-all-services:
  compose:
    services:
      web: {command: sh -c 'echo listening; exec sleep 1000'}
      db: {command: sh -c 'echo accepting; exec sleep 1000'}
  run: |
    q up -d
    await_output 2 count_logs ing
    compose logs --no-color | sed -E 's/^(web|db)[^|]*\| /\1: /' | sort

# `logs -f` shows new lines, and ends with the service.
log-follows-to-the-end:
  compose: {services: {a: {command: [sh, -c, 'echo first; until [ -e /tmp/go ]; do sleep 0.2; done; sleep 1; echo last']}}}
  run: |
    q up -d
    logs -f a > followed &
    await grep -q first followed
    inside a 'touch /tmp/go'
    wait $!
    echo $?
    grep -xE 'first|last' followed

# Restart policies. A service counts its starts in a volume, which the service `a` reads.

# Zigbee2MQTT exits until its broker answers, and runs soon afterwards.
early-exits-restart-quickly:
  compose:
    services:
      a: &reader {volumes: ["shared:/v"]}
      app:
        restart: unless-stopped
        command: [sh, -c, 'cut -d " " -f 1 /proc/uptime >> /v/starts; [ $$(wc -l < /v/starts) -ge 5 ] && exec sleep 1000']
        volumes: ["shared:/v"]
    volumes: {shared: {}}
  run: |
    q up -d
    await_output 5 inside a 'wc -l < /v/starts'
    between 0 12 "$(inside a 'cat /v/starts' | awk 'NR == 1 { first = $1 } NR == 5 { print $1 - first }')"

# Home Assistant's button for a restart ends the program with 0, and `unless-stopped` starts it again.
clean-exit-restarts:
  compose:
    services:
      a: *reader
      app:
        restart: unless-stopped
        command: &until-told [sh, -c, 'echo start >> /v/starts; until rm /v/exit 2> /dev/null; do sleep 0.2; done']
        volumes: ["shared:/v"]
    volumes: {shared: {}}
  run: |
    q up -d
    await_output 1 inside a 'wc -l < /v/starts'
    before=$(address app)
    inside a 'touch /v/exit'
    SECONDS=0
    await_output 2 inside a 'wc -l < /v/starts'
    between 0 6 $SECONDS
    await_output yes eval 'works test "${before:-none}" = "$(address app)"'

# Nextcloud's first start leaves a marker outside its volume, which a restart after a crash finds.
own-files-after-a-crash:
  compose:
    services:
      a:
        restart: always
        command: [sh, -c, 'if [ -e /installed ]; then echo found; else touch /installed; echo installed; fi >> /v/log;
          [ $$(wc -l < /v/log) -ge 2 ] && exec sleep 1000']
        volumes: ["shared:/v"]
    volumes: {shared: {}}
  run: |
    q up -d
    await_output 2 inside a 'wc -l < /v/log'
    inside a 'cat /v/log'

# A migration with `on-failure` is repeated until it works, and then stays ended.
on-failure-ends-with-success:
  compose:
    services:
      a: *reader
      job: {restart: on-failure, command: [sh, -c, 'echo start >> /v/starts; [ $$(wc -l < /v/starts) -ge 3 ]'], volumes: ["shared:/v"]}
    volumes: {shared: {}}
  run: |
    q up -d
    await_output 3 inside a 'wc -l < /v/starts'
    await_output exited state job
    field ExitCode job

# `on-failure:2` gives up after two more starts.
on-failure-gives-up:
  compose:
    services:
      a: *reader
      job: {restart: "on-failure:2", command: [sh, -c, 'echo start >> /v/starts; exit 5'], volumes: ["shared:/v"]}
    volumes: {shared: {}}
  run: |
    q up -d
    await_output 3 inside a 'wc -l < /v/starts'
    await_output exited state job
    sleep 2
    inside a 'wc -l < /v/starts'
    field ExitCode job

# Without `restart`, a service that has ended runs again only with `start` or `up`.
ended-service-runs-on-request:
  compose:
    services:
      a: *reader
      job: {command: [sh, -c, 'echo start >> /v/starts'], volumes: ["shared:/v"]}
    volumes: {shared: {}}
  run: |
    q up -d
    await_output exited state job
    inside a 'wc -l < /v/starts'
    q start job
    await_output 2 inside a 'wc -l < /v/starts'
    await_output exited state job
    q up -d
    await_output 3 inside a 'wc -l < /v/starts'

# Mosquitto with a wrong setting: the owner sees the restarts, mends the file, and restarts it.
crash-loop-is-mended:
  compose:
    services:
      a: {restart: always, command: [sh, -c, 'grep -q right /config/file && exec sleep 1000'], volumes: ["./config:/config:ro"]}
  files: {config/file: "wrong\n"}
  run: |
    q config -q
    compose up -d >&2
    await_output restarting state a
    echo right > config/file
    q restart
    await_output right inside a 'cat /config/file'

# `stop` wins over `restart: always`.
stop-overrides-always:
  compose: {services: {a: {restart: always}}}
  run: |
    q up -d
    q stop
    sleep 2
    state a
    field ExitCode a

# The everyday verbs and their flags. A scenario that moves a tag has one of its own.

# Nearly every manual updates with `pull` and `up -d`. The old version runs until the latter.
pull-and-up:
  compose: {services: {a: {image: "busybox:release"}}}
  run: |
    retag v1 release
    q up -d
    retag v2 release
    q up -d
    inside a 'cat /version'
    q pull
    inside a 'cat /version'
    q up -d
    inside a 'cat /version'

# Paperless updates with `down`, `pull` and `up`.
pull-while-down:
  compose: {services: {a: {image: "busybox:stable"}}}
  run: |
    retag v1 stable
    q up -d
    q down
    retag v2 stable
    q pull --quiet
    q up -d
    inside a 'cat /version'

# Home Assistant is updated alone, and a mere `restart` keeps its old image.
pull-of-one-service:
  compose: {services: {app: {image: "busybox:app"}, db: {image: "busybox:db"}}}
  run: |
    retag v1 app; retag v1 db
    q up -d
    retag v2 app; retag v2 db
    q pull app
    q restart app
    inside app 'cat /version'
    q up -d
    inside app 'cat /version'
    inside db 'cat /version'

# A first `pull` starts nothing, and its images serve an `up` without the registry.
pull-before-the-first-up:
  compose: {services: {a: {image: "busybox:first"}}}
  run: |
    retag v1 first
    q pull
    compose ps --all --quiet | wc -l
    q up -d --pull never
    inside a 'cat /version'

# A mistyped version fails `pull`, unless the script ignores failures, and the service runs on.
pull-of-a-missing-tag:
  compose: {services: {a: {image: "${IMAGE:-busybox:v1}"}}}
  run: |
    q up -d
    IMAGE=$CLIENT:5000/busybox:missing q pull
    IMAGE=$CLIENT:5000/busybox:missing q pull --ignore-pull-failures
    inside a 'cat /version'

# An update in one command, which leaves the container alone if the image is the same.
up-with-pull-always:
  compose: {services: {a: {image: "busybox:nightly"}}}
  run: |
    retag v1 nightly
    q up -d
    inside a 'touch /mark'
    q up -d --pull always
    works inside a 'test -e /mark'
    retag v2 nightly
    q up -d --pull always
    inside a 'cat /version'

# Paperless: `run --rm webserver createsuperuser` comes before the first `up`, and starts the database.
run-starts-dependencies:
  compose:
    services:
      web: {image: "busybox:entrypoint", depends_on: {db: {condition: service_healthy}}}
      db: {command: httpd -f -h /etc, healthcheck: {test: "wget -qO- http://127.0.0.1/passwd", interval: 1s}}
  run: |
    q config -q
    compose run --rm web wget -qO- http://db/nsswitch.conf
    running
    compose ps --all --quiet web | wc -l

# Mosquitto: `run` makes the password file in the bind, while the broker keeps its port.
run-beside-the-service:
  compose: {services: {a: {command: httpd -f -h /config, ports: ["8241:80"], volumes: ["./config:/config"]}}}
  run: |
    q up -d
    q run --rm a sh -c 'echo user:hash > /config/passwords'
    cat config/passwords
    await_output user:hash get_from_lan $BOARD:8241/passwords

# Certbot and Vaultwarden's `hash`: `run` overrides the entrypoint, the user, the directory and variables.
run-with-overrides:
  compose: {services: {a: {image: "busybox:entrypoint", command: null, environment: {A: file, B: file}, depends_on: [db]}, db: {}}}
  run: |
    q config -q
    compose run --rm --no-deps a
    compose run --rm --no-deps --entrypoint sh -u 1000:1000 -w /tmp -e A=flag a -c 'id -u; pwd; echo $A $B $MODE'
    echo "running: $(running)"

# A restore script pipes a dump into `run`, and needs its exit code although the service has `restart`.
run-with-input-and-exit-code:
  compose: {services: {a: {restart: always}}}
  run: |
    q config -q
    seq 3 | compose run --rm -T a sh -c 'wc -l; echo warning >&2; exit 4' 2> errors
    echo $?
    grep -c warning errors

# A volume is backed up with `run`, tar and one more bind.
run-with-a-volume:
  compose: {services: {a: {volumes: ["data:/data"]}}, volumes: {data: {}}}
  run: |
    q up -d
    inside a 'echo row > /data/db'
    q stop
    q run --rm -v "$PWD/backup:/backup" a tar -cf /backup/data.tar -C /data db
    tar -xOf backup/data.tar

# A maintenance service has a profile, which `run` enables by itself.
run-of-a-profile:
  compose: {services: {a: {}, backup: {profiles: [tools], command: echo saved}}}
  run: |
    q up -d
    compose run --rm backup
    running

# Compose's tests of `run --service-ports` and `--detach`; `down` removes that container.
run-detached-with-ports:
  compose: {services: {a: {command: httpd -f -h /etc, ports: ["8242:80"]}}}
  run: |
    q run --detach --service-ports a
    await_output yes works get_from_lan $BOARD:8242/passwd
    q down --remove-orphans
    await_output no works get_from_lan $BOARD:8242/passwd

# Nextcloud: `exec --user www-data app php occ`.
exec-as-a-named-user:
  run: |
    q up -d
    compose exec --user www-data a sh -c 'id -u; id -g; id -G; echo $HOME; grep CapEff /proc/self/status'
    compose exec -u 1000:20 a sh -c 'id -u; id -G'
    q exec -u www-data a touch /tmp/x
    inside a 'stat -c %u:%g /tmp/x'
    q exec -u www-data a touch /etc/x
    q exec -u nobody-has-this-name a true

# Grafana and Node-RED run as a user, and their owners install things with `exec -u root`.
exec-as-root:
  compose: {services: {a: {image: "busybox:user"}}}
  run: |
    q up -d
    inside a 'id -un'
    compose exec -u root a sh -c 'id -un; touch /plugin; chown 33 /plugin; stat -c %U /plugin'

# Immich's backup and restore pipe a compressed dump through `exec -T`.
exec-pipes-a-dump:
  run: |
    q up -d
    seq 200000 | gzip > dump.gz
    compose exec -T a sh -c 'cat > /tmp/dump.gz' < dump.gz
    compose exec -T a cat /tmp/dump.gz | works cmp - dump.gz

# Scripts rely on the variables, the directory and the exit code of `exec`, and on its failure for a stopped service.
exec-options:
  run: |
    q up -d
    compose exec -e PGUSER=admin -w /etc a sh -c 'echo $PGUSER; pwd; exit 9'
    echo $?
    q stop
    q exec a true

# Paperless: `exec -d` starts a long export in the background.
exec-detached:
  run: |
    q up -d
    q exec -d a sh -c 'echo begun > /tmp/export; exec sleep 1000'
    await_output begun inside a 'cat /tmp/export'

# Nextcloud's migration copies directories in with `cp`, with and without their own name.
cp-of-directories:
  files: {apps/notes/info: "notes\n", apps/run: "#!/bin/sh\necho runs\n"}
  run: |
    chmod 750 apps/run
    q up -d
    q cp apps a:/tmp/
    q cp apps/. a:/root
    inside a 'find /tmp /root -type f | sort; stat -c "%a %u" /root/run'
    q cp a:/tmp/apps copy
    works diff -r apps copy

# Owners take an image's default configuration out with `cp`, and a missing file fails.
cp-of-a-file:
  compose: {services: {a: {image: "busybox:user"}}}
  run: |
    q up -d
    q cp a:/data/seed .
    cat seed
    q cp seed a:/etc/renamed
    inside a 'cat /etc/renamed'
    q cp a:/missing .

# Vaultwarden's database is copied out of its volume, and back, while the service is stopped.
cp-with-a-stopped-service:
  compose: {services: {a: {volumes: ["data:/data"]}}, volumes: {data: {}}}
  run: |
    q up -d
    inside a 'echo row > /data/db'
    q stop
    q cp a:/data/db saved
    q cp saved a:/data/restored
    q start
    inside a 'cat /data/restored'

# Immich's restore: `create`, then only the database starts, and then the rest.
create-then-start:
  compose: {services: {server: {depends_on: [db]}, db: {}}}
  run: |
    q create
    state server
    state db
    q start db
    running
    q up -d
    running

# `rm` takes only stopped containers unless it has `--stop`, and named volumes stay.
rm-of-services:
  compose: {services: {a: {volumes: ["data:/data"]}, b: {}}, volumes: {data: {}}}
  run: |
    q up -d
    inside a 'touch /data/kept'
    q stop b
    q rm -f
    compose ps --all --services
    q rm -s -f -v a
    compose ps --all --quiet | wc -l
    q up -d a
    inside a 'ls /data'

# `kill` ends a hung service at once, and its restart policy does not bring it back.
kill-ends-a-service:
  compose: {services: {a: {restart: unless-stopped, init: false}, b: {}}}
  run: |
    q up -d
    q kill a
    await_output exited state a
    field ExitCode a
    sleep 2
    running
    q start a
    running

# Mosquitto and Prometheus reload their configuration on `kill -s SIGHUP`.
kill-with-a-signal:
  compose:
    services:
      a: {init: false, command: [sh, -c, "trap 'echo reloaded' HUP; trap exit TERM; echo ready; while :; do sleep 0.2; done"]}
  run: |
    q up -d
    await_output ready logs a
    q kill -s SIGHUP a
    await_output 1 count_logs reloaded a
    q kill --signal 1
    await_output 2 count_logs reloaded a
    state a

# `images` shows which versions run.
images-of-a-project:
  compose: {services: {a: {image: "busybox:v1"}, b: {image: "busybox:v2"}, c: {image: "busybox:v2"}}}
  run: |
    q up -d
    compose images --format json | jq -r '.[].Tag' | sort
    compose images --quiet | wc -l
    compose images a | grep -cw v1
    compose images a | grep -cw v2

# Monitoring scripts read `ps` and `ls`.
ps-for-scripts:
  compose: {services: {a: {ports: ["8243:80"]}, job: {command: "true"}}}
  run: |
    q up -d
    await_output exited state job
    compose ps --services
    compose ps --all --status exited --services
    compose ps --format json | jq -c '[.Service, .Image, .Publishers[0].PublishedPort, .Publishers[0].TargetPort]'
    compose ls | grep -c "^${PWD##*/} "

# A backup script freezes the database, copies its volume, and lets it go on.
pause-for-a-backup:
  compose: {services: {a: {volumes: ["data:/data", "./out:/out"], command: [sh, -c, "while :; do echo >> /out/ticks; sleep 0.1; done"]}}, volumes: {data: {}}}
  run: |
    ticks() { before=$(wc -l < out/ticks); sleep 1; works test "$(wc -l < out/ticks)" -gt "$before"; }
    q up -d
    inside a 'echo row > /data/db'
    q pause
    compose ps --filter status=paused --format '{{.Service}} {{.State}}'
    ticks
    q pause
    q cp a:/data/db saved
    cat saved
    q unpause
    ticks
    q unpause

# Whatever ends a container also ends its pause.
paused-service-ends:
  run: |
    q up -d
    for verb in stop kill restart 'up -d --force-recreate'; do
      q pause
      q $verb
      compose ps --all --format '{{.State}} {{.ExitCode}}'
      q start
    done
    q pause
    q up -d
    q down

# An installer puts the configuration into a container before its first start, and takes a file out after its stop.
cp-before-the-first-start:
  compose: {services: {a: {volumes: [/data]}}}
  files: {app.conf: "name home\n"}
  run: |
    q create
    q cp app.conf a:/etc/app.conf
    q cp app.conf a:/data/
    compose ps --all --format '{{.State}}'
    q start
    inside a 'cat /etc/app.conf /data/app.conf; echo own > /etc/own'
    q stop
    q cp a:/etc/own .
    cat own
    q start
    inside a 'cat /etc/own'

# The flags of an update script that runs from cron.
flags-of-an-update-script:
  compose: {services: {a: {environment: {V: "${V:-1}"}, ports: ["8249:80"]}}}
  run: |
    q build --pull
    q --progress quiet --ansi never up -d --build --quiet-pull
    q stop
    V=2 q up -d --no-recreate
    inside a 'echo $V'
    V=2 q up -d -t 1
    inside a 'echo $V'
    compose port a 80
    q port a 81
    q down --rmi local

# A CI job runs its tests beside a database, and fails with them.
exit-code-of-the-tests:
  compose: {services: {tests: {command: sh -c 'sleep 1; exit 3', depends_on: [db]}, db: {}}}
  run: |
    q config
    compose up --exit-code-from tests >&2
    echo $?
    running

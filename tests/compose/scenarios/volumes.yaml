# Named and anonymous volumes, secrets and configs.

# Nextcloud: a new volume gets the image's files with their owner, once.
volume-gets-the-images-files:
  compose:
    services: {a: {image: "busybox:user", volumes: ["data:/data"]}}
    volumes: {data: {}}
  run: |
    q up -d
    inside a 'cat /data/seed; stat -c "%n %u:%g" /data /data/seed; echo changed > /data/seed'
    q up -d --force-recreate
    inside a 'cat /data/seed'

# Compose's `nocopy` leaves a new volume empty.
nocopy-stays-empty:
  compose:
    services: {a: {image: "busybox:user", volumes: ["data:/data:nocopy"]}}
    volumes: {data: {}}
  run: |
    q up -d
    inside a 'ls /data | wc -l'

# Nextcloud with FPM: the web server reads the volume that the application writes.
volume-with-a-reader:
  compose:
    services:
      app: {volumes: ["html:/html"]}
      web: {volumes: ["html:/srv:ro"]}
    volumes: {html: {}}
  run: |
    q up -d
    inside app 'echo page > /html/index.php'
    inside web 'cat /srv/index.php'
    works inside web 'touch /srv/x'

# Nextcloud's examples: the cron service takes the application's volumes with `volumes_from`.
volumes-from-a-service:
  compose:
    services:
      app: {volumes: ["html:/html"]}
      cron: {volumes_from: [app]}
    volumes: {html: {}}
  run: |
    q up -d
    inside app 'echo job > /html/cron.php'
    inside cron 'cat /html/cron.php'

# Redis without `volumes`: the image's VOLUME outlives a new container.
image-volume-outlives-recreation:
  compose: {services: {a: {image: "busybox:volume", environment: {V: "${V:-1}"}}}}
  run: |
    q up -d
    inside a 'echo dump > /data/dump.rdb'
    V=2 q up -d
    inside a 'echo $V; ls /data'

# Paperless: an update to another tag keeps the volume, and drops the container's own files.
new-tag-keeps-the-volume:
  compose:
    services: {a: {image: "busybox:${TAG}", volumes: ["data:/data"]}}
    volumes: {data: {}}
  files: {.env: "TAG=v1\n"}
  run: |
    q up -d
    inside a 'cat /version; echo index > /data/index; touch /scratch'
    echo TAG=v2 > .env
    q up -d
    inside a 'cat /version /data/index'
    works inside a 'test -e /scratch'

# Immich: `down -v` resets the database's volume, and leaves the photos in the bind.
reset-spares-the-bind:
  compose:
    services: {a: {volumes: ["db:/db", "./library:/library"]}}
    volumes: {db: {}}
  run: |
    q up -d
    inside a 'touch /db/table /library/photo'
    q down -v
    q up -d
    inside a 'find /db /library -type f'

# Compose's `subpath` mounts one directory of a volume.
subpath-of-a-volume:
  compose:
    services:
      a: {volumes: ["data:/data"]}
      b: {volumes: [{type: volume, source: data, target: /logs, volume: {subpath: logs}}]}
    volumes: {data: {}}
  run: |
    q up -d a
    inside a 'mkdir /data/logs; touch /data/private /data/logs/today'
    q up -d b
    inside b 'ls /logs'

# Guides for a NAS: a named volume whose `driver_opts` point at a directory.
volume-on-a-directory:
  compose:
    services: {a: {volumes: ["data:/data"]}}
    volumes: {data: {driver: local, driver_opts: {type: none, o: bind, device: "${PWD}/disk"}}}
  files: {disk/old: "old\n"}
  run: |
    q up -d
    inside a 'cat /data/old; echo new > /data/new'
    q down -v
    ls disk

# PostgreSQL's POSTGRES_PASSWORD_FILE, and an inline config.
secrets-and-configs:
  compose:
    services:
      a: {secrets: [password, {source: token, target: api_token}], configs: [{source: site, target: /etc/site.conf}]}
    secrets: {password: {file: ./password.txt}, token: {environment: TOKEN}}
    configs: {site: {content: "name ${SITE}\n"}}
  files: {password.txt: "sample\n", .env: "TOKEN=abc\nSITE=home\n"}
  run: |
    q up -d
    inside a 'cat /run/secrets/password /etc/site.conf /run/secrets/api_token; echo'

# Authelia: the owner changes a secret's file, and restarts the service.
changed-secret-after-restart:
  compose:
    services: {a: {secrets: [key]}}
    secrets: {key: {file: ./key.txt}}
  files: {key.txt: "old\n"}
  run: |
    q up -d
    echo new > key.txt
    q restart
    inside a 'cat /run/secrets/key'

# An application keeps its code in a volume without a name, and an update must renew it.
unnamed-volume-starts-afresh:
  compose: {services: {a: {image: "busybox:volume", volumes: ["db:/db"]}}, volumes: {db: {}}}
  run: |
    q up -d
    inside a 'touch /data/old /db/kept'
    q down
    q up -d
    inside a 'find /data /db -type f; touch /data/second'
    q up -d -V
    inside a 'find /data /db -type f'

# Immich: `down -v` of the cache must spare the photos.
reset-of-one-service:
  compose:
    services:
      cache: {volumes: ["cache:/cache", "both:/both"]}
      app: {volumes: ["photos:/photos", "both:/both"]}
    volumes: {cache: {}, photos: {}, both: {}}
  run: |
    q up -d
    inside cache 'touch /cache/entry /both/shared'
    inside app 'touch /photos/photo'
    q down -v cache
    q up -d
    inside cache 'find /cache /both -type f'
    inside app 'ls /photos'

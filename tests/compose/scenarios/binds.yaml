# Relative and absolute binds, which the board and the containers share.

# Vaultwarden: the owner backs up ./vw-data with tar while the service runs.
backup-of-a-bind:
  compose: {services: {a: {volumes: ["./vw-data:/data"]}}}
  run: |
    q up -d
    inside a 'mkdir /data/attachments; echo row > /data/db; echo scan > /data/attachments/1'
    tar -cf backup.tar vw-data
    tar -tf backup.tar | sort

# Paperless: a scan that is dropped into ./consume moves to ./media.
consume-directory:
  compose:
    services:
      a:
        command: sh -c 'while :; do mv /consume/*.pdf /media/ 2> /dev/null; sleep 0.2; done'
        volumes: ["./consume:/consume", "./media:/media"]
  run: |
    q up -d
    echo invoice > scan.pdf
    mv scan.pdf consume/
    await_output invoice cat media/scan.pdf
    ls consume | wc -l

# Mosquitto: the owner forbids anonymous clients, and restarts the broker.
edited-config-is-read-at-restart:
  compose:
    services:
      a:
        command: sh -c 'cp /config/broker.conf /tmp/active; exec sleep 1000'
        volumes: ["./config:/config:ro"]
  files: {config/broker.conf: "anonymous true\n"}
  run: |
    q up -d
    await_output 'anonymous true' inside a 'cat /tmp/active'
    sed -i s/true/false/ config/broker.conf
    q restart a
    await_output 'anonymous false' inside a 'cat /tmp/active'

# Zigbee2MQTT: the application and its owner both write configuration.yaml.
file-with-two-writers:
  compose: {services: {a: {volumes: ["./data:/app/data"]}}}
  files: {data/configuration.yaml: "port: first\n"}
  run: |
    q up -d
    inside a 'echo "key: generated" >> /app/data/configuration.yaml'
    sed -i s/first/second/ data/configuration.yaml
    q up -d
    inside a 'cat /app/data/configuration.yaml'

# nginx: the owner removes one site and adds another, without a restart.
deleted-file-disappears:
  compose: {services: {a: {volumes: ["./sites:/sites:ro"]}}}
  files: {sites/blog.conf: "blog\n", sites/wiki.conf: "wiki\n"}
  run: |
    q up -d
    rm sites/blog.conf
    echo shop > sites/shop.conf
    inside a 'ls /sites'

# Immich: a restore begins with the deletion of the database's directory.
deleted-directory-starts-empty:
  compose: {services: {a: {volumes: ["${DB_DATA_LOCATION}:/db"]}}}
  files: {.env: "DB_DATA_LOCATION=./postgres\n"}
  run: |
    q up -d
    inside a 'echo old > /db/table'
    q down
    rm -r postgres
    q up -d
    inside a 'ls /db | wc -l'

# Pi-hole: `down -v` leaves ./etc-pihole alone.
bind-outlives-down-with-volumes:
  compose: {services: {a: {volumes: ["./etc-pihole:/etc/pihole"]}}}
  run: |
    q up -d
    inside a 'echo list > /etc/pihole/gravity'
    q down -v
    cat etc-pihole/gravity

# Immich: the library is a link to a larger disk.
bind-follows-a-link:
  compose: {services: {a: {volumes: ["./library:/upload"]}}}
  run: |
    mkdir disk
    ln -s "$PWD/disk" library
    q up -d
    inside a 'echo photo > /upload/1.jpg'
    cat disk/1.jpg

# Certbot: live/ has relative links into archive/, and a renewal changes them.
links-inside-a-bind:
  compose: {services: {a: {volumes: ["./letsencrypt:/certs:ro"]}}}
  files: {letsencrypt/archive/cert1.pem: "first\n", letsencrypt/archive/cert2.pem: "renewed\n"}
  run: |
    mkdir letsencrypt/live
    ln -s ../archive/cert1.pem letsencrypt/live/cert.pem
    q up -d
    inside a 'cat /certs/live/cert.pem'
    ln -sf ../archive/cert2.pem letsencrypt/live/cert.pem
    inside a 'cat /certs/live/cert.pem'

# Jellyfin: the media are read-only for the server, and a downloader of another project fills them.
two-projects-share-a-bind:
  compose: {services: {a: {volumes: ["./media:/media:ro"]}}}
  files:
    other/compose.yaml: |
      services: {b: {image: "busybox:1.29", init: true, command: sleep 1000, volumes: ["../media:/downloads"]}}
  run: |
    q up -d
    works other up -d
    other exec b sh -c 'echo film > /downloads/film.mkv'
    inside a 'cat /media/film.mkv'
    works inside a 'rm /media/film.mkv'
    works other down -v

# Jellyfin with `user:`: files get the owner's IDs, and a missing directory is made for root.
owners-of-bound-files:
  compose: {services: {a: {user: "1000:1001", volumes: ["./config:/config", "./cache:/cache"]}}}
  run: |
    install -d -o 1000 -g 1001 -m 750 config
    q up -d
    inside a 'touch /config/system.xml'
    stat -c '%n %u:%g %a' config config/system.xml cache
    works inside a 'touch /cache/x'

# Caddy: a bind of one file follows a write in place, but an editor's rename only after a restart.
single-file-bind:
  compose: {services: {a: {volumes: ["./Caddyfile:/etc/Caddyfile"]}}}
  files: {Caddyfile: "one\n"}
  run: |
    q up -d
    echo two > Caddyfile
    inside a 'cat /etc/Caddyfile'
    sed -i s/two/three/ Caddyfile
    inside a 'cat /etc/Caddyfile'
    q restart
    inside a 'cat /etc/Caddyfile'

# Nextcloud: config/ and a hook script are bound inside the volume with the program.
binds-inside-a-volume:
  compose:
    services:
      a: {volumes: ["html:/html", "./config:/html/config", "./hook.sh:/html/hook.sh:ro"]}
    volumes: {html: {}}
  files: {config/config.php: "settings\n", hook.sh: "#!/bin/sh\necho hook\n"}
  run: |
    chmod +x hook.sh
    q up -d
    inside a 'cat /html/config/config.php; /html/hook.sh; touch /html/index.php /html/config/new.php'
    ls config

# Home Assistant: the configuration has an absolute path, and a database too large for a Secret.
absolute-and-large-binds:
  compose: {services: {a: {volumes: ["${PWD}/config:/config", "./history:/history"]}}}
  files: {config/configuration.yaml: "default_config:\n"}
  run: |
    mkdir history
    head -c 3000000 /dev/zero > history/recorder.db
    q up -d
    inside a 'cat /config/configuration.yaml; wc -c < /history/recorder.db; echo started > /config/log'
    cat config/log

# Frigate with a disk that is not mounted: `create_host_path: false` keeps it from filling the SD card.
missing-source-is-refused:
  compose:
    services:
      a: {volumes: [{type: bind, source: ./disk, target: /media, bind: {create_host_path: false}}]}
  run: |
    q config -q
    q up -d
    works test -e disk
    mkdir disk
    q up -d

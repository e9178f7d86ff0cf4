# Names and networks. Checks of isolation are repeated, because a busy Docker engine has let a connection through.

# Paperless reaches its broker and its database by their services' names, one of them with an underscore.
services-by-name:
  compose:
    services:
      a: {}
      broker:
        command: &web [sh, -c, 'mkdir -p /www; echo "$${TEXT:-hello}" > /www/index.html; exec httpd -f -h /www']
        environment: {TEXT: broker}
      paperless_db: {command: *web, environment: {TEXT: database}}
  run: |
    q up -d
    await_output broker get_from a broker
    await_output database get_from a paperless_db

# Nginx Proxy Manager's resolver asks the server of resolv.conf for the bare name.
resolver-without-search-list:
  compose: {services: {proxy: {}, app: {}}}
  run: |
    q up -d
    app=$(address app)
    await_output yes eval 'works test "$(lookup proxy app)" = "${app:-none}"'
    works test "$(lookup proxy APP)" = "$app"
    lookup proxy absent | wc -l

# Nextcloud's examples for FPM have `resolver 127.0.0.11`.
resolver-at-dockers-address:
  compose: {services: {web: {}, app: {}}}
  run: |
    q up -d
    app=$(address app)
    await_output yes eval 'works test "$(lookup web app 127.0.0.11)" = "${app:-none}"'

# Immich's services have a `container_name`, and others have aliases or a `hostname`.
other-names-of-a-service:
  compose:
    services:
      a: {}
      database: {command: *web, container_name: photos_postgres, hostname: pg, networks: {default: {aliases: [db.internal]}}}
  run: |
    q up -d
    for name in photos_postgres pg db.internal; do await_output hello get_from a $name; done
    lookup a photos_postgres | wc -l

# Nextcloud behind a proxy: the database's name exists only on the back network.
name-only-on-its-network:
  compose:
    services:
      proxy: {networks: [front]}
      app: {networks: [front, back]}
      db: {command: *web, networks: [back]}
    networks: {front: {}, back: {}}
  run: |
    q up -d
    await_output hello get_from app db
    works inside proxy 'nslookup -type=a app.'
    lookup proxy db | wc -l
    await_output no works get_from proxy "$(address db)"

# Two applications in one file each call their database `db`.
one-alias-on-two-networks:
  compose:
    services:
      wiki: {networks: [wiki]}
      blog: {networks: [blog]}
      wiki-db: {command: *web, environment: {TEXT: wiki}, networks: {wiki: {aliases: [db]}}}
      blog-db: {command: *web, environment: {TEXT: blog}, networks: {blog: {aliases: [db]}}}
    networks: {wiki: {}, blog: {}}
  run: |
    q up -d
    await_output wiki get_from wiki db && await_output blog get_from blog db

# Nginx Proxy Manager's advice: applications join the proxy's network, and publish no port.
name-on-a-shared-network:
  compose:
    services: {proxy: {}}
    networks: {default: {name: proxy-network}}
  files:
    other/compose.yaml: |
      services:
        vault: {image: "busybox:1.29", init: true, command: httpd -f -h /etc, networks: [default, proxy]}
        db: {image: "busybox:1.29", init: true, command: sleep 1000}
      networks: {proxy: {name: proxy-network, external: true}}
  run: |
    q up -d
    works other up -d
    await_output yes works get_from proxy vault/passwd
    lookup proxy vault | wc -l
    lookup proxy db | wc -l
    works other down -v

# Two projects each have a service `db`, and neither reaches the other's.
projects-are-apart:
  compose: {services: {a: {}, db: {command: *web}}}
  files:
    other/compose.yaml: |
      services:
        db: {image: "busybox:1.29", init: true, command: sleep 1000}
  run: |
    q up -d
    works other up -d
    await_output hello get_from a db
    works other exec db timeout 2 wget -qO- http://db
    await_output no works other exec db timeout 2 wget -qO- "http://$(address db)"
    other down -v >&2

# Compose's tests of `scale`: the name has an address for each replica.
name-of-replicas:
  compose: {services: {a: {}, worker: {deploy: {replicas: 2}}}}
  run: |
    q up -d
    await_output 2 eval 'lookup a worker | wc -l'

# A proxy finds the name of a stopped application again when that starts.
name-of-a-stopped-service:
  compose: {services: {a: {}, app: {command: *web}}}
  run: |
    q up -d
    await_output hello get_from a app
    q stop app
    await_output no works inside a 'nslookup -type=a app.'
    q start app
    await_output hello get_from a app

# Older manuals of Nextcloud give the database an alias with `links`.
alias-of-a-link:
  compose: {services: {a: {links: ["db:mysql"]}, db: {command: *web}}}
  run: |
    q up -d
    await_output hello get_from a mysql

# Pi-hole's `dns` names an upstream server, and the other services' names still resolve.
own-dns-server-keeps-names:
  compose: {services: {a: {dns: ["${CLIENT}"]}, unbound: {command: *web}}}
  run: |
    q up -d
    await_output hello get_from a unbound

# A database on an `internal` network cannot reach the LAN's registry, and the application can.
internal-network:
  compose:
    services:
      app: {networks: [default, private]}
      db: {command: *web, networks: [private]}
    networks: {private: {internal: true}}
  run: |
    q up -d
    await_output hello get_from app db
    await_output yes works inside app "nc -w 1 $CLIENT 5000 -e true"
    await_output no works inside db "nc -w 1 $CLIENT 5000 -e true"

# Published ports. Scenarios run side by side, so each has port numbers of its own.

# Pi-hole's groups and Vaultwarden's bans need the address of the client on the LAN.
port-keeps-the-client-address:
  compose:
    services:
      a:
        command: &web [sh, -c, 'mkdir -p /www; echo "$${TEXT:-hello}" > /www/index.html; exec httpd -f -v -h /www']
        ports: ["8201:80"]
  run: |
    q up -d
    await_output hello get_from_lan $BOARD:8201
    await_output 1 eval 'logs a | grep -cm 1 response'
    logs a | grep -cFm 1 $CLIENT

# Most manuals end with a visit to http://localhost:PORT.
port-answers-on-the-board:
  compose: {services: {a: {command: *web, ports: ["8202:80"]}}}
  run: |
    q up -d
    await_output hello get 127.0.0.1:8202
    get localhost:8202
    get $BOARD:8202

# Vaultwarden behind the board's own proxy listens only on loopback.
loopback-port-is-private:
  compose: {services: {a: {command: *web, ports: ["127.0.0.1:8203:80"]}, b: {}}}
  run: |
    q up -d
    await_output hello get 127.0.0.1:8203
    works get_from_lan $BOARD:8203
    works get_from b $BOARD:8203

# Pi-hole beside systemd-resolved: the port is published on the LAN's address, and the stub keeps its own.
port-53-beside-a-local-stub:
  compose: {services: {a: {command: *web, ports: ["${BOARD}:53:80/tcp", "${BOARD}:53:53/udp"]}}}
  run: |
    serve_on_host 127.0.0.53:53
    await get 127.0.0.53:53
    q up -d
    await_output hello get_from_lan $BOARD:53
    get 127.0.0.53:53
    kill $!

# Pi-hole and WireGuard publish UDP. The kernel counts the datagrams, because busybox has no server for them.
udp-port:
  compose: {services: {a: {ports: ["8205:5353/udp"]}}}
  run: |
    q up -d
    received() { inside a 'cat /proc/net/snmp' | awk '/^Udp: [0-9]/ { print $3 }'; }
    arrives() {
      local before=$(received)
      "${@:2}" bash -c "echo query > /dev/udp/$1/8205"
      [ "$(received)" -gt "$before" ]
    }
    await arrives $BOARD lan && echo from the LAN
    await arrives 127.0.0.1 && echo from the board

# Nginx Proxy Manager on a board that already has a web server: `up` fails until that server is gone.
port-of-a-host-program:
  compose: {services: {a: {command: *web, ports: ["8206:80"]}}}
  run: |
    q config -q
    serve_on_host 8206
    await get $BOARD:8206
    q up -d
    get_from_lan $BOARD:8206
    kill $!
    wait
    q up -d
    await_output hello get_from_lan $BOARD:8206

# Two manuals choose the same port: the second project fails, and the first keeps it.
port-of-another-project:
  compose: {services: {a: {command: *web, ports: ["8207:80"]}}}
  files:
    other/compose.yaml: |
      services: {b: {image: "busybox:1.29", init: true, command: sleep 1000, ports: ["8207:80"]}}
  run: |
    q up -d
    await get_from_lan $BOARD:8207
    works other up -d
    get_from_lan $BOARD:8207
    other down -v >&2

# The older project is changed to the port of a newer one, and changed back.
changed-to-a-taken-port:
  compose: {services: {a: {command: *web, ports: ["${PORT:-8252}:80"]}}}
  files:
    other/compose.yaml: |
      services:
        b: {image: "busybox:1.29", init: true, command: "sh -c 'echo other > /index.html; exec httpd -f -h /'", ports: ["8253:80"]}
  run: |
    q up -d
    await_output hello get_from_lan $BOARD:8252
    works other up -d
    await_output other get_from_lan $BOARD:8253
    PORT=8253 q up -d
    get_from_lan $BOARD:8253
    get 127.0.0.1:8253
    q up -d
    await_output hello get_from_lan $BOARD:8252
    other down -v >&2

# Paperless: the owner moves the web interface to another port.
changed-port:
  compose: {services: {a: {command: *web, ports: ["${PORT:-8208}:80"]}}}
  run: |
    q up -d
    await_output hello get_from_lan $BOARD:8208
    PORT=8209 q up -d
    await_output hello get_from_lan $BOARD:8209
    await_output no works get_from_lan $BOARD:8208

# A stopped service leaves its port to a program of the board.
stop-frees-the-port:
  compose: {services: {a: {command: *web, ports: ["8210:80"]}}}
  run: |
    q up -d
    await_output hello get_from_lan $BOARD:8210
    q stop
    serve_on_host 8210
    await_output host get_from_lan $BOARD:8210
    kill $!
    wait
    q start
    await_output hello get_from_lan $BOARD:8210

# Home Assistant uses the host's network, and reaches Mosquitto of another project at localhost.
host-network-reaches-a-port:
  compose: {services: {broker: {command: *web, ports: ["8211:80"]}}}
  files:
    other/compose.yaml: |
      services: {home: {image: "busybox:1.29", init: true, command: sleep 1000, network_mode: host}}
  run: |
    q up -d
    works other up -d
    await_output hello other exec home timeout 2 wget -qO- http://127.0.0.1:8211
    other down -v >&2

# Home Assistant listens on the board without `ports`.
host-network-listens:
  compose:
    services:
      a: {network_mode: host, command: [sh, -c, "echo home > /tmp/index.html; exec httpd -f -p 8212 -h /tmp"]}
  run: |
    q up -d
    await_output home get_from_lan $BOARD:8212
    get 127.0.0.1:8212

# Nextcloud and Collabora call each other, and themselves, by the board's address.
port-from-a-container:
  compose: {services: {a: {command: *web, ports: ["8213:80"]}, b: {}}}
  run: |
    q up -d
    await_output hello get_from b $BOARD:8213
    await_output hello get_from a $BOARD:8213

# Open WebUI reaches a program of the board through `host-gateway`, unless that listens only on loopback.
host-gateway:
  compose: {services: {a: {extra_hosts: ["host.docker.internal:host-gateway"]}}}
  run: |
    serve_on_host 8214
    public=$!
    serve_on_host 127.0.0.1:8215
    q up -d
    await_output host get_from a host.docker.internal:8214
    get 127.0.0.1:8215
    works get_from a host.docker.internal:8215
    kill $public $!

# Nginx Proxy Manager publishes a range for streams, and its database only has `expose`.
range-and-expose:
  compose:
    services:
      a: {command: "sh -c 'for p in 81 82; do mkdir /$$p; echo $$p > /$$p/index.html; httpd -p $$p -h /$$p; done; exec sleep 1000'",
          ports: ["8216-8217:81-82"]}
      db: {command: httpd -f -p 8218 -h /etc, expose: ["8218"]}
  run: |
    q up -d
    await_output 81 get_from_lan $BOARD:8216
    await_output 82 get_from_lan $BOARD:8217
    await_output yes works get_from a db:8218/passwd
    works get_from_lan $BOARD:8218/passwd

# qBittorrent behind Gluetun: the VPN's service publishes the port of the service in its network.
port-of-a-shared-network:
  compose:
    services:
      vpn: {ports: ["8219:80"]}
      torrent: {command: *web, network_mode: "service:vpn"}
  run: |
    q up -d
    await_output hello get_from_lan $BOARD:8219
    get_from vpn 127.0.0.1

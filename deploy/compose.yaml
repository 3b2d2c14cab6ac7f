# Three nodes of one cluster on this machine, and the HTTP gateway with the console.
#
#   docker compose -f deploy/compose.yaml up --build --wait      (or podman compose)
#   docker compose -f deploy/compose.yaml exec node-1 ringhold cluster nodes --data-dir /var/lib/ringhold
#
# A client is told by the nodes where each of them is, and connects there. So that it finds them from within a container and from outside,
# they are on this machine's own network, at 127.0.0.1 and a port each: 7420, 7421 and 7422. Nobody else reaches them. (Docker Desktop has
# that only where *host networking* is enabled in its settings; otherwise run clients as above, by `exec`.) A client outside needs a
# certificate of the cluster's:
#
#   mkdir -m 700 client
#   for file in ca.pem client.pem client.key; do
#       docker compose -f deploy/compose.yaml cp node-1:/var/lib/ringhold/tls/$file client/
#   done
#   ringhold cluster nodes --tls client
#
# With that it may talk to actors and read what there is. To change the cluster, use `exec` as above, or have a certificate made with the
# role `operate`: docs/certificates.md.
#
# The nodes start with the sample types. This deploys your own source file, and takes the options of `ringhold deploy`:
#
#   RINGHOLD_PROGRAM=$PWD/bank.rs docker compose -f deploy/compose.yaml run --rm deploy
#
# The gateway is at http://127.0.0.1:7481, and requires a token. docs/gateway.md shows how to open it to other machines.
#
#   docker compose -f deploy/compose.yaml exec node-1 ringhold http token create --name me --role operate --data-dir /var/lib/ringhold
#
# The first node founds the cluster. `tokens` asks it for a token for each of the others, with which they join; a node that is a member
# already does not use its token any more. Tokens are good for an hour, so there are new ones before that, for a node whose volume is
# removed. It also copies a client's certificate for the gateway, which gets neither the operator's key nor the authority's.
name: ringhold

x-node: &node
  image: ringhold
  build:
    context: ..
    dockerfile: deploy/Containerfile
  network_mode: host
  # A node that is told to stop finishes what it has, for as long as it is given and is told that it is.
  stop_grace_period: 60s
  environment: {RINGHOLD_STOP_TIMEOUT: 60s}
  restart: on-failure
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-check: &check
  interval: 5s
  timeout: 5s
  start_period: 60s

services:
  node-1:
    <<: *node
    hostname: node-1
    volumes: [node-1:/var/lib/ringhold, scratch:/var/tmp]
    command: ["node", "start", "--listen", "127.0.0.1:7420", "--data-dir", "/var/lib/ringhold"]
    healthcheck:
      <<: *check
      test: ["CMD", "ringhold", "health", "ready", "--address", "127.0.0.1:7420", "--data-dir", "/var/lib/ringhold"]

  # It waits for nobody, and no node that is a member waits for it: of a cluster that was stopped the first node alone is no majority.
  tokens:
    <<: *node
    user: root
    cap_drop: []
    volumes: [node-1:/var/lib/ringhold:ro, tokens:/tokens, gateway:/gateway-tls]
    healthcheck: {disable: true}
    entrypoint: ["/bin/sh", "-c"]
    command:
      - |
        trap exit TERM
        umask 077
        chown ringhold /tokens /gateway-tls
        while :; do
            for node in node-2 node-3; do
                until ringhold cluster token --address 127.0.0.1:7420 --data-dir /var/lib/ringhold > /tokens/new; do
                    sleep 1
                done
                chown ringhold /tokens/new
                mv /tokens/new /tokens/$$node
            done
            for file in client.key client.pem ca.pem; do
                cp /var/lib/ringhold/tls/$$file /gateway-tls/new
                chown ringhold /gateway-tls/new
                mv /gateway-tls/new /gateway-tls/$$file
            done
            sleep 1800 & wait $$!
        done

  node-2:
    <<: *node
    hostname: node-2
    volumes: [node-2:/var/lib/ringhold, tokens:/tokens:ro, scratch:/var/tmp]
    entrypoint: ["/bin/sh", "-c"]
    command:
      - |
        trap exit TERM
        until [ -e /tokens/node-2 ]; do sleep 1; done
        exec ringhold node start --listen 127.0.0.1:7421 --data-dir /var/lib/ringhold --join 127.0.0.1:7420 --token /tokens/node-2
    healthcheck:
      <<: *check
      test: ["CMD", "ringhold", "health", "ready", "--address", "127.0.0.1:7421", "--data-dir", "/var/lib/ringhold"]

  node-3:
    <<: *node
    hostname: node-3
    volumes: [node-3:/var/lib/ringhold, tokens:/tokens:ro, scratch:/var/tmp]
    entrypoint: ["/bin/sh", "-c"]
    command:
      - |
        trap exit TERM
        until [ -e /tokens/node-3 ]; do sleep 1; done
        exec ringhold node start --listen 127.0.0.1:7422 --data-dir /var/lib/ringhold --join 127.0.0.1:7420 --token /tokens/node-3
    healthcheck:
      <<: *check
      test: ["CMD", "ringhold", "health", "ready", "--address", "127.0.0.1:7422", "--data-dir", "/var/lib/ringhold"]

  deploy:
    <<: *node
    # `up` does not start it.
    profiles: [deploy]
    restart: "no"
    volumes: [node-1:/var/lib/ringhold:ro, "${RINGHOLD_PROGRAM:-/dev/null}:/actors.rs:ro"]
    healthcheck: {disable: true}
    entrypoint: ["ringhold", "deploy", "/actors.rs", "--address", "127.0.0.1:7420", "--data-dir", "/var/lib/ringhold"]
    command: []

  gateway:
    <<: *node
    volumes: [gateway:/gateway-tls:ro]
    entrypoint: ["/bin/sh", "-c"]
    command:
      - |
        trap exit TERM
        until [ -e /gateway-tls/ca.pem ]; do sleep 1; done
        exec ringhold http --login --listen 127.0.0.1:7481 --tls /gateway-tls --address 127.0.0.1:7420,127.0.0.1:7421,127.0.0.1:7422
    healthcheck:
      <<: *check
      # The image has no curl.
      test:
        - CMD
        - bash
        - -c
        - |
          at=127.0.0.1:7481
          exec 3<> /dev/tcp/$${at%:*}/$${at#*:} &&
          printf 'GET /ready HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' >&3 &&
          head -n 1 <&3 | grep -q ' 200 '

volumes:
  gateway:
  node-1:
  node-2:
  node-3:
  # For temporary copies of backups, because /tmp is in memory.
  scratch:
  tokens:

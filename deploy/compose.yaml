# Three nodes on one machine, each in a container of its own:
#
#   $ docker compose -f deploy/compose.yaml up --build
#   $ docker compose -f deploy/compose.yaml exec node-0 p2pgan node status --run /var/lib/p2pgan/run
#
# For NVIDIA GPUs, uncomment the line `gpus` below, and set TORCH=cu132 when you build.
#
# They find each other's keys in a volume that all three see, secrets among them: on machines of their
# own, each keeps its secret, and only what is in authorized_keys goes around.
#
# Tested (tests/tools/test_deploy.py): that it is YAML, its command lines, and that ports, names and
# overlay agree. `docker compose config` accepts it. UNTESTED: a start by Docker.
name: p2pgan

x-node: &node
  # No `image`: services that build one tag at once collide. Their images share all layers.
  build:
    context: ..
    dockerfile: deploy/Dockerfile
    args: {TORCH: "${TORCH:-cpu}"}
  # gpus: all
  init: true
  # Docker would restart any failure, so start-node.sh restarts those that may pass.
  environment: {P2PGAN_KEYS: /var/lib/p2pgan-keys, NODE_RESTARTS: "10"}
  restart: "no"
  # Leaves, saves, ends; `daemon.drain_s` and a step have to fit.
  stop_grace_period: 60s

services:
  node-0:
    <<: *node
    command: ["0", /var/lib/p2pgan/run, --run, main, --overlay, /etc/p2pgan/overlay.json, --address, "tcp://0.0.0.0:5550", --http, "0.0.0.0:9464"]
    volumes: ["./overlay.json:/etc/p2pgan/overlay.json:ro", "node-0:/var/lib/p2pgan", "keys:/var/lib/p2pgan-keys"]
  node-1:
    <<: *node
    command: ["1", /var/lib/p2pgan/run, --run, main, --overlay, /etc/p2pgan/overlay.json, --address, "tcp://0.0.0.0:5550", --http, "0.0.0.0:9464"]
    volumes: ["./overlay.json:/etc/p2pgan/overlay.json:ro", "node-1:/var/lib/p2pgan", "keys:/var/lib/p2pgan-keys"]
  node-2:
    <<: *node
    command: ["2", /var/lib/p2pgan/run, --run, main, --overlay, /etc/p2pgan/overlay.json, --address, "tcp://0.0.0.0:5550", --http, "0.0.0.0:9464"]
    volumes: ["./overlay.json:/etc/p2pgan/overlay.json:ro", "node-2:/var/lib/p2pgan", "keys:/var/lib/p2pgan-keys"]

volumes:
  keys:
  node-0:
  node-1:
  node-2:

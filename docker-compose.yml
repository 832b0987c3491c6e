# Five nodes on one Docker host. Make the key first: coterie keygen ./cluster.key (mode 0600, owned by root).
#   docker compose up --build --detach && docker compose exec node1 coterie members
#
# Pods need to make namespaces and mounts inside the container, which Docker's default seccomp and AppArmor profiles
# refuse: hence cap_add and security_opt. Without them the nodes gossip, elect and queue all the same, and refuse pods
# with the kernel's reason.
#
# The console of node1 is at http://127.0.0.1:7631 of the Docker host. It has no password: COTERIE_CONSOLE=0.0.0.0:7631 in the
# environment lets everybody read it who reaches the Docker host (docs/operations/security.md).
x-node: &node
  image: coterie:local
  pull_policy: never
  # With SYS_PTRACE, `exec`, probes and hooks can enter the containers of a pod.
  cap_add: [SYS_ADMIN, NET_ADMIN, SYS_PTRACE]
  security_opt: ["seccomp=unconfined", "apparmor=unconfined"]
  # For the way out of pods.
  devices: [/dev/net/tun]
  restart: unless-stopped
  stop_grace_period: 30s
  secrets: [{source: cluster-key, target: cluster.key, mode: 0400}]
  networks: [coterie]

services:
  node1:
    <<: *node
    # Only one service builds the image: parallel builds of one tag collide in Docker's containerd image store.
    build: .
    pull_policy: missing
    hostname: node1
    command: agent --name node1 --bind 0.0.0.0:7630 --advertise 172.30.76.11:7630 --expect 5 --key /run/secrets/cluster.key --join 172.30.76.12:7630 --http 0.0.0.0:7631 --http-users any
    ports: ["${COTERIE_CONSOLE:-127.0.0.1:7631}:7631"]
    networks: {coterie: {ipv4_address: 172.30.76.11}}
    volumes: ["node1:/var/lib/coterie"]
  node2:
    <<: *node
    hostname: node2
    command: agent --name node2 --bind 0.0.0.0:7630 --advertise 172.30.76.12:7630 --expect 5 --key /run/secrets/cluster.key --join 172.30.76.11:7630 --http off
    networks: {coterie: {ipv4_address: 172.30.76.12}}
    volumes: ["node2:/var/lib/coterie"]
  node3:
    <<: *node
    hostname: node3
    command: agent --name node3 --bind 0.0.0.0:7630 --advertise 172.30.76.13:7630 --expect 5 --key /run/secrets/cluster.key --join 172.30.76.11:7630 --http off
    networks: {coterie: {ipv4_address: 172.30.76.13}}
    volumes: ["node3:/var/lib/coterie"]
  node4:
    <<: *node
    hostname: node4
    command: agent --name node4 --bind 0.0.0.0:7630 --advertise 172.30.76.14:7630 --expect 5 --key /run/secrets/cluster.key --join 172.30.76.11:7630 --http off
    networks: {coterie: {ipv4_address: 172.30.76.14}}
    volumes: ["node4:/var/lib/coterie"]
  node5:
    <<: *node
    hostname: node5
    command: agent --name node5 --bind 0.0.0.0:7630 --advertise 172.30.76.15:7630 --expect 5 --key /run/secrets/cluster.key --join 172.30.76.11:7630 --http off
    networks: {coterie: {ipv4_address: 172.30.76.15}}
    volumes: ["node5:/var/lib/coterie"]

networks:
  coterie:
    ipam: {config: [{subnet: 172.30.76.0/24}]}

volumes: {node1: {}, node2: {}, node3: {}, node4: {}, node5: {}}

secrets:
  cluster-key: {file: ./cluster.key}

# SPDX-License-Identifier: Apache-2.0
# A three-node cluster for development, reachable only from this machine:
#   podman build -f deploy/container/Containerfile -t quorate .
#   podman compose -f deploy/compose/compose.yaml up
#   curl http://127.0.0.1:8001/readyz; redis-cli -p 7001 set greeting hello
# Access control is off: anyone who can reach a port has all rights. The ports are published only on
# 127.0.0.1, and other containers can connect only if they join this network. Before you allow other
# clients, enable TLS and access control: uncomment the settings and volumes below, and create the
# files that they name. Compose expects ./certs next to this file:
#   cd deploy/compose
#   quorate certs node 1 2 3 --hosts localhost,127.0.0.1,node1,node2,node3 --dir certs
#   openssl rand -hex 32 > certs/root.token; mv certs/ca.key ~    # keep ca.key elsewhere
#   chmod 600 certs/*; sudo chown -R 700 certs
# Redis Cluster clients are redirected to node1:7001 and so on, so they must run in this network.
name: quorate

x-node: &node
  image: quorate
  # A restart helps after exit code 1 (runtime failure), but not after 2 (invalid settings) or 3 (data
  # unusable, or rejected by the cluster). Compose cannot distinguish the codes, so it gives up after
  # ten attempts, which take about two minutes. 'compose logs' shows the reason.
  restart: on-failure:10
  stop_grace_period: 20s

x-environment: &environment
  QUORATE_CLUSTER_NODES: >-
    1=node1:9001,http=node1:8001,2=node2:9001,http=node2:8001,3=node3:9001,http=node3:8001

  # QUORATE_TLS_DIRECTORY: /certs
  # QUORATE_ACCESS_CONTROL: "true"
  # QUORATE_ACCESS_ROOT_TOKEN_FILE: /certs/root.token

services:
  node1:
    <<: *node
    hostname: node1
    environment:
      <<: *environment
      QUORATE_NODE: "1"
      QUORATE_RAFT_ADVERTISE: node1:9001
      QUORATE_HTTP_ADVERTISE: node1:8001
      QUORATE_RESP_ADVERTISE: node1:7001
    ports: ["127.0.0.1:8001:8001", "127.0.0.1:7001:7001"]
    volumes:
      - node1:/data
      # - ./certs:/certs:ro
  node2:
    <<: *node
    hostname: node2
    environment:
      <<: *environment
      QUORATE_NODE: "2"
      QUORATE_RAFT_ADVERTISE: node2:9001
      QUORATE_HTTP_ADVERTISE: node2:8001
      QUORATE_RESP_ADVERTISE: node2:7001
    ports: ["127.0.0.1:8002:8001", "127.0.0.1:7002:7001"]
    volumes:
      - node2:/data
      # - ./certs:/certs:ro
  node3:
    <<: *node
    hostname: node3
    environment:
      <<: *environment
      QUORATE_NODE: "3"
      QUORATE_RAFT_ADVERTISE: node3:9001
      QUORATE_HTTP_ADVERTISE: node3:8001
      QUORATE_RESP_ADVERTISE: node3:7001
    ports: ["127.0.0.1:8003:8001", "127.0.0.1:7003:7001"]
    volumes:
      - node3:/data
      # - ./certs:/certs:ro

volumes:
  node1:
  node2:
  node3:

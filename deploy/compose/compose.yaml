# SPDX-License-Identifier: Apache-2.0
# A cluster for development: three nodes, a load balancer, a task worker and a stream worker.
#   docker load -i quorate-image-*.tar
#   docker compose -f deploy/compose/compose.yaml up           # or podman, in both commands
#   redis-cli -p 7001 set greeting hello                       # the console is at 127.0.0.1:8001
# With "--profile monitoring" before "up", Prometheus is at 127.0.0.1:9090, Grafana at 127.0.0.1:3000.
# With "--profile kafka", a broker is at kafka:19092 for the services, and at 127.0.0.1:9092 for you.
#
# Access control is off: anyone who can reach a port has all rights, and can run commands in the
# workers. So the ports are published only on 127.0.0.1. For other clients, use the Helm chart or
# docs/guide/production.md.
name: quorate

x-quorate: &quorate
  image: localhost/quorate:0.5.0
  # A restart helps after exit code 1 (runtime failure), but not after 2 (invalid settings) or 3 (data
  # unusable, or rejected by the cluster). Compose cannot distinguish the codes, so it gives up after
  # ten attempts, which take about two minutes. 'compose logs' shows the reason.
  restart: on-failure:10
  stop_grace_period: 20s

x-node: &node
  <<: *quorate
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:8001/readyz"]
    interval: 10s
    start_period: 60s

x-cluster: &cluster
  QUORATE_CLUSTER_NODES: 1=db1:9001,http=db1:8001,2=db2:9001,http=db2:8001,3=db3:9001,http=db3:8001
  QUORATE_CONSENSUS_PRESET: production
  QUORATE_ACCESS_TRUST_NETWORK: "true"

services:
  db1:
    <<: *node
    environment: {<<: *cluster, QUORATE_NODE: "1"}
    volumes: ["db1:/data"]
  db2:
    <<: *node
    environment: {<<: *cluster, QUORATE_NODE: "2"}
    volumes: ["db2:/data"]
  db3:
    <<: *node
    environment: {<<: *cluster, QUORATE_NODE: "3"}
    volumes: ["db3:/data"]

  load-balancer:
    image: haproxy:3.4
    restart: on-failure:10
    environment: {QUORATE_COMPOSE: "1"}
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:8001:8001"]
    volumes: ["../haproxy/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro,z"]

  task-worker:
    <<: *quorate
    init: true  # reaps the processes that tasks leave behind
    command: [worker, --dir, /data]
    environment: {QUORATE_NODES: "db1:8001,db2:8001,db3:8001"}
    depends_on: [db1, db2, db3]

  stream-worker:
    <<: *quorate
    init: true
    command: [stream, worker, --cluster, "db1:7001,db2:7001,db3:7001", --slots, "5",
              --python, /usr/bin/python3, --checkpoints, /data/checkpoints]
    volumes: ["checkpoints:/data"]
    depends_on: [db1, db2, db3]

  kafka:
    image: apache/kafka:4.4.0
    profiles: [kafka]
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["kafka:/var/lib/kafka/data"]
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_INTER_BROKER_LISTENER_NAME: SERVICES
      KAFKA_LISTENERS: SERVICES://:19092,HOST://:9092,CONTROLLER://localhost:9093
      KAFKA_ADVERTISED_LISTENERS: SERVICES://kafka:19092,HOST://127.0.0.1:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: SERVICES:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"

  prometheus:
    image: prom/prometheus:v3.17.1
    profiles: [monitoring]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro,z
      - ../prometheus/alerts.yaml:/etc/prometheus/alerts.yaml:ro,z

  grafana:
    image: grafana/grafana:13.3.2
    profiles: [monitoring]
    environment: {GF_AUTH_ANONYMOUS_ENABLED: "true"}
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana-source.yaml:/etc/grafana/provisioning/datasources/quorate.yaml:ro,z
      - ./grafana-dashboards.yaml:/etc/grafana/provisioning/dashboards/quorate.yaml:ro,z
      - ../grafana:/etc/grafana/dashboards:ro,z

volumes:
  db1:
  db2:
  db3:
  checkpoints:
  kafka:

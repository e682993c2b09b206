# SPDX-License-Identifier: Apache-2.0
# docs/guide/kubernetes.md explains how to install, upgrade and scale a cluster.
image:
  repository: ""  # required: where you have pushed the image, such as registry.example.com/quorate
  tag: ""         # default: the version of the chart
  pullSecrets: []

# The number of nodes, at least 3. If you install 5 or more, the data has five copies. To add a node,
# raise it. Before you lower it, remove the nodes of the last pods with 'quorate cluster delete-node'.
replicas: 3
# If true, Helm refuses to lower replicas while those nodes are members, and prints the commands to run.
scaleCheck: true
# If true, no two nodes run on one machine. Turn it off only for tests.
separateMachines: true
# These two apply to all pods but the load balancers.
nodeSelector: {}
tolerations: []
# These two apply to all pods.
priorityClassName: ""
podAnnotations: {}

# The service for clients. For another type than ClusterIP, also see tls.hosts and networkPolicy.
service:
  type: ClusterIP
  annotations: {}
# An HAProxy on each machine, which moves its clients within 15 s if their node's machine is lost.
# Without it, the service routes to the nodes directly, and that takes 40 to 50 s.
balancer:
  enabled: true
  # Clients on a machine that does not match cannot connect.
  nodeSelector: {kubernetes.io/os: linux}
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 512Mi}

# A node limits its state to half of the memory limit. The request equals the limit, so that the
# kubelet does not evict a node that is within its limit. A CPU limit would throttle heartbeats.
resources:
  requests: {cpu: "1", memory: 4Gi}
  limits: {memory: 4Gi}
storage:
  size: 20Gi
  className: ""   # default: that of the Kubernetes cluster

# Further settings of docs/reference/config.md, for example {memory: {state_max: 1GiB}}.
settings: {}
# Further volumes of the nodes, for example a ConfigMap with the file for the setting `declarations`.
extraVolumes: []
extraVolumeMounts: []

tls:
  # A secret with ca.crt, tls.crt and tls.key. Default: the chart generates a CA and a certificate.
  existingSecret: ""
  # Further DNS names for the generated certificate, such as that of a load balancer. A stopping
  # node then no longer names the service to its clients: set resp.load_balancer to an address that
  # all of them reach.
  hosts: []
rootToken:
  # A secret whose key `token` has at least 32 characters. Default: the chart generates one.
  existingSecret: ""

networkPolicy:
  enabled: true
  # The peers that may reach ports 7001 and 8001, besides the pods of this release. The default is
  # every pod in the same namespace. Add the namespace of Prometheus if you enable the PodMonitor.
  clients:
    - podSelector: {}

# Each tokenSecret names a secret whose key `token` holds a token from 'quorate token create'.
taskWorkers:
  replicas: 0
  tokenSecret: ""
  image: ""       # default: the image of the nodes
  args: [--cpu, "1"]
  terminationGracePeriodSeconds: 1800  # running tasks may finish in this time
  resources:
    requests: {cpu: "1", memory: 1Gi}
    limits: {memory: 1Gi}
streamWorkers:
  replicas: 0
  tokenSecret: ""
  image: ""
  # Add --python /usr/bin/python3 to allow Python functions, and --checkpoints s3://BUCKET/FOLDER
  # for jobs with more than 256 KiB of state.
  args: [--memory, 1500MB]
  env: []         # for example the variables of AWS
  terminationGracePeriodSeconds: 60
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 2Gi}

# Writes a file every night to its own volume, and then deletes those that are older than a week.
backup:
  enabled: false
  schedule: "15 3 * * *"
  size: 20Gi
  className: ""
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 1Gi}
  # A restore needs as much memory for the largest group as a node does.
  restoreResources:
    requests: {cpu: 500m, memory: 4Gi}
    limits: {memory: 4Gi}

# Needs the Prometheus Operator.
podMonitor:
  enabled: false
  tokenSecret: ""
  labels: {}

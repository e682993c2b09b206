# SPDX-License-Identifier: Apache-2.0
# A three-node cluster with one volume per node. A node's number is its pod's ordinal plus one.
# The image is not in a public registry. Build it (deploy/container/Containerfile), push it to a
# registry that your cluster can pull from, and set `image:` below to its full name.
# Every workload in the Kubernetes cluster can reach these pods, so TLS and access control are on.
# First create the certificates and the root token. Keep ca.key safe, and out of the secret:
#   quorate certs node 1 2 3 --hosts quorate,localhost,127.0.0.1,\
#   quorate-0.quorate-nodes,quorate-1.quorate-nodes,quorate-2.quorate-nodes
#   openssl rand -hex 32 > certs/root.token
#   mv certs/ca.key . && kubectl create secret generic quorate-access --from-file=certs
#   kubectl apply -f quorate.yaml
#   kubectl exec quorate-0 -- quorate cluster status --tls-authority /access/ca.pem \
#     --token @/data/root.token
# To add a node, put its certificate into the secret and raise `replicas`. The new pod joins
# automatically. To remove a node, run 'quorate cluster remove N', wait, and lower `replicas`.
# docs/guide/capacity.md shows an autoscaler.
apiVersion: v1
kind: Service
metadata:
  name: quorate-nodes          # for traffic between nodes; includes nodes that are not ready
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: quorate}
  ports:
    - {name: http, port: 8001}
    - {name: resp, port: 7001}
    - {name: raft, port: 9001}
---
apiVersion: v1
kind: Service
metadata:
  name: quorate                # for clients: any ready node
spec:
  selector: {app: quorate}
  ports:
    - {name: http, port: 8001}
    - {name: resp, port: 7001}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: quorate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate-nodes
  replicas: 3
  podManagementPolicy: Parallel   # a node is ready only when a majority is up
  selector:
    matchLabels: {app: quorate}
  template:
    metadata:
      labels: {app: quorate}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8001"
        prometheus.io/scheme: https   # needs a token with read access; see ../prometheus/scrape.yaml
    spec:
      terminationGracePeriodSeconds: 30
      enableServiceLinks: false       # otherwise the service 'quorate' injects QUORATE_* variables
      securityContext: {runAsUser: 700, runAsGroup: 700, fsGroup: 700, runAsNonRoot: true}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: quorate}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: quorate}
      # Kubernetes restarts a pod after any exit code, with a backoff of up to five minutes. After
      # code 2 (invalid settings) or 3 (data unusable, or rejected by the cluster), a restart is useless
      # but harmless, because the node exits before it changes anything. If a pod is in
      # CrashLoopBackOff, read 'kubectl logs --previous'.
      containers:
        - name: quorate
          image: quorate           # such as registry.example.com/quorate:0.1.0
          command: ["/bin/sh", "-ec"]
          args:
            - |
              number=$(( ${HOSTNAME##*-} + 1 ))
              me=$HOSTNAME.quorate-nodes
              export QUORATE_NODE=$number
              export QUORATE_RAFT_ADVERTISE=$me:9001 QUORATE_HTTP_ADVERTISE=$me:8001
              export QUORATE_RESP_ADVERTISE=$me:7001
              if [ "$number" -le 3 ]; then
                nodes=
                for n in 0 1 2; do
                  host=quorate-$n.quorate-nodes
                  nodes=$nodes${nodes:+,}$(( n + 1 ))=$host:9001,http=$host:8001
                done
                export QUORATE_CLUSTER_NODES=$nodes
              else
                export QUORATE_CLUSTER_JOIN=quorate-0.quorate-nodes:8001,quorate-1.quorate-nodes:8001
              fi
              # Files of a secret are group-readable, but the server requires a private token file.
              (umask 077 && cat /access/root.token > /data/root.token)
              exec quorate server
          env:
            # Kubernetes 1.35 copies this label from the node to the pod. In older versions it is
            # empty, unless you enable the feature gate PodTopologyLabelsAdmission (1.33).
            - name: QUORATE_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: QUORATE_HOST
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - {name: QUORATE_DATA, value: /data}
            - {name: QUORATE_HTTP_LISTEN, value: "0.0.0.0:8001"}
            - {name: QUORATE_RESP_LISTEN, value: "0.0.0.0:7001"}
            - {name: QUORATE_RAFT_LISTEN, value: "0.0.0.0:9001"}
            - {name: QUORATE_TLS_DIRECTORY, value: /access}
            - {name: QUORATE_ACCESS_CONTROL, value: "true"}
            - {name: QUORATE_ACCESS_ROOT_TOKEN_FILE, value: /data/root.token}
            - {name: QUORATE_CONSENSUS_PRESET, value: production}
            - {name: QUORATE_STORAGE_ENGINE, value: plain}
          ports:
            - {name: http, containerPort: 8001}
            - {name: resp, containerPort: 7001}
            - {name: raft, containerPort: 9001}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: access, mountPath: /access, readOnly: true}
          # A node opens its port only after loading its data. This probe allows 30 minutes for that.
          startupProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 900
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTPS}
            periodSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      volumes:
        - name: access
          secret: {secretName: quorate-access}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}

{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- if lt (int .Values.replicas) 3 }}
{{- fail "replicas must be at least 3" }}
{{- end }}
{{- $name := .Release.Name }}
{{- $labels := include "quorate.labels" (list . "node") }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes  # gives each node a DNS name, even if the node is not ready
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports:
    - {name: http, port: 8001}
    - {name: resp, port: 7001}
    - {name: raft, port: 9001}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}  # for clients
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: Local  # keeps the address of a client, by which its node is chosen
  {{- end }}
  {{- if .Values.balancer.enabled }}
  internalTrafficPolicy: Local
  sessionAffinity: None
  selector: {{ include "quorate.labels" (list . "balancer") }}
  {{- else }}
  internalTrafficPolicy: Cluster
  sessionAffinity: ClientIP  # the connections of a Celery worker must fail together
  selector: {{ $labels }}
  {{- end }}
  ports:
    - {name: http, port: 8001}
    - {name: resp, port: 7001}
---
# The number of pods is not in the pod template, so that scaling does not restart the nodes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data: {replicas: {{ .Values.replicas | quote }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ $labels }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel  # a node is ready only when a majority is up
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata: {{ include "quorate.podMetadata" (list . "node") }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 30
      {{- if .Values.separateMachines }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {{ $labels }}}
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {{ $labels }}}
      containers:
        - name: quorate
          image: {{ include "quorate.image" . | quote }}
          {{- include "quorate.container" . | nindent 10 }}
          {{- include "quorate.membership" . | nindent 10 }}
          args:
            - start-node
            {{- include "quorate.flags" . | trim | nindent 12 }}
          env:
            {{- include "quorate.membershipEnv" . | nindent 12 }}
            # Kubernetes 1.35 copies this label from the node to the pod. In older versions it is
            # empty, unless you enable the feature gate PodTopologyLabelsAdmission (1.33).
            - name: QUORATE_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- if .Values.separateMachines }}
            - name: QUORATE_HOST
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- end }}
            - name: QUORATE_CLUSTER_INITIAL_SIZE
              valueFrom: {configMapKeyRef: {name: {{ $name }}, key: replicas}}
            - {name: QUORATE_TLS_AUTHORITY, value: /tls/ca.crt}
            - {name: QUORATE_TLS_CERTIFICATE, value: /tls/tls.crt}
            - {name: QUORATE_TLS_KEY, value: /tls/tls.key}
            - {name: QUORATE_ACCESS_CONTROL, value: "true"}
            - {name: QUORATE_ACCESS_ROOT_TOKEN_FILE, value: /private/root.token}
            - {name: QUORATE_CONSENSUS_PRESET, value: production}
            {{- if not .Values.tls.hosts }}
            - {name: QUORATE_RESP_LOAD_BALANCER, value: "{{ $name }}.{{ .Release.Namespace }}.svc:7001"}
            {{- end }}
          ports:
            - {name: http, containerPort: 8001}
            - {name: resp, containerPort: 7001}
            - {name: raft, containerPort: 9001}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /tls, readOnly: true}
            - {name: root-token, mountPath: /root-token, readOnly: true}
            - {name: private, mountPath: /private}
            - {name: tmp, mountPath: /var/tmp}  # for 'quorate restore -'
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
          # Each probe needs a TLS handshake, for which the default timeout of 1 s is too short on a
          # busy node. A restart would only add to the load, so the liveness probe is the most patient.
          # A node opens its port only after loading its data. This probe allows 30 minutes for that.
          startupProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 6
          # The service must stop routing to this pod before the node closes its ports. Otherwise
          # clients that reconnect are refused.
          lifecycle:
            preStop: {exec: {command: [sleep, "5"]}}
          resources: {{ toJson .Values.resources }}
      volumes:
        - {name: tls, secret: {secretName: {{ include "quorate.tlsSecret" . }}}}
        - {name: root-token, secret: {secretName: {{ include "quorate.rootSecret" . }}}}
        - {name: private, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        - {name: tmp, emptyDir: {}}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size }}}}
{{- if .Values.networkPolicy.enabled }}
{{- $release := omit (fromJson $labels) "app.kubernetes.io/component" | toJson }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
spec:
  podSelector:
    matchLabels: {{ $release }}
    matchExpressions: [{key: app.kubernetes.io/component, operator: In, values: [node, balancer]}]
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {matchLabels: {{ $labels }}}
    - ports: [{port: 7001}, {port: 8001}]
      from:
        - podSelector: {matchLabels: {{ $release }}}
        {{- range .Values.networkPolicy.clients }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.podMonitor.labels }}
spec:
  selector: {matchLabels: {{ $labels }}}
  podMetricsEndpoints:
    - port: http
      scheme: https
      interval: 10s
      tlsConfig:
        serverName: {{ $name }}.{{ .Release.Namespace }}.svc
        ca: {secret: {name: {{ include "quorate.tlsSecret" . }}, key: ca.crt}}
      authorization:
        credentials:
          name: {{ required "podMonitor.tokenSecret must name a secret with a token that may read" .Values.podMonitor.tokenSecret }}
          key: token
      relabelings:
        - {action: replace, targetLabel: job, replacement: quorate}  # the alerts select this job
{{- end }}

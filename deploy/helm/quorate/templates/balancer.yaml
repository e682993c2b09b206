{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- /* Kubernetes routes to the pods of a lost machine for most of a minute, because the kubelet that
       would fail their probes is lost too. So each machine runs an HAProxy for its own clients. */}}

{{- /* deploy/haproxy/haproxy.cfg explains these settings, and a test keeps the two files alike.
       The configuration names more pods than exist, so that scaling does not restart HAProxy. */}}
{{- define "quorate.haproxy" -}}
{{- $hosts := list }}
{{- range until (int (max .Values.replicas (include "quorate.nodesMax" .))) }}
{{- $hosts = append $hosts (printf "%s-pod-%d.%s.svc.${CLUSTER_DOMAIN}" $.Release.Name . $.Release.Namespace) }}
{{- end -}}
global
    maxconn 8000
    max-spread-checks 1ms
    hard-stop-after 10s
    log stdout format short daemon notice
    nbthread 2

resolvers system
    parse-resolv-conf
    timeout resolve 5s
    hold timeout 24d
    hold other 24d
    hold refused 24d

defaults
    mode tcp
    log global
    balance leastconn
    timeout connect 2s
    retries 3
    option redispatch 1
    timeout client 24d
    timeout server 24d
    option tcpka
    srvtcpka-idle 10s
    srvtcpka-intvl 10s
    option httpchk
    http-check disable-on-404
    default-server resolve-prefer ipv4 init-addr none

listen http
    bind :8001
    http-check send meth GET uri /readyz ver HTTP/1.1 hdr Host localhost
    default-server on-marked-down shutdown-sessions
    default-server check inter 4s fastinter 500ms downinter 1s fall 2 rise 1
    # A check sends no secret, and clients verify the certificate themselves.
    default-server check-ssl verify none
    {{- range $ordinal, $host := $hosts }}
    server pod{{ $ordinal }} "ipv4@{{ $host }}:8001" resolvers system tcp-ut 30s
    {{- end }}

listen redis
    bind :7001
    balance source
    hash-type consistent
    stick-table type ipv6 size 100k expire 1m
    stick store-request src
    tcp-request connection track-sc0 src
    tcp-request content set-var-fmt(txn.node) node%[src,table_server_id]
    stick match src unless { var(txn.node),nbsrv eq 0 }
    default-server on-marked-down shutdown-sessions
    {{- range $ordinal, $host := $hosts }}
    server pod{{ $ordinal }} "ipv4@{{ $host }}:7001" id {{ add1 $ordinal }} track http/pod{{ $ordinal }} resolvers system tcp-ut 30s
    {{- end }}
{{ range $ordinal, $_ := $hosts }}
backend node{{ add1 $ordinal }}
    server unused 127.0.0.1:1 track http/pod{{ $ordinal }}
{{- end }}
{{- end }}

{{- if .Values.balancer.enabled }}
{{- if regexMatch "^0\\.[0-3]\\." (toString .Values.image.tag) }}
{{- fail "the images before 0.4.0 have no HAProxy; remove image.tag, or set balancer.enabled=false" }}
{{- end }}
{{- $name := .Release.Name }}
{{- range until (int .Values.replicas) }}
---
# A restarted pod has a new address, which DNS may hide for 30 s. The address of a service stays.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-pod-{{ . }}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ $name }}-{{ . }}}
  ports:
    - {name: http, port: 8001}
    - {name: resp, port: 7001}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-balancer
data:
  haproxy.cfg: |
    {{- include "quorate.haproxy" . | nindent 4 }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}-balancer
spec:
  selector: {matchLabels: {{ include "quorate.labels" (list . "balancer") }}}
  updateStrategy:
    rollingUpdate: {maxSurge: 25%, maxUnavailable: 0}
  template:
    metadata: {{ include "quorate.podMetadata" (list . "balancer") }}
    spec:
      {{- include "quorate.podOnAnyMachine" . | nindent 6 }}
      nodeSelector: {{ toJson .Values.balancer.nodeSelector }}
      tolerations: [{operator: Exists}]
      terminationGracePeriodSeconds: 600
      containers:
        - name: haproxy
          image: {{ include "quorate.image" . | quote }}
          {{- include "quorate.container" . | nindent 10 }}
          command: ["/bin/sh", "-ec"]
          args:
            - |
              # HAProxy does not use search domains.
              export CLUSTER_DOMAIN=$(grep ^search /etc/resolv.conf | tr ' ' '\n' | sed -n 's/^svc\.//p' | head -n 1)
              exec haproxy -W -f /config/haproxy.cfg
          env:
            # A new configuration replaces the pods.
            - {name: CONFIG_CHECKSUM, value: {{ include "quorate.haproxy" . | sha256sum | quote }}}
          ports:
            - {name: http, containerPort: 8001}
            - {name: resp, containerPort: 7001}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
          # The pod is ready once it has reached a node. It stays ready, since its clients have no other.
          startupProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          # A replaced pod keeps its Redis connections (port 0x1B59) until they end. In an upgrade, the
          # nodes restart too, and move these clients without an error.
          lifecycle:
            preStop:
              exec:
                command: [sh, -c, "sleep 5; while grep -q ':1B59 [0-9A-F:]* 01 ' /proc/net/tcp; do sleep 1; done"]
          resources: {{ toJson .Values.balancer.resources }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}-balancer}}
{{- end }}

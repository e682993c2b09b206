{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- /* Helm renders this file first. */}}
{{- if not .Values.balancer }}
{{- fail "--reuse-values hides the new values of this chart; use --reset-then-reuse-values" }}
{{- end }}
{{- $commands := dict "task" (list "worker" "--dir" "/data") "stream" (list "stream" "worker" "--cluster" (include "quorate.addresses" (list . 7001))) }}
{{- range $kind, $command := $commands }}
{{- $values := get $.Values (printf "%sWorkers" $kind) }}
{{- if $values.replicas }}
{{- $component := list $ (printf "%s-worker" $kind) }}
{{- $token := required (printf "%sWorkers.tokenSecret must name a secret with the token of the workers" $kind) $values.tokenSecret }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $.Release.Name }}-{{ $kind }}-workers
spec:
  replicas: {{ $values.replicas }}
  selector: {matchLabels: {{ include "quorate.labels" $component }}}
  template:
    metadata: {{ include "quorate.podMetadata" $component }}
    spec:
      {{- include "quorate.pod" $ | nindent 6 }}
      terminationGracePeriodSeconds: {{ $values.terminationGracePeriodSeconds }}
      shareProcessNamespace: true  # the pause process then reaps orphaned processes
      containers:
        - name: worker
          image: {{ $values.image | default (include "quorate.image" $) | quote }}
          {{- include "quorate.container" $ | nindent 10 }}
          command: [quorate]
          args: {{ concat $command $values.args | toStrings | toJson }}
          env:
            {{- include "quorate.clientEnv" (list $ $token) | nindent 12 }}
            {{- range $values.env }}
            - {{ toJson . }}
            {{- end }}
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
          resources: {{ toJson $values.resources }}
      volumes:
        {{- include "quorate.clientVolume" $ | nindent 8 }}
        - {name: data, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
{{- end }}
{{- end }}

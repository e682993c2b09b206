{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- /* Fewer pods than members can cost groups their majority, so this hook asks the cluster.
       An upgrade runs it only if it lowers the number of pods. A rollback runs the hooks that were
       rendered with its target revision, so there the script compares the numbers. */}}
{{- $name := .Release.Name }}
{{- $configured := dig "data" "replicas" 0 (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
{{- $pods := dig "spec" "replicas" $configured (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- $checksUpgrade := and .Values.scaleCheck (lt (int64 .Values.replicas) (int64 $pods)) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-scale-check
  annotations:
    helm.sh/hook: pre-rollback{{ if $checksUpgrade }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  template:
    metadata: {{ include "quorate.podMetadata" (list . "scale-check") }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          image: {{ include "quorate.image" . | quote }}
          {{- include "quorate.container" . | nindent 10 }}
          {{- include "quorate.membership" . | nindent 10 }}
          args: [check-scale]
          env:
            {{- include "quorate.membershipEnv" . | nindent 12 }}
            {{- include "quorate.clientEnv" (list . (include "quorate.rootSecret" .)) | nindent 12 }}
            - {name: REPLICAS, value: {{ .Values.replicas | quote }}}
            - name: CURRENT_REPLICAS
              valueFrom: {configMapKeyRef: {name: {{ $name }}, key: replicas, optional: true}}
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
          resources: {requests: {cpu: 10m, memory: 128Mi}, limits: {memory: 128Mi}}
      volumes:
        {{- include "quorate.clientVolume" . | nindent 8 }}

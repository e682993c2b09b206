{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- if .Values.backup.enabled }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}-backup
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources: {requests: {storage: {{ .Values.backup.size }}}}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels: {{ include "quorate.labels" (list . "backup") | fromYaml | toJson }}
        spec:
          {{- include "quorate.pod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              image: {{ include "quorate.image" . | quote }}
              {{- include "quorate.container" . | nindent 14 }}
              command: ["/bin/sh", "-ec"]
              args:
                - |
                  file=/backup/quorate-$(date +%a).qb
                  quorate backup "$file"
                  quorate backup verify "$file"
              env:
                {{- include "quorate.clientEnv" (list . (include "quorate.rootSecret" .)) | nindent 16 }}
              volumeMounts:
                - {name: tls, mountPath: /tls, readOnly: true}
                - {name: backup, mountPath: /backup}
              resources: {{ toJson .Values.backup.resources }}
          volumes:
            {{- include "quorate.clientVolume" . | nindent 12 }}
            - {name: backup, persistentVolumeClaim: {claimName: {{ .Release.Name }}-backup}}
{{- end }}

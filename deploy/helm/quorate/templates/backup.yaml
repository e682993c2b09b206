{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- /* The template of a pod that mounts the backups. Arguments: the root context, the component,
       the resources and a shell script. */}}
{{- define "quorate.backupPod" -}}
{{- $root := first . -}}
metadata: {{ include "quorate.podMetadata" (slice . 0 2) }}
spec:
  {{- include "quorate.pod" $root | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: {{ index . 1 }}
      image: {{ include "quorate.image" $root | quote }}
      {{- include "quorate.container" $root | nindent 6 }}
      command: ["/bin/sh", "-ec"]
      args: [{{ last . | quote }}]
      env:
        {{- include "quorate.clientEnv" (list $root (include "quorate.rootSecret" $root)) | nindent 8 }}
      volumeMounts:
        - {name: tls, mountPath: /tls, readOnly: true}
        - {name: backup, mountPath: /backup}
        - {name: tmp, mountPath: /var/tmp}
      resources: {{ index . 2 | toJson }}
  volumes:
    {{- include "quorate.clientVolume" $root | nindent 4 }}
    - {name: backup, persistentVolumeClaim: {claimName: {{ $root.Release.Name }}-backup}}
    - {name: tmp, emptyDir: {}}
{{- end }}

{{- /* No file is overwritten, because a backup may be made after the damage. */}}
{{- define "quorate.backupScript" -}}
file=/backup/quorate-$(date -u +%Y%m%d-%H%M%S).qb
quorate backup "$file"
quorate backup verify "$file"
find /backup -maxdepth 1 -name 'quorate-*.qb' -mtime +6 -delete
{{- end }}

{{- /* There is no default file, because the newest one may be a backup of the damage. */}}
{{- define "quorate.restoreScript" -}}
if [ ! -f "/backup/$FILE" ]; then
  echo "FILE must name one of these backups:"
  ls -lt /backup
  exit 2
fi
quorate restore "/backup/$FILE" $OPTIONS
{{- end }}

{{- if .Values.backup.enabled }}
{{- $name := .Release.Name }}
{{- if gt (len $name) 44 }}
{{- fail "with backups, the name of the release must have at most 44 characters" }}
{{- end }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources: {requests: {storage: {{ .Values.backup.size }}}}
---
# Many storage classes bind a claim only for its first pod, and 'helm install --wait' waits for that.
# This job writes no backup, because after a reinstallation the cluster is still empty.
{{- $pod := include "quorate.backupPod" (list . "backup" .Values.backup.resources "test -w /backup") }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-bind-{{ sha256sum $pod | trunc 4 }}  # the template of a job cannot be changed
spec:
  template:
    {{- $pod | nindent 4 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        {{- include "quorate.backupPod" (list . "backup" .Values.backup.resources (include "quorate.backupScript" .)) | nindent 8 }}
---
# This is only the template for 'kubectl create job --from'; see docs/guide/kubernetes.md.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-restore
spec:
  suspend: true
  schedule: "0 0 1 1 *"
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        {{- include "quorate.backupPod" (list . "restore" .Values.backup.restoreResources (include "quorate.restoreScript" .)) | nindent 8 }}
{{- end }}

{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}

{{- define "quorate.image" -}}
{{ required "set image.repository to the registry that has your copy of the image" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- /* Arguments: the root context and the component. */}}
{{- define "quorate.labels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- /* The names of the nodes end in this domain, which pods of every namespace can resolve. */}}
{{- define "quorate.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- /* The addresses of the first three nodes. Arguments: the root context and a port. */}}
{{- define "quorate.addresses" -}}
{{- $root := first . }}
{{- range $ordinal := until 3 -}}
{{ if $ordinal }},{{ end }}{{ $root.Release.Name }}-{{ $ordinal }}.{{ include "quorate.domain" $root }}:{{ last $ }}
{{- end }}
{{- end }}

{{- define "quorate.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" .Release.Name) }}
{{- end }}

{{- define "quorate.rootSecret" -}}
{{ .Values.rootToken.existingSecret | default (printf "%s-root" .Release.Name) }}
{{- end }}

{{- define "quorate.pod" -}}
automountServiceAccountToken: false
# A service named quorate would otherwise inject QUORATE_* variables.
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 700
  runAsGroup: 700
  fsGroup: 700
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "quorate.container" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- /* The variables of a client. Arguments: the root context and the secret with its token. */}}
{{- define "quorate.clientEnv" -}}
- {name: QUORATE_NODES, value: {{ include "quorate.addresses" (list (first .) 8001) | quote }}}
- {name: QUORATE_TLS_AUTHORITY, value: /tls/ca.crt}
- name: QUORATE_TOKEN
  valueFrom: {secretKeyRef: {name: {{ last . | quote }}, key: token}}
{{- end }}

{{- /* A client must not get the key of the nodes, with which it could impersonate one. */}}
{{- define "quorate.clientVolume" -}}
- name: tls
  secret:
    secretName: {{ include "quorate.tlsSecret" . }}
    items: [{key: ca.crt, path: ca.crt}]
{{- end }}

{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}

{{- define "quorate.image" -}}
{{ required "set image.repository to the registry that has your copy of the image" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- /* The number of pods that the generated certificate and the load balancers are prepared for. */}}
{{- define "quorate.nodesMax" }}9{{ end }}

{{- /* Both yield JSON. Arguments: the root context and the component. */}}
{{- define "quorate.labels" -}}
{{ dict "app.kubernetes.io/name" "quorate" "app.kubernetes.io/instance" (first .).Release.Name "app.kubernetes.io/component" (last .) | toJson }}
{{- end }}

{{- define "quorate.podMetadata" -}}
{{ dict "labels" (include "quorate.labels" . | fromJson) "annotations" (first .).Values.podAnnotations | toJson }}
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
{{ include "quorate.podOnAnyMachine" . }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "quorate.podOnAnyMachine" -}}
automountServiceAccountToken: false
# A service named quorate would otherwise inject QUORATE_* variables.
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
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

{{- /* The script is in the pod, and not in a ConfigMap, because a hook must not depend on the
       objects of another revision. */}}
{{- define "quorate.membership" -}}
command:
  - python3
  - -c
  - |
    {{- .Files.Get "membership.py" | trim | nindent 4 }}
{{- end }}

{{- define "quorate.membershipEnv" -}}
- {name: RELEASE, value: {{ quote .Release.Name }}}
- {name: NAMESPACE, value: {{ quote .Release.Namespace }}}
- {name: SEEDS, value: {{ include "quorate.addresses" (list . 8001) | quote }}}
{{- end }}

{{- /* Flattens nested settings into flags. Arguments: the dictionary of flags to fill, the prefix
       of the names, and the settings. */}}
{{- define "quorate.addFlags" -}}
{{- $flags := first . }}
{{- range $key, $value := last . }}
{{- $name := print (index $ 1) (regexReplaceAll "[._]" (lower $key) "-") }}
{{- if kindIs "map" $value }}
{{- include "quorate.addFlags" (list $flags (print $name "-") $value) }}
{{- else if kindIs "invalid" $value }}{{/* null removes a setting */}}
{{- else if hasKey $flags $name }}
{{- fail (printf "settings has two values for %s; set the former one to null" $name) }}
{{- else if kindIs "slice" $value }}
{{- $_ := set $flags $name (join "," $value) }}
{{- else }}
{{- $_ := set $flags $name (ternary $value (toJson $value) (kindIs "string" $value)) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The settings are flags, because a node refuses an unknown flag but not an unknown variable. */}}
{{- define "quorate.flags" -}}
{{- $flags := dict }}
{{- include "quorate.addFlags" (list $flags "--" .Values.settings) }}
{{- range list "node" "data" "cluster.nodes" "cluster.join" "http.listen" "resp.listen" "raft.listen" "raft.advertise" }}
{{- if hasKey $flags (print "--" (replace "." "-" .)) }}
{{- fail (printf "settings must not contain %s, which the chart sets for each pod" .) }}
{{- end }}
{{- end }}
{{- if eq (get $flags "--tls-clients") "required" }}
{{- fail "tls.clients = required is not supported, because the probes, load balancers and jobs of the chart have no client certificates" }}
{{- end }}
{{- range $name, $value := $flags }}
- {{ printf "%s=%s" $name $value | quote }}
{{- end }}
{{- end }}

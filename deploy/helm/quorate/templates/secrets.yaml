{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- /* An upgrade looks up the existing secrets, so that it keeps them. They also survive an
       uninstall, as the volumes do. */}}
{{- $name := .Release.Name }}
{{- $namespace := .Release.Namespace }}
{{- if not .Values.tls.existingSecret }}
{{- $nodesMax := int (include "quorate.nodesMax" .) }}
{{- if gt (int .Values.replicas) $nodesMax }}
{{- fail "the generated certificate covers 9 nodes; for more, set tls.existingSecret" }}
{{- end }}
{{- $authority := (lookup "v1" "Secret" $namespace (printf "%s-ca" $name)).data }}
{{- if not $authority }}
{{- $made := genCA "Quorate authority" 3650 }}
{{- $authority = dict "tls.crt" (b64enc $made.Cert) "tls.key" (b64enc $made.Key) }}
{{- end }}
{{- $hosts := list "localhost" $name (printf "%s.%s" $name $namespace) (printf "%s.%s.svc" $name $namespace) (printf "%s.%s.svc.cluster.local" $name $namespace) (printf "*.%s" (include "quorate.domain" .)) }}
{{- /* Pod 3 runs node 4, 104, 204 and so on. A certificate for node 4 also covers node 1004. */}}
{{- range $ordinal := until $nodesMax }}
{{- range untilStep (int (add1 $ordinal)) 1000 100 }}
{{- $hosts = append $hosts (printf "node-%d" .) }}
{{- end }}
{{- end }}
{{- $hosts = concat $hosts .Values.tls.hosts }}
{{- /* The certificate is issued again if its names or its CA have changed. */}}
{{- $issuedFor := sha256sum (print $hosts (get $authority "tls.crt")) }}
{{- $existing := lookup "v1" "Secret" $namespace (include "quorate.tlsSecret" .) }}
{{- $pair := $existing.data }}
{{- if ne (dig "metadata" "annotations" "quorate/issued-for" "" $existing) $issuedFor }}
{{- $made := genSignedCert $name (list "127.0.0.1") $hosts 825 (buildCustomCert (get $authority "tls.crt") (get $authority "tls.key")) }}
{{- $pair = dict "ca.crt" (get $authority "tls.crt") "tls.crt" (b64enc $made.Cert) "tls.key" (b64enc $made.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-ca
  annotations: {helm.sh/resource-policy: keep}
type: kubernetes.io/tls
data: {{ toJson $authority }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quorate.tlsSecret" . }}
  annotations: {helm.sh/resource-policy: keep, quorate/issued-for: {{ quote $issuedFor }}}
type: kubernetes.io/tls
data: {{ toJson $pair }}
{{- end }}
{{- if not .Values.rootToken.existingSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quorate.rootSecret" . }}
  annotations: {helm.sh/resource-policy: keep}
data: {{ (lookup "v1" "Secret" $namespace (include "quorate.rootSecret" .)).data | default (dict "token" (randAlphaNum 64 | b64enc)) | toJson }}
{{- end }}

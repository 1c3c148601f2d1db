{{- if and .Values.tlsSecret .Values.encryptedNetwork }}
{{- fail "encryptedNetwork disables TLS and cannot be combined with tlsSecret: remove one of them" }}
{{- end }}
{{- if not (or .Values.tlsSecret .Values.encryptedNetwork) }}
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ include "bizra.tls" . }}
  labels: {{- include "bizra.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
{{- with lookup "v1" "Secret" .Release.Namespace (include "bizra.tls" .) }}
data: {{- toYaml .data | nindent 2 }}
{{- else }}
{{- $names := list "localhost" }}
{{- range $form := list "%s" "%s-read-replicas" "%s-nodes" "*.%s-nodes" }}
{{- $short := printf $form $.Release.Name }}
{{- $long := print $short "." $.Release.Namespace }}
{{- $names = concat $names (list $short $long (print $long ".svc") (print $long ".svc." $.Values.clusterDomain)) }}
{{- end }}
{{- /* The authority's key is not kept, so it can sign nothing else. */}}
{{- $authority := genCA (print .Release.Name "-ca") 3650 }}
{{- $certificate := genSignedCert .Release.Name (list "127.0.0.1") $names 3650 $authority }}
data:
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
{{- end }}
{{- end }}

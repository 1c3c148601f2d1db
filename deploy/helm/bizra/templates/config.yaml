{{- if and (index .Values.settings "oidc-issuer") (not (index .Values.settings "oidc-cookie-secret")) }}
{{- fail "logins would only work on one pod: add an oidc-cookie-secret file to accessSecret and set settings.oidc-cookie-secret=/etc/bizra/access/oidc-cookie-secret (see docs/cluster/access.md)" }}
{{- end }}
{{- $settings := dict "http" "0.0.0.0:8420" }}
{{- if include "bizra.tls" . }}
{{- $_ := set $settings "tls-cert" "/etc/bizra/tls/tls.crt" }}
{{- $_ := set $settings "tls-key" "/etc/bizra/tls/tls.key" }}
{{- else }}
{{- $_ := set $settings "insecure-http" true }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "bizra.labels" . | nindent 4 }}
data:
  node.yaml: |
    {{- merge (deepCopy .Values.settings) $settings | toYaml | nindent 4 }}

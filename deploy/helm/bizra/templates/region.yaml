# Service for clients. It routes only to ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "bizra.labels" . | nindent 4 }}
    bizra/service: http
spec:
  selector: {{- include "bizra.labels" . | nindent 4 }}
  ports:
    - {name: http, port: 8420, targetPort: http}
---
# Limits machine drains and cluster upgrades to evicting one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "bizra.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "bizra.part" (merge (dict "part" "voter") .) | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "bizra.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "bizra.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Nodes authenticate each other, including across regions.
    - ports: [{port: 4420, protocol: TCP}, {port: 4420, protocol: UDP}]
    - ports: [{port: 8420, protocol: TCP}]
      from: {{- include "bizra.clients" . | nindent 8 }}
        {{- if .Values.lake.enabled }}
        - podSelector:
            matchLabels: {{- include "bizra.lake" . | nindent 14 }}
        {{- end }}
        - podSelector:
            matchLabels: {{- include "bizra.task" . | nindent 14 }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "bizra.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "bizra.labels" . | nindent 6 }}
      bizra/service: http
  endpoints:
    - port: http
      relabelings: # the alert rules need both
        - {targetLabel: job, replacement: bizra}
        - {targetLabel: region, replacement: {{ include "bizra.region" . }}}
      authorization: {credentials: {name: {{ .Release.Name }}-region, key: agent-token}}
      {{- if include "bizra.tls" . }}
      scheme: https
      tlsConfig: {ca: {secret: {name: {{ include "bizra.tls" . }}, key: ca.crt}}, serverName: {{ .Release.Name }}}
      {{- end }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "bizra.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "alerts.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}

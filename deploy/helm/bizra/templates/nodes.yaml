# Headless Service that gives each pod a stable DNS name. The Service name resolves to all pods,
# ready or not, so use it for stale reads when there is no majority.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "bizra.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "bizra.labels" . | nindent 4 }}
  publishNotReadyAddresses: true # nodes need each other to become ready
  ports:
    - {name: http, port: 8420}
    - {name: p2p, port: 4420, protocol: TCP}
    - {name: p2p-quic, port: 4420, protocol: UDP}
---
{{ include "bizra.nodes" (merge (dict "part" "voter" "name" .Release.Name) .) }}
{{- $most := max .Values.readReplicas.count .Values.readReplicas.max }}
{{- if gt $most 1000 }}
{{- fail "the read replicas' invitation is limited to 1000 pods at a time: lower readReplicas.count and readReplicas.max" }}
{{- end }}
{{- if $most }}
---
{{ include "bizra.nodes" (merge (dict "part" "read-replica" "name" (print $.Release.Name "-read-replicas")) $) }}
---
# Service for read-heavy clients. It routes only to the pods that the autoscaler measures.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-read-replicas
  labels: {{- include "bizra.labels" . | nindent 4 }}
spec:
  selector: {{- include "bizra.part" (merge (dict "part" "read-replica") .) | nindent 4 }}
  ports:
    - {name: http, port: 8420, targetPort: http}
{{- end }}
{{- if gt $most (int .Values.readReplicas.count) }}
---
# Read replicas scale reads. Only voters commit proofs.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $.Release.Name }}-read-replicas
  labels: {{- include "bizra.labels" $ | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ $.Release.Name }}-read-replicas}
  minReplicas: {{ max 1 .Values.readReplicas.count }}
  maxReplicas: {{ $most }}
  metrics:
    - type: Resource
      resource: {name: cpu, target: {type: Utilization, averageUtilization: {{ $.Values.readReplicas.cpu }}}}
{{- end }}

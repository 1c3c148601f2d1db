# Gives each pod a name of its own in DNS, which stays the same when the pod moves. Its own name leads to all pods,
# ready or not, so it is the address for stale reads without a majority.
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
{{- $most := max .Values.members.count .Values.members.max }}
{{- if gt $most 1000 }}
{{- fail "the members' invitation admits 1000 pods at a time: lower members.count and members.max" }}
{{- end }}
{{- if $most }}
---
{{ include "bizra.nodes" (merge (dict "part" "member" "name" (print $.Release.Name "-members")) $) }}
---
# The address for clients that mostly read. Their load reaches only the pods that the autoscaler measures.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-members
  labels: {{- include "bizra.labels" . | nindent 4 }}
spec:
  selector: {{- include "bizra.part" (merge (dict "part" "member") .) | nindent 4 }}
  ports:
    - {name: http, port: 8420, targetPort: http}
{{- end }}
{{- if gt $most (int .Values.members.count) }}
---
# More members answer more reads. Only voters decide about proofs.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $.Release.Name }}-members
  labels: {{- include "bizra.labels" $ | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ $.Release.Name }}-members}
  minReplicas: {{ max 1 .Values.members.count }}
  maxReplicas: {{ $most }}
  metrics:
    - type: Resource
      resource: {name: cpu, target: {type: Utilization, averageUtilization: {{ $.Values.members.cpu }}}}
{{- end }}

{{- define "bizra.labels" -}}
app.kubernetes.io/name: bizra
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}
{{- define "bizra.part" -}}
{{ include "bizra.labels" . }}
app.kubernetes.io/component: {{ .part }}
{{- end }}
{{- define "bizra.scheme" -}}
{{ if .Values.encryptedNetwork }}HTTP{{ else }}HTTPS{{ end }}
{{- end }}
{{- /* The name differs from that of the nodes, so that their Services do not lead to the exporter. */}}
{{- define "bizra.lake" -}}
app.kubernetes.io/name: bizra-lake
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}
{{- define "bizra.region" -}}
{{ .Values.region | quote }}
{{- end }}
{{- define "bizra.clients" -}}
{{ .Values.networkPolicy.clients | default (list (dict "podSelector" dict)) | toYaml }}
{{- end }}
{{- /* The name of the Secret with the certificate, or nothing. */}}
{{- define "bizra.tls" -}}
{{ if not .Values.encryptedNetwork }}{{ .Values.tlsSecret | default (print .Release.Name "-tls") }}{{ end }}
{{- end }}
{{- /* Labels of pods that run no node. */}}
{{- define "bizra.task" -}}
app.kubernetes.io/name: bizra-task
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "bizra.pod" -}}
enableServiceLinks: false # they could look like options of the node
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch # otherwise each start would make the keys readable for the group
  seccompProfile: {type: RuntimeDefault}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- with index $.Values $key }}
{{ $key }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{- /* A backup and its audit run at the same time, and a ReadWriteOnce volume allows that only on one machine. */}}
{{- define "bizra.nearBackup" -}}
affinity:
  podAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {app.kubernetes.io/instance: {{ .Release.Name }}, bizra/volume: backup}
{{- end }}

{{- define "bizra.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- /* A volume for /etc/bizra, with only the public files of two Secrets. */}}
{{- define "bizra.trust" -}}
- name: trust
  projected:
    sources:
      - secret: {name: {{ .Release.Name }}-region, items: [{key: federation.json, path: federation.json}]}
      {{- with include "bizra.tls" . }}
      - secret: {name: {{ . }}, items: [{key: ca.crt, path: ca.crt}]}
      {{- end }}
{{- end }}

{{- /* The environment of a client with that volume. It takes the root and a role. */}}
{{- define "bizra.credentials" -}}
- name: BIZRA_TOKEN
  valueFrom: {secretKeyRef: {name: {{ (first .).Release.Name }}-region, key: {{ last . }}-token}}
{{- if include "bizra.tls" (first .) }}
- {name: SSL_CERT_FILE, value: /etc/bizra/ca.crt}
{{- end }}
{{- end }}

{{- define "bizra.announce" -}}
{{- $host := printf "/dns4/$(POD_NAME).%s-nodes.%s.svc.%s" .Release.Name .Release.Namespace .Values.clusterDomain -}}
- --announce={{ $host }}/tcp/4420
{{- if eq .part "voter" }}
{{- range .Values.announce }}
- --announce={{ . }}
{{- end }}
{{- end }}
- --announce={{ $host }}/udp/4420/quic-v1
{{- end }}

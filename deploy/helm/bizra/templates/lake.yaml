{{- if .Values.lake.enabled }}
{{- $lake := .Values.lake }}
{{- if and $lake.location (not (regexMatch "^(s3|https?)://" $lake.location)) }}
{{- fail "lake.location must start with s3://, https:// or http://; leave it empty to use a volume" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-lake
  labels: {{- include "bizra.lake" . | nindent 4 }}
spec:
  replicas: 1
  strategy: {type: Recreate} # a second exporter would do no harm, but could not mount the volume
  selector:
    matchLabels: {{- include "bizra.lake" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "bizra.lake" . | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      {{- include "bizra.pod" . | nindent 6 }}
      {{- with $lake.serviceAccountName }}
      serviceAccountName: {{ . }}
      {{- end }}
      containers:
        - name: lake
          image: "{{ $lake.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - export
            - {{ $lake.location | default "/var/lib/bizra/lake" | quote }}
            - --every=1m
            - --node={{ include "bizra.scheme" . | lower }}://{{ .Release.Name }}:8420
            - --federation=/etc/bizra/federation.json
            - --metrics=:9464
            {{- range $key, $value := $lake.options }}
            - {{ printf "--option=%s=%v" $key $value | quote }}
            {{- end }}
          env: {{- include "bizra.credentials" (list . "reader") | nindent 12 }}
          {{- with $lake.envSecret }}
          envFrom: [{secretRef: {name: {{ . }}}}]
          {{- end }}
          ports:
            - {name: metrics, containerPort: 9464}
          resources: {{- toYaml $lake.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/bizra}
            - {name: trust, mountPath: /etc/bizra, readOnly: true}
      volumes:
        - name: data
          {{- if $lake.location }}
          emptyDir: {} # for temporary files
          {{- else }}
          persistentVolumeClaim: {claimName: {{ .Release.Name }}-lake}
          {{- end }}
        {{- include "bizra.trust" . | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-lake
  labels: {{- include "bizra.lake" . | nindent 4 }}
spec:
  selector: {{- include "bizra.lake" . | nindent 4 }}
  publishNotReadyAddresses: true # the alert must see an exporter that is down
  ports:
    - {name: metrics, port: 9464, targetPort: metrics}
{{- if not $lake.location }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}-lake
  labels: {{- include "bizra.lake" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with $lake.storage.className }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests: {storage: {{ $lake.storage.size }}}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-lake
  labels: {{- include "bizra.lake" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "bizra.lake" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9464, protocol: TCP}]
      from: {{- include "bizra.clients" . | nindent 8 }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}-lake
  labels:
    {{- include "bizra.lake" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "bizra.lake" . | nindent 6 }}
  endpoints:
    - port: metrics
      relabelings: # the alert rule needs both
        - {targetLabel: job, replacement: bizra-lake}
        - {targetLabel: region, replacement: {{ include "bizra.region" . }}}
{{- end }}
{{- end }}

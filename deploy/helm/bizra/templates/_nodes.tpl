{{- /* The StatefulSet of voters or read replicas. It takes the root with name and part added. */}}
{{- define "bizra.nodes" -}}
{{- $votes := eq .part "voter" }}
{{- $prunes := and $votes (ne (toString .Values.keep) "all") }}
{{- $archives := and $prunes (ne .Values.archive "none") }}
{{- if not (has .Values.archive (list "backup" "none")) }}
{{- fail "archive must be backup or none" }}
{{- end }}
{{- if and $archives (not (and .Values.backup.enabled (eq .Values.backup.storage.accessMode "ReadWriteMany"))) }}
{{- fail "keep requires all voters to read the backup: enable the backup with backup.storage.accessMode=ReadWriteMany, or set archive=none to delete entries permanently (see docs/cluster/retention.md)" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .name }}
  labels: {{- include "bizra.part" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  {{- if $votes }}
  replicas: {{ if .Values.maintenance }}0{{ else }}{{ .Values.voters }}{{ end }}
  minReadySeconds: {{ .Values.minReadySeconds }}
  {{- else if le (int .Values.readReplicas.max) (int .Values.readReplicas.count) }}
  replicas: {{ .Values.readReplicas.count }}
  {{- end }}
  podManagementPolicy: Parallel # a region starts when all of its voters run; updates still go from pod to pod
  selector:
    matchLabels: {{- include "bizra.part" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "bizra.part" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: bizra
        checksum/config: {{ include (print $.Template.BasePath "/config.yaml") . | sha256sum }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60 # a leader hands over before it stops
      {{- include "bizra.pod" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "bizra.part" . | nindent 20 }}
            - weight: 50
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {{- include "bizra.part" . | nindent 20 }}
      {{- if $votes }}
      serviceAccountName: {{ .Release.Name }}-voter
      initContainers:
        - name: prepare # ends at once if the volume has data
          {{- include "bizra.container" . | nindent 10 }}
          args:
            - kubernetes
            - prepare
            - {{ .Release.Name }}
            - $(POD_NAME)
            {{- if .Values.joinSecret }}
            - {{ include "bizra.region" . }} # without the invitation, this name founds nothing
            {{- else }}
            - {{ .Values.federation | default .Release.Name }}/{{ .Values.region }}
            {{- end }}
            {{- include "bizra.announce" . | nindent 12 }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- with .Values.joinSecret }}
            - name: BIZRA_INVITATION
              valueFrom: {secretKeyRef: {name: {{ . }}, key: invitation, optional: true}}
            {{- end }}
          volumeMounts:
            - {name: home, mountPath: /var/lib/bizra}
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      {{- end }}
      containers:
        - name: bizra
          {{- include "bizra.container" . | nindent 10 }}
          lifecycle:
            preStop: {sleep: {seconds: 5}} # the node serves until no Service leads to it
          args:
            - node
            - --config=/etc/bizra/node.yaml
            - --data-dir=/var/lib/bizra
            {{- if $prunes }}
            - --keep={{ .Values.keep }}
            - --archive={{ if $archives }}/var/lib/archive/{{ .Values.backup.dir }}{{ else }}none{{ end }}
            {{- end }}
            {{- include "bizra.announce" . | nindent 12 }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: BIZRA_NODE, value: "unix:///var/lib/bizra/api.sock"} # for kubectl exec
            {{- if not $votes }}
            - name: BIZRA_INVITATION
              valueFrom: {secretKeyRef: {name: {{ .Release.Name }}-invitations, key: read-replicas}}
            {{- end }}
            {{- if .Values.accessSecret }}
            - {name: SSL_CERT_FILE, value: /etc/bizra/access/ca.crt} # may be missing; the image's authorities count too
            {{- end }}
          ports:
            - {name: http, containerPort: 8420}
            - {name: p2p, containerPort: 4420}
            - {name: p2p-quic, containerPort: 4420, protocol: UDP}
          startupProbe: # a large ledger takes some seconds to open
            httpGet: {path: /healthz, port: http, scheme: {{ include "bizra.scheme" . }}}
            failureThreshold: 60
            periodSeconds: 5
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ include "bizra.scheme" . }}}
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: "/readyz{{ if $votes }}?as=voter{{ end }}", port: http, scheme: {{ include "bizra.scheme" . }}}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: home, mountPath: /var/lib/bizra}
            - {name: config, mountPath: /etc/bizra/node.yaml, subPath: node.yaml}
            {{- if $archives }}
            - {name: archive, mountPath: /var/lib/archive, readOnly: true}
            {{- end }}
            {{- if include "bizra.tls" . }}
            - {name: tls, mountPath: /etc/bizra/tls, readOnly: true}
            {{- end }}
            {{- if .Values.accessSecret }}
            - {name: access, mountPath: /etc/bizra/access, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ .Release.Name }}}
        {{- if $archives }}
        - {name: archive, persistentVolumeClaim: {claimName: {{ .Release.Name }}-backup, readOnly: true}}
        {{- end }}
        {{- if $votes }}
        - name: account # the node itself does not get it
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
        {{- end }}
        {{- if include "bizra.tls" . }}
        - name: tls
          secret: {secretName: {{ include "bizra.tls" . }}, defaultMode: 0440}
        {{- end }}
        {{- if .Values.accessSecret }}
        - name: access
          secret: {secretName: {{ .Values.accessSecret }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: home}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
{{- end }}

{{- /* The StatefulSet of voters or members. It takes the root with name, part and nodes added. */}}
{{- define "bizra.nodes" -}}
{{- $files := list "federation.json" "invitation" "node.json" "node.key" "region-cosign.key" "region-log.key" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .name }}
  labels: {{- include "bizra.part" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  {{- if eq .part "voter" }}
  replicas: {{ len .nodes }}
  {{- end }}
  podManagementPolicy: Parallel # a region starts when all of its voters run; updates still go from pod to pod
  selector:
    matchLabels: {{- include "bizra.part" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "bizra.part" . | nindent 8 }}
      annotations:
        checksum/config: {{ include (print $.Template.BasePath "/config.yaml") . | sha256sum }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # they could look like options of the node
      terminationGracePeriodSeconds: 60 # a leader hands over before it stops
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch # otherwise each start would make the keys readable for the group
        seccompProfile: {type: RuntimeDefault}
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
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: bizra
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - node
            - --config=/etc/bizra/node.yaml
            - --data-dir=/var/lib/bizra
            - --data-dir-from=/etc/bizra/home
            - --announce=/dns4/$(POD_NAME).{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc.cluster.local/tcp/4420
            - --announce=/dns4/$(POD_NAME).{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc.cluster.local/udp/4420/quic-v1
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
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
            httpGet: {path: /readyz, port: http, scheme: {{ include "bizra.scheme" . }}}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: home, mountPath: /var/lib/bizra}
            - {name: config, mountPath: /etc/bizra/node.yaml, subPath: node.yaml}
            - {name: keys, mountPath: /etc/bizra/home, subPathExpr: $(POD_NAME), readOnly: true} # a pod sees only its own keys
            {{- if .Values.tlsSecret }}
            - {name: tls, mountPath: /etc/bizra/tls, readOnly: true}
            {{- end }}
            {{- if .Values.accessSecret }}
            - {name: access, mountPath: /etc/bizra/access, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ .Release.Name }}}
        - name: keys
          projected:
            defaultMode: 0440
            sources:
              {{- range $i, $node := .nodes }}
              - secret:
                  name: bizra-{{ $node }}
                  optional: true # one node may be missing; members have no keys of the region
                  items:
                    {{- range $file := and $.Values.bootstrap (eq $.part "voter") | ternary (append $files "bootstrap") $files }}
                    - {key: {{ $file }}, path: {{ $.name }}-{{ $i }}/{{ $file }}}
                    {{- end }}
              {{- end }}
        {{- if .Values.tlsSecret }}
        - name: tls
          secret: {secretName: {{ .Values.tlsSecret }}, defaultMode: 0440}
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

{{- if .Values.maintenance }}
{{- /* A restored voter is named after its directory, and needs a name that no earlier one had. */}}
{{- $home := printf "/%s-r%d" .Values.region .Release.Revision }}
# A pod for `kubectl exec` that mounts a voter's volume and the backup but does not run a node.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-maintenance
  labels: {{- include "bizra.task" . | nindent 4 }}
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "bizra.task" . | nindent 6 }}
      app.kubernetes.io/component: maintenance
  template:
    metadata:
      labels:
        {{- include "bizra.task" . | nindent 8 }}
        app.kubernetes.io/component: maintenance
    spec:
      {{- include "bizra.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: bizra
          {{- include "bizra.container" . | nindent 10 }}
          args: [kubernetes, pause]
          workingDir: {{ $home }}
          volumeMounts:
            - {name: home, mountPath: {{ $home }}}
            - {name: temporary, mountPath: /var/lib/bizra}
            - {name: trust, mountPath: /etc/bizra, readOnly: true}
            {{- if .Values.backup.enabled }}
            - {name: backup, mountPath: /backup}
            {{- end }}
      volumes:
        - {name: home, persistentVolumeClaim: {claimName: home-{{ .Values.maintenance }}}}
        - {name: temporary, emptyDir: {}}
        {{- include "bizra.trust" . | nindent 8 }}
        {{- if .Values.backup.enabled }}
        - {name: backup, persistentVolumeClaim: {claimName: {{ .Release.Name }}-backup}}
        {{- end }}
{{- end }}

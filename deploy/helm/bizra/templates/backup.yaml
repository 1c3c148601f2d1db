{{- if .Values.backup.enabled }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- include "bizra.task" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  suspend: {{ not (empty .Values.maintenance) }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: 21600 # a pod that cannot start must not block all later ones
      template:
        metadata:
          labels:
            {{- include "bizra.task" . | nindent 12 }}
            bizra/volume: backup
        spec:
          {{- include "bizra.pod" . | nindent 10 }}
          {{- include "bizra.nearBackup" . | nindent 10 }}
          automountServiceAccountToken: false
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "bizra.container" . | nindent 14 }}
              args:
                - ledger
                - backup
                - --out=/var/lib/bizra/{{ .Values.backup.dir }}
                - --federation=/etc/bizra/federation.json
                # Only voters store attachments, and these names resolve even without a majority.
                {{- range until (int .Values.voters) }}
                - --node={{ include "bizra.scheme" $ | lower }}://{{ $.Release.Name }}-{{ . }}.{{ $.Release.Name }}-nodes:8420
                {{- end }}
              env: {{- include "bizra.credentials" (list . "backup") | nindent 16 }}
              volumeMounts:
                - {name: backup, mountPath: /var/lib/bizra}
                - {name: trust, mountPath: /etc/bizra, readOnly: true}
          volumes:
            - {name: backup, persistentVolumeClaim: {claimName: {{ .Release.Name }}-backup}}
            {{- include "bizra.trust" . | nindent 12 }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- include "bizra.task" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [{{ .Values.backup.storage.accessMode }}]
  {{- with .Values.backup.storage.className }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests: {storage: {{ .Values.backup.storage.size }}}
{{- end }}

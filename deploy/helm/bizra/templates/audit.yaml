{{- if .Values.audit.enabled }}
{{- $subjects := until (int .Values.voters) }}
{{- if .Values.backup.enabled }}
{{- $subjects = concat $subjects (list "backup") }}
{{- end }}
{{- range $day, $subject := $subjects }}
{{- $isBackup := eq (toString $subject) "backup" }}
{{- with $ }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-audit-{{ $subject }}
  labels: {{- include "bizra.task" . | nindent 4 }}
spec:
  schedule: "5 {{ .Values.audit.hour }} * * {{ mod $day 7 }}" # a check loads the voter's disk, so each has its own day
  suspend: {{ not (empty .Values.maintenance) }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: 518400 # an audit that hangs must not block the next one
      ttlSecondsAfterFinished: 259200 # releases the scratch volume
      template:
        metadata:
          labels:
            {{- include "bizra.task" . | nindent 12 }}
            {{- if $isBackup }}
            bizra/volume: backup
            {{- end }}
        spec:
          {{- include "bizra.pod" . | nindent 10 }}
          {{- if $isBackup }}
          {{- include "bizra.nearBackup" . | nindent 10 }}
          {{- end }}
          automountServiceAccountToken: false
          restartPolicy: Never
          containers:
            - name: audit
              {{- include "bizra.container" . | nindent 14 }}
              args: [ledger, audit, --report{{ if $isBackup }}, --backup=/backup/{{ .Values.backup.dir }}{{ end }}]
              env:
                {{- include "bizra.credentials" (list . "backup") | nindent 16 }}
                {{- $host := printf "%s-%v.%[1]s-nodes" .Release.Name (ternary 0 $subject $isBackup) }}
                - {name: BIZRA_NODE, value: "{{ include "bizra.scheme" . | lower }}://{{ $host }}:8420"}
                - {name: TMPDIR, value: /var/lib/bizra}
              volumeMounts:
                - {name: scratch, mountPath: /var/lib/bizra}
                - {name: trust, mountPath: /etc/bizra, readOnly: true}
                {{- if $isBackup }}
                - {name: backup, mountPath: /backup} # writable for its lock
                {{- end }}
          volumes:
            - name: scratch
              ephemeral:
                volumeClaimTemplate:
                  spec:
                    accessModes: [ReadWriteOnce]
                    {{- with .Values.audit.storage.className }}
                    storageClassName: {{ . }}
                    {{- end }}
                    resources:
                      requests: {storage: {{ .Values.audit.storage.size }}}
            {{- include "bizra.trust" . | nindent 12 }}
            {{- if $isBackup }}
            - {name: backup, persistentVolumeClaim: {claimName: {{ .Release.Name }}-backup}}
            {{- end }}
{{- end }}
{{- end }}
{{- end }}

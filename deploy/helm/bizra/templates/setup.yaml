# Bootstraps the region, unless its Secret shows that this is done. This is not a hook, because `helm install --wait` runs hooks
# only after the voters are ready. Jobs are immutable, so the name changes with the values.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-setup-{{ list .Values .Chart.Version .Chart.AppVersion | toJson | sha256sum | trunc 6 }}
  labels:
    {{- include "bizra.task" . | nindent 4 }}
    app.kubernetes.io/component: setup
spec:
  template:
    metadata:
      labels:
        {{- include "bizra.task" . | nindent 8 }}
        app.kubernetes.io/component: setup
    spec:
      {{- include "bizra.pod" . | nindent 6 }}
      serviceAccountName: {{ .Release.Name }}-setup
      restartPolicy: Never
      containers:
        - name: setup
          {{- include "bizra.container" . | nindent 10 }}
          args: [kubernetes, setup, {{ .Release.Name }}, --voters={{ .Values.voters }}]
          volumeMounts:
            - {name: keys, mountPath: /var/lib/bizra}
      volumes:
        - {name: keys, emptyDir: {medium: Memory}}
        {{- if .Values.backup.enabled }}
        # Most storage classes bind a claim only when a pod names it, and `helm --wait` waits for that.
        - {name: backup, persistentVolumeClaim: {claimName: {{ .Release.Name }}-backup}}
        {{- end }}
{{- range $account, $secrets := dict "setup" (list "operator" "invitations" "region") "voter" (list "invitations") }}
{{- $name := print $.Release.Name "-" $account }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "bizra.labels" $ | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "bizra.labels" $ | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, patch{{ if eq $account "setup" }}, create{{ end }}]
    resourceNames:
      {{- range $secrets }}
      - {{ $.Release.Name }}-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "bizra.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $.Release.Namespace }}}
{{- end }}

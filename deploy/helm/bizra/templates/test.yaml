# `helm test` submits proofs as a client does: through the Service, with the certificate and a token.
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-test
  labels: {{- include "bizra.task" . | nindent 4 }}
  annotations: {helm.sh/hook: test}
spec:
  {{- include "bizra.pod" . | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers:
    - name: test
      {{- include "bizra.container" . | nindent 6 }}
      args: [kubernetes, test, "--node={{ include "bizra.scheme" . | lower }}://{{ .Release.Name }}:8420"]
      env:
        {{- include "bizra.credentials" (list . "agent") | nindent 8 }}
        - name: BIZRA_TEST_AGENT
          valueFrom: {secretKeyRef: {name: {{ .Release.Name }}-region, key: test-agent}}
      volumeMounts:
        - {name: trust, mountPath: /etc/bizra, readOnly: true}
  volumes: {{- include "bizra.trust" . | nindent 4 }}

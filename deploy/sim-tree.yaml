# Simulates a tree of 100,000 nodes in 100 shares, then replays them. See docs/cluster/simulation.md for the commands.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: bizra-sim}
spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: bizra-sim-shares}
spec:
  completionMode: Indexed
  completions: 100 # must match the total in --share
  parallelism: 20
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      volumes: [{name: shares, persistentVolumeClaim: {claimName: bizra-sim}}, {name: tmp, emptyDir: {}}]
      containers:
        - name: share
          image: localhost/bizra-sim:latest # built by `make image`
          imagePullPolicy: IfNotPresent
          args: [--scenario=tree, --nodes=100000, --html=, --out=/shares, "--share=$(JOB_COMPLETION_INDEX)/100"]
          resources: {requests: {cpu: 1, memory: 2Gi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: shares, mountPath: /shares}, {name: tmp, mountPath: /tmp}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: bizra-sim-replay}
spec:
  suspend: true # resume once all shares are complete
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      volumes: [{name: shares, persistentVolumeClaim: {claimName: bizra-sim}}, {name: tmp, emptyDir: {}}]
      containers:
        - name: replay
          image: localhost/bizra-sim:latest
          imagePullPolicy: IfNotPresent
          args: [--scenario=tree, --nodes=100000, --html=, --replay=/shares]
          resources: {requests: {cpu: 2, memory: 9Gi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: shares, mountPath: /shares, readOnly: true}, {name: tmp, mountPath: /tmp}]

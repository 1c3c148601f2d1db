# Values for running four regions in one cluster. See docs/cluster/kubernetes.md for the commands, which set each region's name.
# Each voter also mirrors and replays the ledgers of the other three regions.
storage:
  size: 200Gi

resources:
  requests: {cpu: "1", memory: 1Gi}
  limits: {memory: 4Gi}

# Values for each of four regions in one cluster. docs/guides/kubernetes.md has the commands, which add the region's name.
# A voter also keeps and executes the ledgers of the three other regions.
storage:
  size: 200Gi

resources:
  requests: {cpu: "1", memory: 1Gi}
  limits: {memory: 4Gi}

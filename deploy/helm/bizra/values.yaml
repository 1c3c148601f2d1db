# Federation name (defaults to the release name) and region name. Neither can be changed later.
federation: ""
region: eu

# To join an existing federation instead of creating one, specify a Secret whose `invitation` key holds the code from `bizra invite region`.
joinSecret: ""

# Number of voter pods. After installation, an operator must approve each change (see docs/cluster/kubernetes.md).
voters: 3

# Read replicas: non-voting pods that serve reads. If max is greater than count, they autoscale with load, up to 1,000.
readReplicas:
  count: 0
  max: 0
  cpu: 70 # target CPU utilization, as a percentage of the CPU request

# How long a restarted voter must be ready before the next one is stopped. Keep this longer than the DNS TTL.
minReadySeconds: 35

clusterDomain: cluster.local

# Additional addresses that each voter announces to other clusters and workstations, such as /dns4/$(POD_NAME).example.org/tcp/4420.
announce: []

# Backs up the ledger to the RELEASE-backup volume, which is kept when the release is uninstalled.
backup:
  enabled: true
  schedule: "*/10 * * * *"
  dir: ledger # directory on that volume; choose a new one if a recovery lost entries that the backup contains
  storage: {size: 50Gi, className: "", accessMode: ReadWriteOnce}

# Checks each voter and the backup for damage once a week, each on its own day (see docs/cluster/backup.md).
audit:
  enabled: true
  hour: 1
  storage: {size: 50Gi, className: ""} # a temporary volume for each check, with 2 GB per million entries ever recorded

# How long voters retain entries, such as 90d (see docs/cluster/retention.md). Read replicas use the constitution's history_days.
keep: all
# With `backup`, voters delete only entries that are on the backup volume. All voters mount it, so its accessMode must be ReadWriteMany.
# With `none`, entries are deleted permanently.
archive: backup

# Name of a voter pod, such as acme-0. THIS STOPS ALL VOTERS and mounts that pod's volume in the RELEASE-maintenance pod.
maintenance: ""

image:
  repository: localhost/bizra # built by `make image`; load it into the cluster or push it to your registry
  tag: "" # defaults to the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Secret of type kubernetes.io/tls for the HTTP API, including ca.crt. If empty, the chart generates a certificate valid for ten years.
# Set this if you use `helm template` or Argo CD, which would otherwise generate a new certificate on every render.
tlsSecret: ""

# Set this instead of tlsSecret if the cluster encrypts pod-to-pod traffic, for example with a service mesh. Clients then use plain HTTP.
encryptedNetwork: false

# Secret with authentication files (see docs/cluster/access.md), such as `oidc-secret` and `oidc-cookie-secret`, mounted at /etc/bizra/access.
# If it includes `ca.crt`, nodes also trust that CA, for example to connect to a parent federation. Restart the pods after changing it.
accessSecret: ""

# Additional `bizra node` settings, such as {min-free: 1024}. Run `bizra node --print-config` to list them.
# To notify approvers of pending approvals, store the webhook URL and a secret in accessSecret, and set
# {approval-webhook: [finance=/etc/bizra/access/finance-url], approval-webhook-secret: /etc/bizra/access/webhook-secret}.
settings: {}

storage:
  size: 50Gi # see docs/design/performance.md#disk-space for an estimate, and docs/cluster/kubernetes.md to resize later
  className: ""

resources:
  requests: {cpu: 100m, memory: 512Mi} # enough for a test cluster; a busy region needs at least one core
  limits: {memory: 2Gi}

nodeSelector: {}
tolerations: []

# Exports the region's ledger to an Iceberg table (see docs/cluster/lake.md). Anyone who can read the lake can read every entry.
lake:
  enabled: false
  # s3://BUCKET/PREFIX or a REST catalog URL. If empty, the lake is stored on a volume.
  location: ""
  storage: {size: 20Gi, className: ""} # settings for that volume, which is kept when the release is uninstalled
  # Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  envSecret: ""
  # Iceberg properties, such as {s3.region: eu-west-1}. A value of the form $(NAME) is read from envSecret.
  options: {}
  # Service account to use if your cloud provider grants bucket access through one.
  serviceAccountName: ""
  repository: localhost/bizra-lake # uses the same tag as image.tag
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 2Gi}

networkPolicy:
  enabled: true
  # Clients allowed to use the HTTP API, in the format of a NetworkPolicy `from` field. If empty, all pods in the namespace are allowed.
  # Add an entry if Prometheus runs in another namespace.
  clients: []

# Metrics scraping with the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}

# Alerting rules for the Prometheus Operator. They cover every region that a Prometheus server scrapes, so enable them in only one of those regions.
prometheusRule:
  enabled: false
  labels: {}

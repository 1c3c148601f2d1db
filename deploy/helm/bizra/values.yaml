# Names of the federation (default: the release's name) and of this region. They cannot change later.
federation: ""
region: eu

# To join a federation instead of founding one: a Secret whose key `invitation` has the line of `bizra invite region`.
joinSecret: ""

# Pods with a vote. After the installation, an operator must agree to each change (see docs/guides/kubernetes.md).
voters: 3

# Pods without a vote, which answer reads. If max is above count, their number follows the load, up to 1,000.
members:
  count: 0
  max: 0
  cpu: 70 # percent of the requested processor time, above which one more is started

# How long a restarted voter must be ready before the next one stops. Keep it above the lifetime of DNS answers.
minReadySeconds: 35

clusterDomain: cluster.local

# Further addresses of each voter, for other clusters and laptops, such as /dns4/$(POD_NAME).example.org/tcp/4420.
announce: []

# Copies the ledger to the volume RELEASE-backup, which stays when the release is removed.
backup:
  enabled: true
  schedule: "*/10 * * * *"
  folder: ledger # on that volume; choose a new one if a recovery has lost entries that the backup has
  storage: {size: 50Gi, className: "", accessMode: ReadWriteOnce}

# How long voters keep entries, such as 90d (docs/guides/retention.md). Members keep the constitution's history_days.
keep: all
# With `backup`, voters delete only what that volume has. They all mount it, so its accessMode must be ReadWriteMany.
# With `none`, they delete for good.
archive: backup

# Name of a voter's pod, such as acme-0. THIS STOPS ALL VOTERS, and gives that pod's volume to the pod RELEASE-maintenance.
maintenance: ""

image:
  repository: localhost/bizra # `make image` builds it; load it into the cluster, or push it to your registry
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Secret of type kubernetes.io/tls for the HTTP interface, with ca.crt. Empty: the chart makes one for ten years.
# Set it if you use `helm template` or Argo CD, which would make a new one each time.
tlsSecret: ""

# Set this in place of tlsSecret if the cluster encrypts the traffic between pods, as a service mesh does. Clients then use plain HTTP.
encryptedNetwork: false

# Secret with files for docs/guides/access.md, such as `oidc-secret` and `oidc-cookie-secret`. Nodes find them in /etc/bizra/access. If it has
# a `ca.crt`, nodes also trust that authority, for example for a parent. After a change, restart the pods.
accessSecret: ""

# More options of `bizra node`, such as {min-free: 1024}. `bizra node --print-config` lists them.
# To tell approvers of waiting calls, put the receiver's URL and a secret into accessSecret, and set
# {approval-webhook: [finance=/etc/bizra/access/finance-url], approval-webhook-secret: /etc/bizra/access/webhook-secret}.
settings: {}

storage:
  size: 50Gi # a million proofs need about 2.4 GB; docs/guides/kubernetes.md says how to change it later
  className: ""

resources:
  requests: {cpu: 100m, memory: 512Mi} # fits a test cluster; give a busy region a core or more
  limits: {memory: 2Gi}

nodeSelector: {}
tolerations: []

# Keeps the region's ledger as an Iceberg table (docs/guides/lake.md). Whoever can read the lake can read every entry.
lake:
  enabled: false
  # s3://BUCKET/PREFIX, or the address of a REST catalog. Empty: a volume.
  location: ""
  storage: {size: 20Gi, className: ""} # of that volume, which stays when the release is removed
  # Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  envSecret: ""
  # Iceberg's properties, such as {s3.region: eu-west-1}. A value $(NAME) comes from envSecret.
  options: {}
  # Service account, if the cloud gives it access to the bucket.
  serviceAccountName: ""
  repository: localhost/bizra-lake # the tag is that of image
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 2Gi}

networkPolicy:
  enabled: true
  # Who may use the HTTP interface, as `from` of a NetworkPolicy. Empty: every pod of the namespace.
  # A Prometheus in another namespace needs an entry.
  clients: []

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}

# Alerts for the Prometheus Operator. They cover all regions that one Prometheus watches, so enable them for one of these regions.
prometheusRule:
  enabled: false
  labels: {}

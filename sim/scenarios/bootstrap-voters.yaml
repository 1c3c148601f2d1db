name: bootstrap-voters
about: All regions replace their bootstrap voters concurrently, then read replicas lose their disks.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 12, regions: 3, voters: 3, turns: 6, rate: 5, duration: 30s}
liveness: 3m
jitter: 1s
faults:
  - {kind: replace-voters, regions: 100%, at: 2s}
  - {kind: wipe, regions: 100%, at: 26s, for: 2s}

name: slow-disk
about: Disks slow down, fill up, fail, and suffer torn writes on power loss.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 16, regions: 4, voters: 3, turns: 8, rate: 10, duration: 24s}
liveness: 2m
jitter: 1s
faults:
  - {kind: slow-disk, regions: 50%, at: 2s, for: 10s}
  - {kind: full-disk, regions: 1, at: 13s, for: 4s}
  - {kind: failed-write, regions: 1, at: 6s, for: 5s}
  - {kind: torn-tail, regions: 2, at: 14s, for: 4s, every: 5s, times: 2}

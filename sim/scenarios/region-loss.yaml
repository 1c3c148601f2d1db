name: region-loss
about: One region is partitioned from the rest, then an entire region loses power.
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
  - {kind: cut-region, at: 3s, for: 12s}
  - {kind: crash, target: all, regions: 1, at: 16s, for: 5s}

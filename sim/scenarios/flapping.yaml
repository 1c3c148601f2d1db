name: flapping
about: A region disconnects every few seconds while links drop, delay, duplicate and reorder messages.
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
  - {kind: cut-region, regions: 1, at: 2s, for: 2s, every: 4s, times: 5}
  - {kind: loss, at: 1s}
  - {kind: delay, at: 4s, for: 10s}
  - {kind: duplication, at: 1s}
  - {kind: reordering, at: 1s}

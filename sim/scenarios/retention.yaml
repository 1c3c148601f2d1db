name: retention
about: A region and a read replica stay offline for days while peers prune, then catch up by state sync.
nodes: 100
regions: 7
voters: 5
turns: 14
rate: 50
duration: 60s
small: {nodes: 16, regions: 4, voters: 3, turns: 8, rate: 10, duration: 24s}
liveness: 2m
jitter: 1s
faults:
  - {kind: region-away, position: -1, at: 2s, for: 13s}
  - {kind: state-sync, position: 1, at: 2s, for: 13s}
  - {kind: crash, target: leaders, position: 1, at: 16s, for: 3s}
  - {kind: prune, regions: 3, at: 25s, for: 20s, only: large}

name: two-copies
about: A Byzantine region runs two copies of its voters, which sign conflicting ledgers.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 16, regions: 4, voters: 3, turns: 5, rate: 10, duration: 15s}
liveness: 2m
jitter: 1s
faults:
  - {kind: twins, at: 10s}

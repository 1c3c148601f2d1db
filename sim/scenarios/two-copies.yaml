name: two-copies
about: A region runs two copies of its voters, which sign different ledgers.
small: {nodes: 16, regions: 4, voters: 3, turns: 5, rate: 10, duration: 15s}
large: {nodes: 1000, regions: 20, voters: 5, turns: 20, rate: 100, duration: 60s}
liveness: 2m
faults:
  - {kind: twins, at: 10s}

name: soak
about: A virtual hour in which little goes wrong, and memory stays flat.
small: {nodes: 16, regions: 4, voters: 3, turns: 10, rate: 1, duration: 40s}
large: {nodes: 1000, regions: 20, voters: 5, turns: 100, rate: 2, duration: 1h}
liveness: 2m
faults:
  - {kind: crash, share: 0.2, at: 5s, for: 5s, every: 10s, times: 4}

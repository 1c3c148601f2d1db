name: soak
about: Checks that memory usage stays flat over one virtual hour with occasional crashes.
nodes: 1000
regions: 13
voters: 5
turns: 100
rate: 2
duration: 1h
small: {nodes: 16, regions: 4, voters: 3, turns: 10, rate: 1, duration: 40s}
liveness: 2m
jitter: 1s
faults:
  - {kind: crash, regions: 20%, at: 5s, for: 5s, every: 10s, times: 4}

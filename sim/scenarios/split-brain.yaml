name: split-brain
about: The federation splits into two halves without a quorum, and some leaders can't send messages.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 16, regions: 4, voters: 3, turns: 8, rate: 10, duration: 24s}
liveness: 2m
expect: {stall: true}
jitter: 1s
faults:
  - {kind: halves, at: 2s}
  - {kind: cut-one-way, regions: 2, at: 6s, for: 8s}

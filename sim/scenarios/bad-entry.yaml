name: bad-entry
about: A Byzantine region serves a denied entry as if it had been accepted.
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
  - {kind: bad-entry, at: 6s}

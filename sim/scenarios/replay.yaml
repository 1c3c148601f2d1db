name: replay
about: A Byzantine region replays all of its old checkpoint messages.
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
  - {kind: replay, at: 8s, for: 1s, every: 4s, times: 3}

name: rolling-restart
about: Every region restarts its voters one at a time.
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
  - {kind: restart, regions: 100%, at: 2s, for: 3s, every: 6s, times: 3, in-turn: true}

name: leader-churn
about: Leaders lose power and restart repeatedly.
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
  - {kind: crash, target: leaders, regions: 50%, at: 3s, for: 4s, every: 6s, times: 3}

name: clock-skew
about: Leader clocks jump ahead, and other voters' clocks fall behind.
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
  - {kind: clock-skew, target: leaders, regions: 2, delay: 5s, at: 3s, for: 8s}
  - {kind: clock-skew, regions: 1, delay: -20s, at: 12s, for: 8s}

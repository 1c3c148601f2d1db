name: market
about: Owners trade for hours. Each region rebalances its market every epoch, and the others replay it.
nodes: 1000
regions: 20
voters: 5
turns: 100
rate: 40
duration: 100s
small: {nodes: 16, regions: 4, voters: 3, turns: 16, rate: 40, duration: 16s}
trading: true
liveness: 2m
faults:
  - {kind: leap, at: 5s, for: 1s, every: 4s, times: 3}
  - {kind: crash, target: leaders, regions: 50%, at: 10s, for: 3s}

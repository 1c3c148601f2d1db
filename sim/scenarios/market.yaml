name: market
about: Owners compete for too few GPUs for twelve epochs, and some try to hoard them. Two leaders lose power.
nodes: 400
duration: 26s
small: {nodes: 16, regions: 4, voters: 3, duration: 7s}
seed: 1
trading: true
blueprint: true
jitter: 1s
faults:
  - {kind: crash, target: leaders, regions: 50%, at: 4s, for: 2s, if-tolerated: true}

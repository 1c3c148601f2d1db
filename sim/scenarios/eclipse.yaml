name: eclipse
about: Half of a region's read replicas mount an eclipse attack on another read replica.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 36, regions: 4, voters: 3, turns: 5, rate: 10, duration: 15s}
liveness: 2m
jitter: 1s
faults:
  - {kind: eclipse, at: 2s}

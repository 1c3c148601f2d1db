name: cold-boot
about: All honest read replicas start simultaneously in a network that attackers already occupy.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 44, regions: 4, voters: 3, turns: 5, rate: 10, duration: 15s}
liveness: 2m
jitter: 1s
faults:
  - {kind: mesh-grab, at: 1s}
  - {kind: crash, target: read-replicas, nodes: 100%, regions: 100%, at: 3s, for: 6s}

name: replicas-restart
about: Read replicas restart with empty disks, and machines freeze or slow down.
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
  - {kind: wipe, regions: 50%, at: 2s, for: 4s}
  - {kind: pause, regions: 2, at: 4s, for: 6s}
  - {kind: slow-node, regions: 2, at: 12s, for: 8s}

name: sybil-quarter
about: A quarter of the read replicas attack the mesh and drop messages while Sybil peers try to connect.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
# Only about a third of the read replicas relay certificates. With fewer nodes, the censors may have nothing to drop.
small: {nodes: 132, regions: 4, voters: 3, turns: 8, rate: 10, duration: 24s}
liveness: 2m
jitter: 1s
faults:
  - {kind: mesh-grab, at: 1s}
  - {kind: sybil, at: 2s}
  - {kind: censorship, at: 12s}

name: sybil-quarter
about: One member in four attacks the mesh and keeps back what it should pass on, while strangers knock.
nodes: 1000
regions: 20
voters: 5
turns: 20
rate: 100
duration: 60s
# Only about one member in three relays certificates. With fewer nodes, the censors sometimes have nothing to withhold.
small: {nodes: 132, regions: 4, voters: 3, turns: 8, rate: 10, duration: 24s}
liveness: 2m
faults:
  - {kind: mesh-grab, at: 1s}
  - {kind: sybil, at: 2s}
  - {kind: censorship, at: 12s}

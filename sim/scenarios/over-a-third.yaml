name: over-a-third
about: "More regions are silent than a quorum can do without: nothing is attested, and that is found."
nodes: 1000
regions: 20
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 16, regions: 4, voters: 3, turns: 8, rate: 10, duration: 24s}
liveness: 2m
expect: {stall: true}
faults:
  - {kind: silent, regions: 50%, at: 4s}

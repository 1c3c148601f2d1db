name: over-a-third
about: More than a third of the regions go silent, so attestation stalls.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 16, regions: 4, voters: 3, turns: 8, rate: 10, duration: 24s}
liveness: 2m
expect: {stall: true}
jitter: 1s
faults:
  - {kind: silent, regions: 50%, at: 4s}

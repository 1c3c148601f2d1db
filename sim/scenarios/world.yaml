name: world
about: The default. All regions work, a leader loses power, and a region lies.
small: {nodes: 28, regions: 7, voters: 3, rounds: 6, rate: 100, duration: 5s}
# Latencies were measured between 33 places.
large: {nodes: 10000, regions-max: 33, rounds: 6, rate: 400, duration: 5s}
seed: 1
start: 1600ms
# The interval counts from the election, so a region without faults seals once, just after the workload.
seal: 10500ms
patterns: true
faults:
  - {kind: crash, target: leaders, position: 1, at: 1s, for: 3s, if-tolerated: true}
  - {kind: equivocate, position: -1, at: 2s, if-tolerated: true}

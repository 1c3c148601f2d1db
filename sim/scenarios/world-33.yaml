name: world-33
about: One region runs in each of 33 locations with measured latencies. One turns Byzantine, and a leader crashes.
regions: 33
small: {nodes: 28, regions: 7, voters: 3, rate: 100}
seed: 1
start: 1600ms
blueprint: true
faults:
  - {kind: crash, target: leaders, position: 1, at: 1500ms, for: 2s, if-tolerated: true}
  - {kind: equivocate, position: -1, at: 1500ms, if-tolerated: true}

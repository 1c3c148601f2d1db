name: world
about: The default scenario. Ten regions run concurrently, two turn Byzantine, and another loses its leader.
# Uses the default size: 10,000 nodes and 400 proofs per second for 5 s.
small: {nodes: 40, regions: 10, voters: 3, rate: 100}
seed: 1
start: 1600ms
patterns: true
blueprint: true
jitter: 1s
faults:
  # Eight honest regions remain, so the quorum of seven holds while one of them fails over.
  - {kind: crash, target: leaders, position: 1, at: 1200ms, for: 2s, if-tolerated: true}
  - {kind: equivocate, regions: 25%, position: -1, at: 1200ms, if-tolerated: true}

name: world
about: The default. Ten regions work at once, two of them turn Byzantine, and the leader of a third loses power.
# The size is the default one: 10,000 nodes, and 400 proofs a second for 5 s.
small: {nodes: 40, regions: 10, voters: 3, rate: 100}
seed: 1
start: 1600ms
patterns: true
blueprint: true
faults:
  # Eight honest regions remain, so the quorum of seven holds while one of them fails over.
  - {kind: crash, target: leaders, position: 1, at: 1500ms, for: 2s, if-tolerated: true}
  - {kind: equivocate, regions: 25%, position: -1, at: 1500ms, if-tolerated: true}

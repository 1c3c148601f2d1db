name: world-33
about: One region runs in each of the 33 locations. Ten turn Byzantine, and a leader crashes.
regions: 33
small: {nodes: 28, regions: 7, voters: 3, rate: 100}
seed: 1
start: 1600ms
blueprint: true
jitter: 1s
faults:
  - {kind: crash, target: leaders, position: 1, at: 1200ms, for: 2s, if-tolerated: true}
  # 31% of the regions is ten of 33, and two of the small size's seven.
  - {kind: equivocate, regions: 31%, position: -1, at: 1200ms, if-tolerated: true}

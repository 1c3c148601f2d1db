name: spam
about: One member in four floods its peers with what is of no use, invalid, old, too long or never ends.
small: {nodes: 44, regions: 4, voters: 3, turns: 8, rate: 10, duration: 24s}
large: {nodes: 1000, regions: 20, voters: 5, turns: 20, rate: 100, duration: 60s}
liveness: 2m
faults:
  - {kind: spam, share: 0.25, part: 0.3, at: 1s, for: 8s}
  - {kind: invalid, share: 0.25, part: 0.3, at: 2s, for: 8s}
  - {kind: gossip-replay, share: 0.25, part: 0.3, at: 6s, for: 8s}
  - {kind: oversized, share: 0.25, part: 0.3, at: 3s, for: 8s}
  - {kind: slow-drip, share: 0.25, part: 0.3, at: 11s, for: 8s}
  - {kind: ihave-flood, share: 0.25, part: 0.3, at: 12s, for: 8s}
  - {kind: iwant-flood, share: 0.25, part: 0.3, at: 12s, for: 8s}
  - {kind: graft-flood, share: 0.25, part: 0.3, at: 12s, for: 8s}

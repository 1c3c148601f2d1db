name: spam
about: A quarter of the read replicas flood peers with useless, invalid, stale, oversized or endless messages.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 44, regions: 4, voters: 3, turns: 8, rate: 10, duration: 24s}
liveness: 2m
jitter: 1s
faults:
  - {kind: spam, regions: 25%, nodes: 30%, at: 1s, for: 8s}
  - {kind: invalid, regions: 25%, nodes: 30%, at: 2s, for: 8s}
  - {kind: gossip-replay, regions: 25%, nodes: 30%, at: 6s, for: 8s}
  - {kind: oversized, regions: 25%, nodes: 30%, at: 3s, for: 8s}
  - {kind: slow-drip, regions: 25%, nodes: 30%, at: 11s, for: 8s}
  - {kind: ihave-flood, regions: 25%, nodes: 30%, at: 12s, for: 8s}
  - {kind: iwant-flood, regions: 25%, nodes: 30%, at: 12s, for: 8s}
  - {kind: graft-flood, regions: 25%, nodes: 30%, at: 12s, for: 8s}

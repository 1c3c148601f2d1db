name: founders
about: Every region replaces all its bootstrap voters at the same time. Then members lose their disks.
small: {nodes: 12, regions: 3, voters: 3, turns: 6, rate: 5, duration: 30s}
large: {nodes: 1000, regions: 20, voters: 5, turns: 20, rate: 100, duration: 60s}
liveness: 3m
faults:
  - {kind: replace-founders, share: 1, at: 2s}
  - {kind: wipe, share: 1, at: 26s, for: 2s}

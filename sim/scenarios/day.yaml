name: day
about: Measures availability and recovery time over 24 hours of crashes, partitions and a rolling restart.
nodes: 12
regions: 4
voters: 3
turns: 10000
rate: 1
duration: 24h
small: {nodes: 12, regions: 4, voters: 3, turns: 40, rate: 2, duration: 40s}
liveness: 5m
blueprint: true
jitter: 1s
faults:
  - {only: large, kind: crash, target: leaders, at: 1h, for: 10m, every: 3h, times: 8}
  - {only: large, kind: cut-region, at: 2h, for: 10m, every: 12h, times: 2}
  - {only: large, kind: crash, nodes: 2, at: 8h, for: 5m}
  - {only: large, kind: halves, at: 11h, for: 2m}
  - {only: large, kind: restart, regions: 100%, at: 17h, for: 1m, every: 5m, times: 3, in-turn: true}

  - {only: small, kind: crash, target: leaders, at: 1s, for: 2s}
  - {only: small, kind: cut-region, at: 4s, for: 2s}
  - {only: small, kind: crash, nodes: 2, at: 7s, for: 10s}
  - {only: small, kind: halves, at: 18s, for: 2s}
  - {only: small, kind: restart, regions: 100%, at: 21s, for: 1s, every: 3s, times: 3, in-turn: true}

name: colluders
about: Enough regions collude to certify two conflicting ledgers. The auditor must detect the fork.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 12, regions: 4, voters: 3, turns: 8, rate: 10, duration: 24s}
liveness: 2m
expect: {broken: no conflicting certificates}
jitter: 1s
faults:
  - {kind: collude, at: 6s}

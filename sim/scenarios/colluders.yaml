name: colluders
about: "As many regions as two quorums share run twice from one backup: two certificates contradict, and that is found."
nodes: 1000
regions: 20
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 12, regions: 4, voters: 3, turns: 8, rate: 10, duration: 24s}
liveness: 2m
expect: {broken: no contradicting certificates}
faults:
  - {kind: collude, at: 6s}

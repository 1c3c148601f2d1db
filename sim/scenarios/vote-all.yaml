name: vote-all
about: Two of seven regions sign and cosign a forged checkpoint.
nodes: 1000
regions: 20
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 21, regions: 7, voters: 3, turns: 5, rate: 10, duration: 15s}
liveness: 2m
jitter: 1s
faults:
  - {kind: vote-all, regions: 2, at: 10s}

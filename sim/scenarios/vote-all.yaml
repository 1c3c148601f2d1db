name: vote-all
about: The maximum tolerated number of regions sign and cosign a forged checkpoint.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 21, regions: 7, voters: 3, turns: 5, rate: 10, duration: 15s}
liveness: 2m
jitter: 1s
faults:
  # 31% of the regions is four of 13, and two of the small size's seven.
  - {kind: vote-all, regions: 31%, at: 10s}

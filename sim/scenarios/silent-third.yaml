name: silent-third
about: The maximum tolerated number of regions go silent, and another region votes late.
nodes: 1000
regions: 13
voters: 5
turns: 20
rate: 100
duration: 60s
small: {nodes: 28, regions: 7, voters: 3, turns: 9, rate: 10, duration: 15s}
liveness: 2m
jitter: 1s
faults:
  # 31% of the regions is four of 13, and two of the small size's seven.
  - {kind: silent, regions: 31%, at: 2s}
  - {kind: vote-late, regions: 1, at: 6s}

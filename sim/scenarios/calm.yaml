name: calm
about: A baseline run with no faults.
nodes: 1000
regions: 13
voters: 5
turns: 13
rate: 100
duration: 60s
small: {nodes: 16, regions: 4, voters: 3, turns: 8, rate: 10, duration: 8s}
jitter: 1s # for the faults of flags

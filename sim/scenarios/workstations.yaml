name: workstations
about: Far more workstations than available connections submit to one region, starting with a burst.
nodes: 24
regions: 4
voters: 3
turns: 8
rate: 10
duration: 8s
workstations: 10000
small: {nodes: 16, regions: 4, voters: 3, turns: 8, rate: 10, duration: 8s, workstations: 1000}
jitter: 1s # for the faults of flags

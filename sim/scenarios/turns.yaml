name: turns
about: Up to 100 regions take turns processing proofs, with no faults.
nodes: 10000
regions-max: 100
turns: 20
rate: 100
small: {nodes: 16, regions: 4, voters: 3, turns: 4, rate: 20}
seed: 1
blueprint: true
jitter: 1s # for the faults of flags

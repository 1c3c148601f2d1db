name: laptops
about: Far more laptops than connections send their records to one region, at first all at once.
nodes: 24
regions: 4
voters: 3
turns: 8
rate: 10
duration: 8s
laptops: 10000
small: {nodes: 16, regions: 4, voters: 3, turns: 8, rate: 10, duration: 8s, laptops: 1000}

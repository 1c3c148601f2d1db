name: tree
about: A three-level tree of federations anchors its certificates. An attacker forks a leaf with stolen keys.
nodes: 10000
regions: 7
voters: 3
turns: 20
rate: 35
duration: 2s
tree: {parent-regions: 13, leaf-nodes: 500}
small: {nodes: 80, regions: 4, voters: 3, turns: 20, rate: 20, duration: 2s, tree: {parent-regions: 4, leaf-nodes: 25}}
blueprint: true

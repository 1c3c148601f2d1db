// Package world runs real federation nodes on simulated machines inside a testing/synctest bubble.
//
// A [World] owns the nodes, their disks and clocks, and the links between them. A [Node] can crash and restart, losing
// exactly the data it had not synced. Nodes share computation results for identical input so that thousands fit in one
// process; a result is never reused for different input.
//
// The package provides fault injection primitives: [Machine], [World.Partition], [Misbehavior] and [Twin]. It does not
// schedule faults, submit proofs or check invariants.
package world

// Package world runs the real nodes of a federation on simulated machines, inside a testing/synctest bubble.
//
// A [World] owns the nodes, their disks and clocks, and the links between them. A [Node] survives crashes, which lose
// exactly what it has not synced. Nodes share the results of computations on identical bytes, so that thousands fit
// into one process; a result is never reused for other input.
//
// The package provides the means to break things: [Machine], [World.Partition], [Misbehavior] and [Twin]. It does not
// decide when they break, submits no proofs of its own, and checks no invariants.
package world

// Package attester runs the state machine of package attest on a voter: it passes events to the machine and carries out
// its outputs.
//
// One goroutine owns the machine. The methods of [Driver] that report events can be called from any goroutine and never
// block: they put the event into an inbox. Of events that replace each other the inbox keeps only the newest, and its
// queues drop events when they are full.
//
// Proposals, exchanges and gossip messages are sent by a limited number of goroutines. Beyond the limit they are
// dropped, and the machine repeats them. Successive exchanges with a region go to different voters, so that one of them
// reaches its leader. The driver also answers exchanges of other regions' voters on streams of /bizra/attest/1.0.0.
//
// The driver has no durable state and can be stopped at any time.
package attester

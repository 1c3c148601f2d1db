// Package retention decides which old entries a node deletes, and measures how its disk grows.
//
// One [Pruner] serves the node's own ledger and its mirrors. It never passes the horizon of a snapshot that the node
// offers, and deletes nothing that the archive does not verifiably have, unless there is to be no archive. If
// something holds it up, its status names the cause, and it continues by itself after the repair. It writes no backup,
// and no result of the state machine depends on it.
package retention

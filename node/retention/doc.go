// Package retention decides which certified data a node deletes, and measures how its disk grows.
//
// One [Pruner] serves the node's own ledger, its mirrors, and the stores in [Aside], which it no longer follows. It
// deletes nothing that the node has not had for the retention period by its own clock. It never passes the horizon of a
// snapshot that the node offers, and deletes nothing of its region that the archive does not verifiably have, unless
// there is to be no archive. If something holds it up, its status names the cause, and it continues by itself after the
// repair. It writes no backup, and no result of the state machine depends on it.
package retention

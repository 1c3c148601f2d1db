// Package kv stores the records of the state machine: it builds their keys, and encodes them in deterministic CBOR.
//
// Each record has one owner, the package that declares its [Prefix] or its table. A table is the first byte of a key.
// The state commitment covers exactly the table [State], whose records are those with a prefix.
//
// The package defines no record types and never caches or commits.
package kv

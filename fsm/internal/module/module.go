// Package module is the contract between the state machine and its modules, such as registry and approvals.
//
// A module owns one part of the state: its keys, records, reasons, handlers and queries. It receives an [Exec], never
// the machine, so it cannot reach the ledger, the sessions or the order of the gates. It denies a proof by returning
// the error of [Deny]. Any other error halts the replica.
//
// There is no interface to implement. The machine calls each module by name.
package module

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Exec is the execution context of the next ledger entry. A module must neither change it nor keep it after a call.
type Exec struct {
	Tx         *kv.Tx // changes of the current proof; a denial discards them
	ParentTx   *kv.Tx // parent of Tx, for changes that survive a denial; it may be written only while Tx is empty
	Now        Time   // of the entry; modules have no other clock
	EntryIndex int64  // index of the entry

	// The active federation document and what derives from it. All are nil before genesis.
	Doc    *federation.Document
	Region *federation.Region   // this region in Doc
	Policy *constitution.Policy // the constitution of Doc with the region's layer

	AcceptsVersion2 bool // the active state version accepts rules in format version 2
}

// Version2Inactive explains why rules in format version 2 are refused.
const Version2Inactive = "a policy with version: 2 needs state version 5, which is not active in this region yet: " +
	"run `bizra status` to see what must be upgraded"

// CanRead reports whether the active state version knows the format of a document's constitution. If not, treat the
// document as one that cannot be parsed, because that is what a voter with an earlier release does.
func (ex *Exec) CanRead(doc *federation.Document) bool {
	return ex.AcceptsVersion2 || !doc.Constitution.Version2
}

// Snapshot is the context of a module's queries: the state after one entry. It never changes.
type Snapshot struct {
	State  store.Reader
	Latest Time                                    // time of that entry
	Entry  func(index int64) (*entry.Entry, error) // reads the ledger

	// These are as in [Exec].
	Doc    *federation.Document
	Region *federation.Region
	Policy *constitution.Policy
}

// Deny returns the denial of a proof, a [*pci.Reject]. If the proof gets an entry, reason becomes part of the ledger.
func Deny(code pci.Code, reason string) error { return &pci.Reject{Code: code, Detail: reason} }

// UnrecordedError is a denial from a handler that creates no ledger entry. For example, recording a rejected document
// would force everyone who replays the ledger to obtain it. UnrecordedError deliberately does not wrap Reject, because
// a [*pci.Reject] from a handler creates an entry.
type UnrecordedError struct{ Reject *pci.Reject }

func (e UnrecordedError) Error() string { return e.Reject.Error() }

// DenyUnrecorded returns an [UnrecordedError], a denial that creates no ledger entry. Its message is a sentence for the
// sender, and never enters the ledger.
func DenyUnrecorded(code pci.Code, format string, args ...any) error {
	return UnrecordedError{Reject: pci.Rejectf(code, format, args...)}
}

// Sweeper deletes one kind of record when it has become obsolete. After the horizon has moved, the machine calls Sweep
// with the id of each record, a few for each proof. Sweep writes to [Exec.ParentTx].
type Sweeper struct {
	Prefix kv.Prefix
	Sweep  func(ex *Exec, id string) error
}

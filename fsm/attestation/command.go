package attestation

import (
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/protocol/entry"
)

// Command is the payload of a Raft command for attestation. It is a pointer to one of this package's command types.
type Command interface {
	apply(ex *module.Exec, own Own, res *Result) (Refusal, error)
}

// Own is what a command needs to know about this region, besides the module's records.
type Own struct {
	Name         string
	NeedsKeys    func() (bool, error) // while it is true, the region does not vote
	CheckpointAt CheckpointFunc
}

// CheckpointFunc returns the region's checkpoint with a number, [store.ErrNotFound] or [merkle.ErrPruned].
type CheckpointFunc func(number int64) (*entry.UnsignedCheckpoint, error)

// Apply applies a Raft command for attestation between regions. Commands are not proofs and are never rolled back, so
// they write to [module.Exec.ParentTx], the parent transaction. An invalid command is reported in the result's Refusal.
// After an error, the replica must stop.
func Apply(ex *module.Exec, own Own, cmd Command) (*Result, error) {
	res := &Result{Origin: own.Name}

	var err error
	res.Refusal, err = cmd.apply(ex, own, res)
	return res, err
}

// Result is the result of a [Command].
type Result struct {
	Kind     Kind
	Origin   string // the region that the command is about
	Size     int64  // entries voted for, or certified
	Number   int64  // of the certified checkpoint
	Refusal  Refusal
	Repeated bool // the command had been applied before, and changed nothing
}

// Accepted reports whether the command took effect, now or earlier.
func (a *Result) Accepted() bool { return a.Refusal == "" }

// Kind is the kind of a [Command].
type Kind string

// The kinds of commands.
const (
	KindVote        Kind = "vote"
	KindCertificate Kind = "certificate"
	KindEvidence    Kind = "evidence"
	KindLocks       Kind = "locks"
	KindAdvance     Kind = "advance"
)

// Refusal is the reason why a [Command] had no effect, or "".
type Refusal string

// The refusals.
const (
	RefusedNotBootstrapped Refusal = "no-ledger"   // the region has no ledger yet
	RefusedDocument        Refusal = "document"    // another version of the federation document is active
	RefusedOrigin          Refusal = "origin"      // the origin is this region, or is not in the document
	RefusedEvidence        Refusal = "evidence"    // the origin signed contradicting checkpoints
	RefusedNote            Refusal = "note"        // the note is not a checkpoint that the origin signed
	RefusedSmaller         Refusal = "smaller"     // the lock has more entries
	RefusedOther           Refusal = "other"       // the lock or the last vote differs at the same size
	RefusedConsistency     Refusal = "consistency" // the proof does not show that the checkpoint extends the lock
	RefusedTime            Refusal = "time"        // log time decreases
	RefusedCheckpoint      Refusal = "checkpoint"  // the region has no such checkpoint, or its body differs
	RefusedNoEvidence      Refusal = "no-evidence" // the evidence does not show contradicting checkpoints
	RefusedLocks           Refusal = "locks"       // the region has not taken over the locks on the origin
	RefusedKeys            Refusal = "keys"        // this region needs new keys, see [Own]
	RefusedFrozen          Refusal = "frozen"      // the region has prepared to readmit the origin
)

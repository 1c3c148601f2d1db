package api

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/client"
	"github.com/bizra/bizra/fsm/detached"
)

// Outcome is the result of one proof: a receipt, or an error that says why there is none.
type Outcome struct {
	Receipt *client.Receipt
	Err     error // nil if there is a receipt; see [Backend]
}

// Consistency says how current a read must be.
type Consistency string

// Levels of consistency.
const (
	Linearizable Consistency = "linearizable" // sees everything that was acknowledged before the read began
	Stale        Consistency = "stale"        // sees what this node has applied; works without a leader
)

// Backend is the node behind the HTTP API. Its methods are safe for concurrent use and must return soon after the
// context ends.
//
// Errors, wrapped or not, have these meanings:
//   - [*pci.Reject]: the proof was refused.
//   - [*Unavailable]: nothing was decided; the client may try again.
//   - [*Overloaded]: the same, because of too many requests.
//   - [ErrNotFound] and [ErrNotAttested]: the requested object does not exist yet.
//   - A context's error: the outcome is unknown.
//   - Any other error is a fault of the node. Its text is not sent to the client.
type Backend interface {
	// Submit submits envelopes unchanged, and returns an outcome for each in order. An error applies to all of them.
	Submit(ctx context.Context, raw [][]byte) ([]Outcome, error)
	// Adopt submits the envelope that adopts or approves a federation document, and the document. Both are canonical JSON.
	Adopt(ctx context.Context, envelope, document []byte) (*client.Receipt, error)
	// Judge predicts the outcome of a proof from this node's state. An error may be a *pci.Reject.
	Judge(ctx context.Context, q client.Question) (*client.Judgement, error)
	// View opens a consistent view of the state. The caller must close it.
	View(ctx context.Context, c Consistency) (View, error)
	// The following methods only use this node's own knowledge.
	Status(ctx context.Context) (*client.Status, error)
	FederationStatus(ctx context.Context) (*client.FederationStatus, error)
	Peers(ctx context.Context) (*client.Peers, error)
	// Reachability tests the connections between this node and the voters of its region, in both directions.
	Reachability(ctx context.Context) (*client.Reachability, error)
	// Outlook returns what event streams report besides receipts. It is called every second for each stream.
	Outlook(ctx context.Context) (*client.Outlook, error)
	// Patterns returns at most limit patterns that pass the filter, those with the greatest impact first. It skips the first from of them.
	Patterns(ctx context.Context, f client.PatternFilter, from, limit int) ([]client.Pattern, error)
	Pattern(ctx context.Context, digest [32]byte) (*client.PatternRecord, error)
	// Changed returns a channel that is closed when the ledger grows or more of it is certified.
	Changed() <-chan struct{}
	// Ready returns nil if the node can serve, or an error that says what is missing.
	Ready(ctx context.Context) error
}

// View reads the state at one moment. Lists are sorted by id, start after the given one, and have at most limit items.
type View interface {
	// Entries returns the number of entries in the ledger.
	Entries() int64
	// CertifiedSize returns the number of certified entries.
	CertifiedSize() (int64, error)
	// AttestedSize returns the number of entries that other regions have checked.
	AttestedSize() (int64, error)
	Receipt(p Proof) (*client.Receipt, error)
	// ReceiptAt returns the receipt of an entry, or nil if the entry has no proof.
	ReceiptAt(index int64) (*client.Receipt, error)
	Inclusion(p Proof) (*client.Inclusion, error)
	// Texts returns the texts that the region stores for a proof, without erased ones.
	Texts(p Proof) ([]detached.Text, error)
	// EntryTexts returns the texts that the region stores for entries from an index on.
	EntryTexts(from int64) (*client.EntryTexts, error)
	// Bundle returns the bundle of a proof's entry in JSON, or [ErrNotAttested].
	Bundle(p Proof) ([]byte, error)
	// SessionBundle returns a bundle with the newest certified state of a session, or [ErrNotAttested].
	SessionBundle(id string) ([]byte, error)
	// Certificates returns the certificates of more than after entries, sorted by size.
	Certificates(after int64, limit int) ([]client.Certificate, error)
	// DocumentText returns the canonical form of a federation document that is or was in force.
	DocumentText(digest [32]byte) ([]byte, error)
	Session(id string) (*client.Session, error)
	Sessions(after string, limit int) ([]client.Session, error)
	History(id string, from int64, limit int) ([]client.Node, error)
	Agent(id string) (*client.AgentRecord, error)
	Agents(after string, limit int) ([]client.Agent, error)
	// Approvals returns the approvals for an agent's calls, the oldest first.
	Approvals(agentID string) ([]client.Approval, error)
	Policy() (*client.Policy, error)
	// Market returns the region's market, or [ErrNotFound]. Without a market, the following lists are empty.
	Market() (*client.Market, error)
	Holder(owner string) (*client.Holder, error)
	Holders(after string, limit int) ([]client.Holder, error)
	Licence(number int64) (*client.Licence, error)
	// Licences returns the licences from a number on.
	Licences(from int64, limit int) ([]client.Licence, error)
	// Epochs returns the epochs before the given one, the newest first.
	Epochs(before int64, limit int) ([]client.Epoch, error)
	// Checkpoint returns the newest certificate of the region's ledger with the signatures of outside witnesses, and
	// the number of entries that it covers. Before the first certificate, it returns [ErrNotFound].
	Checkpoint() (note []byte, size int64, err error)
	// Tile returns a tile of the region's ledger (c2sp.org/tlog-tiles), or [ErrNotFound] if the ledger has too few entries.
	Tile(t tlog.Tile) ([]byte, error)
	Federation() (*client.Federation, error)
	Close() error
}

// Proof identifies a proof by its envelope's digest or envelope_id. If several entries have that id, the newest one counts.
type Proof struct {
	Digest     [32]byte
	EnvelopeID string // "" if the digest is set
}

// ErrNotAttested indicates that no certificate covers an entry yet.
var ErrNotAttested = errors.New("no certificate covers it yet")

// ErrNotFound indicates that the region does not have the requested object.
var ErrNotFound = errors.New("not found")

// Unavailable is returned by a backend that could not decide, for example without a leader. The request may be repeated.
type Unavailable struct {
	Reason     string        // what is missing; sent to the client
	RetryAfter time.Duration // 0: one second
	Err        error         // for the log
}

func (u *Unavailable) Error() string {
	if u.Err != nil {
		return fmt.Sprintf("unavailable: %s: %v", u.Reason, u.Err)
	}
	return "unavailable: " + u.Reason
}

func (u *Unavailable) Unwrap() error { return u.Err }

// Overloaded is returned by a backend with full queues.
type Overloaded struct {
	Reason     string
	RetryAfter time.Duration // 0: one second
}

func (o *Overloaded) Error() string { return "overloaded: " + o.Reason }

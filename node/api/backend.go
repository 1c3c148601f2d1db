package api

import (
	"context"
	"fmt"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// ProofResult is the result of one proof: a receipt, or an error that says why there is none.
type ProofResult struct {
	Receipt *outcome.Receipt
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
//   - [*pci.Reject]: the proof was rejected.
//   - [*UnavailableError]: nothing was decided; the client may try again.
//   - [*OverloadedError]: the same, because of too many requests.
//   - [fsm.ErrNotFound]: the requested object does not exist yet.
//   - [merkle.ErrPruned]: the node has deleted it.
//   - A context's error: the outcome is unknown.
//   - Any other error is a fault of the node. Its message is not sent to the client.
type Backend interface {
	auth.Directory
	// Submit submits envelopes unchanged, and returns a result for each, in order. An error applies to all of them.
	Submit(ctx context.Context, raw [][]byte) ([]ProofResult, error)
	// Adopt submits the envelope that adopts or approves a federation document, and the document. Both are canonical
	// JSON.
	Adopt(ctx context.Context, envelope, document []byte) (*outcome.Receipt, error)
	// View opens a consistent view of the state. The caller must close it.
	View(ctx context.Context, c Consistency) (*fsm.View, error)
	// Attachments returns the attachments of a range of entries, as [attachmentstore.Store.ReadRange] does. It reads
	// those of pruned entries from the archive.
	Attachments(first, last, bytesMax int64) (records []attachmentstore.Record, next int64, err error)
	// CountAttachments is [attachmentstore.Store.Count].
	CountAttachments(ctx context.Context, erasure entry.Erasure) (attachmentstore.Count, error)
	// Snapshots returns the directory with the snapshots of the region's own ledger.
	Snapshots() *snapshot.Dir
	// ProveSession proves the latest certified state of a session, as [fsm.Machine.ProveCertified] does.
	ProveSession(id string) (*entry.SessionProof, error)
	// Document returns a federation document that the ledger of any region names or that a recovered region requests,
	// or [fsm.ErrNotFound].
	Document(digest [32]byte) ([]byte, error)
	// Witnessed returns the signature lines of outside witnesses for the body of a checkpoint.
	Witnessed(body []byte) [][]byte
	// AnchorStatus returns how far the region's ledger is anchored.
	AnchorStatus(ctx context.Context) (*anchor.Status, error)
	// The following methods report this node's own view, so they have no consistency level.
	Status(ctx context.Context) (*wire.Status, error)
	FederationStatus(ctx context.Context) (*wire.FederationStatus, error)
	Peers(ctx context.Context) (*wire.Peers, error)
	Network(onlySamples bool) *wire.Network
	// Reachability tests the connections between this node and the voters of its region, in both directions.
	Reachability(ctx context.Context) (*wire.Reachability, error)
	// AccessRequests asks the voters for their pending requests, or for the one with a fingerprint if that is not "".
	AccessRequests(ctx context.Context, fingerprint string) (*wire.AccessRequests, error)
	// EventSnapshot returns what event streams report besides receipts. It is called every second for each stream.
	EventSnapshot(ctx context.Context) (*wire.EventSnapshot, error)
	// Patterns returns at most limit patterns that pass the filter, sorted by children and then by impact. It skips the
	// first from of them.
	Patterns(ctx context.Context, f wire.PatternFilter, from, limit int) ([]outcome.Pattern, error)
	PatternsForChildren() []outcome.ListedPattern
	Pattern(ctx context.Context, digest [32]byte) (*wire.PatternRecord, error)
	// Purge deletes the stores of a region that the node has set aside, and returns what it has deleted.
	Purge(ctx context.Context, region string) (wire.SetAside, error)
	// CheckDisk starts the check with an ID, unless that has begun or another one is running. It waits a few seconds
	// for the result.
	CheckDisk(ctx context.Context, id string) (wire.DiskCheck, error)
	// Changed returns a channel that is closed when the ledger grows or more of it is certified.
	Changed() <-chan struct{}
	// RequestCertificate asks the leader for a certificate that covers size entries, and does not block. It returns a
	// channel that is closed at the next certificate, or nil if the state has a sufficient one.
	RequestCertificate(size int64) (next <-chan struct{}, err error)
	// Ready returns nil if the node can serve, or an error that says what is missing.
	Ready(ctx context.Context) error
}

// UnavailableError is returned by a backend that could not decide, for example without a leader. The request may be
// repeated.
type UnavailableError struct {
	Reason     string        // what is missing; sent to the client
	RetryAfter time.Duration // 0: one second
	Err        error         // for the log

	// ReadAdvice says what to do if trying a read again will not help. It may be empty.
	ReadAdvice string

	// Type is the type URI of the problem document, such as [wire.TypeNoAttachments]. It may be empty.
	Type string
}

func (u *UnavailableError) Error() string {
	if u.Err != nil {
		return fmt.Sprintf("unavailable: %s: %v", u.Reason, u.Err)
	}
	return "unavailable: " + u.Reason
}

func (u *UnavailableError) Unwrap() error { return u.Err }

// OverloadedError is returned by a backend with full queues.
type OverloadedError struct {
	Reason     string
	RetryAfter time.Duration // 0: one second
}

func (o *OverloadedError) Error() string { return "overloaded: " + o.Reason }

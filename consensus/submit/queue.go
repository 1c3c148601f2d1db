package submit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/lru"
	"github.com/bizra/bizra/internal/trace"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// Limits of one submission.
const (
	ProofsMax = 512
	BytesMax  = 8 << 20 // of all its proofs, as received
)

// Result is the result of one proof: a receipt, or a rejection before it reached the state machine (SCHEMA, SIGNATURE).
// Such a rejection is not in the ledger.
type Result struct {
	Receipt fsm.Receipt // set if Reject is nil
	Reject  *pci.Reject
}

// Region is the part of [region.Region] that a [Queue] needs.
type Region interface {
	Stamp(ctx context.Context) (millis int64, err error)
	CheckDiskSpace() error
	Propose(
		command []byte, decoded []*pci.Envelope, attachments [][]attachment.Attachment, done func(*fsm.Result, error),
	)
	IsLeader() bool
	LeaderID() raft.ServerID
	Configuration() raft.Configuration
	// AppliedFrom returns when this node began to apply a command. It is valid until Propose's call of done returns.
	AppliedFrom(command []byte) time.Time
}

// Config configures a [Queue].
type Config struct {
	Host   host.Host
	Access *p2p.Access
	// Region returns this node's Raft, or nil on a node that does not run Raft, such as a read replica.
	Region func() Region
	// Voters returns the region's known voters. A node outside Raft's configuration asks them for the leader.
	Voters func() []peer.ID
	// Recorded returns the original receipt of a proof that is in the ledger, or an error if it is not.
	Recorded func(digest [32]byte) (fsm.Receipt, error)
	// Analyzer and Screen are required, so that no call passes unanalyzed. See the function [Screen].
	Analyzer Analyzer
	Screen   func(calls []*pci.Envelope) (Screening, error)
	// Permit rejects a proof that a read replica has forwarded if its sender lacks the required role. If it is nil, all
	// proofs are permitted.
	Permit func(ctx context.Context, from Sender, raw []byte) *pci.Reject

	// SealAfterProposal is called on the leader right after it has proposed a proof from [WithWaitingClient], if an
	// operator registered or invited its agent. It may be nil.
	SealAfterProposal func()

	// The next three are for metrics.
	Committed  func(proofs int, took time.Duration) // one Raft entry, from the proposal to its result
	Overloaded func(proofs int)                     // rejected because of overload
	// Appended is called on the leader with each proof that became a new ledger entry. It may be nil.
	Appended func(*pci.Envelope, *outcome.Analysis, *fsm.Receipt)

	// Traces records the spans of traced proofs. If it is nil, no proof is traced.
	Traces *trace.Recorder

	// Only tests change the fields below.
	retryTimeout   time.Duration // how long a submission is retried
	attemptTimeout time.Duration // for one attempt, local or forwarded
	retryBase      time.Duration // delay after the first attempt; doubled each time
	retryMax       time.Duration
	workers        int // maximum number of goroutines that verify proofs; half as many analyze them
	callsMax       int // concurrent forwarding calls to one node
}

func (c Config) withDefaults() Config {
	c.retryTimeout = cmp.Or(c.retryTimeout, 5*time.Second)
	c.attemptTimeout = cmp.Or(c.attemptTimeout, 10*time.Second)
	c.retryBase = cmp.Or(c.retryBase, 25*time.Millisecond)
	c.retryMax = cmp.Or(c.retryMax, 250*time.Millisecond)
	c.workers = cmp.Or(c.workers, runtime.GOMAXPROCS(0))
	c.callsMax = cmp.Or(c.callsMax, 8)
	return c
}

// Queue accepts proofs and commits them to the region's Raft log, directly or through the leader. It is safe for
// concurrent use.
type Queue struct {
	cfg         Config
	server      *p2p.Server
	ctx         context.Context // canceled by Close, which ends every submission
	cancel      context.CancelCauseFunc
	wg          sync.WaitGroup // goroutines and admitted submissions
	verifyBatch func([]*pci.Envelope) []error
	sendRequest sendFunc

	throttle     throttle
	scheduler    scheduler                        // of analyses
	tickets      sync.Map                         // *part by ticket
	cachedLeader atomic.Pointer[peer.ID]          // the last leader hint that worked; nil if unknown
	unresponsive atomic.Pointer[unresponsivePeer] // the last voter that did not respond in time
	voterCursor  atomic.Uint64                    // round-robin position among the voters

	mu     sync.Mutex // guards the fields below
	closed bool

	// Admitted submissions.
	admittedProofs int
	admittedBytes  int
	sources        map[sourceName]*source
	sourcesSweptAt time.Time

	// Proofs to be verified.
	activeSources    []*source // sources with unverified proofs
	unverifiedProofs int       // waiting for a worker
	busyWorkers      int       // workers, and callers that verify their own proofs
	// lastServedCost is source.servedCost of the source that was served last. A source that was idle starts there.
	lastServedCost float64

	backlog backlog

	// Submissions that wait for a Raft entry.
	readyToPropose  []*submission
	inFlightEntries int  // Raft entries that are being committed
	proposing       bool // proposeEntries is running

	reserveUses lru.Cache[[32]byte, int] // by a proof's digest; see mayUseReserve

	forwardQueues map[peer.ID]*forwardQueue // submissions to be forwarded, by target node
}

// New starts a Queue. It serves [p2p.ProtocolSubmit] until Close.
func New(cfg Config) (*Queue, error) {
	if cfg.Analyzer == nil || cfg.Screen == nil {
		return nil, errors.New("the proof queue cannot analyze tool calls: set Config.Analyzer and Config.Screen")
	}

	q := newQueue(cfg)
	q.startServer()
	return q, nil
}

// newQueue returns a Queue that does not serve other nodes yet.
func newQueue(cfg Config) *Queue {
	q := &Queue{
		cfg:           cfg.withDefaults(),
		verifyBatch:   pci.NewVerifier().VerifyBatch,
		sources:       make(map[sourceName]*source),
		forwardQueues: make(map[peer.ID]*forwardQueue),
		backlog:       newBacklog(),
		reserveUses:   lru.New[[32]byte, int](reserveProofsMax),
	}
	q.scheduler.freeCores = max(q.cfg.workers/2, 1) // the analysis of tool calls may use half of the cores
	q.sendRequest = q.callNode
	q.ctx, q.cancel = context.WithCancelCause(context.Background())
	return q
}

// Close rejects new submissions, cancels pending ones and waits for them.
func (q *Queue) Close() error {
	q.mu.Lock()
	q.closed = true
	q.startWorkers() // drain the unverified proofs, which no longer wait for a larger batch
	q.mu.Unlock()

	q.cancel(region.ErrClosed)
	err := q.server.Close()
	q.wg.Wait()
	return err
}

// Submit submits encoded proofs and returns their results in the same order. It finds the leader, and retries until
// every proof has a result, the context ends, or another attempt cannot succeed. An error applies to all proofs:
// [region.ErrUnknownOutcome], [region.ErrNotCommitted], which may be an [*region.OverloadedError], or [ErrTooLarge]. If
// the context has ended, the error also wraps its cause.
func (q *Queue) Submit(ctx context.Context, raw [][]byte) ([]Result, error) {
	return q.submit(ctx, sourceNameFrom(ctx), raw, nil)
}

// Adopt submits a proof with which an operator of the region adopts a new federation document, which lists the regions,
// their keys and their policy. document must be in canonical form. If the sender is not an operator, only the proof is
// committed, and the state machine denies it.
func (q *Queue) Adopt(ctx context.Context, raw, document []byte) (Result, error) {
	outcomes, err := q.submit(ctx, sourceNameFrom(ctx), [][]byte{raw}, document)
	if err != nil {
		return Result{}, err
	}
	return outcomes[0], nil
}

// submit implements [Queue.Submit] and [Queue.Adopt]: it reserves capacity for the proofs of the named source, the
// client that sent them, and retries them until they have results. document is the federation document for Adopt, and
// otherwise nil.
func (q *Queue) submit(ctx context.Context, name sourceName, raw [][]byte, document []byte) ([]Result, error) {
	if len(raw) == 0 {
		return nil, nil
	}

	s, err := q.admit(name, raw, document)
	if err != nil {
		return nil, err
	}
	defer q.release(s)

	// The caller passes its options in ctx; see [WithDecoded], [WithToken] and [WithWaitingClient].
	s.decodeCache = DecodedFrom(ctx)
	s.traces = q.tracesFromContext(ctx)
	s.token, _ = ctx.Value(tokenKey{}).(string)
	s.awaitsCertificate = ctx.Value(waitingClientKey{}) != nil
	return q.submitUntilDecided(ctx, s)
}

type waitingClientKey struct{}

// WithWaitingClient marks a submission whose sender will wait until other regions have certified it. If this node is
// the leader, it proposes a seal right after the proofs, which saves a Raft round trip. The sender must still request
// the certificate.
func WithWaitingClient(ctx context.Context) context.Context {
	return context.WithValue(ctx, waitingClientKey{}, true)
}

// submission is one attempt to commit the proofs of one call of Submit. The slices envelopes, attachments, tasks and
// outcomes are parallel to raw.
//
// Queue.mu guards the fields from envelopes on, until done is closed. The exceptions are the elements of those slices:
// the verifying workers write them without the lock, and afterward the analysis writes the tasks.
type submission struct {
	raw               [][]byte // the proofs as received
	document          []byte   // federation document that its only proof adopts
	source            *source
	bytes             int               // admitted bytes, until release
	token             string            // the sender's token, or ""
	awaitsCertificate bool              // see [WithWaitingClient]
	decodeCache       DecodedProofs     // proofs that the role check has already decoded
	forwardedPart     *part             // nil unless another node has forwarded it
	traces            *submissionTraces // nil unless it is traced

	envelopes         []*pci.Envelope           // only on the leader; nil for a proof that must not be proposed
	attachments       [][]attachment.Attachment // only on the leader
	tasks             []analysisTask            // only on the leader
	ticket            string                    // set while the result must be polled from another node
	totalPollDelay    time.Duration             // total delay between those polls
	outcomes          []Result
	verified          bool           // all proofs are verified
	remainingProofs   int            // proofs to be verified, then proofs without a result
	nextToPropose     int            // index of the first proof that is not in a Raft entry yet
	waitQueue         *[]*submission // the queue from which to remove it if it is abandoned
	mayBeCommitted    bool           // some proof was proposed or forwarded, so it may be committed
	abandoned         bool           // the caller no longer waits
	committed         int            // number of committed proofs
	notCommittedErr   error          // error of proofs that are certainly not in the log
	unknownOutcomeErr error          // error of proofs that may be in the log
	err               error          // result of the submission; valid when done is closed
	done              chan struct{}
}

// proofRef identifies one proof of a submission.
type proofRef struct {
	sub   *submission
	index int
}

// cloneForRetry returns a copy of the submission for another attempt, so that goroutines that still work on the
// previous attempt cannot affect the new one. If the proofs are already verified, the copy keeps those results.
func (s *submission) cloneForRetry() *submission {
	retry := &submission{
		raw:               s.raw,
		document:          s.document,
		source:            s.source,
		bytes:             s.bytes,
		token:             s.token,
		awaitsCertificate: s.awaitsCertificate,
		decodeCache:       s.decodeCache,
		forwardedPart:     s.forwardedPart,
		traces:            s.traces.cloneForRetry(),
		done:              make(chan struct{}),
	}

	if s.verified {
		retry.verified = true
		retry.envelopes = s.envelopes
		retry.attachments = s.attachments
		retry.outcomes = slices.Clone(s.outcomes)
	}
	return retry
}

// finishProofs records that a number of proofs were committed, or failed with err. After the last proof, it sets the
// submission's result and closes done: all proofs were committed, none was, or the outcome is unknown. The caller must
// hold Queue.mu.
func (s *submission) finishProofs(proofs int, err error) {
	s.remainingProofs -= proofs
	switch {
	case err == nil:
		s.committed += proofs
	case errors.Is(err, region.ErrNotCommitted):
		s.notCommittedErr = err
	default:
		s.unknownOutcomeErr = err
	}

	if s.remainingProofs > 0 {
		return
	}

	switch {
	case s.unknownOutcomeErr != nil:
		s.err = s.unknownOutcomeErr
	case s.notCommittedErr != nil && s.committed > 0:
		//nolint:errorlint // a partial commit must not match region.ErrNotCommitted
		s.err = fmt.Errorf("%w: only %d of %d proofs were committed: %v",
			region.ErrUnknownOutcome, s.committed, len(s.raw), s.notCommittedErr)
	default:
		s.err = s.notCommittedErr
	}
	close(s.done)
}

// awaitResult waits for a queued submission and returns its error. If ctx ends, the queue closes or the timeout passes
// first, it abandons the submission. The error is then [region.ErrUnknownOutcome] if a proof was already proposed or
// forwarded, and otherwise [region.ErrNotCommitted].
func (q *Queue) awaitResult(ctx context.Context, sub *submission, timeout time.Duration) error {
	// If another node forwarded this submission together with others, the next of them may start now.
	sub.forwardedPart.markQueued()

	timer := time.NewTimer(timeout)
	defer timer.Stop()

	var cause error
	select {
	case <-sub.done:
		return sub.err
	case <-ctx.Done():
		cause = context.Cause(ctx)
	case <-q.ctx.Done():
		cause = context.Cause(q.ctx)
	case <-timer.C:
		cause = errResponseTimeout
	}

	q.mu.Lock()
	defer q.mu.Unlock()

	// The submission may have finished before this goroutine got the lock.
	select {
	case <-sub.done:
		return sub.err
	default:
	}

	sub.abandoned = true
	if ctx.Err() != nil {
		// Count the wasted work against the client's rate limit. Otherwise, it could have proofs verified for free by
		// disconnecting early.
		q.chargeAbandoned(sub)
	}
	if sub.waitQueue != nil {
		*sub.waitQueue = slices.DeleteFunc(*sub.waitQueue, func(o *submission) bool { return o == sub })
	}
	if sub.mayBeCommitted {
		return region.UnknownOutcome(cause)
	}
	return region.NotCommitted(cause)
}

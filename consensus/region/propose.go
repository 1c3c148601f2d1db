package region

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// Stamp returns the leader's timestamp for the next command, in Unix milliseconds. It waits while a new leader catches
// up or compares its clock. The error matches ErrNotCommitted if this node may not propose any proof. After a success,
// the caller must ask [Region.CheckDiskSpace] whose proofs it may propose.
func (r *Region) Stamp(ctx context.Context) (millis int64, err error) {
	if err := r.proposalGate.wait(ctx); err != nil {
		return 0, NotCommitted(err)
	}

	// The ledger must not grow if, for example, the region is known to have lost entries.
	if err := r.cfg.MayExtend(ctx); err != nil {
		return 0, NotCommitted(err)
	}

	r.checkDiskOnDemand()
	if err := r.diskSpace.floorError(); err != nil {
		return 0, err
	}
	return r.stampMillis(), nil
}

// Propose appends a command with proofs to the Raft log, in the order of the calls. It calls done once: with the result
// after this node has applied the command, or with an error. After ErrNotCommitted, the command is certainly not in the
// log. After ErrUnknownOutcome, it may be.
//
// decoded may hold the command's decoded proofs, so that this node's state machine need not decode them again.
// attachments is nil, or holds the attachments of each proof. They commit in the same Raft entry.
func (r *Region) Propose(
	command []byte, decoded []*pci.Envelope, attachments [][]attachment.Attachment, done func(*fsm.Result, error),
) {
	extensions, err := r.encodeAttachments(decoded, attachments)
	if err != nil {
		done(nil, NotCommitted(err))
		return
	}

	// Raft hands the same slice to the state machine, so its address identifies the proposal there.
	r.replica.proposals.Store(&command[0], &proposal{decoded: decoded})
	wait := r.submitToRaft(raft.Log{Data: command, Extensions: extensions})
	go func() { // tracked by r.inFlight
		result, err := wait()
		done(result, err)
		r.replica.proposals.Delete(&command[0])
	}()
}

// submitToRaft hands a command to Raft without waiting for its commit. The caller must call wait exactly once. It
// returns the result, or one of the errors of [Region.Propose].
func (r *Region) submitToRaft(log raft.Log) (wait func() (*fsm.Result, error)) {
	if err := r.beginRequest(); err != nil {
		return func() (*fsm.Result, error) { return nil, NotCommitted(err) }
	}
	future := r.raft.Load().ApplyLog(log, r.cfg.RPCTimeout)
	return func() (*fsm.Result, error) {
		defer r.inFlight.Done()
		return r.awaitResult(future)
	}
}

// beginRequest registers a request to Raft in inFlight. It returns an error if Raft is not running or the region has
// stopped. Otherwise, the caller must call inFlight.Done after Raft's response. Raft never responds to requests that
// are pending when it shuts down, so the shutdown waits for them first.
func (r *Region) beginRequest() error {
	r.mu.Lock()
	defer r.mu.Unlock()

	switch {
	case r.failure != nil:
		return r.failure
	case r.closed:
		return ErrClosed
	case r.raft.Load() == nil:
		return ErrNotLeader
	}

	r.inFlight.Add(1)
	return nil
}

// Attest commits a command of attestation, by which regions cosign each other's ledgers (fsm.EncodeVote,
// fsm.EncodeCertify, fsm.EncodeEvidence), and returns its result. The errors are those of [Region.Propose]. If ctx
// ends, the outcome is unknown.
func (r *Region) Attest(ctx context.Context, command []byte) (*attestation.Result, error) {
	res, err := r.commitContext(ctx, raft.Log{Data: command})
	if err != nil {
		return nil, err
	}
	if res.Attested == nil {
		return nil, fmt.Errorf("attest: command of %d bytes is not an attestation command", len(command))
	}
	return res.Attested, nil
}

// commitContext commits a command and returns its result. If ctx ends first, it returns ErrUnknownOutcome, because the
// command may still be committed.
func (r *Region) commitContext(ctx context.Context, log raft.Log) (*fsm.Result, error) {
	wait := r.submitToRaft(log)
	var res *fsm.Result
	var err error
	ctxErr := callWithContext(ctx, func() error {
		res, err = wait() // tracked by r.inFlight
		return nil
	})
	if ctxErr != nil {
		return nil, UnknownOutcome(ctxErr)
	}
	return res, err
}

// commitCommand commits a command and returns its result, or one of the errors of [Region.Propose].
func (r *Region) commitCommand(data []byte) (*fsm.Result, error) {
	wait := r.submitToRaft(raft.Log{Data: data})
	return wait()
}

// awaitResult waits for a command's result. Only the errors that Raft returns before it appends the command become
// ErrNotCommitted. All others become ErrUnknownOutcome.
func (r *Region) awaitResult(future raft.ApplyFuture) (*fsm.Result, error) {
	switch err := future.Error(); {
	case err == nil:
		r.blockedWrites.Store(nil) // no leadership transfer is blocking writes
	case errors.Is(err, raft.ErrLeadershipTransferInProgress):
		r.onWriteBlocked()
		return nil, NotCommitted(fmt.Errorf("%w: it is transferring leadership", ErrNotLeader))
	case errors.Is(err, raft.ErrNotLeader):
		return nil, NotCommitted(ErrNotLeader)
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return nil, NotCommitted(&OverloadedError{RetryAfter: time.Second})
	default:
		return nil, UnknownOutcome(err)
	}

	// The command is committed, but the state machine may have produced no result for it.
	switch response := future.Response().(type) {
	case *fsm.Result:
		if response.Skipped {
			return nil, UnknownOutcome(errors.New("the index was already applied"))
		}
		return response, nil
	case error:
		return nil, UnknownOutcome(response)
	default:
		return nil, UnknownOutcome(fmt.Errorf("unexpected response %T", response))
	}
}

// blockedWrites records when Raft first rejected a write in a term because of a leadership transfer.
type blockedWrites struct {
	term  uint64
	since time.Time
}

// onWriteBlocked is called when Raft rejects a write because of a leadership transfer. It stops the replica if writes
// have been blocked for too long, because a stuck transfer would block them forever (hashicorp/raft#696).
func (r *Region) onWriteBlocked() {
	term := r.raft.Load().CurrentTerm()
	first := r.blockedWrites.Load()

	// A rejection in an earlier term belongs to another transfer, so start timing anew.
	if first == nil || first.term != term {
		r.blockedWrites.CompareAndSwap(first, &blockedWrites{term, time.Now()})
		return
	}
	if since := time.Since(first.since); since > transferStuckFactor*r.cfg.TransferTimeout {
		r.fail(fmt.Errorf("a leadership transfer has blocked all writes for %v: restart this node", since))
	}
}

const transferStuckFactor = 4 // TransferTimeouts during which a transfer may block writes

// AppliedFrom returns when this node began to apply a command that it proposed, or the zero time. It is for tracing.
// The time is available only until the done callback of [Region.Propose] returns.
func (r *Region) AppliedFrom(command []byte) time.Time {
	if p := r.replica.findProposal(command); p != nil && p.applyStart.Load() != 0 {
		return time.Unix(0, p.applyStart.Load())
	}
	return time.Time{}
}

// proposalGate decides whether this node may propose proofs. It is open, held (callers wait for a decision), or
// rejecting (callers get an error).
type proposalGate struct {
	// isClockSteady reports whether the wall clock has not jumped. If it has, the leader compares its clock again, and
	// then calls open or reject.
	isClockSteady func() bool

	mu   sync.Mutex    // guards the fields below
	err  error         // why the gate rejects; nil while it is open or held
	held chan struct{} // closed when the hold ends; nil unless the gate is held
}

// wait blocks while the gate is held, as it is while a new leader catches up. It then returns nil if the gate is open,
// and otherwise the reason for the rejection.
func (g *proposalGate) wait(ctx context.Context) error {
	for {
		g.mu.Lock()

		// After a jump of the wall clock, hold proposals until the leader has compared its clock again.
		if g.err == nil && g.held == nil && !g.isClockSteady() {
			g.held = make(chan struct{})
		}
		held := g.held
		err := g.err
		g.mu.Unlock()

		if held == nil {
			return err
		}

		select {
		case <-held:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (g *proposalGate) open() { g.set(nil, nil) }

// hold makes callers of wait block until open or reject is called.
func (g *proposalGate) hold() { g.set(nil, make(chan struct{})) }

// reject makes callers of wait fail with reason. ErrClosed and ErrFailed are final.
func (g *proposalGate) reject(reason error) { g.set(reason, nil) }

// set changes the gate's state, and wakes the callers that are waiting. With err, the gate rejects proposals. With
// held, it blocks them. With neither, it is open.
func (g *proposalGate) set(err error, held chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()

	// The leader loop may still be running during a shutdown, and must not reopen the gate.
	if errors.Is(g.err, ErrClosed) || errors.Is(g.err, ErrFailed) {
		return
	}
	if g.held != nil {
		close(g.held)
	}
	g.err = err
	g.held = held
}

// RaiseVersion commits the command that activates the next version of the state machine's behavior. A voter whose
// binary does not support that version then stops, so the caller must check all voters first. program is this node's
// release.
func (r *Region) RaiseVersion(version int64, program string) error {
	return r.commitStamped(func(stamp int64) []byte { return fsm.EncodeRaiseVersion(stamp, version, program) })
}

// StepDocument commits one step of this region in the agreement among regions on the next federation document, their
// shared configuration. See [fsm.EncodeDocumentStep].
func (r *Region) StepDocument(s *entry.DocumentStep, document []byte, proof ...merkle.Hash) error {
	return r.commitStamped(func(stamp int64) []byte { return fsm.EncodeDocumentStep(stamp, s, document, proof...) })
}

// commitStamped commits the command that encode builds for the leader's current timestamp. Unlike [Region.Stamp], it
// fails instead of waiting if the clock has not been compared with the other voters'.
func (r *Region) commitStamped(encode func(stampMillis int64) []byte) error {
	if !r.IsLeader() {
		return NotCommitted(ErrNotLeader)
	}

	// The ledger must not grow if, for example, the region is known to have lost entries.
	if err := r.cfg.MayExtend(r.ctx); err != nil {
		return NotCommitted(err)
	}
	if !r.isClockSteady() {
		return NotCommitted(errors.New("this leader's clock has not been checked against the other voters yet"))
	}
	_, err := r.commitCommand(encode(r.stampMillis()))
	return err
}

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

// Stamp returns the leader's time for the next command, in Unix milliseconds. It waits while this node becomes the
// leader or compares its clock. It returns ErrNotCommitted if this node may not propose proofs.
func (r *Region) Stamp(ctx context.Context) (millis int64, err error) {
	if err := r.gate.wait(ctx); err != nil {
		return 0, NotCommitted(err)
	}
	if err := r.cfg.MayExtend(ctx); err != nil {
		return 0, NotCommitted(err)
	}

	r.checkDiskOnDemand()
	if err := r.diskSpace.lowSpaceError(); err != nil {
		return 0, err
	}
	return r.stampMillis(), nil
}

// Propose appends a command with proofs to the log, in the order of the calls. It calls done once: with the result
// after the command is applied here, or with an error. After ErrNotCommitted, the command is certainly not in the
// log. After ErrUnknownOutcome, it may be.
//
// decoded may have the command's decoded proofs, so that this node's state machine does not decode them again.
// texts is nil, or has the attachments of each of them. They commit in the same Raft entry.
func (r *Region) Propose(
	command []byte, decoded []*pci.Envelope, attachments [][]attachment.Attachment, done func(*fsm.Result, error),
) {
	extensions, err := r.encodeAttachments(decoded, attachments)
	if err != nil {
		done(nil, NotCommitted(err))
		return
	}

	r.replica.proposals.Store(&command[0], &proposal{decoded: decoded})
	wait := r.submitToRaft(raft.Log{Data: command, Extensions: extensions})
	go func() { // counts as inFlight
		result, err := wait()
		done(result, err)
		r.replica.proposals.Delete(&command[0])
	}()
}

// submitToRaft gives a command to Raft. The returned function waits for the result, with the errors of Propose.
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

// beginRequest must be called before each request to Raft. Unless it fails, the caller must call inFlight.Done after
// the response. Raft never answers requests that are pending when it shuts down, so the shutdown waits for them.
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

// Attest commits a command of attestation (fsm.EncodeVote, fsm.EncodeCertify, fsm.EncodeEvidence) and returns its
// result. Errors are those of Propose. If ctx ends, the outcome is unknown.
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

// commitContext is commit, but it returns early if ctx ends. The outcome is then unknown.
func (r *Region) commitContext(ctx context.Context, log raft.Log) (*fsm.Result, error) {
	wait := r.submitToRaft(log)
	var res *fsm.Result
	var err error
	ctxErr := callWithContext(ctx, func() error {
		res, err = wait() // counts as inFlight
		return nil
	})
	if ctxErr != nil {
		return nil, UnknownOutcome(ctxErr)
	}
	return res, err
}

func (r *Region) commitCommand(data []byte) (*fsm.Result, error) {
	wait := r.submitToRaft(raft.Log{Data: data})
	return wait()
}

// awaitResult waits for a command's result. Only errors that Raft returns before it appends become ErrNotCommitted.
func (r *Region) awaitResult(future raft.ApplyFuture) (*fsm.Result, error) {
	switch err := future.Error(); {
	case err == nil:
		r.blockedWrites.Store(nil)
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

// blockedWrites is when Raft first refused a write because of a leadership transfer.
type blockedWrites struct {
	term  uint64
	since time.Time
}

// onWriteBlocked stops the replica if a leadership transfer does not end, because Raft would refuse writes forever
// (hashicorp/raft #696).
func (r *Region) onWriteBlocked() {
	term := r.raft.Load().CurrentTerm()
	first := r.blockedWrites.Load()
	if first == nil || first.term != term {
		r.blockedWrites.CompareAndSwap(first, &blockedWrites{term, time.Now()})
		return
	}
	if since := time.Since(first.since); since > transferStuckFactor*r.cfg.TransferTimeout {
		r.fail(fmt.Errorf("a leadership transfer has blocked all writes for %v: restart this node", since))
	}
}

const transferStuckFactor = 4 // TransferTimeouts during which a transfer may block writes

// AppliedFrom returns when this node began to apply a command that it proposed, or the zero time. It forgets that after
// the call of done.
func (r *Region) AppliedFrom(command []byte) time.Time {
	if p := r.replica.findProposal(command); p != nil && p.applyStart.Load() != 0 {
		return time.Unix(0, p.applyStart.Load())
	}
	return time.Time{}
}

// proposalGate decides whether this node may propose proofs.
type proposalGate struct {
	// reports whether the clock is good; if not, it is compared, and then open or reject is called
	isClockSteady func() bool

	mu   sync.Mutex    // guards what follows
	err  error         // why the gate is closed; nil while it is open or held
	held chan struct{} // closed when the gate is decided; nil unless it is held
}

// wait blocks while the gate is held, and returns nil if it is then open. If the clock was changed, wait itself holds
// an open gate until the leader has compared the clock again.
func (g *proposalGate) wait(ctx context.Context) error {
	for {
		g.mu.Lock()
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

// hold makes callers wait until the gate is opened or refuses.
func (g *proposalGate) hold() { g.set(nil, make(chan struct{})) }

// reject makes callers fail. ErrClosed and ErrFailed are final.
func (g *proposalGate) reject(reason error) { g.set(reason, nil) }

func (g *proposalGate) set(err error, held chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if errors.Is(g.err, ErrClosed) || errors.Is(g.err, ErrFailed) {
		return
	}
	if g.held != nil {
		close(g.held)
	}
	g.err = err
	g.held = held
}

// RaiseVersion commits the command that activates the next state version. Voters whose program does not know it then
// stop, so the caller must ask them first. program is this node's release.
func (r *Region) RaiseVersion(version int64, program string) error {
	return r.commitStamped(func(stamp int64) []byte { return fsm.EncodeRaise(stamp, version, program) })
}

// StepDocument commits the region's next step toward the next federation document; see [fsm.EncodeDocumentStep].
func (r *Region) StepDocument(s *entry.DocumentStep, document []byte, proof ...merkle.Hash) error {
	return r.commitStamped(func(stamp int64) []byte { return fsm.EncodeDocumentStep(stamp, s, document, proof...) })
}

func (r *Region) commitStamped(encode func(stampMillis int64) []byte) error {
	if !r.IsLeader() {
		return NotCommitted(ErrNotLeader)
	}
	if err := r.cfg.MayExtend(r.ctx); err != nil {
		return NotCommitted(err)
	}
	if !r.isClockSteady() {
		return NotCommitted(errors.New("this leader's clock has not been checked against the other voters yet"))
	}
	_, err := r.commitCommand(encode(r.stampMillis()))
	return err
}

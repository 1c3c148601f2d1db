package node

import (
	"context"
	"errors"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
)

type backend struct{ n *Node }

var _ api.Backend = backend{}

// noAttachments returns the response of a read replica to a request for attachments.
func noAttachments() error {
	return &api.UnavailableError{
		Reason:     "only voters store attachments, and this node is not a voter",
		ReadAdvice: "Query a voter instead; `bizra status` lists them.",
		Type:       wire.TypeNoAttachments,
	}
}

func (b backend) Login(key [32]byte) (auth.Identity, error) {
	id, err := auth.Grants{State: b.n.state}.Login(key)
	return id, apiError(err)
}

func (b backend) Token(secret string) (auth.Identity, error) {
	id, err := auth.Grants{State: b.n.state}.Token(secret)
	return id, apiError(err)
}

func (b backend) OpenRegistration() bool { return b.n.Document().Constitution.Limits.OpenRegistration }

func (b backend) Submit(ctx context.Context, raw [][]byte) ([]api.ProofResult, error) {
	outcomes, err := b.n.Submit(withSource(ctx), raw)
	if err != nil {
		return nil, apiError(err)
	}
	b.n.http.trackTrace(ctx, outcomes)
	shown := make([]api.ProofResult, len(outcomes))
	for i := range outcomes {
		shown[i] = b.outcome(&outcomes[i])
	}
	return shown, nil
}

// outcome converts an outcome. A repeated receipt may be attested by now.
func (b backend) outcome(o *submit.Result) api.ProofResult {
	if o.Reject != nil {
		return api.ProofResult{Err: o.Reject}
	}
	attested := int64(0)
	if o.Receipt.Repeated {
		attested, _ = fsm.Query(b.n.state, (*fsm.View).AttestedSize) // if it cannot be read, "committed" is true too
	}
	return api.ProofResult{Receipt: o.Receipt.Public(attested)}
}

func (b backend) Adopt(ctx context.Context, envelope, document []byte) (*outcome.Receipt, error) {
	o, err := b.n.Adopt(withSource(ctx), envelope, document)
	if err != nil {
		return nil, apiError(err)
	}
	shown := b.outcome(&o)
	return shown.Receipt, shown.Err
}

// withSource identifies a client by its address, so that only a client that sends bad signatures is rejected. Local
// agents share an address and are not identified. It also passes on the client's token.
func withSource(ctx context.Context) context.Context {
	sender := auth.FromContext(ctx)
	if sender == nil {
		return ctx
	}

	ctx = submit.WithToken(ctx, sender.ForwardedToken())
	if sender.Address() == "" {
		return ctx
	}
	return submit.WithSource(ctx, sender.Address())
}

func apiError(err error) error {
	var over *region.OverloadedError
	switch {
	case errors.As(err, &over) && errors.Is(err, region.ErrDiskLow):
		return &api.UnavailableError{Reason: over.Reason(), RetryAfter: over.RetryAfter, Err: err}
	case errors.As(err, &over):
		return &api.OverloadedError{Reason: over.Reason(), RetryAfter: over.RetryAfter}
	case errors.Is(err, p2p.ErrBusy) && errors.Is(err, region.ErrNotCommitted):
		return &api.OverloadedError{Reason: "the voters are receiving too many proofs from other nodes"}
	case errors.Is(err, region.ErrUnknownOutcome):
		return &api.UnavailableError{
			Reason: "the proof may have been committed; you can safely resend the same envelope to find out",
			Err:    err,
		}
	case errors.Is(err, region.ErrNotCommitted), errors.Is(err, region.ErrNotLeader),
		errors.Is(err, region.ErrNotBootstrapped), errors.Is(err, region.ErrClockOff),
		errors.Is(err, region.ErrClosed), errors.Is(err, region.ErrFailed),
		errors.Is(err, fsm.ErrNoState), errors.Is(err, readindex.ErrNoLeader), errors.Is(err, voters.ErrRemoved),
		errors.Is(err, readindex.ErrLedgerDiffers):
		return &api.UnavailableError{Reason: err.Error(), Err: err}
	case errors.Is(err, submit.ErrTooLarge):
		return &pci.Reject{Code: pci.RejectSchema, Detail: err.Error()}
	default:
		return err
	}
}

// noLeader explains a read that no leader has confirmed. The error of the last peer that was tried is only for the log.
func (b backend) noLeader(err error) error {
	refusal := b.n.peers.manager.Refusal()
	if refusal == nil || b.n.voter.runsRaft() {
		return &api.UnavailableError{Reason: readindex.ErrNoLeader.Error(), Err: err}
	}
	return &api.UnavailableError{
		Reason:     "the region rejected this read replica: " + refusal.Error(),
		ReadAdvice: "Try another node.",
		Err:        err,
	}
}

func (b backend) View(ctx context.Context, c api.Consistency) (v *fsm.View, err error) {
	if c == api.Linearizable {
		v, err = b.n.reads.View(ctx)
	} else {
		v, err = b.n.state.View()
	}

	if errors.Is(err, readindex.ErrNoLeader) {
		return nil, b.noLeader(err)
	}
	if err != nil {
		return nil, apiError(err)
	}

	// An empty ledger would answer every read with "not found", which clients take as final.
	size, err := v.Ledger().Size()
	if err == nil && size == 0 {
		err = &api.UnavailableError{
			Reason: "this node's ledger has no entries yet because the node or its region is still starting",
		}
	}

	if err != nil {
		return nil, errors.Join(err, v.Close())
	}
	return v, nil
}

// entryAttachments is the source of the call index's texts.
func (b backend) entryAttachments(index int64) ([]attachment.Attachment, error) {
	records, _, err := b.Attachments(index, index, attachment.SubmissionBytesMax)

	texts := make([]attachment.Attachment, len(records))
	for i := range records {
		texts[i] = records[i].Text
	}
	return texts, err
}

func (b backend) Attachments(first, last, bytesMax int64) ([]attachmentstore.Record, int64, error) {
	voter := b.n.voter.raft.Load()
	if voter == nil {
		return nil, 0, noAttachments()
	}
	records, next, err := voter.AttachmentsFrom(first, last, bytesMax)
	if err != nil {
		return nil, 0, apiError(err)
	}

	// Texts are pruned after their entries. So the records are complete if the entries are still there now.
	records, err = fsm.Query(b.n.state, func(v *fsm.View) ([]attachmentstore.Record, error) {
		begins, err := v.Ledger().First()
		if err != nil || first >= begins {
			return records, err
		}

		erasures, err := b.n.state.Erasures(0)
		if err != nil {
			return nil, err
		}

		archive := backup.Dir(b.n.cfg.archiveFolder())
		archived, end, err := archive.PrunedAttachments(v.Ledger(), erasures, first, last, bytesMax)
		outlivesEntry := first == last && len(records) > 0 // as the text of a memory does
		if errors.Is(err, merkle.ErrPruned) && outlivesEntry {
			return records, nil
		}

		next = end
		return archived, err
	})
	return records, next, apiError(err)
}

func (b backend) CountAttachments(ctx context.Context, erasure entry.Erasure) (attachmentstore.Count, error) {
	voter := b.n.voter.raft.Load()
	if voter == nil {
		return attachmentstore.Count{}, noAttachments()
	}

	count, err := voter.CountAttachments(ctx, erasure)
	return count, apiError(err)
}

func (b backend) Snapshots() *snapshot.Dir { return b.n.stores.snapshots() }

func (b backend) ProveSession(id string) (*entry.SessionProof, error) {
	m, release, err := b.n.state.Acquire()
	if err != nil {
		return nil, apiError(err)
	}
	defer release()
	return m.ProveCertified(id)
}

func (b backend) Document(digest [32]byte) ([]byte, error) {
	if text := b.n.amendments.requests.Text(digest); text != nil {
		return text, nil
	}

	text, err := b.n.amendments.chooser.Ledgers.DocumentText(digest)
	return text, apiError(err)
}

func (b backend) Witnessed(body []byte) [][]byte { return b.n.http.witnesses.Lines(body) }

func (b backend) AnchorStatus(ctx context.Context) (*anchor.Status, error) {
	s, err := b.n.relay.Status(ctx)
	if err != nil {
		return nil, &api.UnavailableError{
			Reason: "this node cannot tell yet whether its region has a parent because no voter has responded",
			Err:    err,
		}
	}
	return s, nil
}

func (b backend) Ready(context.Context) error {
	if reason := b.n.NotReady(); reason != "" {
		return &api.UnavailableError{Reason: reason, RetryAfter: time.Second}
	}
	return nil
}

func (b backend) Status(ctx context.Context) (*wire.Status, error) {
	unconfirmed := b.confirm(ctx)
	s, err := b.n.Status()
	if err != nil {
		return s, err
	}

	s.Unconfirmed = unconfirmed
	if err := b.n.status.AddNodes(ctx, s); err != nil {
		return s, err
	}
	if b.n.voter.raft.Load() == nil { // a member learns of the parent from a voter
		if standing, err := b.n.relay.Status(ctx); err == nil {
			s.Parent = standing.Parent
		}
	}

	s.Findings = status.Diagnose(s, time.Now())
	return s, nil
}

// confirmTimeout is short enough for a page that waits for the status.
const confirmTimeout = 2 * time.Second

// confirm returns why a ready node cannot do a linearizable read, or "". A node that is cut off or far behind can stay
// ready for a while, and its status alone would show nothing wrong.
func (b backend) confirm(ctx context.Context) (problem string) {
	if b.n.NotReady() != "" {
		return ""
	}

	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()

	v, err := b.n.reads.View(ctx)
	if err == nil {
		err = v.Close()
	}

	switch {
	case err == nil:
		return ""
	case ctx.Err() != nil:
		return "a linearizable read took longer than " + confirmTimeout.String()
	default:
		return "a linearizable read failed: " + err.Error()
	}
}

func (b backend) Patterns(_ context.Context, f wire.PatternFilter, from, limit int) ([]outcome.Pattern, error) {
	return b.n.Patterns(patterns.Filter(f), from, limit), nil
}

func (b backend) PatternsForChildren() []outcome.ListedPattern { return b.n.patterns.ForChildren() }

func (b backend) Pattern(_ context.Context, digest [32]byte) (*wire.PatternRecord, error) {
	item, env, ok := b.n.patterns.Get(digest)
	if !ok {
		return nil, fsm.ErrNotFound
	}
	return &wire.PatternRecord{Pattern: item, Proof: env.Canonical()}, nil
}

func (b backend) Changed() <-chan struct{} { return b.n.feed.Changed() }

func (b backend) RequestCertificate(size int64) (<-chan struct{}, error) {
	return b.n.RequestCertificate(size)
}

func (b backend) EventSnapshot(context.Context) (*wire.EventSnapshot, error) {
	o, err := b.n.status.EventSnapshot()
	return o, apiError(err)
}

func (b backend) FederationStatus(context.Context) (*wire.FederationStatus, error) {
	s, err := b.n.status.Federation()
	return s, apiError(err)
}

func (b backend) Peers(context.Context) (*wire.Peers, error) { return b.n.status.Peers(), nil }

func (b backend) Network(onlySamples bool) *wire.Network { return b.n.status.Network(onlySamples) }

func (b backend) Reachability(ctx context.Context) (*wire.Reachability, error) {
	return b.n.status.Reachability(ctx), ctx.Err()
}

func (b backend) AccessRequests(ctx context.Context, fingerprint string) (*wire.AccessRequests, error) {
	return b.n.AccessRequests(ctx, fingerprint), ctx.Err()
}

func (b backend) Purge(ctx context.Context, region string) (wire.SetAside, error) {
	return b.n.Purge(ctx, region)
}

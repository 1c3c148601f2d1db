package node

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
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
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/callindex"
)

// backend adapts a [Node] to [api.Backend]. It translates the errors of the node's parts with [toAPIError].
type backend struct{ n *Node }

var _ api.Backend = backend{}

// noAttachmentsError returns the error with which a read replica responds to a request for attachments.
func noAttachmentsError() error {
	return &api.UnavailableError{
		Reason:     "only voters store attachments, and this node is not a voter",
		ReadAdvice: "Query a voter instead; `bizra status` lists them.",
		Type:       wire.TypeNoAttachments,
	}
}

func (b backend) Login(key [32]byte) (auth.Identity, error) {
	id, err := auth.Grants{State: b.n.state}.Login(key)
	return id, toAPIError(err)
}

func (b backend) Token(secret string) (auth.Identity, error) {
	id, err := auth.Grants{State: b.n.state}.Token(secret)
	return id, toAPIError(err)
}

func (b backend) OpenRegistration() bool { return b.n.Document().Constitution.Limits.OpenRegistration }

// Submit submits proofs on behalf of the request's sender, and returns one result for each.
func (b backend) Submit(ctx context.Context, raw [][]byte) ([]api.ProofResult, error) {
	results, err := b.n.Submit(withSender(ctx), raw)
	if err != nil {
		return nil, toAPIError(err)
	}
	b.n.http.trackTrace(ctx, results)
	converted := make([]api.ProofResult, len(results))
	for i := range results {
		converted[i] = toProofResult(&results[i])
	}
	return converted, nil
}

// toProofResult converts the queue's result into the API's. The receipt comes from the leader, so it is at most
// committed: only a view that contains the proof can tell whether it is attested.
func toProofResult(result *submit.Result) api.ProofResult {
	if result.Reject != nil {
		return api.ProofResult{Err: result.Reject}
	}
	return api.ProofResult{Receipt: result.Receipt.Public(0)}
}

func (b backend) Adopt(ctx context.Context, envelope, document []byte) (*outcome.Receipt, error) {
	result, err := b.n.Adopt(withSender(ctx), envelope, document)
	if err != nil {
		return nil, toAPIError(err)
	}
	converted := toProofResult(&result)
	return converted.Receipt, converted.Err
}

// withSender adds the client's forwarded token and its address to ctx. The queue uses the address to reject only the
// client that sends bad signatures.
func withSender(ctx context.Context) context.Context {
	sender := auth.FromContext(ctx)
	if sender == nil {
		return ctx
	}

	ctx = submit.WithToken(ctx, sender.ForwardedToken())

	// Local agents share an address, so it would not identify one of them.
	if sender.Address() == "" {
		return ctx
	}
	return submit.WithSource(ctx, sender.Address())
}

// toAPIError translates an error of the node's parts into one that [api.Backend] documents. It returns nil and other
// errors unchanged. The API reports an unknown error as a fault of the node, so every error that a client can retry
// must be listed here.
func toAPIError(err error) error {
	var overloaded *region.OverloadedError
	switch {
	case errors.As(err, &overloaded) && errors.Is(err, region.ErrDiskLow):
		return &api.UnavailableError{Reason: overloaded.Reason(), RetryAfter: overloaded.RetryAfter, Err: err}
	case errors.As(err, &overloaded):
		return &api.OverloadedError{Reason: overloaded.Reason(), RetryAfter: overloaded.RetryAfter}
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
	case errors.Is(err, backup.ErrArchiveDamaged):
		return &api.UnavailableError{
			Reason:     "this voter cannot read the attachments, because a file in its archive is damaged",
			ReadAdvice: "Run `bizra status` on this voter to see which file it is, and how to repair it.",
			Type:       wire.TypeAttachmentsDamaged,
			Err:        err,
		}
	case errors.Is(err, attachmentstore.ErrDamaged):
		return &api.UnavailableError{
			Reason:     "this voter cannot read the attachments, because a file on its disk is damaged",
			ReadAdvice: "Query another voter, and run `bizra status` to see how to repair this one.",
			Type:       wire.TypeAttachmentsDamaged,
			Err:        err,
		}
	case errors.Is(err, submit.ErrTooLarge):
		return &pci.Reject{Code: pci.RejectSchema, Detail: err.Error()}
	default:
		return err
	}
}

// noLeaderError returns the error for a linearizable read that no leader has confirmed. If the region has rejected this
// read replica, it says that instead. err, which comes from the last peer that was tried, is only logged.
func (b backend) noLeaderError(err error) error {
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

// View opens a view of the state with the given consistency. It fails while the ledger is empty.
func (b backend) View(ctx context.Context, c api.Consistency) (v *fsm.View, err error) {
	if c == api.Linearizable {
		v, err = b.n.reads.View(ctx)
	} else {
		v, err = b.n.state.View()
	}

	if errors.Is(err, readindex.ErrNoLeader) {
		return nil, b.noLeaderError(err)
	}
	if err != nil {
		return nil, toAPIError(err)
	}

	// An empty ledger would respond to every read with "not found", which clients treat as final.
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

// entryAttachments returns the attachments of one entry, for the call index.
func (b backend) entryAttachments(index int64) ([]attachment.Attachment, error) {
	records, _, err := b.Attachments(index, index, attachment.SubmissionBytesMax)

	attachments := make([]attachment.Attachment, len(records))
	for i := range records {
		attachments[i] = records[i].Attachment
		if records[i].IsExpiryMarker() {
			err = callindex.ErrExpired
		}
	}
	return attachments, err
}

// scanAttachments reads attachments in bulk, for the call index.
func (b backend) scanAttachments(keys []attachmentstore.Key, visit attachmentstore.ScanFunc) error {
	voter := b.n.voter.raft.Load()
	if voter == nil {
		return noAttachmentsError()
	}

	isVisited := make([]bool, len(keys))
	err := voter.ScanAttachments(keys, func(key int, sum [sha256.Size]byte, text []byte) {
		isVisited[key] = true
		visit(key, sum, text)
	})
	if err != nil || b.n.cfg.archiveDir() == "" {
		return err
	}

	others := map[attachmentstore.Key]int{}
	for i, key := range keys {
		if !isVisited[i] {
			others[key] = i
		}
	}
	return b.scanArchived(others, visit)
}

func (b backend) findAttachments(ctx context.Context, matches func(text []byte) bool) ([]int64, error) {
	voter := b.n.voter.raft.Load()
	if voter == nil {
		return nil, noAttachmentsError()
	}

	entries, err := voter.FindAttachments(ctx, matches)
	return entries, toAPIError(err)
}

// Attachments returns the attachments of the entries from first to last, up to bytesMax, and the index at which to
// continue. If they are pruned or have expired, they come from the archive. It fails on a read replica.
func (b backend) Attachments(first, last, bytesMax int64) ([]attachmentstore.Record, int64, error) {
	voter := b.n.voter.raft.Load()
	if voter == nil {
		return nil, 0, noAttachmentsError()
	}
	records, next, err := voter.AttachmentsFrom(first, last, bytesMax)
	if err != nil {
		return nil, 0, toAPIError(err)
	}

	// Attachments are pruned after their entries. The records are therefore complete if the entries still exist now.
	records, err = fsm.Query(b.n.state, func(v *fsm.View) ([]attachmentstore.Record, error) {
		firstRetained, err := v.Ledger().First()
		if err != nil {
			return nil, err
		}
		if first >= firstRetained {
			records, next, err = b.withArchived(v, records, next, bytesMax)
			return records, err
		}

		erasures, err := b.n.state.Erasures(0)
		if err != nil {
			return nil, err
		}

		archived, end, err := b.n.state.archive.PrunedAttachments(v.Ledger(), erasures, first, last, bytesMax)

		// The attachment of a memory stays in the store after its entry is pruned. The archive may have lost it.
		outlivesEntry := first == last && len(records) > 0
		if outlivesEntry && len(archived) == 0 {
			return records, nil
		}

		next = end
		return archived, err
	})
	return records, next, toAPIError(err)
}

func (b backend) CountAttachments(ctx context.Context, erasure entry.Erasure) (attachmentstore.Count, error) {
	voter := b.n.voter.raft.Load()
	if voter == nil {
		return attachmentstore.Count{}, noAttachmentsError()
	}

	count, err := voter.CountAttachments(ctx, erasure)
	return count, toAPIError(err)
}

func (b backend) Snapshots() *snapshot.Dir { return b.n.stores.ownSnapshots() }

func (b backend) ProveSession(id string) (*entry.SessionProof, error) {
	m, release, err := b.n.state.Acquire()
	if err != nil {
		return nil, toAPIError(err)
	}
	defer release()
	return m.ProveCertified(id)
}

// Document returns the canonical federation document with a digest, from a pending readmission request or from the
// ledger of any region.
func (b backend) Document(digest [32]byte) ([]byte, error) {
	if canonical := b.n.amendments.requests.Text(digest); canonical != nil {
		return canonical, nil
	}

	canonical, err := b.n.amendments.chooser.Ledgers.DocumentText(digest)
	return canonical, toAPIError(err)
}

func (b backend) Witnessed(body []byte) [][]byte { return b.n.http.witnesses.Lines(body) }

func (b backend) AnchorStatus(ctx context.Context) (*anchor.Status, error) {
	s, err := b.n.anchorRelay.Status(ctx)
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

// Status returns [Node.Status], completed with what other nodes report and with the findings.
func (b backend) Status(ctx context.Context) (*wire.Status, error) {
	unconfirmed := b.probeLinearizableRead(ctx)
	s, err := b.n.Status()
	if err != nil {
		return s, err
	}

	s.Unconfirmed = unconfirmed
	if err := b.n.status.AddNodes(ctx, s); err != nil {
		return s, err
	}
	if b.n.voter.raft.Load() == nil { // a read replica learns about the parent from a voter
		if anchorStatus, err := b.n.anchorRelay.Status(ctx); err == nil {
			s.Parent = anchorStatus.Parent
		}
	}

	s.Findings = status.Diagnose(s, time.Now())

	// In a trial, read replicas join without an operator, and are stopped just as casually.
	if b.n.status.OpenAdmission {
		s.Findings = slices.DeleteFunc(s.Findings, func(f wire.Finding) bool { return f.Code == "read-replica-silent" })
	}
	return s, nil
}

// readProbeTimeout is short enough for a page that waits for the status.
const readProbeTimeout = 2 * time.Second

// probeLinearizableRead tries a linearizable read on a ready node, and returns why it failed, or "". A node that is
// partitioned or far behind can stay ready for a while, so its status alone would show nothing wrong.
func (b backend) probeLinearizableRead(ctx context.Context) (problem string) {
	if b.n.NotReady() != "" {
		return ""
	}

	ctx, cancel := context.WithTimeout(ctx, readProbeTimeout)
	defer cancel()

	v, err := b.n.reads.View(ctx)
	if err == nil {
		err = v.Close()
	}

	switch {
	case err == nil:
		return ""
	case ctx.Err() != nil:
		return "a linearizable read took longer than " + readProbeTimeout.String()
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
	events, err := b.n.status.EventSnapshot()
	return events, toAPIError(err)
}

func (b backend) FederationStatus(context.Context) (*wire.FederationStatus, error) {
	s, err := b.n.status.Federation()
	return s, toAPIError(err)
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

func (b backend) CheckDisk(ctx context.Context, id string) (wire.DiskCheck, error) {
	return b.n.CheckDisk(ctx, id)
}

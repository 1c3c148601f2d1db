package twins

import (
	"slices"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/harness"
	"github.com/bizra/bizra/sim/internal/world"
)

// lossMargin is how many further entries operators give up in advance, if an origin keeps adding some.
const lossMargin = 1000

// readmit lets the first liar claim that it has lost its disks. It asks to return with its latest backup.
func (r *runner) readmit(scheduleStep) error {
	liar := r.setup.liars[0]
	active := r.world.Fed.Document
	listed, _ := active.Region(liar)
	sender := r.world.Voters(liar)[0]

	rekeyed := active.Next()
	if err := r.world.RenewKeys(rekeyed, liar, r.votersOf(liar)); err != nil {
		return err
	}

	renewed, _ := rekeyed.Region(liar)
	request := &federation.Readmission{
		Region:    liar,
		Keeps:     r.kept,
		LogKey:    renewed.LogKey,
		CosignKey: renewed.CosignKey,
		Voter:     listed.Voters[0],
	}
	if err := active.SignReadmission(request, r.world.WallMillis(), r.world.Fed.Operators[liar]); err != nil {
		return err
	}

	r.sendRequest(sender, request)
	if err := r.forgeRequests(sender, *request); err != nil {
		return err
	}

	// The honest operators approve only what their own nodes show them.
	for _, next := range r.requestedDocuments() {
		if next.Previous == active.Digest() && next.Readmitted().LogKey == request.LogKey {
			return r.readmitWhileWriting(next)
		}
	}
	return nil
}

// readmitWhileWriting proposes a liar's readmission, while its original voters add entries that no approver has seen.
func (r *runner) readmitWhileWriting(next *federation.Document) error {
	const success = "a Byzantine region was readmitted"

	r.keepsWriting = true
	defer func() { r.keepsWriting = false }()

	adopted, err := r.propose(next, decisionTime)
	if err != nil {
		return err
	}
	if adopted {
		r.markReached(success)
		return nil
	}

	// This is what the guide tells operators to do against someone with the old keys.
	r.markReached("operators accepted a larger loss")
	r.lossMargin = lossMargin
	defer func() { r.lossMargin = 0 }()
	return r.proposeForLiar(next, success)
}

// lossToAccept returns the drops_up_to that an operator chooses after looking at a voter's lock.
func (r *runner) lossToAccept(voter *world.Node, next *federation.Document) int64 {
	if next.Readmitted() == nil {
		return 0
	}
	return harness.ShownLoss(voter, next) + r.lossMargin
}

// forgeRequests sends later requests with the keys on a voter's disk: for the liar's own region, and for an honest one.
func (r *runner) forgeRequests(sender *world.Node, forged federation.Readmission) error {
	fed := r.world.Fed
	liar := forged.Region
	forged.LogKey = fsmtest.Key("forged log key").Public()

	for _, attempt := range []struct {
		region string
		signer pci.Signer
	}{
		{liar, sender.Key},
		{liar, fed.LogKeys[liar]},
		{r.honestRegions()[0], fed.Operators[liar]},
	} {
		forged.Region = attempt.region
		if err := fed.Document.SignReadmission(&forged, r.world.WallMillis()+1, attempt.signer); err != nil {
			return err
		}
		r.sendRequest(sender, &forged)
	}

	isForged := func(next *federation.Document) bool { return next.Readmitted().LogKey == forged.LogKey }
	if slices.ContainsFunc(r.requestedDocuments(), isForged) {
		r.checks.reportViolation(InvariantRequests,
			"an honest voter shows a readmission that was signed with other keys")
	}
	return nil
}

// sendRequest sends a request to all honest voters. One that is refused or lost harms only the liars.
func (r *runner) sendRequest(sender *world.Node, request *federation.Readmission) {
	for _, n := range r.honestNodes() {
		if n.Votes && n.Running() != nil && sender.Running() != nil {
			_ = amend.SendRequest(r.ctx, sender.Host, n.CurrentID(), request)
		}
	}
}

// requestedDocuments returns the readmissions that honest nodes show to their operators.
func (r *runner) requestedDocuments() (documents []*federation.Document) {
	for _, n := range r.honestNodes() {
		if up := n.Running(); up != nil {
			documents = append(documents, up.RequestedDocuments()...)
		}
	}
	return documents
}

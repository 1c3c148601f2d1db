package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func RevokeGrantsOf(operator string) entry.Removal {
	return entry.Removal{Operator: PublicKey(operator)}
}

// KeepGrantsOf passes on the grants that the ledger has now.
func (r *AccessRig) KeepGrantsOf(operator, successor string) entry.Removal {
	return entry.Removal{Operator: PublicKey(operator), Successor: PublicKey(successor), AsOf: r.Size()}
}

// SubmitProposal submits federation.adopt or federation.approve.
func (r *AccessRig) SubmitProposal(name string, next *fsmtest.Federation, signer string, removals ...entry.Removal) fsm.Receipt {
	r.T.Helper()
	data := next.Adopts()
	entry.SetRemovals(data, removals)
	return r.SubmitWithDocument(r.OperatorProofBy(name, data, signer), next.Document.Canonical())
}

func adoptWithRemovals(r *AccessRig, next *fsmtest.Federation, signer string, removals ...entry.Removal) {
	r.T.Helper()
	if rec := r.SubmitProposal(action.FederationAdopt, next, signer, removals...); !rec.Accepted() {
		r.T.Fatalf("adopt version %d: %s", next.Document.Version, rec.Message())
	}
	r.Fed = next
}

// WantDenialWithoutEntry wants a denial without an entry, whose message has a text.
func (r *AccessRig) WantDenialWithoutEntry(rec fsm.Receipt, says string) {
	r.T.Helper()
	if rec.Accepted() || rec.HasEntry || !strings.Contains(rec.Message(), says) {
		r.T.Errorf("got %v (%s), has an entry: %t; want %q and none", rec.Code, rec.Message(), rec.HasEntry, says)
	}
}

func wantIssuer(r *AccessRig, operator string, names ...string) {
	r.T.Helper()
	for _, name := range names {
		g, err := r.View().Registry().Grant(name)
		if err != nil || g.State != grant.Active || g.IssuedBy.Operator != PublicKey(operator) {
			r.T.Errorf("the grant %s is %+v, %v; want an active one of %s", name, g, err, operator)
		}
	}
}

// RegisterAgentProof returns the proof with which an operator registers an agent whose id is its label.
func (r *AccessRig) RegisterAgentProof(signer, label string) *pci.Envelope {
	return r.OperatorProofBy(action.AgentRegister, RegisterData(label, HexKey(label), label), signer)
}

// issueEveryKindOfGrant lets the first operator issue each kind of grant. It returns the labels of their agents.
func issueEveryKindOfGrant(r *AccessRig) (agents []string) {
	r.InviteAndJoin(grant.ReadReplica, "node")
	r.InviteAndJoin(grant.Workstation, "ada")
	r.InviteAndJoin(grant.Voter, "server")
	r.InviteAndJoin(grant.Voter, "waits")
	r.JoinInstances("pod")
	r.MustAccept(
		r.RegisterAgentProof(FirstOperator, "bot"),
		workstationRegisterProof(r, "ada", "ada.codex", "codex"),
		acceptProof(r, "ada.approver"),
		changeVoterProof(r, action.VoterAdd, "server"),
		r.AddGrantProof(grant.Item{Name: "token", Kind: grant.KindToken, Role: grant.Reader, Key: grant.HashToken("secret")}),
		r.OperatorProofBy(action.AgentRegister, RegisterData("cli", HexKey("login"), "person")),
	)
	return []string{"ada", "codex", "pod", "bot"}
}

func TestGrant_ExistsForEveryAgentAndApprover(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule)
	r.InviteAndJoin(grant.Workstation, "ada")
	r.MustAccept(r.RegisterAgentProof(FirstOperator, "bot"), workstationRegisterProof(r.AccessRig, "ada", "ada.codex", "codex"))

	wantIssuer(r.AccessRig, FirstOperator, "bot", "fay", "ada.codex")
	wantRole(r.AccessRig, grant.Agent, "bot", "codex")
	wantRole(r.AccessRig, grant.Approver, "fay")

	asked := r.RequestApproval(900)
	r.MustAccept(r.RevokeProof("bot"), r.RevokeProof("fay"), r.RevokeProof("ada.codex"), r.OpenSessionProof("ada"))
	r.MustDenyWithoutEntry(r.OpenSessionProof("bot"), "has been revoked")
	r.MustDenyWithoutEntry(r.OpenSessionProof("codex"), "has been revoked")
	r.MustDenyWithoutEntry(r.ApproveProof("fay", asked), "has been revoked")
	r.MustDenyWithoutEntry(workstationRegisterProof(r.AccessRig, "ada", "ada.codex", "another"), grant.ReasonRevoked)
}

func TestOperatorRemoval_NeedsValidChoice(t *testing.T) {
	r := NewAccessRig(t)
	next := r.NextWithOperators("heir")
	early := r.KeepGrantsOf(FirstOperator, "heir")
	early.AsOf++

	for _, c := range []struct {
		says     string
		removals []entry.Removal
	}{
		{"--keep-grants or --revoke-grants", nil},
		{"exactly these", []entry.Removal{RevokeGrantsOf("heir")}},
		{"exactly these", []entry.Removal{RevokeGrantsOf(FirstOperator), RevokeGrantsOf(FirstOperator)}},
		{"is not an operator", []entry.Removal{r.KeepGrantsOf(FirstOperator, FirstOperator)}},
		{"the ledger has only", []entry.Removal{early}},
	} {
		r.WantDenialWithoutEntry(r.SubmitProposal(action.FederationAdopt, next, FirstOperator, c.removals...), c.says)
	}

	adoptWithRemovals(r, next, FirstOperator, RevokeGrantsOf(FirstOperator))
	r.WantDenialWithoutEntry(r.SubmitProposal(action.FederationAdopt, r.NextWithOperators("heir", FirstOperator), "heir"), "is or was used by")
}

func TestOperatorRemoval_InRecoveryNeedsChoice(t *testing.T) {
	r := NewAccessRig(t, WithRecoveryKey)
	r.MustAccept(r.RegisterAgentProof(FirstOperator, "bot"))

	next := NextGeneration(r.Fed)
	next.Document.Regions[0].Operators = []federation.Key{PublicKey("heir")}
	submitRecovery := func(removals ...entry.Removal) fsm.Receipt {
		proof := r.RecoverProof(next, PublicKey("a-1"), func(data map[string]any) { entry.SetRemovals(data, removals) })
		return r.SubmitWithDocument(proof, next.Document.Canonical())
	}

	r.WantDenialWithoutEntry(submitRecovery(), "--keep-grants or --revoke-grants")
	if rec := submitRecovery(r.KeepGrantsOf(FirstOperator, "heir")); !rec.Accepted() {
		t.Fatalf("recover: %s", rec.Message())
	}
	r.Fed = next
	wantIssuer(r, "heir", "bot")
}

func TestOperatorRemoval_RevokesGrants(t *testing.T) {
	r := NewAccessRig(t, withLogin, WithRecoveryKey)
	agents := issueEveryKindOfGrant(r)
	setOperators(r, FirstOperator, FirstOperator, "colleague")
	r.MustAccept(r.RegisterAgentProof("colleague", "bystander"))
	for _, label := range agents {
		r.MustAccept(r.OpenSessionProof(label)) // the machine has cached it now
	}

	adoptWithRemovals(r, r.NextWithOperators("colleague"), "a-recovery", RevokeGrantsOf(FirstOperator))
	for range 2 {
		for _, label := range append(agents, "login", "ada-approver") {
			r.MustDenyWithoutEntry(r.OpenSessionProof(label), "has been revoked")
		}
		wantGrantState(r, grant.Revoked, "node", "ada", "ada-approver", "codex", "pod", "bot", "waits", "login")
		r.MustDenyWithoutEntry(r.JoinProof("pods", grant.Agent, "late"), grant.ReasonInvitationRevoked)
		r.MustDenyWithoutEntry(r.RenewProof("pod"), grant.ReasonRevoked)
		r.MustAccept(r.OpenSessionProof("bystander"))
		wantRole(r, grant.Voter, "server")
		r.OpenMachine()
	}

	if g, err := r.View().Registry().GrantByToken("secret"); err != nil || g.RoleAt(r.Now) != "" {
		t.Errorf("the token is %+v, %v; want no role", g, err)
	}
	r.MustDenyWithEntry(acceptProof(r, "waits", "colleague"), grant.ReasonRevoked)
	r.MustDenyWithEntry(changeVoterProof(r, action.VoterAdd, "waits", "colleague"), grant.ReasonRevoked)

	// The names are free, but the keys are not.
	r.MustDenyWithEntry(r.OperatorProofBy(action.AgentRegister, RegisterData("bot", HexKey("bot"), "bot"), "colleague"), "key-taken")
	r.MustAccept(r.OperatorProofBy(action.AgentRegister, RegisterData("bot", HexKey("new"), "bot"), "colleague"))
	r.MustAccept(r.OpenSessionProof("new"))
}

func TestOperatorRemoval_PassesKeptGrantsToSuccessor(t *testing.T) {
	r := NewAccessRig(t, withLogin)
	agents := issueEveryKindOfGrant(r)
	names := []string{"node", "ada", "ada.codex", "ada.approver", "pods", "bot", "token", "server"}

	adoptWithRemovals(r, r.NextWithOperators("second"), FirstOperator, r.KeepGrantsOf(FirstOperator, "second"))
	wantIssuer(r, "second", names...)
	wantRole(r, "", "login")
	r.MustDenyWithoutEntry(r.OpenSessionProof("login"), "has been revoked")
	r.MustAccept(r.JoinProof("pods", grant.Agent, "later"))
	agents = append(agents, "later")

	adoptWithRemovals(r, r.NextWithOperators("third"), "second", r.KeepGrantsOf("second", "third"))
	wantIssuer(r, "third", names...)
	for _, label := range agents {
		r.MustAccept(r.OpenSessionProof(label))
	}

	// The theft of the successor's key ends what it has inherited.
	setOperators(r, "third", "fourth")
	for _, label := range agents {
		r.MustDenyWithoutEntry(r.OpenSessionProof(label), "has been revoked")
	}
	wantRole(r, "", "node", "ada-approver")
}

func TestOperatorRemoval_KeepsOnlyReviewedGrants(t *testing.T) {
	r := NewAccessRig(t)
	setOperators(r, FirstOperator, FirstOperator, "heir")
	r.InviteAndJoin(grant.Workstation, "ada")
	r.MustAccept(r.RegisterAgentProof(FirstOperator, "seen"), r.RegisterAgentProof("heir", "promoted"))
	reviewed := r.KeepGrantsOf(FirstOperator, "heir")

	r.MustAccept(r.RegisterAgentProof(FirstOperator, "unseen"), acceptProof(r, "ada.approver"), r.SetTeamsProof("promoted", "finance"))
	adoptWithRemovals(r, r.NextWithOperators("heir"), "heir", reviewed)
	adoptWithRemovals(r, r.NextWithOperators("third"), "heir", r.KeepGrantsOf("heir", "third"))

	r.MustAccept(r.OpenSessionProof("seen"), r.OpenSessionProof("ada"))
	wantRole(r, "", "unseen", "ada-approver", "promoted")
	for _, label := range []string{"unseen", "ada-approver", "promoted"} {
		r.MustDenyWithoutEntry(r.OpenSessionProof(label), "has been revoked")
	}
}

func TestOperatorRemoval_RevokesGrantsChangedByOperator(t *testing.T) {
	r := NewAccessRig(t)
	setOperators(r, FirstOperator, FirstOperator, "thief")
	r.InviteAndJoin(grant.Workstation, "ada")
	r.JoinInstances("pod")
	r.MustAccept(r.RegisterAgentProof(FirstOperator, "repaired"))

	teams := func(name string) *pci.Envelope {
		return r.OperatorProofBy(action.AgentTeams, RegionData("agent_id", name, "teams", []any{"finance"}), "thief")
	}
	r.MustAccept(acceptProof(r, "ada.approver", "thief"), teams("pods"), teams("repaired"), r.SetTeamsProof("repaired"))
	r.MustAccept(r.JoinProof("pods", grant.Agent, "later"))

	setOperators(r, FirstOperator, FirstOperator)
	r.MustAccept(r.OpenSessionProof("ada"), r.OpenSessionProof("repaired"))
	for _, label := range []string{"ada-approver", "pod", "later"} {
		r.MustDenyWithoutEntry(r.OpenSessionProof(label), "has been revoked")
	}
}

func TestOperatorRemoval_RevokesApprovers(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule)
	setOperators(r.AccessRig, FirstOperator, FirstOperator, "stolen")
	thief := RegisterData("thief", HexKey("thief"), "thief")
	thief["approver"] = true
	thief["teams"] = []any{"finance"}
	r.MustAccept(r.OperatorProofBy(action.AgentRegister, thief, "stolen"))
	r.MustAccept(r.ApproveProof("thief", r.RequestApproval(800)))

	setOperators(r.AccessRig, FirstOperator, FirstOperator)
	r.MustDeny(r.ApprovedRefundProof("one", 800), outcome.ReasonApprovalExpired)

	asked := r.RequestApproval(900)
	r.MustDenyWithoutEntry(r.ApproveProof("thief", asked), "has been revoked")
	r.MustAccept(r.ApproveProof("fay", asked))
	r.MustAccept(r.ApprovedRefundProof("one", 900))
}

func TestOperatorRemoval_ReusedNameInheritsNoApprovals(t *testing.T) {
	r := NewRefundRig(t, FinanceApproverRule)
	setOperators(r.AccessRig, FirstOperator, FirstOperator, "stolen")
	r.MustAccept(r.RegisterAgentProof("stolen", "bot"))
	r.MustDeny(r.RequestProof("bot", 900), outcome.ReasonApprovalNeeded)
	r.MustAccept(r.ApproveProof("fay", &r.ListRequests(approvals.RequestFilter{})[0]))

	setOperators(r.AccessRig, FirstOperator, FirstOperator)
	if inbox := r.ListRequests(approvals.RequestFilter{}); len(inbox) != 0 {
		t.Errorf("the inbox has %d calls of a revoked agent, want none", len(inbox))
	}

	r.MustAccept(r.InviteProof(grant.Invite{Name: "bot", Role: grant.Agent, Max: 2}), r.JoinProof("bot", grant.Agent, "new"))
	r.MustDeny(r.ApprovedRefundProof("new", 900), outcome.ReasonApprovalUnknown)
}

// mustApplyDecision adopts a document by the decision of three other regions.
func mustApplyDecision(r *AccessRig, next *fsmtest.Federation) {
	r.T.Helper()
	step := &entry.DocumentStep{
		Step: entry.StepAdopt, Version: next.Document.Version, Round: 1, Digest: next.Document.Digest(),
	}
	step.Endorsements = Endorse(r.Fed, step.Vote(1, true), "b", "c", "d")

	r.Apply(fsm.EncodeDocumentStep(r.Now, step, next.Document.Canonical()))
	if got := r.Machine.ActiveDocument().Version; got != step.Version {
		r.T.Fatalf("after the decision, version %d is active, want %d", got, step.Version)
	}
	r.Fed = next
}

// newFourRegionRig has four regions. Region a has the operators heir and stolen, who has registered the agent seen.
// next removes that operator.
func newFourRegionRig(t *testing.T, change ...func(*federation.Document)) (_ *AccessRig, next *fsmtest.Federation) {
	t.Helper()
	change = append(change, func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{PublicKey("heir"), PublicKey("stolen")}
		slices.SortFunc(d.Regions[0].Operators, federation.Key.Compare)
	})
	r := &AccessRig{Rig: New(t, fsmtest.New(4, 1, change...))}
	t.Cleanup(r.MustPassFsck)

	r.MustAccept(r.RegisterAgentProof("stolen", "seen"))
	next = r.NextWithOperators("heir")
	return r, next
}

// cosignedApproveProof returns a federation.approve that the first signer sends, and the others have cosigned.
func cosignedApproveProof(r *AccessRig, next *fsmtest.Federation, removal entry.Removal, signers ...string) *pci.Envelope {
	data := next.Adopts()
	entry.SetRemovals(data, []entry.Removal{removal})
	return r.OperatorProofBy(action.FederationApprove, data, signers...)
}

// Another region has proposed the removal, and the first approval in this one lets the regions decide.
func TestRemoval_RemovedOperatorCannotKeepGrantsAlone(t *testing.T) {
	for _, c := range []struct {
		signers []string
		keeps   bool
	}{
		{[]string{"stolen"}, false},
		{[]string{"stolen", "stolen"}, false},
		{[]string{"stolen", "heir"}, true},
		{[]string{"heir"}, true},
		{[]string{"a-recovery"}, true},
	} {
		t.Run(strings.Join(c.signers, " and "), func(t *testing.T) {
			r, next := newFourRegionRig(t, WithRecoveryKey)
			approval := cosignedApproveProof(r, next, r.KeepGrantsOf("stolen", "heir"), c.signers...)
			rec := r.SubmitWithDocument(approval, next.Document.Canonical())
			mustApplyDecision(r, next)

			if c.keeps {
				WantAccepted(t, rec)
				r.MustAccept(r.OpenSessionProof("seen"))
			} else {
				r.WantDenialWithoutEntry(rec, "cannot keep grants on their own")
				r.MustDenyWithoutEntry(r.OpenSessionProof("seen"), "has been revoked")
			}
		})
	}
}

// With one region, a thief can remove the stolen key itself. The successor's next rotation ends what the thief issued.
func TestOperatorRemoval_SuccessorCanRevokeInheritedGrants(t *testing.T) {
	r := NewAccessRig(t)
	setOperators(r, FirstOperator, FirstOperator, "stolen")
	r.MustAccept(r.RegisterAgentProof("stolen", "honest"))
	beforeTheft := r.KeepGrantsOf(FirstOperator, "heir")

	r.MustAccept(r.RegisterAgentProof("stolen", "planted"))
	adoptWithRemovals(r, r.NextWithOperators(FirstOperator), "stolen", r.KeepGrantsOf("stolen", FirstOperator))
	r.MustAccept(r.OpenSessionProof("planted"))

	adoptWithRemovals(r, r.NextWithOperators("heir"), FirstOperator, beforeTheft)
	r.MustAccept(r.OpenSessionProof("honest"))
	r.MustDenyWithoutEntry(r.OpenSessionProof("planted"), "has been revoked")
}

func TestRemoval_RemovedOperatorCannotChangeApprovedChoice(t *testing.T) {
	for name, keeps := range map[string]bool{"keep": true, "revoke": false} {
		t.Run(name, func(t *testing.T) {
			r, next := newFourRegionRig(t)
			submitApproval := func(signer string, removals ...entry.Removal) fsm.Receipt {
				return r.SubmitProposal(action.FederationApprove, next, signer, removals...)
			}
			chosen := RevokeGrantsOf("stolen")
			if keeps {
				chosen = r.KeepGrantsOf("stolen", "heir")
			}

			r.WantDenialWithoutEntry(submitApproval("heir"), "--keep-grants or --revoke-grants")
			WantAccepted(t, submitApproval("heir", r.KeepGrantsOf("stolen", "heir")))
			cosignedEarlier := cosignedApproveProof(r, next, r.KeepGrantsOf("stolen", "heir"), "stolen", "heir")
			WantAccepted(t, submitApproval("heir", chosen))

			r.MustAccept(r.RegisterAgentProof("stolen", "unseen"))
			r.WantDenialWithoutEntry(submitApproval("stolen", r.KeepGrantsOf("stolen", "heir")), "cannot keep grants on their own")
			r.WantDenialWithoutEntry(r.SubmitWithDocument(cosignedEarlier, next.Document.Canonical()), "has already decided")

			// The choice also outlasts the approval that brought it.
			WantAccepted(t, r.SubmitProposal(action.FederationApprove, r.Fed.Next(fsmtest.Stricter), "heir"))
			mustApplyDecision(r, next)

			r.MustDenyWithoutEntry(r.OpenSessionProof("unseen"), "has been revoked")
			if got := r.Submit(r.OpenSessionProof("seen"))[0]; got.Accepted() != keeps {
				t.Errorf("the reviewed agent got %v, want it accepted: %t", got.Code, keeps)
			}
		})
	}
}

func TestRemoval_ChoiceForRivalDocumentIsDeleted(t *testing.T) {
	r, rival := newFourRegionRig(t)
	WantAccepted(t, r.SubmitProposal(action.FederationApprove, rival, "heir", RevokeGrantsOf("stolen")))
	before := len(r.Records("Sremovals/"))

	mustApplyDecision(r, r.Fed.Next(func(d *federation.Document) { d.Constitution.Limits.HistoryDays++ }))
	if after := len(r.Records("Sremovals/")); before != 1 || after != 0 {
		t.Errorf("the state has %d choices before the adoption and %d after it, want 1 and 0", before, after)
	}
}

func TestRemoval_RevokesGrantsWithoutApprovedChoice(t *testing.T) {
	r, next := newFourRegionRig(t)
	mustApplyDecision(r, next)
	r.MustDenyWithoutEntry(r.OpenSessionProof("seen"), "has been revoked")
}

// recordCountingStore counts the records that a machine reads and writes.
type recordCountingStore struct {
	store.Store
	records int
}

func (s *recordCountingStore) Get(key []byte) ([]byte, error) {
	if key[0] == 'S' {
		s.records++
	}
	return s.Store.Get(key)
}

func (s *recordCountingStore) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	return s.Store.Scan(lower, upper, func(key, value []byte) error {
		if key[0] == 'S' {
			s.records++
		}
		return visit(key, value)
	})
}

func (s *recordCountingStore) Commit(writes []store.Write) error {
	for _, w := range writes {
		if w.Key[0] == 'S' {
			s.records++
		}
	}
	return s.Store.Commit(writes)
}

func TestOperatorRemoval_CostIsIndependentOfGrantCount(t *testing.T) {
	cost := func(grants int, keeps bool) int {
		r := &AccessRig{Rig: New(t, fsmtest.New(1, 1))}
		for i := range grants {
			r.MustAccept(r.RegisterAgentProof(FirstOperator, fmt.Sprint("bot", i)))
		}
		removal := RevokeGrantsOf(FirstOperator)
		if keeps {
			removal = r.KeepGrantsOf(FirstOperator, "heir")
		}

		r.Apply(fsm.EncodeSeal())
		counted := &recordCountingStore{Store: r.Store}
		r.Store = counted
		r.OpenMachine()

		counted.records = 0
		adoptWithRemovals(r, r.NextWithOperators("heir"), FirstOperator, removal)
		return counted.records
	}

	for _, keeps := range []bool{true, false} {
		if few, many := cost(1, keeps), cost(100, keeps); few == 0 || many != few {
			t.Errorf("a removal touches %d records with one grant and %d with 100, want the same", few, many)
		}
	}
}

func TestOperatorRemoval_LimitsPredecessors(t *testing.T) {
	check.E2E(t)
	r := &AccessRig{Rig: New(t, fsmtest.New(1, 1))}

	// replaces gives the region count new operators beside the first, who inherits from the present ones.
	added := 0
	replaceOperators := func(count int) fsm.Receipt {
		labels := []string{FirstOperator}
		for range count {
			added++
			labels = append(labels, fmt.Sprint("operator ", added))
		}
		next := r.NextWithOperators(labels...)

		var removals []entry.Removal
		for _, key := range r.Fed.Document.RemovedOperators(next.Document, "a") {
			removals = append(removals, entry.Removal{Operator: key, Successor: PublicKey(FirstOperator), AsOf: 1})
		}
		rec := r.SubmitProposal(action.FederationAdopt, next, FirstOperator, removals...)
		if rec.Accepted() {
			r.Fed = next
		}
		return rec
	}

	for added < grant.PredecessorsMax {
		WantAccepted(t, replaceOperators(8))
	}
	WantAccepted(t, replaceOperators(1))
	r.WantDenialWithoutEntry(replaceOperators(0), "can inherit grants from at most")
	setOperators(r, FirstOperator, "heir")
}

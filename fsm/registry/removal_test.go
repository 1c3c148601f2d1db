package registry_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestOperatorRemoval_NeedsValidChoice(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	next := r.NextWithOperators("heir")
	early := r.KeepGrantsOf(fsmrig.FirstOperator, "heir")
	early.AsOf++

	for _, c := range []struct {
		says     string
		removals []entry.Removal
	}{
		{"--keep-grants or --revoke-grants", nil},
		{"exactly these", []entry.Removal{fsmrig.RevokeGrantsOf("heir")}},
		{"exactly these", []entry.Removal{fsmrig.RevokeGrantsOf(fsmrig.FirstOperator), fsmrig.RevokeGrantsOf(fsmrig.FirstOperator)}},
		{"is not an operator", []entry.Removal{r.KeepGrantsOf(fsmrig.FirstOperator, fsmrig.FirstOperator)}},
		{"the ledger has only", []entry.Removal{early}},
	} {
		r.WantDenialWithoutEntry(r.SubmitProposal(action.FederationAdopt, next, fsmrig.FirstOperator, c.removals...), c.says)
	}

	adoptWithRemovals(r, next, fsmrig.FirstOperator, fsmrig.RevokeGrantsOf(fsmrig.FirstOperator))
	r.WantDenialWithoutEntry(r.SubmitProposal(action.FederationAdopt, r.NextWithOperators("heir", fsmrig.FirstOperator), "heir"), "is or was used by")
}

func TestOperatorRemoval_InRecoveryNeedsChoice(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRecoveryKey)
	r.MustAccept(r.RegisterAgentProof(fsmrig.FirstOperator, "bot"))

	next := fsmrig.NextGeneration(r.Fed)
	next.Document.Regions[0].Operators = []federation.Key{fsmrig.PublicKey("heir")}
	submitRecovery := func(removals ...entry.Removal) fsm.Receipt {
		proof := r.RecoverProof(next, fsmrig.PublicKey("a-1"), func(data map[string]any) { entry.SetRemovals(data, removals) })
		return r.SubmitWithDocument(proof, next.Document.Canonical())
	}

	r.WantDenialWithoutEntry(submitRecovery(), "--keep-grants or --revoke-grants")
	if rec := submitRecovery(r.KeepGrantsOf(fsmrig.FirstOperator, "heir")); !rec.Accepted() {
		t.Fatalf("recover: %s", rec.Message())
	}
	r.Fed = next
	wantIssuer(r, "heir", "bot")
}

// issueEveryKindOfGrant lets the first operator issue each kind of grant. It returns the labels of their agents.
func issueEveryKindOfGrant(r *fsmrig.AccessRig) (agents []string) {
	r.InviteAndJoin(grant.ReadReplica, "node")
	r.InviteAndJoin(grant.Workstation, "ada")
	r.InviteAndJoin(grant.Voter, "server")
	r.InviteAndJoin(grant.Voter, "waits")
	r.JoinInstances("pod")
	r.MustAccept(
		r.RegisterAgentProof(fsmrig.FirstOperator, "bot"),
		workstationRegisterProof(r, "ada", "ada.codex", "codex"),
		acceptProof(r, "ada.approver"),
		changeVoterProof(r, action.VoterAdd, "server"),
		r.AddGrantProof(grant.Item{Name: "token", Kind: grant.KindToken, Role: grant.Reader, Key: grant.HashToken("secret")}),
		r.OperatorProofBy(action.AgentRegister, fsmrig.RegisterData("cli", fsmrig.HexKey("login"), "person")),
	)
	return []string{"ada", "codex", "pod", "bot"}
}

func TestOperatorRemoval_RevokesGrants(t *testing.T) {
	r := fsmrig.NewAccessRig(t, withLogin, fsmrig.WithRecoveryKey)
	agents := issueEveryKindOfGrant(r)
	setOperators(r, fsmrig.FirstOperator, fsmrig.FirstOperator, "colleague")
	r.MustAccept(r.RegisterAgentProof("colleague", "bystander"))
	for _, label := range agents {
		r.MustAccept(r.OpenSessionProof(label)) // the machine has cached it now
	}

	adoptWithRemovals(r, r.NextWithOperators("colleague"), "a-recovery", fsmrig.RevokeGrantsOf(fsmrig.FirstOperator))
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
	r.MustDenyWithEntry(r.OperatorProofBy(action.AgentRegister, fsmrig.RegisterData("bot", fsmrig.HexKey("bot"), "bot"), "colleague"), "key-taken")
	r.MustAccept(r.OperatorProofBy(action.AgentRegister, fsmrig.RegisterData("bot", fsmrig.HexKey("new"), "bot"), "colleague"))
	r.MustAccept(r.OpenSessionProof("new"))
}

func TestOperatorRemoval_PassesKeptGrantsToSuccessor(t *testing.T) {
	r := fsmrig.NewAccessRig(t, withLogin)
	agents := issueEveryKindOfGrant(r)
	names := []string{"node", "ada", "ada.codex", "ada.approver", "pods", "bot", "token", "server"}

	adoptWithRemovals(r, r.NextWithOperators("second"), fsmrig.FirstOperator, r.KeepGrantsOf(fsmrig.FirstOperator, "second"))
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
	r := fsmrig.NewAccessRig(t)
	setOperators(r, fsmrig.FirstOperator, fsmrig.FirstOperator, "heir")
	r.InviteAndJoin(grant.Workstation, "ada")
	r.MustAccept(r.RegisterAgentProof(fsmrig.FirstOperator, "seen"), r.RegisterAgentProof("heir", "promoted"))
	reviewed := r.KeepGrantsOf(fsmrig.FirstOperator, "heir")

	r.MustAccept(r.RegisterAgentProof(fsmrig.FirstOperator, "unseen"), acceptProof(r, "ada.approver"), r.SetTeamsProof("promoted", "finance"))
	adoptWithRemovals(r, r.NextWithOperators("heir"), "heir", reviewed)
	adoptWithRemovals(r, r.NextWithOperators("third"), "heir", r.KeepGrantsOf("heir", "third"))

	r.MustAccept(r.OpenSessionProof("seen"), r.OpenSessionProof("ada"))
	wantRole(r, "", "unseen", "ada-approver", "promoted")
	for _, label := range []string{"unseen", "ada-approver", "promoted"} {
		r.MustDenyWithoutEntry(r.OpenSessionProof(label), "has been revoked")
	}
}

func TestOperatorRemoval_RevokesGrantsChangedByOperator(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	setOperators(r, fsmrig.FirstOperator, fsmrig.FirstOperator, "thief")
	r.InviteAndJoin(grant.Workstation, "ada")
	r.JoinInstances("pod")
	r.MustAccept(r.RegisterAgentProof(fsmrig.FirstOperator, "repaired"))

	teams := func(name string) *pci.Envelope {
		return r.OperatorProofBy(action.AgentTeams, fsmrig.RegionData("agent_id", name, "teams", []any{"finance"}), "thief")
	}
	r.MustAccept(acceptProof(r, "ada.approver", "thief"), teams("pods"), teams("repaired"), r.SetTeamsProof("repaired"))
	r.MustAccept(r.JoinProof("pods", grant.Agent, "later"))

	setOperators(r, fsmrig.FirstOperator, fsmrig.FirstOperator)
	r.MustAccept(r.OpenSessionProof("ada"), r.OpenSessionProof("repaired"))
	for _, label := range []string{"ada-approver", "pod", "later"} {
		r.MustDenyWithoutEntry(r.OpenSessionProof(label), "has been revoked")
	}
}

func TestOperatorRemoval_RevokesApprovers(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	setOperators(r.AccessRig, fsmrig.FirstOperator, fsmrig.FirstOperator, "stolen")
	thief := fsmrig.RegisterData("thief", fsmrig.HexKey("thief"), "thief")
	thief["approver"] = true
	thief["teams"] = []any{"finance"}
	r.MustAccept(r.OperatorProofBy(action.AgentRegister, thief, "stolen"))
	r.MustAccept(r.ApproveProof("thief", r.RequestApproval(800)))

	setOperators(r.AccessRig, fsmrig.FirstOperator, fsmrig.FirstOperator)
	r.MustDeny(r.ApprovedRefundProof("one", 800), outcome.ReasonApprovalExpired)

	asked := r.RequestApproval(900)
	r.MustDenyWithoutEntry(r.ApproveProof("thief", asked), "has been revoked")
	r.MustAccept(r.ApproveProof("fay", asked))
	r.MustAccept(r.ApprovedRefundProof("one", 900))
}

func TestOperatorRemoval_ReusedNameInheritsNoApprovals(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	setOperators(r.AccessRig, fsmrig.FirstOperator, fsmrig.FirstOperator, "stolen")
	r.MustAccept(r.RegisterAgentProof("stolen", "bot"))
	r.MustDeny(r.RequestProof("bot", 900), outcome.ReasonApprovalNeeded)
	r.MustAccept(r.ApproveProof("fay", &r.ListRequests(approvals.RequestFilter{})[0]))

	setOperators(r.AccessRig, fsmrig.FirstOperator, fsmrig.FirstOperator)
	if inbox := r.ListRequests(approvals.RequestFilter{}); len(inbox) != 0 {
		t.Errorf("the inbox has %d calls of a revoked agent, want none", len(inbox))
	}

	r.MustAccept(r.InviteProof(grant.Invite{Name: "bot", Role: grant.Agent, Max: 2}), r.JoinProof("bot", grant.Agent, "new"))
	r.MustDeny(r.ApprovedRefundProof("new", 900), outcome.ReasonApprovalUnknown)
}

// With one region, a thief can remove the stolen key itself. The successor's next rotation ends what the thief issued.
func TestOperatorRemoval_SuccessorCanRevokeInheritedGrants(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	setOperators(r, fsmrig.FirstOperator, fsmrig.FirstOperator, "stolen")
	r.MustAccept(r.RegisterAgentProof("stolen", "honest"))
	beforeTheft := r.KeepGrantsOf(fsmrig.FirstOperator, "heir")

	r.MustAccept(r.RegisterAgentProof("stolen", "planted"))
	adoptWithRemovals(r, r.NextWithOperators(fsmrig.FirstOperator), "stolen", r.KeepGrantsOf("stolen", fsmrig.FirstOperator))
	r.MustAccept(r.OpenSessionProof("planted"))

	adoptWithRemovals(r, r.NextWithOperators("heir"), fsmrig.FirstOperator, beforeTheft)
	r.MustAccept(r.OpenSessionProof("honest"))
	r.MustDenyWithoutEntry(r.OpenSessionProof("planted"), "has been revoked")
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
		r := &fsmrig.AccessRig{Rig: fsmrig.New(t, fsmtest.New(1, 1))}
		for i := range grants {
			r.MustAccept(r.RegisterAgentProof(fsmrig.FirstOperator, fmt.Sprint("bot", i)))
		}
		removal := fsmrig.RevokeGrantsOf(fsmrig.FirstOperator)
		if keeps {
			removal = r.KeepGrantsOf(fsmrig.FirstOperator, "heir")
		}

		r.Apply(fsm.EncodeSeal())
		counted := &recordCountingStore{Store: r.Store}
		r.Store = counted
		r.OpenMachine()

		counted.records = 0
		adoptWithRemovals(r, r.NextWithOperators("heir"), fsmrig.FirstOperator, removal)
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
	r := &fsmrig.AccessRig{Rig: fsmrig.New(t, fsmtest.New(1, 1))}

	// replaces gives the region count new operators beside the first, who inherits from the present ones.
	added := 0
	replaceOperators := func(count int) fsm.Receipt {
		labels := []string{fsmrig.FirstOperator}
		for range count {
			added++
			labels = append(labels, fmt.Sprint("operator ", added))
		}
		next := r.NextWithOperators(labels...)

		var removals []entry.Removal
		for _, key := range r.Fed.Document.RemovedOperators(next.Document, "a") {
			removals = append(removals, entry.Removal{Operator: key, Successor: fsmrig.PublicKey(fsmrig.FirstOperator), AsOf: 1})
		}
		rec := r.SubmitProposal(action.FederationAdopt, next, fsmrig.FirstOperator, removals...)
		if rec.Accepted() {
			r.Fed = next
		}
		return rec
	}

	for added < grant.PredecessorsMax {
		fsmrig.WantAccepted(t, replaceOperators(8))
	}
	fsmrig.WantAccepted(t, replaceOperators(1))
	r.WantDenialWithoutEntry(replaceOperators(0), "can inherit grants from at most")
	setOperators(r, fsmrig.FirstOperator, "heir")
}

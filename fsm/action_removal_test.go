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

func revoking(operator string) entry.Removal { return entry.Removal{Operator: publicKey(operator)} }

// keeping passes on the grants that the ledger has now.
func (h *gatehouse) keeping(operator, successor string) entry.Removal {
	return entry.Removal{Operator: publicKey(operator), Successor: publicKey(successor), AsOf: h.size()}
}

// proposes submits federation.adopt or federation.approve.
func (h *gatehouse) proposes(name string, next *fsmtest.Federation, signer string, removals ...entry.Removal) fsm.Receipt {
	h.t.Helper()
	data := next.Adopts()
	entry.SetRemovals(data, removals)
	return h.offer(h.operates(name, data, signer), next.Document.Canonical())
}

func (h *gatehouse) adoptsWith(next *fsmtest.Federation, signer string, removals ...entry.Removal) {
	h.t.Helper()
	if rec := h.proposes(action.FederationAdopt, next, signer, removals...); !rec.Accepted() {
		h.t.Fatalf("adopt version %d: %s", next.Document.Version, rec.Message())
	}
	h.fed = next
}

// wantRefusal wants a denial without an entry, whose message has a text.
func (h *gatehouse) wantRefusal(rec fsm.Receipt, says string) {
	h.t.Helper()
	if rec.Accepted() || rec.HasEntry || !strings.Contains(rec.Message(), says) {
		h.t.Errorf("got %v (%s), has an entry: %t; want %q and none", rec.Code, rec.Message(), rec.HasEntry, says)
	}
}

func (h *gatehouse) wantIssuer(operator string, names ...string) {
	h.t.Helper()
	for _, name := range names {
		g, err := h.view().Registry().Grant(name)
		if err != nil || g.State != grant.Active || g.IssuedBy.Operator != publicKey(operator) {
			h.t.Errorf("the grant %s is %+v, %v; want an active one of %s", name, g, err, operator)
		}
	}
}

// registersAs returns the proof with which an operator registers an agent whose id is its label.
func (h *gatehouse) registersAs(signer, label string) *pci.Envelope {
	return h.operates(action.AgentRegister, register(label, hexKey(label), label), signer)
}

// issueEverything lets the first operator issue each kind of grant. It returns the labels of their agents.
func (h *gatehouse) issueEverything() (agents []string) {
	h.admit(grant.ReadReplica, "node")
	h.admit(grant.Workstation, "ada")
	h.admit(grant.Voter, "server")
	h.admit(grant.Voter, "waits")
	h.replicas("pod")
	h.accepted(
		h.registersAs(firstOperator, "bot"),
		h.registers("ada", "ada.codex", "codex"),
		h.accepts("ada.approver"),
		h.changesVoter(action.VoterAdd, "server"),
		h.adds(grant.Item{Name: "token", Kind: grant.KindToken, Role: grant.Reader, Key: grant.HashToken("secret")}),
		h.operates(action.AgentRegister, register("cli", hexKey("login"), "person")),
	)
	return []string{"ada", "codex", "pod", "bot"}
}

func TestEveryAgentAndApproverIsAGrant(t *testing.T) {
	s := newShop(t, byFinance)
	s.admit(grant.Workstation, "ada")
	s.accepted(s.registersAs(firstOperator, "bot"), s.registers("ada", "ada.codex", "codex"))

	s.wantIssuer(firstOperator, "bot", "fay", "ada.codex")
	s.wantRole(grant.Agent, "bot", "codex")
	s.wantRole(grant.Approver, "fay")

	asked := s.waits(900)
	s.accepted(s.revokes("bot"), s.revokes("fay"), s.revokes("ada.codex"), s.works("ada"))
	s.turnedAway(s.works("bot"), "has been revoked")
	s.turnedAway(s.works("codex"), "has been revoked")
	s.turnedAway(s.approves("fay", asked), "has been revoked")
	s.turnedAway(s.registers("ada", "ada.codex", "another"), grant.ReasonRevoked)
}

func TestARemovalNeedsAValidChoice(t *testing.T) {
	h := newGatehouse(t)
	next := h.withOperators("heir")
	early := h.keeping(firstOperator, "heir")
	early.AsOf++

	for _, c := range []struct {
		says     string
		removals []entry.Removal
	}{
		{"--keep-grants or --revoke-grants", nil},
		{"exactly these", []entry.Removal{revoking("heir")}},
		{"exactly these", []entry.Removal{revoking(firstOperator), revoking(firstOperator)}},
		{"is not an operator", []entry.Removal{h.keeping(firstOperator, firstOperator)}},
		{"the ledger has only", []entry.Removal{early}},
	} {
		h.wantRefusal(h.proposes(action.FederationAdopt, next, firstOperator, c.removals...), c.says)
	}

	h.adoptsWith(next, firstOperator, revoking(firstOperator))
	h.wantRefusal(h.proposes(action.FederationAdopt, h.withOperators("heir", firstOperator), "heir"), "is or was used by")
}

func TestARecoveryThatRemovesAnOperatorNeedsTheChoice(t *testing.T) {
	h := newGatehouse(t, withRecoveryKeyOfA)
	h.accepted(h.registersAs(firstOperator, "bot"))

	next := nextGeneration(h.fed)
	next.Document.Regions[0].Operators = []federation.Key{publicKey("heir")}
	recovers := func(removals ...entry.Removal) fsm.Receipt {
		proof := h.recovers(next, publicKey("a-1"), func(data map[string]any) { entry.SetRemovals(data, removals) })
		return h.offer(proof, next.Document.Canonical())
	}

	h.wantRefusal(recovers(), "--keep-grants or --revoke-grants")
	if rec := recovers(h.keeping(firstOperator, "heir")); !rec.Accepted() {
		t.Fatalf("recover: %s", rec.Message())
	}
	h.fed = next
	h.wantIssuer("heir", "bot")
}

func TestGrantsEndWithTheirOperator(t *testing.T) {
	h := newGatehouse(t, withLogin, withRecoveryKeyOfA)
	agents := h.issueEverything()
	h.setOperators(firstOperator, firstOperator, "colleague")
	h.accepted(h.registersAs("colleague", "bystander"))
	for _, label := range agents {
		h.accepted(h.works(label)) // the machine has cached it now
	}

	h.adoptsWith(h.withOperators("colleague"), "a-recovery", revoking(firstOperator))
	for range 2 {
		for _, label := range append(agents, "login", "ada-approver") {
			h.turnedAway(h.works(label), "has been revoked")
		}
		h.wantGrantState(grant.Revoked, "node", "ada", "ada-approver", "codex", "pod", "bot", "waits", "login")
		h.turnedAway(h.joins("pods", grant.Agent, "late"), grant.ReasonInvitationRevoked)
		h.turnedAway(h.renews("pod"), grant.ReasonRevoked)
		h.accepted(h.works("bystander"))
		h.wantRole(grant.Voter, "server")
		h.open()
	}

	if g, err := h.view().Registry().GrantByToken("secret"); err != nil || g.RoleAt(h.now) != "" {
		t.Errorf("the token is %+v, %v; want no role", g, err)
	}
	h.denied(h.accepts("waits", "colleague"), grant.ReasonRevoked)
	h.denied(h.changesVoter(action.VoterAdd, "waits", "colleague"), grant.ReasonRevoked)

	// The names are free, but the keys are not.
	h.denied(h.operates(action.AgentRegister, register("bot", hexKey("bot"), "bot"), "colleague"), "key-taken")
	h.accepted(h.operates(action.AgentRegister, register("bot", hexKey("new"), "bot"), "colleague"))
	h.accepted(h.works("new"))
}

func TestKeptGrantsPassToTheSuccessor(t *testing.T) {
	h := newGatehouse(t, withLogin)
	agents := h.issueEverything()
	names := []string{"node", "ada", "ada.codex", "ada.approver", "pods", "bot", "token", "server"}

	h.adoptsWith(h.withOperators("second"), firstOperator, h.keeping(firstOperator, "second"))
	h.wantIssuer("second", names...)
	h.wantRole("", "login")
	h.turnedAway(h.works("login"), "has been revoked")
	h.accepted(h.joins("pods", grant.Agent, "later"))
	agents = append(agents, "later")

	h.adoptsWith(h.withOperators("third"), "second", h.keeping("second", "third"))
	h.wantIssuer("third", names...)
	for _, label := range agents {
		h.accepted(h.works(label))
	}

	// The theft of the successor's key ends what it has inherited.
	h.setOperators("third", "fourth")
	for _, label := range agents {
		h.turnedAway(h.works(label), "has been revoked")
	}
	h.wantRole("", "node", "ada-approver")
}

func TestNothingUnseenIsKept(t *testing.T) {
	h := newGatehouse(t)
	h.setOperators(firstOperator, firstOperator, "heir")
	h.admit(grant.Workstation, "ada")
	h.accepted(h.registersAs(firstOperator, "seen"), h.registersAs("heir", "promoted"))
	reviewed := h.keeping(firstOperator, "heir")

	h.accepted(h.registersAs(firstOperator, "unseen"), h.accepts("ada.approver"), h.setsTeams("promoted", "finance"))
	h.adoptsWith(h.withOperators("heir"), "heir", reviewed)
	h.adoptsWith(h.withOperators("third"), "heir", h.keeping("heir", "third"))

	h.accepted(h.works("seen"), h.works("ada"))
	h.wantRole("", "unseen", "ada-approver", "promoted")
	for _, label := range []string{"unseen", "ada-approver", "promoted"} {
		h.turnedAway(h.works(label), "has been revoked")
	}
}

func TestWhatAThiefAddsToOtherGrantsEndsWithIt(t *testing.T) {
	h := newGatehouse(t)
	h.setOperators(firstOperator, firstOperator, "thief")
	h.admit(grant.Workstation, "ada")
	h.replicas("pod")
	h.accepted(h.registersAs(firstOperator, "repaired"))

	teams := func(name string) *pci.Envelope {
		return h.operates(action.AgentTeams, inMarket("agent_id", name, "teams", []any{"finance"}), "thief")
	}
	h.accepted(h.accepts("ada.approver", "thief"), teams("pods"), teams("repaired"), h.setsTeams("repaired"))
	h.accepted(h.joins("pods", grant.Agent, "later"))

	h.setOperators(firstOperator, firstOperator)
	h.accepted(h.works("ada"), h.works("repaired"))
	for _, label := range []string{"ada-approver", "pod", "later"} {
		h.turnedAway(h.works(label), "has been revoked")
	}
}

func TestAnApproverEndsWithItsOperator(t *testing.T) {
	s := newShop(t, byFinance)
	s.setOperators(firstOperator, firstOperator, "stolen")
	thief := register("thief", hexKey("thief"), "thief")
	thief["approver"] = true
	thief["teams"] = []any{"finance"}
	s.accepted(s.operates(action.AgentRegister, thief, "stolen"))
	s.accepted(s.approves("thief", s.waits(800)))

	s.setOperators(firstOperator, firstOperator)
	s.refuses(s.runs("one", 800), outcome.ReasonApprovalExpired)

	asked := s.waits(900)
	s.turnedAway(s.approves("thief", asked), "has been revoked")
	s.accepted(s.approves("fay", asked))
	s.accepted(s.runs("one", 900))
}

func TestANameInheritsNothingAfterATheft(t *testing.T) {
	s := newShop(t, byFinance)
	s.setOperators(firstOperator, firstOperator, "stolen")
	s.accepted(s.registersAs("stolen", "bot"))
	s.refuses(s.asks("bot", 900), outcome.ReasonApprovalNeeded)
	s.accepted(s.approves("fay", &s.inbox(approvals.RequestFilter{})[0]))

	s.setOperators(firstOperator, firstOperator)
	if inbox := s.inbox(approvals.RequestFilter{}); len(inbox) != 0 {
		t.Errorf("the inbox has %d calls of a revoked agent, want none", len(inbox))
	}

	s.accepted(s.invites(grant.Invite{Name: "bot", Role: grant.Agent, Max: 2}), s.joins("bot", grant.Agent, "new"))
	s.refuses(s.runs("new", 900), outcome.ReasonApprovalUnknown)
}

// decide adopts a document by the decision of three other regions.
func (h *gatehouse) decide(next *fsmtest.Federation) {
	h.t.Helper()
	step := &entry.DocumentStep{
		Step: entry.StepAdopt, Version: next.Document.Version, Round: 1, Digest: next.Document.Digest(),
	}
	step.Endorsements = endorse(h.fed, step.Vote(1, true), "b", "c", "d")

	h.apply(fsm.EncodeDocumentStep(h.now, step, next.Document.Canonical()))
	if got := h.m.ActiveDocument().Version; got != step.Version {
		h.t.Fatalf("after the decision, version %d is active, want %d", got, step.Version)
	}
	h.fed = next
}

// federatedGatehouse has four regions. Region a has the operators heir and stolen, who has registered the agent seen.
// next removes that operator.
func federatedGatehouse(t *testing.T, change ...func(*federation.Document)) (_ *gatehouse, next *fsmtest.Federation) {
	t.Helper()
	change = append(change, func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{publicKey("heir"), publicKey("stolen")}
		slices.SortFunc(d.Regions[0].Operators, federation.Key.Compare)
	})
	h := &gatehouse{rig: newRig(t, fsmtest.New(4, 1, change...))}
	t.Cleanup(h.checked)

	h.accepted(h.registersAs("stolen", "seen"))
	next = h.withOperators("heir")
	return h, next
}

// approvesTogether returns a federation.approve that the first signer sends, and the others have cosigned.
func (h *gatehouse) approvesTogether(next *fsmtest.Federation, removal entry.Removal, signers ...string) *pci.Envelope {
	data := next.Adopts()
	entry.SetRemovals(data, []entry.Removal{removal})
	return h.operates(action.FederationApprove, data, signers...)
}

// Another region has proposed the removal, and the first approval in this one lets the regions decide.
func TestARemovedOperatorCannotKeepItsGrantsAlone(t *testing.T) {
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
			h, next := federatedGatehouse(t, withRecoveryKeyOfA)
			approval := h.approvesTogether(next, h.keeping("stolen", "heir"), c.signers...)
			rec := h.offer(approval, next.Document.Canonical())
			h.decide(next)

			if c.keeps {
				wantAccepted(t, rec)
				h.accepted(h.works("seen"))
			} else {
				h.wantRefusal(rec, "cannot keep grants on their own")
				h.turnedAway(h.works("seen"), "has been revoked")
			}
		})
	}
}

// With one region, a thief can remove the stolen key itself. The successor's next rotation ends what the thief issued.
func TestASuccessorCanEndWhatAThiefPassedOn(t *testing.T) {
	h := newGatehouse(t)
	h.setOperators(firstOperator, firstOperator, "stolen")
	h.accepted(h.registersAs("stolen", "honest"))
	beforeTheft := h.keeping(firstOperator, "heir")

	h.accepted(h.registersAs("stolen", "planted"))
	h.adoptsWith(h.withOperators(firstOperator), "stolen", h.keeping("stolen", firstOperator))
	h.accepted(h.works("planted"))

	h.adoptsWith(h.withOperators("heir"), firstOperator, beforeTheft)
	h.accepted(h.works("honest"))
	h.turnedAway(h.works("planted"), "has been revoked")
}

func TestAThiefCannotSoftenAnApprovedRemoval(t *testing.T) {
	for name, keeps := range map[string]bool{"keep": true, "revoke": false} {
		t.Run(name, func(t *testing.T) {
			h, next := federatedGatehouse(t)
			approves := func(signer string, removals ...entry.Removal) fsm.Receipt {
				return h.proposes(action.FederationApprove, next, signer, removals...)
			}
			chosen := revoking("stolen")
			if keeps {
				chosen = h.keeping("stolen", "heir")
			}

			h.wantRefusal(approves("heir"), "--keep-grants or --revoke-grants")
			wantAccepted(t, approves("heir", h.keeping("stolen", "heir")))
			cosignedEarlier := h.approvesTogether(next, h.keeping("stolen", "heir"), "stolen", "heir")
			wantAccepted(t, approves("heir", chosen))

			h.accepted(h.registersAs("stolen", "unseen"))
			h.wantRefusal(approves("stolen", h.keeping("stolen", "heir")), "cannot keep grants on their own")
			h.wantRefusal(h.offer(cosignedEarlier, next.Document.Canonical()), "has already decided")

			// The choice also outlasts the approval that brought it.
			wantAccepted(t, h.proposes(action.FederationApprove, h.fed.Next(fsmtest.Stricter), "heir"))
			h.decide(next)

			h.turnedAway(h.works("unseen"), "has been revoked")
			if got := h.submit(h.works("seen"))[0]; got.Accepted() != keeps {
				t.Errorf("the reviewed agent got %v, want it accepted: %t", got.Code, keeps)
			}
		})
	}
}

func TestTheChoiceForARivalDocumentIsDeleted(t *testing.T) {
	h, rival := federatedGatehouse(t)
	wantAccepted(t, h.proposes(action.FederationApprove, rival, "heir", revoking("stolen")))
	before := len(h.records("Sremovals/"))

	h.decide(h.fed.Next(func(d *federation.Document) { d.Constitution.Limits.HistoryDays++ }))
	if after := len(h.records("Sremovals/")); before != 1 || after != 0 {
		t.Errorf("the state has %d choices before the adoption and %d after it, want 1 and 0", before, after)
	}
}

func TestARemovalThatTheRegionNeverApprovedRevokes(t *testing.T) {
	h, next := federatedGatehouse(t)
	h.decide(next)
	h.turnedAway(h.works("seen"), "has been revoked")
}

// workStore counts the records that a machine reads and writes.
type workStore struct {
	store.Store
	records int
}

func (s *workStore) Get(key []byte) ([]byte, error) {
	if key[0] == 'S' {
		s.records++
	}
	return s.Store.Get(key)
}

func (s *workStore) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	return s.Store.Scan(lower, upper, func(key, value []byte) error {
		if key[0] == 'S' {
			s.records++
		}
		return visit(key, value)
	})
}

func (s *workStore) Commit(writes []store.Write) error {
	for _, w := range writes {
		if w.Key[0] == 'S' {
			s.records++
		}
	}
	return s.Store.Commit(writes)
}

func TestARemovalCostsTheSameForAnyNumberOfGrants(t *testing.T) {
	cost := func(grants int, keeps bool) int {
		h := &gatehouse{rig: newRig(t, fsmtest.New(1, 1))}
		for i := range grants {
			h.accepted(h.registersAs(firstOperator, fmt.Sprint("bot", i)))
		}
		removal := revoking(firstOperator)
		if keeps {
			removal = h.keeping(firstOperator, "heir")
		}

		h.apply(fsm.EncodeSeal())
		counted := &workStore{Store: h.st}
		h.st = counted
		h.open()

		counted.records = 0
		h.adoptsWith(h.withOperators("heir"), firstOperator, removal)
		return counted.records
	}

	for _, keeps := range []bool{true, false} {
		if few, many := cost(1, keeps), cost(100, keeps); few == 0 || many != few {
			t.Errorf("a removal touches %d records with one grant and %d with 100, want the same", few, many)
		}
	}
}

func TestPredecessorsAreLimited(t *testing.T) {
	check.E2E(t)
	h := &gatehouse{rig: newRig(t, fsmtest.New(1, 1))}

	// replaces gives the region count new operators beside the first, who inherits from the present ones.
	added := 0
	replaces := func(count int) fsm.Receipt {
		labels := []string{firstOperator}
		for range count {
			added++
			labels = append(labels, fmt.Sprint("operator ", added))
		}
		next := h.withOperators(labels...)

		var removals []entry.Removal
		for _, key := range h.fed.Document.RemovedOperators(next.Document, "a") {
			removals = append(removals, entry.Removal{Operator: key, Successor: publicKey(firstOperator), AsOf: 1})
		}
		rec := h.proposes(action.FederationAdopt, next, firstOperator, removals...)
		if rec.Accepted() {
			h.fed = next
		}
		return rec
	}

	for added < grant.PredecessorsMax {
		wantAccepted(t, replaces(8))
	}
	wantAccepted(t, replaces(1))
	h.wantRefusal(replaces(0), "can inherit grants from at most")
	h.setOperators(firstOperator, "heir")
}

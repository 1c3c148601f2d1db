package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/test/kit/check"
)

// gatehouse is a rig for the access actions. Keys are named by their labels. The key of an invitation has the label
// "line-" and its name.
type gatehouse struct {
	*rig
	signed int
}

const firstOperator = "a-operator"

func newGatehouse(t *testing.T, change ...func(*federation.Document)) *gatehouse {
	t.Helper()
	h := &gatehouse{rig: newRig(t, fsmtest.New(1, 3, change...))}
	t.Cleanup(h.checked) // another region must compute the same entries and the same state
	return h
}

func publicKey(label string) federation.Key { return fsmtest.Key(label).Public() }

// fresh gives a draft the present time and a new nonce.
func (h *gatehouse) fresh(d *pci.Draft) {
	h.signed++
	d.Nonce = fsmtest.Key(fmt.Sprint("nonce ", h.signed)).Seed()
	d.Timestamp = time.UnixMilli(h.now)
}

// by returns a function that signs a draft.
func (h *gatehouse) by(label string, change ...func(*pci.Draft)) func(pci.Draft, error) *pci.Envelope {
	return func(d pci.Draft, draftErr error) *pci.Envelope {
		h.fresh(&d)
		for _, c := range change {
			c(&d)
		}

		env, err := pci.Sign(d, fsmtest.Key(label))
		if err := errors.Join(draftErr, err); err != nil {
			h.t.Fatal(err)
		}
		return env
	}
}

// operates returns the proof of an operator's action. The first signer sends it, and the others cosign.
func (h *gatehouse) operates(name string, data map[string]any, signers ...string) *pci.Envelope {
	if len(signers) == 0 {
		signers = []string{firstOperator}
	}

	cosigners := &federation.Cosigners{AtMillis: h.now}
	for _, label := range signers[1:] {
		if err := h.fed.Document.Cosign("a", name, data, cosigners, fsmtest.Key(label)); err != nil {
			h.t.Fatal(err)
		}
	}
	return h.fed.Keyholder(fsmtest.Key(signers[0]), h.now).Sign(name, data, "", h.fresh)
}

func (h *gatehouse) invites(invite grant.Invite) *pci.Envelope {
	if invite.Key == (federation.Key{}) {
		invite.Key = publicKey("line-" + invite.Name)
	}
	return h.operates(action.AccessInvite, invite.Data(h.fed.Document, "a"))
}

// newcomer has the further keys that its role needs. Their labels are its own, a hyphen and the purpose.
func newcomer(role grant.Role, label string) grant.Invitee {
	purposes := map[grant.Role][]grant.Purpose{
		grant.Workstation: {grant.ApproverKey},
		grant.Approver:    {grant.ApproverKey},
		grant.Operator:    {grant.OperatorKey},
		grant.Region:      {grant.LogKey, grant.CosignKey, grant.OperatorKey},
	}

	n := grant.Invitee{Role: role, Key: fsmtest.Key(label), Label: label, Keys: map[grant.Purpose]pci.Signer{}}
	for _, purpose := range purposes[role] {
		n.Keys[purpose] = fsmtest.Key(label + "-" + string(purpose))
	}
	return n
}

func (h *gatehouse) joinsWith(invitation string, n grant.Invitee, change ...func(*pci.Draft)) *pci.Envelope {
	line := "line-" + invitation
	return h.by(line, change...)(grant.JoinDraft(h.fed.Document, "a", publicKey(line), n))
}

func (h *gatehouse) joins(invitation string, role grant.Role, label string) *pci.Envelope {
	return h.joinsWith(invitation, newcomer(role, label))
}

// admit invites one newcomer, which joins. Its name is its label.
func (h *gatehouse) admit(role grant.Role, label string) {
	h.t.Helper()
	h.accepted(h.invites(grant.Invite{Name: label, Role: role}), h.joins(label, role, label))
}

func (h *gatehouse) renews(label string) *pci.Envelope {
	return h.by(label)(grant.RenewDraft(h.fed.Document, "a", publicKey(label)))
}

func (h *gatehouse) releases(label string) *pci.Envelope {
	return h.by(label)(grant.ReleaseDraft(h.fed.Document, "a", publicKey(label)))
}

func (h *gatehouse) registers(workstation, id, label string) *pci.Envelope {
	return h.by(workstation)(grant.RegisterDraft(h.fed.Document, "a", publicKey(workstation), id, fsmtest.Key(label)))
}

// works returns a proof of the registered agent with a key.
func (h *gatehouse) works(label string) *pci.Envelope {
	h.t.Helper()
	sender := h.fed.Agent(h.agent(label).ID, h.now)
	sender.Key = fsmtest.Key(label)
	return sender.Sign(action.SessionOpen, open(fmt.Sprint("s", h.signed)), "", h.fresh)
}

func (h *gatehouse) agent(label string) *registry.Agent {
	h.t.Helper()
	agent, err := h.view().Registry().AgentByKey(publicKey(label))
	if err != nil {
		h.t.Fatal(err)
	}
	return agent
}

// accepted submits proofs in one command.
func (h *gatehouse) accepted(proofs ...*pci.Envelope) {
	h.t.Helper()
	for i, rec := range h.submit(proofs...) {
		if !rec.Accepted() {
			h.t.Fatalf("proof %d, %s: got %v (%s), want success", i, rec.Action, rec.Code, rec.Reason)
		}
	}
}

// turnedAway wants a denial without an entry. Its reason must contain the given one.
func (h *gatehouse) turnedAway(proof *pci.Envelope, reason string) {
	h.t.Helper()
	size := h.size()
	rec := h.submit(proof)[0]
	if rec.Accepted() || h.size() != size || !strings.Contains(rec.Reason, reason) {
		h.t.Errorf("%s: got %v (%s) and %d entries, want %q and none",
			rec.Action, rec.Code, rec.Reason, h.size()-size, reason)
	}
}

func (h *gatehouse) wantRole(want grant.Role, labels ...string) {
	h.t.Helper()
	for _, label := range labels {
		g, err := h.view().Registry().GrantByKey(publicKey(label))
		if err != nil || g.RoleAt(h.now) != want {
			h.t.Errorf("the grant of %s is %+v, %v; want the role %q", label, g, err, want)
		}
	}
}

// pods returns a reusable invitation that is valid for a year.
func pods(role grant.Role) grant.Invite {
	return grant.Invite{Name: "pods", Role: role, Reusable: true, ValidMillis: 365 * 24 * grant.HourMillis}
}

func TestAnInvitationAloneNeverGivesAVote(t *testing.T) {
	h := newGatehouse(t)
	for role, want := range map[grant.Role]grant.Role{
		grant.ReadReplica: grant.ReadReplica, grant.Reader: grant.Reader, grant.Agent: grant.Agent, grant.Workstation: grant.Workstation,
		grant.Voter: "", grant.Operator: "", grant.Region: "",
	} {
		label := "new-" + string(role)
		h.admit(role, label)
		h.wantRole(want, label)
		if g, err := h.view().Registry().GrantByKey(publicKey("line-" + label)); !errors.Is(err, fsm.ErrNotFound) {
			t.Errorf("the key of the invitation for a %s holds %+v, %v; want nothing", role, g, err)
		}
	}

	h.accepted(h.accepts("new-voter"))
	h.wantRole(grant.ReadReplica, "new-voter")
	for _, label := range []string{"line-new-voter", "new-voter", "new-operator", "new-operator-operator"} {
		h.turnedAway(h.changesVoter(action.VoterAdd, "new-voter", label), "does not belong to an operator")
	}
	if voters, err := h.view().Voters(); err != nil || len(voters) != 3 {
		t.Errorf("the voters after all joins: %+v, %v; want the 3 founders", voters, err)
	}
}

func TestNewcomersRaceForTheLastUse(t *testing.T) {
	h := newGatehouse(t)
	h.accepted(h.invites(grant.Invite{Name: "pods", Role: grant.ReadReplica, Max: 2}))
	h.accepted(h.joins("pods", grant.ReadReplica, "first"))

	both := h.submit(h.joins("pods", grant.ReadReplica, "second"), h.joins("pods", grant.ReadReplica, "third"))
	if !both[0].Accepted() || both[1].Reason != grant.ReasonInvitationUsed || both[1].HasEntry {
		t.Errorf("two joins in one command got %+v, want success and then a denial without an entry", both)
	}

	retry := h.joins("pods", grant.ReadReplica, "second")
	h.turnedAway(retry, grant.ReasonUnchanged)
	if key, joined, err := h.view().CheckJoin(retry, h.now); err != nil || !joined || key != publicKey("second") {
		t.Errorf("CheckJoin of a retry: %x, %t, %v; want the newcomer, which has joined", key, joined, err)
	}
}

func TestJoinsThatAreRefused(t *testing.T) {
	h := newGatehouse(t, fsmtest.OpenRegistration)
	h.admit(grant.ReadReplica, "used")
	h.accepted(
		h.invites(grant.Invite{Name: "good", Role: grant.Workstation}),
		h.invites(grant.Invite{Name: "old", Role: grant.ReadReplica, ValidMillis: 1}),
		h.invites(grant.Invite{Name: "revoked", Role: grant.ReadReplica}),
	)
	h.accepted(h.revokes("revoked"))
	h.now++

	// This approver has agreed to join with another workstation.
	consent, err := grant.SignConsent(fsmtest.Key("victim"), publicKey("line-good"), publicKey("other"), grant.ApproverKey)
	if err != nil {
		t.Fatal(err)
	}
	thief := grant.Invitee{
		Role: grant.Workstation, Key: fsmtest.Key("new"), Consents: map[grant.Purpose]grant.Consent{grant.ApproverKey: consent},
	}

	for reason, proof := range map[string]*pci.Envelope{
		grant.ReasonInvitationUnknown: h.joins("wrong", grant.ReadReplica, "new"),
		grant.ReasonInvitationUsed:    h.joins("used", grant.ReadReplica, "new"),
		grant.ReasonInvitationExpired: h.joins("old", grant.ReadReplica, "new"),
		grant.ReasonInvitationRevoked: h.joins("revoked", grant.ReadReplica, "new"),
		grant.ReasonInvitationRole:    h.joins("good", grant.Reader, "new"),
		grant.ReasonConsent:           h.joinsWith("good", thief),
	} {
		h.turnedAway(proof, reason)
		_, _, err := h.view().CheckJoin(proof, h.now)
		if denial, ok := errors.AsType[*pci.Reject](err); !ok || denial.Detail != grant.Explain(reason) {
			t.Errorf("CheckJoin says %v, want the sentence for %s", err, reason)
		}
	}

	workstation := newcomer(grant.Workstation, "new")
	h.turnedAway(h.joinsWith("good", workstation, func(d *pci.Draft) { d.AgentID = "alice" }), "agent_id for this key")
	h.turnedAway(h.joinsWith("good", workstation, func(d *pci.Draft) { d.IhsanScore = 0.1 }), "ihsan")
	for _, taken := range []string{firstOperator, "a-1", "used", "line-good"} {
		h.turnedAway(h.joins("good", grant.Workstation, taken), "key-taken")
		workstation.Keys[grant.ApproverKey] = fsmtest.Key(taken)
		h.turnedAway(h.joinsWith("good", workstation), "key-taken")
	}

	// No denial has used the invitation up, or left half a workstation behind.
	h.accepted(h.joins("good", grant.Workstation, "new"))
}

func TestAnInvitationStaysExpiredIfTheClockGoesBack(t *testing.T) {
	h := newGatehouse(t)
	h.accepted(h.invites(grant.Invite{Name: "two", Role: grant.ReadReplica, Max: 2}))
	h.now += grant.ValidMillis - 1
	h.accepted(h.joins("two", grant.ReadReplica, "early"))

	h.now++
	h.turnedAway(h.joins("two", grant.ReadReplica, "late"), grant.ReasonInvitationExpired)
	h.admit(grant.ReadReplica, "moves-log-time")
	h.now = start
	h.turnedAway(h.joins("two", grant.ReadReplica, "late"), grant.ReasonInvitationExpired)
}

func TestLeases(t *testing.T) {
	h := newGatehouse(t)
	h.accepted(h.invites(pods(grant.Agent)), h.joins("pods", grant.Agent, "one"))
	h.now += grant.RenewAfterMillis - 1
	h.turnedAway(h.renews("one"), grant.ReasonUnchanged)
	h.now++
	h.accepted(h.renews("one"))

	h.now += grant.LeaseMillis - 1
	h.accepted(h.works("one"))

	h.now++
	h.wantRole("", "one")
	h.turnedAway(h.works("one"), grant.ReasonLapsed)
	h.turnedAway(h.renews("one"), grant.ReasonLapsed)
	h.accepted(h.joins("pods", grant.Agent, "two"))
	h.turnedAway(h.works("one"), grant.ReasonLapsed)

	h.accepted(h.releases("two"))
	h.turnedAway(h.releases("two"), grant.ReasonUnchanged)
	h.accepted(h.joins("pods", grant.Agent, "one"), h.works("one"))

	// A lapsed key keeps its id with a new invitation, but only with one for its owner.
	h.accepted(
		h.invites(grant.Invite{Name: "next", Role: grant.Agent, Owner: "pods"}),
		h.invites(grant.Invite{Name: "foreign", Role: grant.Agent}),
	)
	h.turnedAway(h.joins("foreign", grant.Agent, "two"), "key-taken")
	h.accepted(h.joins("next", grant.Agent, "two"), h.works("two"))
}

func TestARevokedKeyNeverReturns(t *testing.T) {
	for _, role := range []grant.Role{grant.ReadReplica, grant.Agent} {
		h := newGatehouse(t)
		h.accepted(h.invites(pods(role)), h.joins("pods", role, "stolen"))
		h.accepted(h.revokes(grant.NameFor("pods", publicKey("stolen"))))
		h.turnedAway(h.renews("stolen"), grant.ReasonRevoked)

		// A later join forgets all lapsed holders.
		h.accepted(h.joins("pods", role, "lapsed"))
		h.now += 2 * grant.LeaseMillis
		h.accepted(h.joins("pods", role, "later"), h.releases("later"))
		h.turnedAway(h.joins("pods", role, "stolen"), grant.ReasonRevoked)
		h.denied(h.adds(grant.Item{Role: grant.ReadReplica, Key: publicKey("stolen")}), "key-taken")

		if role == grant.Agent {
			h.accepted(h.operates(action.AgentRevoke, inMarket("agent_id", h.agent("lapsed").ID)))
			h.turnedAway(h.joins("pods", role, "lapsed"), grant.ReasonRevoked)
		}
	}
}

func TestAThousandJoinsBringNoQuota(t *testing.T) {
	check.E2E(t)

	const joins, proofsPerDay = 1000, 5
	h := newGatehouse(t, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay = proofsPerDay })
	h.accepted(h.invites(pods(grant.Agent)))

	worked := 0
	for i := range joins {
		label := fmt.Sprint("pod-", i/2) // each key joins twice
		sender := h.fed.Agent(grant.NameFor("pods", publicKey(label)), h.now)
		sender.Key = fsmtest.Key(label)
		work := sender.Sign(action.SessionOpen, open(fmt.Sprint("s", i)), "", h.fresh)

		got := h.submit(h.joins("pods", grant.Agent, label), work, h.releases(label))
		if got[1].Accepted() {
			worked++
		} else if got[1].Reason != "invitation-quota" {
			t.Fatalf("join %d, its proof and its release got %+v; want only the quota to deny", i, got)
		}
	}

	if worked != proofsPerDay {
		t.Errorf("%d joins recorded %d proofs, want %d", joins, worked, proofsPerDay)
	}
	if grants, err := h.view().Registry().Grants("", fsm.PageMax); err != nil || len(grants) != 2 {
		t.Errorf("the state has %d grants, %v; want the invitation and its last holder", len(grants), err)
	}

	h.admit(grant.Agent, "other")
	h.accepted(h.works("other"))
}

// None of these holders ever releases its lease, as if each was killed.
func TestDeadHoldersNeverLockOutNewOnes(t *testing.T) {
	check.E2E(t)

	h := newGatehouse(t)
	h.accepted(h.invites(pods(grant.Agent)), h.joins("pods", grant.Agent, "running"))
	h.now++
	h.accepted(h.joins("pods", grant.Agent, "oldest"))
	h.now += grant.RenewAfterMillis
	h.accepted(h.renews("running"))

	for i := range grant.HoldersMax - 2 {
		h.accepted(h.joins("pods", grant.Agent, fmt.Sprint("dead-", i)))
	}
	h.accepted(h.works("oldest"))

	h.now++
	h.accepted(h.joins("pods", grant.Agent, "new"))
	h.accepted(h.works("new"), h.works("running"))
	h.turnedAway(h.works("oldest"), grant.ReasonLapsed)

	// A holder that was only silent comes back with its id.
	h.accepted(h.joins("pods", grant.Agent, "oldest"))
	h.accepted(h.works("oldest"))
	if leases, err := h.view().Registry().CountLeases(publicKey("line-pods"), h.now); leases != grant.HoldersMax {
		t.Errorf("the invitation has %d leases (%v), want %d", leases, err, grant.HoldersMax)
	}
}

func TestAFloodOfJoinsDelaysTheNextByUnderASecond(t *testing.T) {
	check.E2E(t)

	h := newGatehouse(t)
	h.accepted(h.invites(pods(grant.ReadReplica)))

	// Each command advances log time by a millisecond, so the bucket regains a few joins meanwhile.
	joins := 0
	for h.submit(h.joins("pods", grant.ReadReplica, "looping"), h.releases("looping"))[0].Accepted() {
		if joins++; joins > grant.JoinsPerHour+grant.JoinsPerHour/100 {
			t.Fatalf("%d joins were accepted at once, want about %d", joins, grant.JoinsPerHour)
		}
	}
	if joins < grant.JoinsPerHour {
		t.Fatalf("only %d joins were accepted, want %d", joins, grant.JoinsPerHour)
	}

	next := h.joins("pods", grant.ReadReplica, "next")
	if _, _, err := h.view().CheckJoin(next, h.now); !errors.Is(err, fsm.ErrInvitationBusy) {
		t.Errorf("CheckJoin during the flood: %v, want that the invitation is busy", err)
	}
	h.turnedAway(next, grant.ReasonInvitationBusy)

	h.now += grant.HourMillis/grant.JoinsPerHour + int64(2*joins)
	h.accepted(h.joins("pods", grant.ReadReplica, "next"))
}

func TestAWorkstationRegistersOnlyItsOwnAgents(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Workstation, "ada")
	h.admit(grant.Agent, "pod")
	h.accepted(h.registers("ada", "ada.codex", "codex"))
	h.accepted(h.works("codex"))
	if agent := h.agent("codex"); agent.Owner != "ada" || agent.Approver {
		t.Errorf("the workstation's agent is %+v, want a plain agent of ada", agent)
	}

	h.turnedAway(h.registers("ada", "ada.codex", "codex"), grant.ReasonUnchanged)
	h.turnedAway(h.registers("ada", "ada.codex", "new"), "agent-exists")
	h.turnedAway(h.registers("ada", "adam.codex", "new"), grant.ReasonPrefix)
	h.turnedAway(h.registers("pod", "pod.codex", "new"), grant.ReasonPrefix)
	h.turnedAway(h.registers("codex", "ada.codex.child", "new"), grant.ReasonPrefix)
	h.turnedAway(h.registers("ada", "ada.person", "ada-approver"), "key-taken")

	asAda := h.by("ada", func(d *pci.Draft) { d.AgentID = grant.SenderID(publicKey("ada")) })
	forOther := asAda(grant.RegisterDraft(h.fed.Document, "a", publicKey("other"), "ada.new", fsmtest.Key("new")))
	h.turnedAway(forOther, grant.ReasonConsent)

	h.accepted(h.operates(action.AgentRevoke, inMarket("agent_id", "ada.codex")))
	h.turnedAway(h.registers("ada", "ada.codex", "new"), grant.ReasonRevoked)

	for i := range grant.AgentsMax - 2 {
		id := fmt.Sprint("ada.", i)
		h.accepted(h.registers("ada", id, id))
	}
	h.turnedAway(h.registers("ada", "ada.more", "new"), grant.ReasonAgentsFull)

	// Revoking the workstation's own agent is revoking the workstation.
	h.accepted(h.operates(action.AgentRevoke, inMarket("agent_id", "ada")))
	h.wantRole("", "ada")
	h.turnedAway(h.works("ada.0"), "has been revoked")
}

func TestAnApproverCountsOnceAccepted(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Workstation, "ada")
	brings := func(label string) *pci.Envelope {
		return h.by("ada")(grant.ApproverDraft(h.fed.Document, "a", publicKey("ada"), fsmtest.Key(label)))
	}
	approves := func(label string) *pci.Envelope {
		sender := h.fed.Agent(grant.ApproverID(publicKey(label)), h.now)
		sender.Key = fsmtest.Key(label)
		return sender.Sign(action.ApprovalGrant, approvalData("ada", h.signed, h.now+minute, true), "", h.fresh)
	}

	h.turnedAway(approves("ada-approver"), "not registered")
	h.turnedAway(brings("ada-approver"), grant.ReasonUnchanged)
	h.turnedAway(brings("second"), grant.ReasonNameTaken)
	h.accepted(h.accepts("ada.approver"), approves("ada-approver"))

	acceptsFirst := h.accepts("ada.approver")
	h.accepted(h.revokes("ada.approver"), brings("second"))
	h.turnedAway(approves("ada-approver"), "has been revoked")
	h.denied(acceptsFirst, grant.ReasonRevoked)
	h.turnedAway(approves("second"), "not registered")
}

func TestAnInvitedApproverSignsWithASecondKey(t *testing.T) {
	h := newGatehouse(t)
	h.admit(grant.Workstation, "ada")
	approves := func(label string) *pci.Envelope {
		sender := h.fed.Agent(grant.ApproverID(publicKey(label)), h.now)
		sender.Key = fsmtest.Key(label)
		return sender.Sign(action.ApprovalGrant, approvalData("ada", h.signed, h.now+minute, true), "", h.fresh)
	}

	h.accepted(h.invites(grant.Invite{Name: "fay", Role: grant.Approver, Owner: "ada", Teams: []string{"finance"}}))
	h.accepted(h.joins("fay", grant.Approver, "fay"))
	h.wantRole("", "fay")
	h.turnedAway(approves("fay-approver"), "not registered")

	h.accepted(h.accepts("fay"), approves("fay-approver"))
	h.wantRole(grant.Approver, "fay")
	h.turnedAway(approves("fay"), "not registered")
	if teams := h.agent("fay-approver").Teams; !slices.Equal(teams, []string{"finance"}) {
		t.Errorf("the approver has the teams %q, want that of the invitation", teams)
	}

	h.accepted(h.revokes("fay"))
	h.turnedAway(approves("fay-approver"), "has been revoked")

	// Neither an agent's key nor a revoked one becomes an approver's.
	for name, taken := range map[string]string{"eve": "ada", "mal": "fay-approver"} {
		thief := newcomer(grant.Approver, name)
		thief.Keys[grant.ApproverKey] = fsmtest.Key(taken)
		h.accepted(h.invites(grant.Invite{Name: name, Role: grant.Approver}), h.joinsWith(name, thief))
		h.denied(h.accepts(name), "key-taken")
	}
}

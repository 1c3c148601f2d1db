package registry_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

// voterData returns payload.data of region.voter. more has the label of the voter that node replaces.
func voterData(op, node string, more ...string) map[string]any {
	d := map[string]any{"region": "a", "op": op, "node": fsmrig.HexKey(node)}
	if op == "add" || op == "replace" {
		d["name"] = node
		d["addresses"] = []any{"/ip4/127.0.0.1/tcp/4001"}
	}
	if len(more) > 0 {
		d["replaces"] = fsmrig.HexKey(more[0])
	}
	return d
}

func TestVoters(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	op := r.Operator()
	names := func() (list []string) {
		vs, err := r.View().Voters()
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range vs {
			list = append(list, v.Name)
		}
		return list
	}

	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("add", "a-1")), "voter-exists")
	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("add", "a-operator")), "key-taken")
	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("remove", "n1")), "voter-unknown")
	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("transfer", "n1")), "voter-unknown")
	op.SignAndSubmit(pci.Success, "region.voter", voterData("replace", "n1", "a-2"))
	if got := fmt.Sprint(names()); got != "[a-1 a-3 n1]" {
		t.Fatalf("after replacing a-2: %s", got)
	}

	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("add", "a-2")), "voter-id-spent")
	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("replace", "a-2", "a-3")), "voter-id-spent")
	if got := fmt.Sprint(names()); got != "[a-1 a-3 n1]" {
		t.Fatalf("a refused replacement removed a voter: %s", got)
	}

	op.SignAndSubmit(pci.Success, "region.voter", voterData("add", "n2"))
	op.SignAndSubmit(pci.Success, "region.voter", voterData("add", "n3"))
	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("add", "n4")), "too-many-voters")
	op.SignAndSubmit(pci.Success, "region.voter", voterData("transfer", "n3"))
	for _, n := range []string{"n1", "n2", "n3", "a-1"} {
		op.SignAndSubmit(pci.Success, "region.voter", voterData("remove", n))
	}
	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "region.voter", voterData("remove", "a-3")), "last-voter")
}

func TestVoters_KeyCannotBecomeAgentKey(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	op := r.Operator()
	op.SignAndSubmit(pci.Success, "region.voter", map[string]any{
		"region": "a",
		"op":     "add",
		"node":   fsmrig.HexKey("new-voter"),
		"name":   "a-9",
	})

	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", fsmrig.RegisterData("y", fsmrig.HexKey("new-voter"), "acme")), "key-taken")
	op.SignAndSubmit(pci.Success, "region.voter", map[string]any{"region": "a", "op": "remove", "node": fsmrig.HexKey("new-voter")})
	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", fsmrig.RegisterData("y", fsmrig.HexKey("new-voter"), "acme")), "key-taken")
}

func TestVoters_GrantFollowsMembership(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.InviteAndJoin(grant.Reader, "reader")
	r.InviteAndJoin(grant.Voter, "refused")
	r.InviteAndJoin(grant.Voter, "server")
	r.MustAccept(r.InviteProof(fsmrig.PodsInvitation(grant.ReadReplica)), r.JoinProof("pods", grant.ReadReplica, "pod"), r.RevokeProof("refused"))
	r.MustDenyWithEntry(changeVoterProof(r, action.VoterAdd, "refused"), grant.ReasonRevoked)
	r.MustDenyWithEntry(changeVoterProof(r, action.VoterAdd, "reader"), "key-taken")
	r.MustDenyWithEntry(changeVoterProof(r, action.VoterAdd, "line-pods"), "key-taken")

	r.MustAccept(changeVoterProof(r, action.VoterAdd, "server"), changeVoterProof(r, action.VoterAdd, "pod"), r.RevokeProof("pods"))
	r.MustDenyWithEntry(r.RevokeProof("server"), grant.ReasonVotes)
	setOperators(r, fsmrig.FirstOperator, "successor")
	r.Now += grant.LeaseMillis
	wantRole(r, grant.Voter, "server", "pod")

	r.MustAccept(changeVoterProof(r, action.VoterRemove, "server", "successor"))
	wantRole(r, "", "server")
}

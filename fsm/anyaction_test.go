package fsm_test

import (
	"cmp"
	"slices"
	"strings"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/merkle"
)

// actions draws the actions of one run: each known one, an unknown one, and more of those that build on each other.
func (g *proofGenerator) actions(known []string) []string {
	frequent := []string{
		"session.transition", "session.transition", "session.transition", "session.open",
		"memory.store", "session.branch", "session.merge", "approval.grant", "market.issue",
	}
	more := rapid.SliceOfN(rapid.SampledFrom(frequent), 15, 15).Draw(g.rt, "more actions")

	first := []string{"access.renew", "access.release", "access.invite", "access.join", "session.open", "memory.store", "\x00"}
	return append(first, rapid.Permutation(slices.Concat(more, known)).Draw(g.rt, "actions")...)
}

// sender usually returns a sender that may take the action.
func (g *proofGenerator) sender(actionName string) *fsmtest.Sender {
	switch {
	case rapid.IntRange(0, 3).Draw(g.rt, "any sender") == 3:
		return rapid.SampledFrom(g.senders).Draw(g.rt, "sender")
	case action.NeedsOperator(actionName), actionName == action.ApprovalGrant, actionName == action.PatternReport:
		return g.senders[len(g.senders)-1]
	case strings.HasPrefix(actionName, "child."):
		return g.child.Signer("a")
	case action.AccessFamily.Has(actionName):
		labels := map[string]string{action.AccessJoin: "line", action.AccessRegister: "workstation"}
		key := fsmtest.Key(cmp.Or(labels[actionName], "pod"))
		signer := g.r.Fed.Keyholder(key, g.r.Now)
		signer.AgentID = grant.SenderID(key.Public())
		return signer
	}
	return g.senders[0]
}

func (g *proofGenerator) memoryData(actionName string) map[string]any {
	id := rapid.SampledFrom(slices.Concat(g.memories, []string{CallID(0)})).Draw(g.rt, "memory")
	if actionName == action.MemoryForget {
		return RegionData("memory", id)
	}

	scope := rapid.SampledFrom([]string{"person", "team:a", "project:" + strings.Repeat("p", 128)}).Draw(g.rt, "scope")
	options := [][]any{nil, {"replaces", id}, {"sources", []any{id}}, {"until", g.count()}, {"approval", CallID(0)}}
	return MemoryData(scope, g.text(4096), rapid.SampledFrom(options).Draw(g.rt, "option")...)
}

// accessData returns valid data of an access action, for a holder with this label and role.
func accessData(d *federation.Document, actionName, label string, role grant.Role) map[string]any {
	line := PublicKey("line")

	var draft pci.Draft
	switch actionName {
	case action.AccessInvite:
		return grant.Invite{Name: "n", Role: role, Key: line}.Data(d, "a")
	case action.AccessGrant:
		return grant.Batch{Add: []grant.Item{{Role: grant.ReadReplica, Key: PublicKey(label)}}}.Data(d, "a")
	case action.AccessRevoke:
		return grant.RevokeData(d, "a", grant.Ref{Name: "n", Key: line})
	case action.AccessJoin:
		draft, _ = grant.JoinDraft(d, "a", line, grant.Invitee{Role: role, Key: fsmtest.Key(label)})
	case action.AccessRegister:
		draft, _ = grant.RegisterDraft(d, "a", PublicKey("workstation"), "workstation.agent", fsmtest.Key(label))
	default:
		draft, _ = grant.RenewDraft(d, "a", PublicKey(label))
	}

	data := map[string]any{}
	for _, field := range draft.Data.Fields() {
		data[field.Name] = field.Value
	}
	return data
}

func (g *proofGenerator) accessData(actionName string) map[string]any {
	label := rapid.SampledFrom([]string{"node", "node", "other", "line", "agent-alice", "a-1"}).Draw(g.rt, "holder")
	data := accessData(g.r.Fed.Document, actionName, label, grant.Agent)
	if actionName == action.AccessInvite {
		data["reusable"] = rapid.Bool().Draw(g.rt, "reusable")
	}
	return data
}

func (g *proofGenerator) childData(actionName string) (data map[string]any) {
	name := rapid.SampledFrom([]string{g.child.Name, g.child.Name, strings.Repeat("c", 63)}).Draw(g.rt, "child")

	var err error
	switch actionName {
	case action.ChildRegister:
		document := g.child.Document
		if rapid.Bool().Draw(g.rt, "its own parent") {
			document = g.r.Fed.Document
		}
		data, err = entry.RegisterChildData("a", name, document)
	case action.ChildAdopt:
		_, adoption := g.child.NextAdoption(NoChange)
		if rapid.Bool().Draw(g.rt, "unsigned") {
			adoption = &entry.Adoption{Document: adoption.Document}
		}
		data, err = entry.AdoptChildData("a", name, adoption)
	case action.ChildAnchor:
		size := rapid.SampledFrom([]int64{1, 1000, 1 << 40}).Draw(g.rt, "size")
		certificate := g.child.Certificate("a", size, g.child.Ledger.Root(size), g.r.Now)
		hashes := rapid.SampledFrom([]int{0, 0, 1, 64}).Draw(g.rt, "hashes")
		data = entry.AnchorData("a", name, certificate, make([]merkle.Hash, hashes))
	case action.ChildReport:
		pattern := map[string]any{"name": g.text(128), "statement": g.text(2048), "children": g.count()}
		data = RegionData("child", name, "patterns", []any{pattern})
	default:
		data = RegionData("child", name)
	}

	if err != nil {
		g.rt.Fatal(err)
	}
	return data
}

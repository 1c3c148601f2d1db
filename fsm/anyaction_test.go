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
func (c *chooser) actions(known []string) []string {
	frequent := []string{
		"session.transition", "session.transition", "session.transition", "session.open",
		"memory.store", "session.branch", "session.merge", "approval.grant", "market.issue",
	}
	more := rapid.SliceOfN(rapid.SampledFrom(frequent), 15, 15).Draw(c.rt, "more actions")

	first := []string{"access.renew", "access.release", "access.invite", "access.join", "session.open", "memory.store", "\x00"}
	return append(first, rapid.Permutation(slices.Concat(more, known)).Draw(c.rt, "actions")...)
}

// sender usually returns a sender that may take the action.
func (c *chooser) sender(actionName string) *fsmtest.Sender {
	switch {
	case rapid.IntRange(0, 3).Draw(c.rt, "any sender") == 3:
		return rapid.SampledFrom(c.senders).Draw(c.rt, "sender")
	case action.NeedsOperator(actionName), actionName == action.ApprovalGrant, actionName == action.PatternReport:
		return c.senders[len(c.senders)-1]
	case strings.HasPrefix(actionName, "child."):
		return c.child.as("a")
	case action.AccessFamily.Has(actionName):
		labels := map[string]string{action.AccessJoin: "line", action.AccessRegister: "workstation"}
		key := fsmtest.Key(cmp.Or(labels[actionName], "pod"))
		signer := c.r.fed.Keyholder(key, c.r.now)
		signer.AgentID = grant.SenderID(key.Public())
		return signer
	}
	return c.senders[0]
}

func (c *chooser) memoryData(actionName string) map[string]any {
	id := rapid.SampledFrom(slices.Concat(c.memories, []string{callID(0)})).Draw(c.rt, "memory")
	if actionName == action.MemoryForget {
		return inMarket("memory", id)
	}

	scope := rapid.SampledFrom([]string{"person", "team:a", "project:" + strings.Repeat("p", 128)}).Draw(c.rt, "scope")
	options := [][]any{nil, {"replaces", id}, {"sources", []any{id}}, {"until", c.count()}, {"approval", callID(0)}}
	return note(scope, c.text(4096), rapid.SampledFrom(options).Draw(c.rt, "option")...)
}

// accessData returns valid data of an access action, for a holder with this label and role.
func accessData(d *federation.Document, actionName, label string, role grant.Role) map[string]any {
	line := publicKey("line")

	var draft pci.Draft
	switch actionName {
	case action.AccessInvite:
		return grant.Invite{Name: "n", Role: role, Key: line}.Data(d, "a")
	case action.AccessGrant:
		return grant.Batch{Add: []grant.Item{{Role: grant.ReadReplica, Key: publicKey(label)}}}.Data(d, "a")
	case action.AccessRevoke:
		return grant.RevokeData(d, "a", grant.Ref{Name: "n", Key: line})
	case action.AccessJoin:
		draft, _ = grant.JoinDraft(d, "a", line, grant.Invitee{Role: role, Key: fsmtest.Key(label)})
	case action.AccessRegister:
		draft, _ = grant.RegisterDraft(d, "a", publicKey("workstation"), "workstation.agent", fsmtest.Key(label))
	default:
		draft, _ = grant.RenewDraft(d, "a", publicKey(label))
	}

	data := map[string]any{}
	for _, field := range draft.Data.Fields() {
		data[field.Name] = field.Value
	}
	return data
}

func (c *chooser) accessData(actionName string) map[string]any {
	label := rapid.SampledFrom([]string{"node", "node", "other", "line", "agent-alice", "a-1"}).Draw(c.rt, "holder")
	data := accessData(c.r.fed.Document, actionName, label, grant.Agent)
	if actionName == action.AccessInvite {
		data["reusable"] = rapid.Bool().Draw(c.rt, "reusable")
	}
	return data
}

func (c *chooser) childData(actionName string) (data map[string]any) {
	name := rapid.SampledFrom([]string{c.child.Name, c.child.Name, strings.Repeat("c", 63)}).Draw(c.rt, "child")

	var err error
	switch actionName {
	case action.ChildRegister:
		document := c.child.Document
		if rapid.Bool().Draw(c.rt, "its own parent") {
			document = c.r.fed.Document
		}
		data, err = entry.RegisterChildData("a", name, document)
	case action.ChildAdopt:
		_, adoption := c.child.adoption(unchanged)
		if rapid.Bool().Draw(c.rt, "unsigned") {
			adoption = &entry.Adoption{Document: adoption.Document}
		}
		data, err = entry.AdoptChildData("a", name, adoption)
	case action.ChildAnchor:
		size := rapid.SampledFrom([]int64{1, 1000, 1 << 40}).Draw(c.rt, "size")
		certificate := c.child.Certificate("a", size, c.child.Ledger.Root(size), c.r.now)
		hashes := rapid.SampledFrom([]int{0, 0, 1, 64}).Draw(c.rt, "hashes")
		data = entry.AnchorData("a", name, certificate, make([]merkle.Hash, hashes))
	case action.ChildReport:
		pattern := map[string]any{"name": c.text(128), "statement": c.text(2048), "children": c.count()}
		data = inMarket("child", name, "patterns", []any{pattern})
	default:
		data = inMarket("child", name)
	}

	if err != nil {
		c.rt.Fatal(err)
	}
	return data
}

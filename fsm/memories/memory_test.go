package memories_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestStore_ValidatesData(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	var sources []any
	for i := range memory.SourcesMax + 1 {
		sources = append(sources, fsmrig.CallID(i))
	}

	long := strings.Repeat("x", memory.NameBytesMax)
	for name, data := range map[string]map[string]any{
		"a plain text":     fsmrig.MemoryData("person", "x", "text", "x"),
		"a long text":      fsmrig.MemoryData("person", strings.Repeat("x", memory.TextMax+1)),
		"a named person":   fsmrig.MemoryData("person:bob", "x"),
		"no name":          fsmrig.MemoryData("team:", "x"),
		"a path":           fsmrig.MemoryData("project:a/b", "x"),
		"a long name":      fsmrig.MemoryData("team:x"+long, "x"),
		"another kind":     fsmrig.MemoryData("Team:x", "x"),
		"a prefix":         fsmrig.MemoryData("person", "x", "replaces", "abcd"),
		"many sources":     fsmrig.MemoryData("person", "x", "sources", sources),
		"a source twice":   fsmrig.MemoryData("person", "x", "sources", []any{fsmrig.CallID(1), fsmrig.CallID(1)}),
		"words as sources": fsmrig.MemoryData("person", "x", "sources", []any{"my notes"}),
		"the year 10000":   fsmrig.MemoryData("person", "x", "until", 253_402_300_800_000),
		"until 0":          fsmrig.MemoryData("person", "x", "until", 0),
		"its own effects":  fsmrig.MemoryData("team:x", "x", "effects", []any{}),
	} {
		if rec := r.Submit(a.Sign("memory.store", data, ""))[0]; rec.Code != pci.RejectSchema || rec.HasEntry {
			t.Errorf("%s: %v, want SCHEMA without an entry", name, rec.Code)
		}
	}

	r.MustDeny(a.Sign("memory.store", fsmrig.MemoryData("person", "x", "until", r.Now), ""), "memory-expired")
	r.StoreMemory(a, "project:"+long, strings.Repeat("x", memory.TextMax), "sources", sources[1:], "until", r.Now+1)
	e, err := r.View().Entry(r.Size() - 1)
	if err != nil {
		t.Fatal(err)
	}
	if s, ok := e.StoredMemory(); !ok || s.Scope != "project:"+long || len(s.Sources) != memory.SourcesMax || s.Until != r.Now+1 {
		t.Errorf("the entry stored %+v, %t", s, ok)
	}
}

func TestStore_AcceptsLargestMemory(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	agent := r.RegisterAgent(strings.Repeat("é", pci.AgentIDBytesMax/2))
	scope := memory.ProjectPrefix + strings.Repeat("p", memory.NameBytesMax)
	var sources []any
	for i := range memory.SourcesMax {
		sources = append(sources, fmt.Sprintf("%064x", i))
	}

	first := r.StoreMemory(agent, scope, "first")
	r.StoreMemory(agent, scope, "second", "sources", sources, "replaces", first, "until", r.Now+fsmrig.Day)
}

func TestStore_ReplacesMemory(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	alice := r.RegisterOwnedAgent("alice", "ada", false)
	twin := r.RegisterOwnedAgent("twin", "ada", false)
	bob := r.RegisterOwnedAgent("bob", "bo", false)
	replace := func(a *fsmtest.Sender, scope, id string) *pci.Envelope {
		return a.Sign("memory.store", fsmrig.MemoryData(scope, "other", "replaces", id), "")
	}
	first := r.StoreMemory(alice, "project:p", "v1")
	r.MustDeny(replace(alice, "project:p", fsmrig.CallID(1)), "memory-unknown")
	r.MustDeny(replace(alice, "project:q", first), "memory-scope-differs")
	r.MustDeny(replace(bob, "project:p", first), "memory-scope-differs")
	r.MustDeny(alice.Sign("memory.store", fsmrig.MemoryData("person", "v1"), ""), "memory-exists")
	size := r.Size()
	newest := r.StoreMemory(twin, "project:p", "v2", "replaces", first)
	if old, err := r.View().Memories().Get(first); err != nil || old.ReplacedBy != newest || old.Owner != "ada" || r.Size() != size+1 {
		t.Errorf("after %d entries the old memory is %+v, %v", r.Size()-size, old, err)
	}

	r.MustDeny(replace(alice, "project:p", first), "memory-gone") // no fork
	for v := 3; v <= memory.VersionsMax; v++ {
		newest = r.StoreMemory(alice, "project:p", fmt.Sprint("v", v), "replaces", newest)
	}

	r.MustDeny(replace(alice, "project:p", newest), "memory-history-full")
	r.SubmitExpect(pci.Success, fsmrig.ForgetProof(alice, newest))
	r.MustDeny(replace(alice, "project:p", newest), "memory-gone")
	if old, err := r.View().Memories().Get(first); err != nil || old.ReplacedBy == "" || old.Forgotten != r.Size()-2 {
		t.Errorf("after its newest version was forgotten, the first one is %+v, %v", old, err)
	}
	r.MustPassFsck()
}

func TestStore_LimitsMemoriesPerOwner(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, func(d *federation.Document) { d.Constitution.Limits.MemoriesPerOwner = 2 }))
	alice, colleague := r.RegisterAgent("alice"), r.RegisterAgent("bob")
	r.StoreMemory(alice, "person", "one")
	r.SubmitExpect(pci.Success, fsmrig.ForgetProof(colleague, r.StoreMemory(colleague, "person", "two")))

	r.MustDeny(alice.Sign(action.MemoryStore, fsmrig.MemoryData("person", "three"), ""), "memory-limit-reached")
	r.StoreMemory(r.RegisterOwnedAgent("carol", "other", false), "person", "three")
}

func TestMemories_AreSharedOnlyInSingleOwnerRegion(t *testing.T) {
	for _, single := range []bool{false, true} {
		setOwner := func(d *federation.Document) { d.Regions[0].SingleOwner = single }
		r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.OpenRegistration, setOwner))
		agents := []*fsmtest.Sender{
			r.RegisterOwnedAgent("alice", "ada", false), r.RegisterOwnedAgent("bob", "bo", false), r.Fed.Agent("self", r.Now),
		}

		for i, author := range agents {
			other := agents[(i+1)%len(agents)]
			id := r.StoreMemory(author, "person", "first")
			for _, proof := range []*pci.Envelope{
				other.Sign(action.MemoryStore, fsmrig.MemoryData("person", "second", "replaces", id), ""),
				fsmrig.ForgetProof(other, id),
			} {
				if got := r.Submit(proof)[0]; (got.Code == pci.Success) != single {
					t.Errorf("single owner %t: %s by %s of a memory of %s gives %v",
						single, proof.Payload.Action, other.AgentID, author.AgentID, got.Code)
				}
			}
		}
		r.MustPassFsck()
	}
}

// joinTeams makes agents members of the teams t and u.
func joinTeams(r *fsmrig.Rig, agents ...*fsmtest.Sender) {
	r.T.Helper()
	for _, agent := range agents {
		r.SubmitExpect(pci.Success, r.OperatorProof(action.AgentTeams, fsmrig.RegionData("agent_id", agent.AgentID, "teams", []any{"t", "u"})))
	}
}

func TestStore_TeamScopeNeedsMembership(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	alice := r.RegisterAgent("alice")
	joinTeams(r, alice)

	r.StoreMemory(alice, "team:t", "ours")
	r.MustDeny(alice.Sign(action.MemoryStore, fsmrig.MemoryData("team:finance", "theirs"), ""), "memory-of-another-team")
}

// mustForget submits memory.forget, and checks that it erases exactly these attachments, given as "author:text".
func mustForget(r *fsmrig.Rig, a *fsmtest.Sender, id string, attachments ...string) {
	r.T.Helper()
	list, err := r.Machine.Erasures(r.SubmitExpect(pci.Success, fsmrig.ForgetProof(a, id)).Index)
	var got, want []entry.MemoryAttachment
	for _, e := range list {
		got = append(got, e.Memories...)
		if e.Attachments != nil || e.Agent != "" || e.Session != "" {
			r.T.Errorf("forgetting erases more than memories: %+v", e)
		}
	}

	for _, one := range attachments {
		author, text, _ := strings.Cut(one, ":")
		want = append(want, entry.MemoryAttachment{Author: author, Text: fsmrig.AttachmentSum(text)})
	}

	if err != nil || !slices.Equal(got, want) {
		r.T.Errorf("%s erased %x, want %q: %v", a.AgentID, got, attachments, err)
	}
}

func TestStore_TeamScopeNeedsSignedApproval(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.DefaultRules))
	alice := r.RegisterOwnedAgent("alice", "ada", false)
	twin := r.RegisterOwnedAgent("twin", "ada", false)
	boss := r.RegisterOwnedAgent("boss", "ada", true)
	joinTeams(r, alice, twin)
	store := func(scope, text string, more ...any) *pci.Envelope {
		return alice.Sign("memory.store", fsmrig.MemoryData(scope, text, more...), "")
	}
	r.StoreMemory(alice, "person", "mine")
	r.StoreMemory(alice, "project:p", "ours")
	s := memory.Store{Scope: "team:t", Text: fsmrig.AttachmentSum("fact")}
	call := s.Call()
	for range 70 { // more than refusals_per_minute
		rec := r.MustDeny(store("team:t", "fact"), "approval-needed")
		if rec.Ruling == nil || rec.Ruling.Rule != "team-memory" || !strings.Contains(rec.Message(), call) || rec.Agent.Reputation != fsmrig.CleanReputation {
			t.Fatalf("waiting gives %+v, %+v: %s", rec.Ruling, rec.Agent, rec.Message())
		}
	}
	r.MustDeny(store("team:t", "fact", "approval", "prompt"), "approval-needed")
	r.MustDeny(store("team:t", "fact", "approval", call), "approval-unknown")
	standing := fsmrig.RegionData("agent_id", "alice", "call", call, "rule", "team-memory")
	r.MustDeny(boss.Sign("approval.grant", standing, ""), "request-differs")
	r.SubmitExpect(pci.Success, alice.Sign("approval.end", fsmrig.RegionData("agent_id", "alice", "call", call), ""))
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", standing, ""))
	r.MustDeny(store("team:t", "fact", "approval", call), "approval-differs") // a standing one

	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.MemoryApprovalData("alice", s, r.Now+fsmrig.Minute), ""))
	r.MustDeny(store("team:t", "lie", "approval", call), "approval-differs")
	r.MustDeny(store("team:u", "fact", "approval", call), "approval-differs")
	r.MustDeny(store("team:t", "fact", "approval", call, "until", r.Now+1), "approval-differs")
	r.MustDeny(store("team:t", "fact", "approval", call, "sources", []any{fsmrig.CallID(1)}), "approval-differs")
	r.MustDeny(twin.Sign("memory.store", fsmrig.MemoryData("team:t", "fact", "approval", call), ""), "approval-unknown")
	rec := r.SubmitExpect(pci.Success, store("team:t", "fact", "approval", call))
	if rec.Ruling == nil || rec.Ruling.Approval != outcome.ApprovalSigned || rec.Ruling.Approver != "boss" {
		t.Errorf("the memory has the ruling %+v", rec.Ruling)
	}

	id, next := fmt.Sprintf("%x", rec.Digest), memory.Store{Scope: "team:t", Text: fsmrig.AttachmentSum("next")}
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.MemoryApprovalData("alice", next, r.Now+fsmrig.Minute), ""))
	r.MustDeny(store("team:t", "next", "replaces", id), "approval-needed")
	r.MustDeny(store("team:t", "next", "replaces", id, "approval", next.Call()), "approval-differs")
	if old, err := r.View().Memories().Get(id); err != nil || old.ReplacedBy != "" {
		t.Errorf("after refused replacements the memory is %+v, %v", old, err)
	}
	mustForget(r, alice, id, "alice:fact")
	r.MustDeny(store("team:t", "fact", "approval", call), "approval-spent") // although the grant did not say once
	r.MustPassFsck()
}

func TestStore_DenyRuleOverridesApproval(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmrig.WithMemoryRule(effect.Deny)))
	alice, boss := r.RegisterOwnedAgent("alice", "ada", false), r.RegisterOwnedAgent("boss", "ada", true)
	joinTeams(r, alice)
	for _, scope := range []string{"person", "project:p", "team:t"} {
		s := memory.Store{Scope: scope, Text: fsmrig.AttachmentSum("x")}
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.MemoryApprovalData("alice", s, r.Now+fsmrig.Minute), ""))
		r.MustDeny(alice.Sign("memory.store", fsmrig.MemoryData(scope, "x", "approval", s.Call()), ""), "fate-rule-denies")
	}
}

// TestStore_CallIDMatchesReference checks the example in docs/spec/governance.md, which clients in other languages
// follow.
func TestStore_CallIDMatchesReference(t *testing.T) {
	s := memory.Store{Scope: "team:web", Sources: []string{fsmrig.CallID(1), fsmrig.CallID(2)}, Until: 5}
	if want := "ceca878d980fdb3033bcbe8680e8ab8b1ceb28ca4a9fd361f63d9618ad9e7a9a"; s.Call() != want {
		t.Errorf("the id is %s, want %s", s.Call(), want)
	}
}

func TestForget_IsLimitedToOwnerAndOperators(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = true }))
	alice := r.RegisterOwnedAgent("alice", "ada", false)
	twin := r.RegisterOwnedAgent("twin", "ada", false)
	bob := r.RegisterOwnedAgent("bob", "bo", false)
	impostor := r.Fed.Agent("ada", r.Now) // registers itself, with the name of alice's owner
	own := r.StoreMemory(alice, "person", "secret")
	r.MustDeny(fsmrig.ForgetProof(alice, fsmrig.CallID(1)), "memory-unknown")
	for _, other := range []*fsmtest.Sender{bob, impostor} {
		r.MustDeny(fsmrig.ForgetProof(other, own), "memory-of-another-owner")
		r.MustDeny(other.Sign("memory.store", fsmrig.MemoryData("person", "lie", "replaces", own), ""), "memory-scope-differs")
		mustForget(r, other, r.StoreMemory(other, "person", "secret"), other.AgentID+":secret") // a copied digest
	}
	mustForget(r, twin, own, "alice:secret")
	again := r.StoreMemory(alice, "person", "secret")
	mustForget(r, alice, own)
	mustForget(r, alice, again, "alice:secret")

	// Earlier versions go too, back to one of another owner. Later ones stay.
	joinTeams(r, alice, bob, twin)

	var ids []string
	for i, a := range []*fsmtest.Sender{alice, bob, twin, alice, alice} {
		var more []any
		if i > 0 {
			more = []any{"replaces", ids[i-1]}
		}
		ids = append(ids, r.StoreMemory(a, "team:t", fmt.Sprint("v", i), more...))
	}
	mustForget(r, alice, ids[3], "alice:v3", "twin:v2")
	e, err := r.View().Entry(r.Size() - 1)
	if err != nil {
		t.Fatal(err)
	}
	if newest, oldest, ok := e.ForgottenMemory(); !ok || newest != ids[3] || oldest != ids[2] {
		t.Errorf("the entry forgot from %s back to %s, want versions 3 and 2 of %q", newest, oldest, ids)
	}
	mustForget(r, r.Operator().Sender, ids[4], "alice:v4", "bob:v1", "alice:v0")
	r.MustPassFsck()
}

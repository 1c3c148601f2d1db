package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

func AttachmentSum(text string) [32]byte { return (&attachment.Attachment{Text: text}).Sum() }

// MemoryData is payload.data of memory.store. more has further names and values.
func MemoryData(scope, text string, more ...any) map[string]any {
	d := map[string]any{
		"region": "a",
		"scope":  scope,
		"text":   attachment.Digest{SHA256: AttachmentSum(text), Length: int64(len(text))}.Fields(),
	}
	for i := 0; i < len(more); i += 2 {
		d[more[i].(string)] = more[i+1]
	}
	return d
}

// MemoryApprovalData is payload.data of an approval of a memory.
func MemoryApprovalData(agent string, s memory.Store, until int64) map[string]any {
	return map[string]any{
		"region":   "a",
		"agent_id": agent,
		"call":     s.Call(),
		"effects":  EffectsData(memory.Effects(s.Scope)),
		"until":    until,
		"once":     false,
	}
}

func WithMemoryRule(decision effect.Verdict, where ...effect.Place) func(*federation.Document) {
	return func(d *federation.Document) {
		d.Constitution.Rules = append(d.Constitution.Rules, effect.Rule{
			Name:     "memory",
			Decision: decision,
			Message:  "Not here.",
			Match:    effect.Match{What: []effect.Noun{"memory"}, Where: where},
		})
	}
}

// StoreMemory stores a memory, and returns its id.
func (r *Rig) StoreMemory(a *fsmtest.Sender, scope, text string, more ...any) string {
	r.T.Helper()
	return fmt.Sprintf("%x", r.SubmitExpect(pci.Success, a.Sign("memory.store", MemoryData(scope, text, more...), "")).Digest)
}

func ForgetProof(a *fsmtest.Sender, id string) *pci.Envelope {
	return a.Sign("memory.forget", map[string]any{"region": "a", "memory": id}, "")
}

func (r *Rig) MustDeny(env *pci.Envelope, reason string) fsm.Receipt {
	r.T.Helper()
	rec := r.Submit(env)[0]
	if rec.Code == pci.Success || rec.Reason != reason || strings.Contains(rec.Message(), "Detail:") {
		r.T.Errorf("%s got %v %q, want %s: %s", env.Payload.Action, rec.Code, rec.Reason, reason, rec.Message())
	}
	return rec
}

// mustForget checks that forgetting a memory erases exactly some texts, given as "author:text".
func mustForget(r *Rig, a *fsmtest.Sender, id string, attachments ...string) {
	r.T.Helper()
	list, err := r.Machine.Erasures(r.SubmitExpect(pci.Success, ForgetProof(a, id)).Index)
	var got, want []entry.MemoryAttachment
	for _, e := range list {
		got = append(got, e.Memories...)
		if e.Attachments != nil || e.Agent != "" || e.Session != "" {
			r.T.Errorf("forgetting erases more than memories: %+v", e)
		}
	}

	for _, one := range attachments {
		author, text, _ := strings.Cut(one, ":")
		want = append(want, entry.MemoryAttachment{Author: author, Text: AttachmentSum(text)})
	}

	if err != nil || !slices.Equal(got, want) {
		r.T.Errorf("%s erased %x, want %q: %v", a.AgentID, got, attachments, err)
	}
}

func TestStore_ValidatesData(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	var sources []any
	for i := range memory.SourcesMax + 1 {
		sources = append(sources, CallID(i))
	}

	long := strings.Repeat("x", memory.NameBytesMax)
	for name, data := range map[string]map[string]any{
		"a plain text":     MemoryData("person", "x", "text", "x"),
		"a long text":      MemoryData("person", strings.Repeat("x", memory.TextMax+1)),
		"a named person":   MemoryData("person:bob", "x"),
		"no name":          MemoryData("team:", "x"),
		"a path":           MemoryData("project:a/b", "x"),
		"a long name":      MemoryData("team:x"+long, "x"),
		"another kind":     MemoryData("Team:x", "x"),
		"a prefix":         MemoryData("person", "x", "replaces", "abcd"),
		"many sources":     MemoryData("person", "x", "sources", sources),
		"a source twice":   MemoryData("person", "x", "sources", []any{CallID(1), CallID(1)}),
		"words as sources": MemoryData("person", "x", "sources", []any{"my notes"}),
		"the year 10000":   MemoryData("person", "x", "until", 253_402_300_800_000),
		"until 0":          MemoryData("person", "x", "until", 0),
		"its own effects":  MemoryData("team:x", "x", "effects", []any{}),
	} {
		if rec := r.Submit(a.Sign("memory.store", data, ""))[0]; rec.Code != pci.RejectSchema || rec.HasEntry {
			t.Errorf("%s: %v, want SCHEMA without an entry", name, rec.Code)
		}
	}

	r.MustDeny(a.Sign("memory.store", MemoryData("person", "x", "until", r.Now), ""), "memory-expired")
	r.StoreMemory(a, "project:"+long, strings.Repeat("x", memory.TextMax), "sources", sources[1:], "until", r.Now+1)
	e, err := r.View().Entry(r.Size() - 1)
	if err != nil {
		t.Fatal(err)
	}
	if s, ok := e.StoredMemory(); !ok || s.Scope != "project:"+long || len(s.Sources) != memory.SourcesMax || s.Until != r.Now+1 {
		t.Errorf("the entry stored %+v, %t", s, ok)
	}
}

func TestStore_ReplacesMemory(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	alice := r.RegisterOwnedAgent("alice", "ada", false)
	twin := r.RegisterOwnedAgent("twin", "ada", false)
	bob := r.RegisterOwnedAgent("bob", "bo", false)
	replace := func(a *fsmtest.Sender, scope, id string) *pci.Envelope {
		return a.Sign("memory.store", MemoryData(scope, "other", "replaces", id), "")
	}
	first := r.StoreMemory(alice, "project:p", "v1")
	r.MustDeny(replace(alice, "project:p", CallID(1)), "memory-unknown")
	r.MustDeny(replace(alice, "project:q", first), "memory-scope-differs")
	r.MustDeny(replace(bob, "project:p", first), "memory-scope-differs")
	r.MustDeny(alice.Sign("memory.store", MemoryData("person", "v1"), ""), "memory-exists")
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
	r.SubmitExpect(pci.Success, ForgetProof(alice, newest))
	r.MustDeny(replace(alice, "project:p", newest), "memory-gone")
	if old, err := r.View().Memories().Get(first); err != nil || old.ReplacedBy == "" || old.Forgotten != r.Size()-2 {
		t.Errorf("after its newest version was forgotten, the first one is %+v, %v", old, err)
	}
	r.MustPassFsck()
}

func TestForget_IsLimitedToOwnerAndOperators(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = true }))
	alice := r.RegisterOwnedAgent("alice", "ada", false)
	twin := r.RegisterOwnedAgent("twin", "ada", false)
	bob := r.RegisterOwnedAgent("bob", "bo", false)
	impostor := r.Fed.Agent("ada", r.Now) // registers itself, with the name of alice's owner
	own := r.StoreMemory(alice, "person", "secret")
	r.MustDeny(ForgetProof(alice, CallID(1)), "memory-unknown")
	for _, other := range []*fsmtest.Sender{bob, impostor} {
		r.MustDeny(ForgetProof(other, own), "memory-of-another-owner")
		r.MustDeny(other.Sign("memory.store", MemoryData("person", "lie", "replaces", own), ""), "memory-scope-differs")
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

func TestStore_TeamScopeNeedsSignedApproval(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.DefaultRules))
	alice := r.RegisterOwnedAgent("alice", "ada", false)
	twin := r.RegisterOwnedAgent("twin", "ada", false)
	boss := r.RegisterOwnedAgent("boss", "ada", true)
	joinTeams(r, alice, twin)
	store := func(scope, text string, more ...any) *pci.Envelope {
		return alice.Sign("memory.store", MemoryData(scope, text, more...), "")
	}
	r.StoreMemory(alice, "person", "mine")
	r.StoreMemory(alice, "project:p", "ours")
	s := memory.Store{Scope: "team:t", Text: AttachmentSum("fact")}
	call := s.Call()
	for range 70 { // more than refusals_per_minute
		rec := r.MustDeny(store("team:t", "fact"), "approval-needed")
		if rec.Ruling == nil || rec.Ruling.Rule != "team-memory" || !strings.Contains(rec.Message(), call) || rec.Agent.Reputation != CleanReputation {
			t.Fatalf("waiting gives %+v, %+v: %s", rec.Ruling, rec.Agent, rec.Message())
		}
	}
	r.MustDeny(store("team:t", "fact", "approval", "click"), "approval-needed")
	r.MustDeny(store("team:t", "fact", "approval", call), "approval-unknown")
	standing := RegionData("agent_id", "alice", "call", call, "rule", "team-memory")
	r.MustDeny(boss.Sign("approval.grant", standing, ""), "request-differs")
	r.SubmitExpect(pci.Success, alice.Sign("approval.end", RegionData("agent_id", "alice", "call", call), ""))
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", standing, ""))
	r.MustDeny(store("team:t", "fact", "approval", call), "approval-differs") // a standing one

	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", MemoryApprovalData("alice", s, r.Now+Minute), ""))
	r.MustDeny(store("team:t", "lie", "approval", call), "approval-differs")
	r.MustDeny(store("team:u", "fact", "approval", call), "approval-differs")
	r.MustDeny(store("team:t", "fact", "approval", call, "until", r.Now+1), "approval-differs")
	r.MustDeny(store("team:t", "fact", "approval", call, "sources", []any{CallID(1)}), "approval-differs")
	r.MustDeny(twin.Sign("memory.store", MemoryData("team:t", "fact", "approval", call), ""), "approval-unknown")
	rec := r.SubmitExpect(pci.Success, store("team:t", "fact", "approval", call))
	if rec.Ruling == nil || rec.Ruling.Approval != outcome.ApprovalSigned || rec.Ruling.Approver != "boss" {
		t.Errorf("the memory has the ruling %+v", rec.Ruling)
	}

	id, next := fmt.Sprintf("%x", rec.Digest), memory.Store{Scope: "team:t", Text: AttachmentSum("next")}
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", MemoryApprovalData("alice", next, r.Now+Minute), ""))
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
	r := New(t, fsmtest.New(1, 3, WithMemoryRule(effect.Deny)))
	alice, boss := r.RegisterOwnedAgent("alice", "ada", false), r.RegisterOwnedAgent("boss", "ada", true)
	joinTeams(r, alice)
	for _, scope := range []string{"person", "project:p", "team:t"} {
		s := memory.Store{Scope: scope, Text: AttachmentSum("x")}
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", MemoryApprovalData("alice", s, r.Now+Minute), ""))
		r.MustDeny(alice.Sign("memory.store", MemoryData(scope, "x", "approval", s.Call()), ""), "fate-rule-denies")
	}
}

// TestStore_CallIDMatchesReference checks the example in docs/reference/governance.md, which clients in other languages follow.
func TestStore_CallIDMatchesReference(t *testing.T) {
	s := memory.Store{Scope: "team:web", Sources: []string{CallID(1), CallID(2)}, Until: 5}
	if want := "ceca878d980fdb3033bcbe8680e8ab8b1ceb28ca4a9fd361f63d9618ad9e7a9a"; s.Call() != want {
		t.Errorf("the id is %s, want %s", s.Call(), want)
	}
}

func TestQuota_CountsStoredBytesOfAttachments(t *testing.T) {
	r := New(t, fsmtest.New(1, 1))
	alice := r.RegisterAgent("alice")
	text := attachment.Attachment{Text: strings.Repeat("😀", memory.TextMax/4)}
	digest, _ := text.Digest()
	used := func() int64 {
		conduct, err := r.View().Accounting().Conduct("alice", 0)
		if err != nil {
			t.Fatal(err)
		}
		return conduct.Quotas.Day.Bytes
	}

	for action, c := range map[string]struct {
		data   map[string]any
		stored int64
	}{
		"session.open": {RegionData("session", "s", "reason", digest.Fields()), int64(len(text.Text))},
		"memory.store": {RegionData("scope", "person", "text", digest.Fields()), memory.StoredBytes(digest)},
	} {
		before := used()
		proof := alice.Sign(action, c.data, "")
		r.SubmitExpect(pci.Success, proof)

		want := int64(len(proof.Canonical())) + attachment.RecordBytes + c.stored
		if got := used() - before; got < want {
			t.Errorf("%s counts %d bytes, want at least %d", action, got, want)
		}
	}
}

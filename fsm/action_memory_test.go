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

func textSum(text string) [32]byte { return (&attachment.Attachment{Text: text}).Sum() }

// note is payload.data of memory.store. more has further names and values.
func note(scope, text string, more ...any) map[string]any {
	d := map[string]any{
		"region": "a",
		"scope":  scope,
		"text":   attachment.Digest{SHA256: textSum(text), Length: int64(len(text))}.Fields(),
	}
	for i := 0; i < len(more); i += 2 {
		d[more[i].(string)] = more[i+1]
	}
	return d
}

// memoryGrant is payload.data of an approval of a memory.
func memoryGrant(agent string, s memory.Store, until int64) map[string]any {
	return map[string]any{
		"region":   "a",
		"agent_id": agent,
		"call":     s.Call(),
		"effects":  asMembers(memory.Effects(s.Scope)),
		"until":    until,
		"once":     false,
	}
}

func memoryRule(decision effect.Verdict, where ...effect.Place) func(*federation.Document) {
	return func(d *federation.Document) {
		d.Constitution.Rules = append(d.Constitution.Rules, effect.Rule{
			Name:     "memory",
			Decision: decision,
			Message:  "Not here.",
			Match:    effect.Match{What: []effect.Noun{"memory"}, Where: where},
		})
	}
}

// remember stores a memory, and returns its id.
func (r *rig) remember(a *fsmtest.Sender, scope, text string, more ...any) string {
	r.t.Helper()
	return fmt.Sprintf("%x", r.want(pci.Success, a.Sign("memory.store", note(scope, text, more...), "")).Digest)
}

func forget(a *fsmtest.Sender, id string) *pci.Envelope {
	return a.Sign("memory.forget", map[string]any{"region": "a", "memory": id}, "")
}

func (r *rig) refuses(env *pci.Envelope, reason string) fsm.Receipt {
	r.t.Helper()
	rec := r.submit(env)[0]
	if rec.Code == pci.Success || rec.Reason != reason || strings.Contains(rec.Message(), "Detail:") {
		r.t.Errorf("%s got %v %q, want %s: %s", env.Payload.Action, rec.Code, rec.Reason, reason, rec.Message())
	}
	return rec
}

// forgets checks that forgetting a memory erases exactly some texts, given as "author:text".
func (r *rig) forgets(a *fsmtest.Sender, id string, texts ...string) {
	r.t.Helper()
	list, err := r.m.Erasures(r.want(pci.Success, forget(a, id)).Index)
	var got, want []entry.MemoryAttachment
	for _, e := range list {
		got = append(got, e.Memories...)
		if e.Attachments != nil || e.Agent != "" || e.Session != "" {
			r.t.Errorf("forgetting erases more than memories: %+v", e)
		}
	}

	for _, one := range texts {
		author, text, _ := strings.Cut(one, ":")
		want = append(want, entry.MemoryAttachment{Author: author, Text: textSum(text)})
	}

	if err != nil || !slices.Equal(got, want) {
		r.t.Errorf("%s erased %x, want %q: %v", a.AgentID, got, texts, err)
	}
}

func TestFormOfAMemory(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	var sources []any
	for i := range memory.SourcesMax + 1 {
		sources = append(sources, callID(i))
	}

	long := strings.Repeat("x", memory.NameBytesMax)
	for name, data := range map[string]map[string]any{
		"a plain text":     note("person", "x", "text", "x"),
		"a long text":      note("person", strings.Repeat("x", memory.TextMax+1)),
		"a named person":   note("person:bob", "x"),
		"no name":          note("team:", "x"),
		"a path":           note("project:a/b", "x"),
		"a long name":      note("team:x"+long, "x"),
		"another kind":     note("Team:x", "x"),
		"a prefix":         note("person", "x", "replaces", "abcd"),
		"many sources":     note("person", "x", "sources", sources),
		"a source twice":   note("person", "x", "sources", []any{callID(1), callID(1)}),
		"words as sources": note("person", "x", "sources", []any{"my notes"}),
		"the year 10000":   note("person", "x", "until", 253_402_300_800_000),
		"until 0":          note("person", "x", "until", 0),
		"its own effects":  note("team:x", "x", "effects", []any{}),
	} {
		if rec := r.submit(a.Sign("memory.store", data, ""))[0]; rec.Code != pci.RejectSchema || rec.HasEntry {
			t.Errorf("%s: %v, want SCHEMA without an entry", name, rec.Code)
		}
	}

	r.refuses(a.Sign("memory.store", note("person", "x", "until", r.now), ""), "memory-expired")
	r.remember(a, "project:"+long, strings.Repeat("x", memory.TextMax), "sources", sources[1:], "until", r.now+1)
	e, err := r.view().Entry(r.size() - 1)
	if err != nil {
		t.Fatal(err)
	}
	if s, ok := e.StoredMemory(); !ok || s.Scope != "project:"+long || len(s.Sources) != memory.SourcesMax || s.Until != r.now+1 {
		t.Errorf("the entry stored %+v, %t", s, ok)
	}
}

func TestReplacingAMemory(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	alice := r.owned("alice", "ada", false)
	twin := r.owned("twin", "ada", false)
	bob := r.owned("bob", "bo", false)
	replace := func(a *fsmtest.Sender, scope, id string) *pci.Envelope {
		return a.Sign("memory.store", note(scope, "other", "replaces", id), "")
	}
	first := r.remember(alice, "project:p", "v1")
	r.refuses(replace(alice, "project:p", callID(1)), "memory-unknown")
	r.refuses(replace(alice, "project:q", first), "memory-scope-differs")
	r.refuses(replace(bob, "project:p", first), "memory-scope-differs")
	r.refuses(alice.Sign("memory.store", note("person", "v1"), ""), "memory-exists")
	size := r.size()
	newest := r.remember(twin, "project:p", "v2", "replaces", first)
	if old, err := r.view().Memories().Get(first); err != nil || old.ReplacedBy != newest || old.Owner != "ada" || r.size() != size+1 {
		t.Errorf("after %d entries the old memory is %+v, %v", r.size()-size, old, err)
	}

	r.refuses(replace(alice, "project:p", first), "memory-gone") // no fork
	for v := 3; v <= memory.VersionsMax; v++ {
		newest = r.remember(alice, "project:p", fmt.Sprint("v", v), "replaces", newest)
	}

	r.refuses(replace(alice, "project:p", newest), "memory-history-full")
	r.want(pci.Success, forget(alice, newest))
	r.refuses(replace(alice, "project:p", newest), "memory-gone")
	if old, err := r.view().Memories().Get(first); err != nil || old.ReplacedBy == "" || old.Forgotten != r.size()-2 {
		t.Errorf("after its newest version was forgotten, the first one is %+v, %v", old, err)
	}
	r.checked()
}

func TestWhoMayForget(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = true }))
	alice := r.owned("alice", "ada", false)
	twin := r.owned("twin", "ada", false)
	bob := r.owned("bob", "bo", false)
	impostor := r.fed.Agent("ada", r.now) // registers itself, with the name of alice's owner
	own := r.remember(alice, "person", "secret")
	r.refuses(forget(alice, callID(1)), "memory-unknown")
	for _, other := range []*fsmtest.Sender{bob, impostor} {
		r.refuses(forget(other, own), "memory-of-another-owner")
		r.refuses(other.Sign("memory.store", note("person", "lie", "replaces", own), ""), "memory-scope-differs")
		r.forgets(other, r.remember(other, "person", "secret"), other.AgentID+":secret") // a copied digest
	}
	r.forgets(twin, own, "alice:secret")
	again := r.remember(alice, "person", "secret")
	r.forgets(alice, own)
	r.forgets(alice, again, "alice:secret")

	// Earlier versions go too, back to one of another owner. Later ones stay.
	r.joinTeams(alice, bob, twin)

	var ids []string
	for i, a := range []*fsmtest.Sender{alice, bob, twin, alice, alice} {
		var more []any
		if i > 0 {
			more = []any{"replaces", ids[i-1]}
		}
		ids = append(ids, r.remember(a, "team:t", fmt.Sprint("v", i), more...))
	}
	r.forgets(alice, ids[3], "alice:v3", "twin:v2")
	e, err := r.view().Entry(r.size() - 1)
	if err != nil {
		t.Fatal(err)
	}
	if newest, oldest, ok := e.ForgottenMemory(); !ok || newest != ids[3] || oldest != ids[2] {
		t.Errorf("the entry forgot from %s back to %s, want versions 3 and 2 of %q", newest, oldest, ids)
	}
	r.forgets(r.operator().Sender, ids[4], "alice:v4", "bob:v1", "alice:v0")
	r.checked()
}

func TestTeamMemoryNeedsASignedApproval(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.DefaultRules))
	alice := r.owned("alice", "ada", false)
	twin := r.owned("twin", "ada", false)
	boss := r.owned("boss", "ada", true)
	r.joinTeams(alice, twin)
	store := func(scope, text string, more ...any) *pci.Envelope {
		return alice.Sign("memory.store", note(scope, text, more...), "")
	}
	r.remember(alice, "person", "mine")
	r.remember(alice, "project:p", "ours")
	s := memory.Store{Scope: "team:t", Text: textSum("fact")}
	call := s.Call()
	for range 70 { // more than refusals_per_minute
		rec := r.refuses(store("team:t", "fact"), "approval-needed")
		if rec.Ruling == nil || rec.Ruling.Rule != "team-memory" || !strings.Contains(rec.Message(), call) || rec.Agent.Reputation != cleanReputation {
			t.Fatalf("waiting gives %+v, %+v: %s", rec.Ruling, rec.Agent, rec.Message())
		}
	}
	r.refuses(store("team:t", "fact", "approval", "click"), "approval-needed")
	r.refuses(store("team:t", "fact", "approval", call), "approval-unknown")
	standing := inMarket("agent_id", "alice", "call", call, "rule", "team-memory")
	r.refuses(boss.Sign("approval.grant", standing, ""), "request-differs")
	r.want(pci.Success, alice.Sign("approval.end", inMarket("agent_id", "alice", "call", call), ""))
	r.want(pci.Success, boss.Sign("approval.grant", standing, ""))
	r.refuses(store("team:t", "fact", "approval", call), "approval-differs") // a standing one

	r.want(pci.Success, boss.Sign("approval.grant", memoryGrant("alice", s, r.now+minute), ""))
	r.refuses(store("team:t", "lie", "approval", call), "approval-differs")
	r.refuses(store("team:u", "fact", "approval", call), "approval-differs")
	r.refuses(store("team:t", "fact", "approval", call, "until", r.now+1), "approval-differs")
	r.refuses(store("team:t", "fact", "approval", call, "sources", []any{callID(1)}), "approval-differs")
	r.refuses(twin.Sign("memory.store", note("team:t", "fact", "approval", call), ""), "approval-unknown")
	rec := r.want(pci.Success, store("team:t", "fact", "approval", call))
	if rec.Ruling == nil || rec.Ruling.Approval != outcome.ApprovalSigned || rec.Ruling.Approver != "boss" {
		t.Errorf("the memory has the ruling %+v", rec.Ruling)
	}

	id, next := fmt.Sprintf("%x", rec.Digest), memory.Store{Scope: "team:t", Text: textSum("next")}
	r.want(pci.Success, boss.Sign("approval.grant", memoryGrant("alice", next, r.now+minute), ""))
	r.refuses(store("team:t", "next", "replaces", id), "approval-needed")
	r.refuses(store("team:t", "next", "replaces", id, "approval", next.Call()), "approval-differs")
	if old, err := r.view().Memories().Get(id); err != nil || old.ReplacedBy != "" {
		t.Errorf("after refused replacements the memory is %+v, %v", old, err)
	}
	r.forgets(alice, id, "alice:fact")
	r.refuses(store("team:t", "fact", "approval", call), "approval-spent") // although the grant did not say once
	r.checked()
}

func TestARuleDeniesAllMemories(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, memoryRule(effect.Deny)))
	alice, boss := r.owned("alice", "ada", false), r.owned("boss", "ada", true)
	r.joinTeams(alice)
	for _, scope := range []string{"person", "project:p", "team:t"} {
		s := memory.Store{Scope: scope, Text: textSum("x")}
		r.want(pci.Success, boss.Sign("approval.grant", memoryGrant("alice", s, r.now+minute), ""))
		r.refuses(alice.Sign("memory.store", note(scope, "x", "approval", s.Call()), ""), "fate-rule-denies")
	}
}

// TestIDOfAMemorysCall checks the example in docs/reference/governance.md, which clients in other languages follow.
func TestIDOfAMemorysCall(t *testing.T) {
	s := memory.Store{Scope: "team:web", Sources: []string{callID(1), callID(2)}, Until: 5}
	if want := "ceca878d980fdb3033bcbe8680e8ab8b1ceb28ca4a9fd361f63d9618ad9e7a9a"; s.Call() != want {
		t.Errorf("the id is %s, want %s", s.Call(), want)
	}
}

func TestTheQuotaCountsWhatVotersStoreForAText(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 1))
	alice := r.registered("alice")
	text := attachment.Attachment{Text: strings.Repeat("😀", memory.TextMax/4)}
	digest, _ := text.Digest()
	used := func() int64 {
		conduct, err := r.view().Accounting().Conduct("alice", 0)
		if err != nil {
			t.Fatal(err)
		}
		return conduct.Quotas.Day.Bytes
	}

	for action, c := range map[string]struct {
		data   map[string]any
		stored int64
	}{
		"session.open": {inMarket("session", "s", "reason", digest.Fields()), int64(len(text.Text))},
		"memory.store": {inMarket("scope", "person", "text", digest.Fields()), memory.StoredBytes(digest)},
	} {
		before := used()
		proof := alice.Sign(action, c.data, "")
		r.want(pci.Success, proof)

		want := int64(len(proof.Canonical())) + attachment.RecordBytes + c.stored
		if got := used() - before; got < want {
			t.Errorf("%s counts %d bytes, want at least %d", action, got, want)
		}
	}
}

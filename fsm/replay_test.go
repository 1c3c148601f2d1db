package fsm_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/internal/prefixtree"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
	agentwork "github.com/bizra/bizra/test/kit/workload"
)

// workload drives a rig at random, with sessions that branch, merge, roll back, end,
// and proofs that every gate denies.
type workload struct {
	r              *fsmrig.Rig
	agents         []*fsmtest.Sender
	heads          map[string][]string // tips that some step made, stale ones among them
	states         map[string]string   // of heads
	codes          map[pci.Code]int
	reportsDenials bool // a stretch in which most steps report a denial
}

func newWorkload(r *fsmrig.Rig) *workload {
	w := &workload{r: r, heads: map[string][]string{}, states: map[string]string{}, codes: map[pci.Code]int{}}
	for _, id := range []string{"alice", "bob", "carol"} {
		w.agents = append(w.agents, r.RegisterAgent(id))
	}
	w.agents = append(w.agents, r.Fed.Agent("newcomer", r.Now))
	return w
}

// drawProof makes one proof. Most are steps that can be accepted.
func (w *workload) drawProof(t *rapid.T) *pci.Envelope {
	a := rapid.SampledFrom(w.agents).Draw(t, "agent")
	a.NowMillis = w.r.Now
	id := fmt.Sprintf("s%d", rapid.IntRange(0, 4).Draw(t, "session"))
	head := ""
	if hs := w.heads[id]; len(hs) > 0 {
		head = hs[max(0, len(hs)-rapid.IntRange(1, 3).Draw(t, "back"))]
	}

	change := func(*pci.Draft) {}
	switch rapid.IntRange(0, 19).Draw(t, "change") {
	case 0:
		change = func(d *pci.Draft) { d.IhsanScore = 0.5 }
	case 1:
		change = func(d *pci.Draft) { d.Nonce = [32]byte{1} }
	case 2:
		change = func(d *pci.Draft) { d.PolicyHash = "x" }
	case 3:
		change = fsmrig.ClaimSNR(0.5)
	}

	switch rapid.IntRange(0, 15).Draw(t, "kind") {
	case 0:
		return a.Sign("session.open", fsmrig.OpenData(id, "zoe"), "", change)
	case 1:
		return a.Sign("session.branch", map[string]any{"session": id, "name": "b"}, head, change)
	case 2:
		other := head
		if hs := w.heads[id]; len(hs) > 0 {
			other = rapid.SampledFrom(hs).Draw(t, "other")
		}
		if other == head || head == "" {
			return a.Sign("session.open", fsmrig.OpenData(id), "", change)
		}
		return a.Sign("session.merge", map[string]any{"session": id, "heads": []any{head, other}}, head, change)
	case 3:
		if head == "" {
			return a.Sign("session.open", fsmrig.OpenData(id), "", change)
		}
		ancestor := rapid.SampledFrom(w.heads[id]).Draw(t, "ancestor")
		return a.Sign("session.rollback", map[string]any{"session": id, "ancestor": ancestor, "reason": "undo"}, head, change)
	case 4:
		return w.r.Fed.Operator("a", w.r.Now).Sign("region.voter", map[string]any{
			"region": "a", "op": "add", "name": "n",
			"node": fmt.Sprintf("%x", fsmtest.Key(id).Public()),
		}, "", func(d *pci.Draft) { d.Nonce = fsmtest.Key(fmt.Sprint("v", w.r.Index)).Seed() })
	case 5:
		return w.r.OperatorProof("agent.reset", fsmrig.RegionData("agent_id", a.AgentID))
	default:
		data := w.transition(t, id, head)
		data["region"] = "a"
		return a.Sign("session.transition", data, cmp.Or(head, a.Document), change)
	}
}

// transition draws a step with its observation, tier and result.
func (w *workload) transition(t *rapid.T, id, head string) map[string]any {
	next := targetStates
	if from, known := session.ParseState(w.states[head]); known && len(from.Successors()) > 0 && rapid.IntRange(0, 3).Draw(t, "legal") > 0 {
		next = []string{"computing", "computing"}
		for _, s := range from.Successors() {
			next = append(next, s.String())
		}
	}

	d := fsmtest.Transition(id, rapid.SampledFrom(next).Draw(t, "to"), "observation", rapid.Float64Range(0, 1).Draw(t, "observation"))
	if rapid.IntRange(0, 5).Draw(t, "has tier") == 0 {
		d["tier"] = "nano"
	}
	if w.states[head] == "computing" && rapid.Bool().Draw(t, "reports") {
		d["previous"] = rapid.SampledFrom([]string{"done", "failed"}).Draw(t, "previous")
	}
	if w.reportsDenials {
		d["meta"] = fsmrig.ReportedDenial
	}
	return d
}

// submitRunawayAgent lets an agent make some denied calls, and then loop until its breaker or its budget stops it.
func (w *workload) submitRunawayAgent(t *rapid.T) {
	a := rapid.SampledFrom(w.agents).Draw(t, "agent")
	a.NowMillis = w.r.Now
	id := fmt.Sprint("loop", w.r.Index)

	for range rapid.IntRange(0, 4).Draw(t, "violations") {
		w.r.SubmitWithAnalysis(a.Sign("session.transition", fsmtest.Transition(id, "computing", "region", "a"), a.Document), fsmrig.AnalysisOf(fsmrig.DeletesHome))
	}
	w.r.Submit(overBudgetCalls(a, id)...)
}

// step advances the clock, and then applies a seal or a batch of random proofs, sometimes after a restart.
func (w *workload) step(t *rapid.T) {
	switch rapid.IntRange(0, 30).Draw(t, "wait") {
	case 0:
		w.r.Now += int64(rapid.IntRange(1, 400_000).Draw(t, "ms"))
	case 1, 2, 3, 4:
		w.r.Now += int64(rapid.IntRange(1, 5_000).Draw(t, "ms"))
	}

	if rapid.IntRange(0, 25).Draw(t, "seal") == 0 {
		w.r.SealAndCertify()
		return
	}
	if rapid.IntRange(0, 12).Draw(t, "restart") == 0 {
		w.r.OpenMachine() // the replay keeps its caches, so it must agree with what is read from the store
	}
	if rapid.IntRange(0, 12).Draw(t, "turn") == 0 {
		w.reportsDenials = !w.reportsDenials
	}

	var envs []*pci.Envelope
	for range rapid.IntRange(1, 4).Draw(t, "batch") {
		envs = append(envs, w.drawProof(t))
	}

	command := encodeWithAnalyses(w.r, envs, func() *outcome.Analysis {
		return rapid.SampledFrom(someAnalyses()).Draw(t, "analysis")
	})
	for _, rec := range w.r.Apply(command).Receipts {
		w.codes[rec.Code]++
		if rec.Head != "" {
			w.heads[rec.Session] = append(w.heads[rec.Session], rec.Head)
			w.states[rec.Head] = rec.State
		}
	}
}

// TestReplay_ReproducesState drives the machine with Raft commands and then
// derives everything again from the ledger alone.
func TestReplay_ReproducesState(t *testing.T) {
	fed := fsmtest.New(1, 3, fsmtest.Rules, fsmtest.OpenRegistration, func(d *federation.Document) {
		d.Constitution.Breaker = reputation.Breaker{OpenBelow: 0.78, CloseAt: 0.79}
		d.Constitution.Limits.RefusalsPerMinute = 12
	})

	total, features := map[pci.Code]int{}, map[string]int{}
	limitRapidChecks(t, 20)
	rapid.Check(t, func(rt *rapid.T) {
		r := fsmrig.New(t, fed)
		w := newWorkload(r)
		for i := range 60 {
			w.step(rt)
			if i%30 == 10 {
				w.submitRunawayAgent(rt)
			}
		}

		for c, n := range w.codes {
			total[c] += n
		}

		countFeatures(r, features)
		ctx := context.Background()
		if err := fsm.Check(ctx, r.Store, fsm.Config{Region: "a"}, fsmrig.NoProgress); err != nil {
			rt.Fatal(err)
		}

		again, err := fsm.Rederive(ctx, r.Store, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress)
		if err != nil {
			rt.Fatal(err)
		}

		root, err := r.Machine.StateRoot()
		if err != nil || root != again.State || again.Entries != r.Size() {
			rt.Fatalf("state %x of %d entries, derived again %x of %d: %v",
				root, r.Size(), again.State, again.Entries, err)
		}
		if plain := referenceStateRoot(r); plain != root {
			rt.Fatalf("state %x, by the documents alone %x", root, plain)
		}

		r.OpenMachine() // a restart finds the same state
		if root2, err := r.Machine.StateRoot(); err != nil || root2 != root {
			rt.Fatalf("state %x after a restart, %x before: %v", root2, root, err)
		}
	})

	for _, c := range []pci.Code{
		pci.Success, pci.RejectNonceReplay, pci.RejectIhsanBelowMin, pci.RejectPolicyMismatch,
		pci.RejectStateMismatch, pci.RejectInvariantFailed, pci.RejectRoleViolation, pci.RejectFateViolation,
		pci.RejectBudgetExceeded,
		pci.RejectSNRBelowMin, pci.RejectRateLimited,
	} {
		if total[c] == 0 {
			t.Errorf("the workload never met %v", c)
		}
	}

	wantFeatures(t, features)
}

// referenceStateRoot computes the state commitment from scratch, as docs/spec/state-commitment.md describes it. It
// takes the sessions from the entries' JSON, and the rest from the store's records.
func referenceStateRoot(r *fsmrig.Rig) [32]byte {
	r.T.Helper()
	var chunks [][]byte
	newest := map[string]int64{}
	set := func(i int64, bit byte) { chunks[i/2048][i%2048/8] = chunks[i/2048][i%2048/8]&^(1<<(i%8)) | bit<<(i%8) }
	entries, err := r.View().Ledger().Entries(0, r.Size(), 1<<30)
	if err != nil {
		r.T.Fatal(err)
	}

	for i, text := range entries {
		var e struct {
			Outcome struct{ Session, Head string }
		}
		if err := json.Unmarshal(text, &e); err != nil {
			r.T.Fatal(err)
		}
		if i%2048 == 0 {
			chunks = append(chunks, make([]byte, 256))
		}
		if e.Outcome.Head == "" {
			continue
		}
		if before, found := newest[e.Outcome.Session]; found {
			set(before, 0)
		}

		newest[e.Outcome.Session] = int64(i)
		set(int64(i), 1)
	}

	var root func(chunks [][]byte) [32]byte
	root = func(chunks [][]byte) [32]byte {
		if len(chunks) == 1 {
			return sha256.Sum256(append([]byte{0}, chunks[0]...))
		}
		k := 1
		for 2*k < len(chunks) {
			k *= 2
		}
		left, right := root(chunks[:k]), root(chunks[k:])
		return sha256.Sum256(append(append([]byte{1}, left[:]...), right[:]...))
	}

	rest := prefixtree.Build(func(yield func(key, value [32]byte) bool) {
		for _, w := range storetest.Records(r.T, r.Store, []byte("S"), []byte("T")) {
			yield(sha256.Sum256(w.Key), sha256.Sum256(w.Value))
		}
	})

	sessions := root(chunks)
	return sha256.Sum256(slices.Concat([]byte("bizra-state-v4:"), sessions[:], rest[:]))
}

func TestReplay_RejectsForgedEntries(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	r.SubmitExpect(pci.RejectIhsanBelowMin, a.Sign("session.open", fsmrig.OpenData("s"), "", func(d *pci.Draft) { d.IhsanScore = 0.1 }))
	var entries [][]byte
	entries, err := r.View().Ledger().Entries(0, r.Size(), 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	doc := func([32]byte) ([]byte, bool) { return r.Fed.Document.Canonical(), true }
	follow := func(entries ...[]byte) (*fsm.Machine, error) {
		m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Document: doc})
		if err != nil {
			t.Fatal(err)
		}
		err = m.ApplyEntries(entries)
		return m, err
	}
	if m, err := follow(entries...); err != nil || m.Size() != 3 {
		t.Fatalf("the honest ledger is refused: %v", err)
	}

	forge := func(was, is string) []byte {
		forged := strings.Replace(string(entries[2]), was, is, 1)
		if forged == string(entries[2]) {
			t.Fatalf("nothing to forge: %s", entries[2])
		}
		return []byte(forged)
	}

	for _, f := range [][]byte{
		forge(`"code":6,"fate":null,"head":"","ntu":null,"reason":"ihsan-below-min"`, `"code":0,"fate":null,"head":"","ntu":null,"reason":""`), // certify what a gate denies
		forge(`"code":6`, `"code":7`),
		forge(`"time":1772452800000,"v":1`, `"time":1772452799999,"v":1`), // goes back
	} {
		m, err := follow(entries[0], entries[1], f)
		if !errors.Is(err, fsm.ErrDiverged) {
			t.Errorf("a forged entry got %v: %.200s", err, f)
		}
		if m.Size() != 0 {
			t.Errorf("a refused call left %d entries", m.Size())
		}
		if err := m.ApplyEntries(entries); err != nil {
			t.Errorf("after a refused call the honest ledger is refused: %v", err)
		}
	}
}

// TestReplay_ComparesEveryByte damages the entry of a transition at each place. A mirror does not parse its outcome.
func TestReplay_ComparesEveryByte(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration))
	agent := r.Fed.Agent("agent", fsmrig.Start)
	opened := r.SubmitExpect(pci.Success, agent.Sign("session.open", fsmrig.OpenData("s"), ""))
	step := agentwork.CallStep("s", 0, opened.Head)
	proof := agent.Sign(step.Action, step.Data, step.Head)
	r.SubmitExpect(pci.Success, proof)

	var entries [][]byte
	for index := range r.Size() {
		entry, err := readEntry(r, index)
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, entry.AppendCanonical(nil))
	}
	honest := entries[len(entries)-1]

	instance, err := fsm.Open(store.NewMemory(), fsm.Config{
		Region:   "a",
		Document: func([32]byte) ([]byte, bool) { return r.Fed.Document.Canonical(), true },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer instance.Close()
	if err := instance.ApplyEntries(entries[:len(entries)-1]); err != nil {
		t.Fatal(err)
	}

	execute := func(data []byte) error {
		parsed, err := entry.ParseForReplay(data)
		if err != nil {
			return err
		}
		return instance.ApplyParsed([]*entry.Entry{parsed}, [][]byte{data})
	}

	// The signature protects the envelope, and the time is the leader's choice.
	first := len(`{"envelope":`) + len(proof.Canonical())
	for at := first; at < bytes.LastIndex(honest, []byte(`"time":`)); at++ {
		flipped := slices.Concat(honest[:at], []byte{honest[at] ^ 1}, honest[at+1:])
		spaced := slices.Concat(honest[:at], []byte(" "), honest[at:])
		if execute(flipped) == nil || execute(spaced) == nil {
			t.Fatalf("the copy accepted damage before %s", honest[at:])
		}
	}

	if err := execute(honest); err != nil {
		t.Errorf("the copy refused the honest entry: %v", err)
	}
}

// Undoing a peer's entries also undoes the document that they named. The next peer's first entry must be a genesis
// again.
func TestReplay_RollbackUndoesGenesis(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	r.RegisterAgent("alice")
	entries, err := r.View().Ledger().Entries(0, r.Size(), 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	m, err := fsm.Open(store.NewMemory(), fsm.Config{
		Region:   "a",
		Document: func([32]byte) ([]byte, bool) { return r.Fed.Document.Canonical(), true },
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := m.ApplyEntries([][]byte{entries[0], []byte("{}")}); err == nil || m.Size() != 0 {
		t.Fatalf("a bad entry was taken: %v", err)
	}

	first := strings.Replace(string(entries[1]), `"index":1`, `"index":0`, 1)
	if err := m.ApplyEntries([][]byte{[]byte(first)}); !errors.Is(err, fsm.ErrDiverged) || m.Size() != 0 {
		t.Errorf("a ledger without a genesis was begun: %v, %d entries", err, m.Size())
	}
	if err := m.ApplyEntries(entries); err != nil || m.Size() != 2 {
		t.Errorf("the true entries are refused: %v", err)
	}
}

// TestReplay_RejectsUnknownEntryVersion checks that the error names the unknown version, and that the call changes
// nothing.
func TestReplay_RejectsUnknownEntryVersion(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	r.RegisterAgent("alice")
	entries, err := r.View().Ledger().Entries(0, 2, 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	newer := strings.Replace(string(entries[1]), `"v":1`, `"v":2`, 1)
	if newer == string(entries[1]) {
		t.Fatalf("nothing to forge: %s", newer)
	}

	m, err := fsm.Open(store.NewMemory(), fsm.Config{
		Region:   "a",
		Document: func([32]byte) ([]byte, bool) { return r.Fed.Document.Canonical(), true },
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := m.ApplyEntries([][]byte{entries[0], []byte(newer)}); err == nil || !strings.Contains(err.Error(), "unsupported entry version 2") || m.Size() != 0 {
		t.Errorf("%d entries, %v", m.Size(), err)
	}
}

// limitRapidChecks makes rapid.Check try only quick cases in the first tier, unless -rapid.checks asks for another
// number. It sets that flag, so the test must not be parallel.
func limitRapidChecks(t *testing.T, quick int) {
	t.Helper()
	checks := flag.Lookup("rapid.checks")
	if check.E2EEnabled() || checks.Value.String() != checks.DefValue {
		return
	}

	check.NoError(t, checks.Value.Set(strconv.Itoa(quick)))
	t.Cleanup(func() { check.NoError(t, checks.Value.Set(checks.DefValue)) })
}

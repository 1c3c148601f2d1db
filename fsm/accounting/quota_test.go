package accounting_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

// exhaustQuota sends proofs of an agent until one makes no entry, and returns how many did, their bytes and the receipt
// of the last one.
func exhaustQuota(r *fsmrig.Rig, a *fsmtest.Sender, most int) (entries, bytes int, last fsm.Receipt) {
	r.T.Helper()
	a.NowMillis = r.Now
	for range most {
		env := a.Sign("session.open", fsmrig.OpenData(fmt.Sprintf("%s-%d", a.AgentID, r.Size())), "")
		if last = r.Submit(env)[0]; !last.HasEntry {
			return entries, bytes, last
		}
		entries++
		bytes += len(env.Canonical())
	}

	r.T.Fatalf("%d proofs of agent %s, %d bytes, all became entries", most, a.AgentID, bytes)
	return 0, 0, last
}

// TestQuota uses up each of an agent's quotas, and submits again when it is reset.
func TestQuota(t *testing.T) {
	for name, c := range map[string]struct {
		limits  string
		window  int64
		entries int // that it lets pass; 0: some
	}{
		"proofs a minute": {"proofs_per_minute: 7", fsmrig.Minute, 7},
		"proofs a day":    {"proofs_per_day: 9", fsmrig.Day, 9},
		"bytes a minute":  {"bytes_per_minute: 9000", fsmrig.Minute, 0},
		"bytes a day":     {"bytes_per_day: 12000", fsmrig.Day, 0},
	} {
		t.Run(name, func(t *testing.T) {
			r := fsmrig.New(t, fsmrig.FederationWithConstitution("version: 1\nlimits: {"+c.limits+"}"))
			a, b := r.RegisterAgent("alice"), r.RegisterAgent("bob")
			r.Now += 1234
			for range 2 {
				began := r.Now
				entries, bytes, refused := exhaustQuota(r, a, 100)
				if c.entries > 0 && entries != c.entries || entries < 3 || entries > 9 {
					t.Fatalf("%d entries passed", entries)
				}

				until := (began/c.window + 1) * c.window
				if refused.Code != pci.RejectRateLimited || refused.Agent == nil || int64(refused.Agent.Until) != until || refused.Agent.Breaker != outcome.BreakerClosed {
					t.Fatalf("beyond the quota: %+v, %+v; want until %d", refused, refused.Agent, until)
				}
				if text := refused.Message(); !strings.Contains(text, "Try again at 2026-03-0") || !strings.Contains(text, "alice") {
					t.Errorf("the message does not help: %s", text)
				}

				r.SubmitExpect(pci.Success, b.Sign("session.open", fsmrig.OpenData(fmt.Sprintf("of-bob-%d", r.Size())), ""))
				if got, err := r.View().Accounting().Conduct("alice", 0); err != nil || int64(got.Until) != until || got.Reputation != fsmrig.CleanReputation || got.Refused != 0 ||
					got.Quotas.Day.Proofs < int64(entries) || got.Quotas.Minute.Bytes <= int64(bytes) || got.Quotas.Minute.Bytes > 2*int64(bytes) {
					t.Errorf("the view shows %+v, %v", got, err)
				}

				r.Now = until - 1
				a.NowMillis = r.Now
				if rec := r.Submit(a.Sign("session.open", fsmrig.OpenData("early"), ""))[0]; rec.HasEntry {
					t.Fatalf("a millisecond too early an entry is made: %+v", rec)
				}
				r.Now, b.NowMillis = until, until
			}

			for range 20 { // an operator has to be able to act, whatever the agents do
				r.SubmitExpect(pci.RejectInvariantFailed, r.Fed.Operator("a", r.Now).Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "nobody"}, "",
					func(d *pci.Draft) { d.Nonce = fsmtest.Key(fmt.Sprint(name, r.Size())).Seed() }))
			}
			r.MustPassFsck()
		})
	}
}

// TestQuota_LimitsBytesOfLargestSteps sends the largest steps under the default rules, with a smaller quota.
func TestQuota_LimitsBytesOfLargestSteps(t *testing.T) {
	const quota = 4 << 20
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.DefaultRules, func(d *federation.Document) {
		d.Constitution.Limits.BytesPerDay = quota
	}))
	a := r.RegisterAgent("alice")
	text, bytes := strings.Repeat("lorem ipsum ", 3700), 0
	for i := range 2 * quota / len(text) {
		id := fmt.Sprintf("s%d", i)
		first := a.Sign("session.open", fsmrig.OpenData(id), "")
		opened := r.Submit(first)[0]
		env := a.Sign("session.transition", fsmtest.Transition(id, "active", "input", text), opened.Head)
		rec := r.Submit(env)[0]
		if opened.Code == pci.RejectRateLimited || rec.Code == pci.RejectRateLimited {
			if bytes < quota*9/10 || bytes > quota {
				t.Errorf("limited after envelopes of %d bytes, want somewhat less than %d", bytes, quota)
			}
			return
		}

		if !rec.Accepted() {
			t.Fatalf("the proof got %q, want it accepted", rec.Message())
		}
		bytes += len(first.Canonical()) + len(env.Canonical())
	}

	t.Errorf("%d MiB within a millisecond of log time, and no limit", bytes>>20)
}

// TestQuota_IsSharedBySelfRegisteredAgents: with open registration, making more keys gives no more quota.
func TestQuota_IsSharedBySelfRegisteredAgents(t *testing.T) {
	const quota = 20
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.OpenRegistration, func(d *federation.Document) {
		d.Constitution.Limits.ProofsPerDay = quota
	}))
	registered := r.RegisterAgent("registered")
	low := func(d *pci.Draft) { d.IhsanScore = 0 }
	entries := 0
	for i := range 3 * quota {
		a := r.Fed.Agent(fmt.Sprintf("sybil-%d", i), r.Now)
		change := []func(*pci.Draft){}
		if i%2 == 0 {
			change = append(change, low) // such a denial is an entry too, and registers nobody
		}

		rec := r.Submit(a.Sign("session.open", fsmrig.OpenData(fmt.Sprintf("s%d", i)), "", change...))[0]
		if rec.HasEntry {
			entries++
			continue
		}
		if rec.Code != pci.RejectRateLimited || !strings.Contains(rec.Message(), "quota shared by all self-registered agents") {
			t.Fatalf("the proof got %+v (%s), want it limited by the shared quota", rec, rec.Message())
		}
	}

	if entries != quota {
		t.Errorf("%d agents that registered themselves made %d entries, want %d", 3*quota, entries, quota)
	}
	if rec := r.SubmitExpect(pci.Success, registered.Sign("session.open", fsmrig.OpenData("own"), "")); !rec.HasEntry {
		t.Errorf("an agent that an operator registered has no quota of its own: %+v", rec)
	}

	for id, shared := range map[string]bool{"sybil-1": true, "registered": false} {
		if c, err := r.View().Accounting().Conduct(id, 0); err != nil || c.Quotas.Shared != shared || shared && c.Quotas.Day.Proofs != quota || !shared && c.Quotas.Day.Proofs != 1 {
			t.Errorf("Conduct(%s) = %+v, %v; want Shared %t, with %d proofs if so and else 1", id, c, err, shared, quota)
		}
	}

	if _, err := fsm.Rederive(t.Context(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress); err != nil {
		t.Error(err)
	}
}

func TestQuota_CountsStoredBytesOfAttachments(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 1))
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
		"session.open": {fsmrig.RegionData("session", "s", "reason", digest.Fields()), int64(len(text.Text))},
		"memory.store": {fsmrig.RegionData("scope", "person", "text", digest.Fields()), memory.StoredBytes(digest)},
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

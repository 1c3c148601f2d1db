package api_test

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

// newBusyServer returns a server whose ledger has more entries than one transaction of the index, and the receipts of
// the sessions' steps. Alice and bob share the sessions s0 and s1. A minute passes with each step.
func newBusyServer(t *testing.T) (s *server, steps []wire.Entry) {
	t.Helper()
	fed := fsmtest.New(1, 1, fsmtest.Lenient)
	r := testregion.New(t, fed, "a")
	agents, operator := []*fsmtest.Sender{fed.Agent("alice", r.Now), fed.Agent("bob", r.Now)}, fed.Operator("a", r.Now)
	r.Accept(operator.Register("a", agents[0]))
	r.Accept(operator.Register("a", agents[1]))
	submit := func(agent int, action string, data map[string]any, head string, gate wire.Gate, change ...func(*pci.Draft)) string {
		r.Now += time.Minute.Milliseconds()
		change = append(change, func(d *pci.Draft) { d.Timestamp = time.UnixMilli(r.Now) })
		got := r.Submit(agents[agent].Sign(action, data, head, change...))[0]
		receipt := got.Public(0)
		if wire.GateOf(receipt) != gate {
			t.Fatalf("%s %v: %s, want the gate %q", action, data, receipt.Message, gate)
		}

		steps = append(steps, wire.Entry{
			Index:   got.Index,
			Time:    receipt.Time,
			Action:  action,
			AgentID: got.AgentID,
			Session: fmt.Sprint(data["session"]),
			Gate:    gate,
			Receipt: receipt,
		})

		return receipt.Head
	}

	unsure := func(d *pci.Draft) { d.IhsanScore = 0.5 }
	var heads [2]string
	for i, id := range []string{"s0", "s1"} {
		open := map[string]any{"region": "a", "session": id, "agents": []any{"bob"}}
		submit(0, "session.open", open, "", wire.GateClaims, unsure)
		heads[i] = submit(0, "session.open", open, "", "")
	}

	submit(0, "session.open", map[string]any{"region": "a", "session": "never"}, "", wire.GateClaims, unsure)
	for i := range 480 {
		id, head := fmt.Sprint("s", i%2), &heads[i%2]
		if i%31 == 30 {
			submit(i/5%2, "session.transition", fsmtest.Transition(id, "resumed"), *head, wire.GateStep)
		}
		if i%53 == 52 {
			submit(1, "session.transition", fsmtest.Transition(id, "active"), *head, wire.GateClaims, unsure)
		}
		*head = submit(i/3%2, "session.transition", fsmtest.Transition(id, []string{"active", "computing", "validated", "committed"}[i/2%4],
			"meta", map[string]any{"description": "A step."}), *head, "")
	}

	s, _ = newServer(t, &fakeBackend{region: r}, api.Config{CallIndex: newCallIndex(t, r), Open: true})
	return s, steps
}

// matchesQuery reports whether a query selects an entry.
func matchesQuery(q url.Values, e *wire.Entry) bool {
	outcome := map[bool]string{true: "accepted", false: "denied"}[e.Gate == ""]
	for name, is := range map[string]string{
		"agent":   e.AgentID,
		"session": e.Session,
		"action":  e.Action,
		"gate":    string(e.Gate),
		"outcome": outcome,
	} {
		if q.Has(name) && q.Get(name) != is {
			return false
		}
	}

	return e.Time.String() >= q.Get("since") && e.Time.String() < q.Get("until") &&
		(!q.Has("search") || slices.Contains([]string{e.Session, fmt.Sprint(e.Index), e.Receipt.Digest}, q.Get("search")))
}

func TestEntries(t *testing.T) {
	s, steps := newBusyServer(t)
	t.Run("every combination of filters", func(t *testing.T) {
		found := 0
		rapid.Check(t, func(t *rapid.T) {
			first := rapid.IntRange(0, len(steps)-2).Draw(t, "first")
			one := steps[min(first+rapid.IntRange(1, 40).Draw(t, "entries"), len(steps)-1)]
			q := url.Values{"since": {steps[first].Time.String()}, "until": {one.Time.String()}, "limit": {"7"}}
			for _, f := range [][]string{
				{"agent", "alice", "bob"},
				{"session", "s0", "s1"},
				{"action", "session.open", "session.transition"},
				{"gate", "step", "claims"},
				{"outcome", "accepted", "denied"},
				{"search", "s1", fmt.Sprint(steps[first].Index), steps[first].Receipt.Digest},
				{"order", "oldest"},
			} {
				if rapid.IntRange(0, 2).Draw(t, "without") == 2 {
					q.Set(f[0], rapid.SampledFrom(f[1:]).Draw(t, f[0]))
				}
			}

			var got, want []int64
			for i := range steps {
				if matchesQuery(q, &steps[i]) {
					want = append(want, steps[i].Index)
				}
			}

			next := "from"
			if !q.Has("order") {
				next = "before"
				slices.Reverse(want)
			}

			for q.Get(next) != "0" {
				page := mustGetJSON[wire.Entries](t, s, "/v1/entries?"+q.Encode())
				for i := range page.Entries {
					got = append(got, page.Entries[i].Index)
				}
				q.Set(next, fmt.Sprint(page.Next))
			}

			found += len(got)
			if !slices.Equal(got, want) {
				t.Fatalf("%v lists %v, want %v", q, got, want)
			}
		})

		if found == 0 {
			t.Error("no query found an entry")
		}
	})

	proofs, refused := map[wire.Gate]int64{"": 2}, map[string]int64{"s0": -1, "s1": -1} // two registrations; a refusal before each session began
	for i := range steps {
		proofs[steps[i].Gate]++
		if steps[i].Gate != "" {
			refused[steps[i].Session]++
		}
	}

	last := steps[len(steps)-1]
	t.Run("counts", func(t *testing.T) {
		forged := strings.Replace(string(fed.Agent("alice", testregion.GenesisMillis).Sign("session.open", map[string]any{"region": "a", "session": "one"}, "").Canonical()), `"one"`, `"two"`, 1)
		doRequest(s, "POST", "/v1/proofs", forged, "Content-Type", wire.MediaJSON)
		got := mustGetJSON[wire.GateCounts](t, s, "/v1/entries/counts?since=2026-03-02T00:00:00Z&until=2026-03-03T00:00:00Z")
		for _, c := range got.Counts {
			proofs[c.Gate] -= c.Proofs
		}
		if fmt.Sprint(proofs, got.Unrecorded) != "map[:0 claims:0 step:0] map[REJECT_SIGNATURE:1]" {
			t.Errorf("the counts lack %v, and have %v without an entry; want nothing, and one bad signature",
				proofs, got.Unrecorded)
		}
	})

	t.Run("sessions", func(t *testing.T) {
		first := mustGetJSON[wire.ActiveSessions](t, s, "/v1/entries/sessions?limit=1")
		second := mustGetJSON[wire.ActiveSessions](t, s, fmt.Sprint("/v1/entries/sessions?before=", first.Next))
		var got []string
		for _, one := range slices.Concat(first.Sessions, second.Sessions, mustGetJSON[wire.ActiveSessions](t, s, "/v1/entries/sessions?session=s0").Sessions) {
			got = append(got, fmt.Sprintln(one.ID, one.Nodes, one.Denied == refused[one.ID], one.Active == last.Time))
		}
		if want := []string{"s1 241 true true\n", "s0 241 true false\n", "s0 241 true false\n"}; !slices.Equal(got, want) { //nolint:dupword // two fields
			t.Errorf("the sessions are %q, want %q", got, want)
		}
	})

	t.Run("one entry", func(t *testing.T) {
		e := mustGetJSON[wire.Entry](t, s, "/v1/entries/"+last.Receipt.Digest)
		if e.Index != last.Index || e.To != "committed" || len(e.Parents) != 1 || e.Claims.Ihsan < 0.95 || e.Receipt.Fate != nil || e.Sent == nil || e.Call != nil {
			t.Errorf("the last entry is %+v", e)
		}
		if e := mustGetJSON[wire.Entry](t, s, "/v1/entries/0"); e.Action != "genesis" || !strings.Contains(e.Summary, "started its ledger") {
			t.Errorf("the first entry is %+v", e)
		}
		if w := doRequest(s, "GET", fmt.Sprint("/v1/entries/", last.Index+1), ""); w.Code != 404 {
			t.Errorf("the entry after the last: %d, want 404", w.Code)
		}
	})
}

// TestEntries_ResolveOnlyStoredAttachments: the fake backend has the attachment "why", and has erased all others.
func TestEntries_ResolveOnlyStoredAttachments(t *testing.T) {
	r := testregion.New(t, fed, "a")
	agent, last := r.Session("alice", "s")
	ancestor := last.Head
	last = r.Accept(agent.Sign("session.transition", fsmtest.Transition("s", "computing"), last.Head))
	last = r.Accept(agent.Sign("session.rollback", map[string]any{"session": "s", "ancestor": ancestor, "reason": "plain"}, last.Head))
	want := []string{"plain"} // it costs no lookup
	for i, text := range []string{"why", "why", "why", "erased", "why"} {
		digest, err := (&attachment.Attachment{Text: text}).Digest()
		if err != nil {
			t.Fatal(err)
		}
		last = r.Accept(agent.Sign("session.rollback", map[string]any{"session": "s", "ancestor": ancestor, "reason": digest.Fields()}, last.Head))
		if text == "erased" || i == 4 { // a list looks up four
			text = digest.String()
		}
		want = append(want, text)
	}

	s, _ := newServer(t, &fakeBackend{region: r}, api.Config{CallIndex: newCallIndex(t, r), Open: true})
	var got []string
	for _, e := range mustGetJSON[wire.Entries](t, s, "/v1/entries?action=session.rollback&order=oldest").Entries {
		got = append(got, e.Sent.Reason)
	}

	if e := mustGetJSON[wire.Entry](t, s, fmt.Sprint("/v1/entries/", last.Index)); !slices.Equal(got, want) || e.Sent.Reason != "why" || e.Ancestor != ancestor {
		t.Errorf("the reasons are %q, want %q; the last entry is %+v with %+v", got, want, e, e.Sent)
	}
}

func TestEntries_ListChildActions(t *testing.T) {
	fed, child := fsmtest.New(1, 1), fsmtest.NewChild("leaf", 13, fsmtest.DefaultRules)
	r := testregion.New(t, fed, "a")
	r.Accept(child.Register(fed.Operator("a", r.Now), "a"))
	r.Accept(child.Anchor("b", fed.Document, "a", r.Now))
	child.Ledger[7] = []byte("rewritten")
	r.Submit(child.Anchor("b", fed.Document, "a", r.Now))
	s, _ := newServer(t, &fakeBackend{region: r}, api.Config{CallIndex: newCallIndex(t, r), Open: true})
	for query, want := range map[string]string{
		"action=child.register":  "child.register leaf ;",
		"agent=child%2Fleaf%2Fb": "child.anchor leaf action;child.anchor leaf ;",
		"outcome=denied":         "child.anchor leaf action;",
	} {
		got := ""
		for _, e := range mustGetJSON[wire.Entries](t, s, "/v1/entries?"+query).Entries {
			got += fmt.Sprintf("%s %s %s;", e.Action, e.Sent.Name, e.Gate)
		}
		if got != want {
			t.Errorf("%s lists %q, want %q", query, got, want)
		}
	}
}

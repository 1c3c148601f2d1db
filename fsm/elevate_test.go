package fsm_test

import (
	"bytes"
	"reflect"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
)

func containsText(text []byte, part string) bool { return bytes.Contains(text, []byte(part)) }

func elevated(more ...any) map[string]any {
	p := pattern.Pattern{
		Region: "a", Name: "retries-help", Statement: "A second attempt succeeds.", Belief: 0.8, Entropy: 0.25,
		Potential: pattern.Potential(0.8, 0.25), Observations: 40,
	}
	data := p.Data()
	for i := 0; i+1 < len(more); i += 2 {
		data[more[i].(string)] = more[i+1]
	}
	return data
}

// TestElevateAPattern: a pattern passes the gates like any proof.
func TestElevateAPattern(t *testing.T) {
	fed := fsmtest.New(1, 3)
	r := newRig(t, fed)
	a := r.registered("alice")
	for name, c := range map[string]struct {
		env   *pci.Envelope
		code  pci.Code
		entry bool
	}{
		"elevated":       {a.Sign("pattern.elevate", elevated(), ""), pci.Success, true},
		"with a session": {a.Sign("pattern.elevate", elevated("session", "no-such"), ""), pci.Success, true},
		"potential off":  {a.Sign("pattern.elevate", elevated("potential", 0.7), ""), pci.RejectSchema, false},
		"unknown member": {a.Sign("pattern.elevate", elevated("impact", 1), ""), pci.RejectSchema, false},
		"longest statement": {
			a.Sign("pattern.elevate", elevated("statement", strings.Repeat("x", pattern.StatementBytesMax)), ""),
			pci.Success, true,
		},
		"statement too long": {
			a.Sign("pattern.elevate", elevated("statement", strings.Repeat("x", pattern.StatementBytesMax+1)), ""),
			pci.RejectSchema, false,
		},
		"of another region": {a.Sign("pattern.elevate", elevated("region", "b"), ""), pci.RejectSchema, false},
		"of no region":      {a.Sign("pattern.elevate", without(elevated(), "region"), ""), pci.RejectSchema, false},
		"on a head": {
			a.Sign("pattern.elevate", elevated(), strings.Repeat("ab", 32)), pci.RejectSchema, false,
		},
		"by a stranger": {
			fed.Agent("mallory", r.now).Sign("pattern.elevate", elevated(), ""), pci.RejectRoleViolation, false,
		},
		"by an operator": {
			fed.Operator("a", r.now).Sign("pattern.elevate", elevated(), ""), pci.RejectRoleViolation, true,
		},
		"under another law": {
			a.Sign("pattern.elevate", elevated(), "", func(d *pci.Draft) { d.PolicyHash = "other" }),
			pci.RejectPolicyMismatch, true,
		},
		"with a low claim": {a.Sign("pattern.elevate", elevated(), "", snr(0.5)), pci.RejectSNRBelowMin, true},
		"of too many members": {
			a.Sign("pattern.elevate", elevated("observations", pattern.ObservationsMax+1), ""), pci.RejectSchema, false,
		},
	} {
		before := r.size()
		rec := r.want(c.code, c.env)
		if got := r.size() > before; got != c.entry {
			t.Errorf("%s: an entry was made: %v", name, got)
		}
		if c.code == pci.Success && (rec.Session != "" || rec.Head != "" || rec.State != "" || rec.Fate != nil || rec.NTU != nil || rec.Budget != nil) {
			t.Errorf("%s: the receipt tells of a session: %+v", name, rec)
		}
	}

	sessions, err := r.view().Sessions("", 10)
	if err != nil || len(sessions) != 0 {
		t.Errorf("sessions %+v, %v", sessions, err)
	}
}

// TestElevatedPatternIsNoOutcome: elevating a pattern does not count for the agent's reputation.
func TestElevatedPatternIsNoOutcome(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	before, err := r.view().Accounting().Conduct("alice", 0)
	if err != nil {
		t.Fatal(err)
	}

	const times = 5
	for range times {
		r.want(pci.Success, a.Sign("pattern.elevate", elevated(), ""))
	}

	after, err := r.view().Accounting().Conduct("alice", 0)
	if err != nil || after.Accepted != before.Accepted+times {
		t.Fatalf("the conduct is %+v, %v; want %d accepted proofs", after, err, before.Accepted+times)
	}

	after.Accepted, after.Quotas = before.Accepted, before.Quotas
	if !reflect.DeepEqual(before, after) {
		t.Errorf("%+v became %+v", before, after)
	}
}

func TestElevatedPatternIsReexecuted(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	r.want(pci.Success, a.Sign("pattern.elevate", elevated(), ""))
	r.want(pci.RejectSNRBelowMin, a.Sign("pattern.elevate", elevated(), "", snr(0.5)))
	r.sealed()
	if _, err := fsm.Rederive(t.Context(), r.st, store.NewMemory(), fsm.Config{Region: "a"}, quiet); err != nil {
		t.Fatal(err)
	}
}

func offeredNames(t *testing.T, r *rig) string {
	t.Helper()
	list, err := r.view().Patterns().List(nil)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, x := range list {
		names = append(names, x.Name)
	}
	return strings.Join(names, " ")
}

// TestOfferOfAgents: the region offers its newest patterns, whatever they claim, and one agent cannot take the place of
// another.
func TestOfferOfAgents(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	alice, bob := r.registered("alice"), r.registered("bob")
	r.want(pci.Success, alice.Sign("pattern.elevate", elevated("name", "A", "observations", 1), ""))
	for _, name := range "abcdefghijklmnopq" {
		r.want(pci.Success, bob.Sign("pattern.elevate", elevated("name", string(name), "observations", pattern.ObservationsMax), ""))
	}

	r.want(pci.Success, bob.Sign("pattern.elevate", elevated("name", "k", "statement", "It has changed."), ""))
	r.want(pci.RejectSNRBelowMin, bob.Sign("pattern.elevate", elevated("name", "refused"), "", snr(0.5)))
	if got, want := offeredNames(t, r), "k q p o n m l j i h g f e d c A"; got != want {
		t.Errorf("the region offers %s, want %s", got, want)
	}
}

// TestReportsOfAChild: only a child reports, at most once in an interval, and each report replaces the last.
func TestReportsOfAChild(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	child := fsmtest.NewChild("x", 1)
	r.want(pci.Success, child.Register(r.operator().Sender, "a"))
	data := func(name string) map[string]any {
		return map[string]any{
			"region":   "a",
			"child":    "x",
			"patterns": pattern.ListData([]outcome.ListedPattern{{Name: name, Statement: "s"}}),
		}
	}

	report := func(name string) *pci.Envelope {
		return child.Sender("a", r.fed.Document, r.now).Sign(action.ChildReport, data(name), "")
	}
	r.want(pci.RejectRoleViolation, r.registered("alice").Sign(action.ChildReport, data("forged"), ""))
	r.want(pci.Success, report("first"))
	size := r.size()
	r.now += pattern.ReportInterval.Milliseconds() - 1
	r.want(pci.RejectInvariantFailed, report("early"))
	if r.size() != size || offeredNames(t, r) != "first" {
		t.Errorf("an early report made an entry, or changed the list to %s", offeredNames(t, r))
	}

	r.now++
	r.want(pci.Success, report("second"))
	if ids, err := r.view().Patterns().Reported("x", "a"); err != nil || len(ids) != 1 || ids[0] != pattern.ID("second", "s") || offeredNames(t, r) != "second" {
		t.Errorf("reported: %v, %v; the list is %s", ids, err, offeredNames(t, r))
	}

	r.sealed()
	if _, err := fsm.Rederive(t.Context(), r.st, store.NewMemory(), fsm.Config{Region: "a"}, quiet); err != nil {
		t.Fatal(err)
	}
}

func injectionReport(text any) map[string]any {
	return map[string]any{"region": "a", "conversation": "0123456789abcdef", "text": text}
}

func TestOnlyPeopleReportAndNoTextEntersTheLedger(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	agent := r.owned("alice", "acme", false)
	person := r.owned("boss", "acme", true)
	longest := attachment.Digest{Length: pattern.ReportBytesMax}.Fields()
	tooLong := attachment.Digest{Length: pattern.ReportBytesMax + 1}.Fields()

	r.want(pci.Success, person.Sign(action.PatternReport, injectionReport(longest), ""))
	r.want(pci.RejectRoleViolation, agent.Sign(action.PatternReport, injectionReport(longest), ""))
	r.want(pci.RejectSchema, person.Sign(action.PatternReport, injectionReport(tooLong), ""))
	r.want(pci.RejectSchema, person.Sign(action.PatternReport, injectionReport("plain text"), ""))
}

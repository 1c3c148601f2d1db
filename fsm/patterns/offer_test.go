package patterns_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
)

// TestElevate: a pattern passes the gates like any proof.
func TestElevate(t *testing.T) {
	fed := fsmtest.New(1, 3)
	r := fsmrig.New(t, fed)
	a := r.RegisterAgent("alice")
	for name, c := range map[string]struct {
		env   *pci.Envelope
		code  pci.Code
		entry bool
	}{
		"elevated":       {a.Sign("pattern.elevate", fsmrig.PatternData(), ""), pci.Success, true},
		"with a session": {a.Sign("pattern.elevate", fsmrig.PatternData("session", "no-such"), ""), pci.Success, true},
		"potential off":  {a.Sign("pattern.elevate", fsmrig.PatternData("potential", 0.7), ""), pci.RejectSchema, false},
		"unknown field":  {a.Sign("pattern.elevate", fsmrig.PatternData("impact", 1), ""), pci.RejectSchema, false},
		"longest statement": {
			a.Sign("pattern.elevate", fsmrig.PatternData("statement", strings.Repeat("x", pattern.StatementBytesMax)), ""),
			pci.Success, true,
		},
		"statement too long": {
			a.Sign("pattern.elevate", fsmrig.PatternData("statement", strings.Repeat("x", pattern.StatementBytesMax+1)), ""),
			pci.RejectSchema, false,
		},
		"of another region": {a.Sign("pattern.elevate", fsmrig.PatternData("region", "b"), ""), pci.RejectSchema, false},
		"of no region":      {a.Sign("pattern.elevate", fsmrig.Without(fsmrig.PatternData(), "region"), ""), pci.RejectSchema, false},
		"on a head": {
			a.Sign("pattern.elevate", fsmrig.PatternData(), strings.Repeat("ab", 32)), pci.RejectSchema, false,
		},
		"by a stranger": {
			fed.Agent("mallory", r.Now).Sign("pattern.elevate", fsmrig.PatternData(), ""), pci.RejectRoleViolation, false,
		},
		"by an operator": {
			fed.Operator("a", r.Now).Sign("pattern.elevate", fsmrig.PatternData(), ""), pci.RejectRoleViolation, true,
		},
		"under another constitution": {
			a.Sign("pattern.elevate", fsmrig.PatternData(), "", func(d *pci.Draft) { d.PolicyHash = "other" }),
			pci.RejectPolicyMismatch, true,
		},
		"with a low claim": {a.Sign("pattern.elevate", fsmrig.PatternData(), "", fsmrig.ClaimSNR(0.5)), pci.RejectSNRBelowMin, true},
		"of too many observations": {
			a.Sign("pattern.elevate", fsmrig.PatternData("observations", pattern.ObservationsMax+1), ""), pci.RejectSchema, false,
		},
	} {
		before := r.Size()
		rec := r.SubmitExpect(c.code, c.env)
		if got := r.Size() > before; got != c.entry {
			t.Errorf("%s: an entry was made: %v", name, got)
		}
		if c.code == pci.Success && (rec.Session != "" || rec.Head != "" || rec.State != "" || rec.Fate != nil || rec.NTU != nil || rec.Budget != nil) {
			t.Errorf("%s: the receipt tells of a session: %+v", name, rec)
		}
	}

	sessions, err := r.View().Sessions("", 10)
	if err != nil || len(sessions) != 0 {
		t.Errorf("sessions %+v, %v", sessions, err)
	}
}

// TestElevate_DoesNotAffectReputation: elevating a pattern does not count for the agent's reputation.
func TestElevate_DoesNotAffectReputation(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	before, err := r.View().Accounting().Conduct("alice", 0)
	if err != nil {
		t.Fatal(err)
	}

	const times = 5
	for range times {
		r.SubmitExpect(pci.Success, a.Sign("pattern.elevate", fsmrig.PatternData(), ""))
	}

	after, err := r.View().Accounting().Conduct("alice", 0)
	if err != nil || after.Accepted != before.Accepted+times {
		t.Fatalf("the conduct is %+v, %v; want %d accepted proofs", after, err, before.Accepted+times)
	}

	after.Accepted, after.Quotas = before.Accepted, before.Quotas
	if !reflect.DeepEqual(before, after) {
		t.Errorf("%+v became %+v", before, after)
	}
}

func TestElevate_IsReproducedByReplay(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	r.SubmitExpect(pci.Success, a.Sign("pattern.elevate", fsmrig.PatternData(), ""))
	r.SubmitExpect(pci.RejectSNRBelowMin, a.Sign("pattern.elevate", fsmrig.PatternData(), "", fsmrig.ClaimSNR(0.5)))
	r.SealAndCertify()
	if _, err := fsm.Rederive(t.Context(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress); err != nil {
		t.Fatal(err)
	}
}

func offeredPatternNames(t *testing.T, r *fsmrig.Rig) string {
	t.Helper()
	list, err := r.View().Patterns().List(nil)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, x := range list {
		names = append(names, x.Name)
	}
	return strings.Join(names, " ")
}

// TestOffer_KeepsLatestPatternsOfEachAgent: the region offers its latest patterns, whatever they claim, and one agent
// cannot take the place of another.
func TestOffer_KeepsLatestPatternsOfEachAgent(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	alice, bob := r.RegisterAgent("alice"), r.RegisterAgent("bob")
	r.SubmitExpect(pci.Success, alice.Sign("pattern.elevate", fsmrig.PatternData("name", "A", "observations", 1), ""))
	for _, name := range "abcdefghijklmnopq" {
		r.SubmitExpect(pci.Success, bob.Sign("pattern.elevate", fsmrig.PatternData("name", string(name), "observations", pattern.ObservationsMax), ""))
	}

	r.SubmitExpect(pci.Success, bob.Sign("pattern.elevate", fsmrig.PatternData("name", "k", "statement", "It has changed."), ""))
	r.SubmitExpect(pci.RejectSNRBelowMin, bob.Sign("pattern.elevate", fsmrig.PatternData("name", "refused"), "", fsmrig.ClaimSNR(0.5)))
	if got, want := offeredPatternNames(t, r), "k q p o n m l j i h g f e d c A"; got != want {
		t.Errorf("the region offers %s, want %s", got, want)
	}
}

// TestChildReport_ReplacesPreviousOncePerInterval: only a child reports, at most once in an interval, and each report
// replaces the last.
func TestChildReport_ReplacesPreviousOncePerInterval(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	child := fsmtest.NewChild("x", 1)
	r.SubmitExpect(pci.Success, child.Register(r.Operator().Sender, "a"))
	data := func(name string) map[string]any {
		return map[string]any{
			"region":   "a",
			"child":    "x",
			"patterns": pattern.ListData([]outcome.ListedPattern{{Name: name, Statement: "s"}}),
		}
	}

	report := func(name string) *pci.Envelope {
		return child.Sender("a", r.Fed.Document, r.Now).Sign(action.ChildReport, data(name), "")
	}
	r.SubmitExpect(pci.RejectRoleViolation, r.RegisterAgent("alice").Sign(action.ChildReport, data("forged"), ""))
	r.SubmitExpect(pci.Success, report("first"))
	size := r.Size()
	r.Now += pattern.ReportInterval.Milliseconds() - 1
	r.SubmitExpect(pci.RejectInvariantFailed, report("early"))
	if r.Size() != size || offeredPatternNames(t, r) != "first" {
		t.Errorf("an early report made an entry, or changed the list to %s", offeredPatternNames(t, r))
	}

	r.Now++
	r.SubmitExpect(pci.Success, report("second"))
	if ids, err := r.View().Patterns().Reported("x", "a"); err != nil || len(ids) != 1 || ids[0] != pattern.ID("second", "s") || offeredPatternNames(t, r) != "second" {
		t.Errorf("reported: %v, %v; the list is %s", ids, err, offeredPatternNames(t, r))
	}

	r.SealAndCertify()
	if _, err := fsm.Rederive(t.Context(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress); err != nil {
		t.Fatal(err)
	}
}

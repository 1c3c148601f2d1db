package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

// nextVersions are the rules of a program that knows one more version. That version forbids branches.
func nextVersions() []fsm.StateVersion {
	return append(fsm.KnownStateVersions(), fsm.StateVersion{
		Number:  fsm.LatestStateVersion + 1,
		Retired: []string{"session.branch"},
	})
}

// restart opens the machine again, in a program that knows these rules.
func (r *rig) restart(rules []fsm.StateVersion) {
	r.t.Helper()
	if err := r.m.Close(); err != nil {
		r.t.Fatal(err)
	}
	m, err := fsm.Open(r.st, fsm.Config{Region: "a", StateVersions: rules})
	if err != nil {
		r.t.Fatal(err)
	}
	r.m = m
	r.t.Cleanup(func() { _ = m.Close() })
}

// branched makes a session with one branch, which the current version allows.
func (r *rig) branched(a *fsmtest.Sender, session string) (branch *pci.Envelope) {
	r.t.Helper()
	head := r.want(pci.Success, a.Sign("session.open", open(session), "")).Head
	return a.Sign("session.branch", map[string]any{"session": session, "name": "b"}, head)
}

func (r *rig) raised(to int64) {
	r.t.Helper()
	r.apply(fsm.EncodeRaise(r.now, to, "9.1.0"))
	if got := r.view().StateVersion(); got != to {
		r.t.Fatalf("state version %d is in force, want %d", got, to)
	}
}

func TestStateVersionIsRaised(t *testing.T) {
	const next = fsm.LatestStateVersion + 1
	r := newRig(t, fsmtest.New(1, 3))
	r.restart(nextVersions())
	a := r.registered("alice")
	r.want(pci.Success, r.branched(a, "before"))
	late := r.branched(a, "late")
	size := r.size()
	for _, version := range []int64{0, -1, fsm.LatestStateVersion - 1, fsm.LatestStateVersion, next + 1} {
		r.apply(fsm.EncodeRaise(r.now, version, "9.1.0"))
		if r.size() != size {
			t.Fatalf("a step from version %d to %d made an entry", fsm.LatestStateVersion, version)
		}
	}
	r.raised(next)
	r.apply(fsm.EncodeRaise(r.now, next, "9.1.0"))
	if r.size() != size+1 {
		t.Fatalf("the version was raised to %d twice", next)
	}
	e, err := r.view().Entry(size)
	if err != nil || e.Kind != entry.KindVersion || e.Outcome.StateVersion != next || e.Outcome.Program != "9.1.0" {
		t.Fatalf("entry %+v, %v", e, err)
	}
	if rec := r.want(pci.RejectSchema, late); rec.HasEntry || !strings.Contains(rec.Reason, "not supported by state version") {
		t.Fatalf("version %d still takes a branch: %+v", next, rec)
	}
	r.sealed()
	r.restart(nextVersions())
	r.want(pci.RejectSchema, r.branched(a, "after"))

	// Re-execution applies each entry under the rules of its own version.
	cfg := fsm.Config{Region: "a", StateVersions: nextVersions()}
	if err := fsm.Check(t.Context(), r.st, cfg, quiet); err != nil {
		t.Error(err)
	}
	if _, err := fsm.Rederive(t.Context(), r.st, store.NewMemory(), cfg, quiet); err != nil {
		t.Error(err)
	}
}

// TestAProgramThatIsTooOldStopsBeforeTheRaise: a newer program then continues from there.
func TestAProgramThatIsTooOldStopsBeforeTheRaise(t *testing.T) {
	const next = fsm.LatestStateVersion + 1
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	size := r.size()
	raise := fsm.Command{Index: r.index + 2, Term: 1, Data: fsm.EncodeRaise(r.now, next, "9.1.0")}
	opened := fsm.Command{
		Index: r.index + 1,
		Term:  1,
		Data:  fsm.EncodeProofs(r.now, [][]byte{a.Sign("session.open", open("s"), "").Canonical()}),
	}
	_, err := r.m.Apply([]fsm.Command{opened, raise})
	if says := "install bizra 9.1.0 or newer"; !errors.Is(err, fsm.ErrStop) || !fsm.IsVersionUnknown(err) || !strings.Contains(err.Error(), says) {
		t.Fatalf("%v, want one that says %q", err, says)
	}
	if _, err := r.m.Apply(nil); err == nil {
		t.Fatal("the machine goes on")
	}
	r.restart(nextVersions())
	if r.size() < size {
		t.Fatalf("%d entries are left of %d", r.size(), size)
	}
	if _, err := r.m.Apply([]fsm.Command{opened, raise}); err != nil || r.size() != size+2 || r.view().StateVersion() != next {
		t.Fatalf("with the newer program: %d entries of %d, %v", r.size(), size+2, err)
	}

	// A state or a ledger of the newer version is refused with an error that names it, also without Raft.
	if _, err := fsm.Open(r.st, fsm.Config{Region: "a"}); !fsm.IsVersionUnknown(err) {
		t.Errorf("an old program opens the state of a newer one: %v", err)
	}
	entries, err := r.view().Ledger().Entries(0, r.size(), 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	follower := func(rules []fsm.StateVersion) *fsm.Machine {
		m, err := fsm.Open(store.NewMemory(), fsm.Config{
			Region:        "a",
			StateVersions: rules,
			Document:      func([32]byte) ([]byte, bool) { return r.fed.Document.Canonical(), true },
		})
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	old := follower(nil)
	if err := old.ApplyEntries(entries); !fsm.IsVersionUnknown(err) || !strings.Contains(err.Error(), "9.1.0") || old.Size() != 0 {
		t.Errorf("%d entries, %v", old.Size(), err)
	}
	if err := old.ApplyEntries(entries[:len(entries)-1]); err != nil {
		t.Errorf("the entries before the raise: %v", err)
	}
	if err := follower(nextVersions()).ApplyEntries(entries); err != nil {
		t.Errorf("a newer program: %v", err)
	}
	skips := strings.Replace(string(entries[len(entries)-1]), fmt.Sprintf(`"state_version":%d`, next), fmt.Sprintf(`"state_version":%d`, next+1), 1)
	if err := follower(nextVersions()).ApplyEntries(append(slices.Clip(entries[:len(entries)-1]), []byte(skips))); !errors.Is(err, fsm.ErrDiverged) {
		t.Errorf("an entry that skips a version: %v", err)
	}
}

// TestBootstrapNamesItsVersion: replicas of different releases create the same first entry.
func TestBootstrapNamesItsVersion(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	newer, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", StateVersions: nextVersions()})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := newer.Apply([]fsm.Command{{Index: 1, Term: 1, Data: fsm.EncodeGenesis(r.now, r.fed.Document.Canonical())}}); err != nil {
		t.Fatal(err)
	}

	a, err := r.m.StateRoot()
	if err != nil {
		t.Fatal(err)
	}
	if b, err := newer.StateRoot(); err != nil || a != b {
		t.Errorf("state %x in the older program, %x in the newer one, %v", a, b, err)
	}
}

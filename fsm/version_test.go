package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

// nextVersions returns the state versions of a program that knows one more. That version forbids branches.
func nextVersions() []fsm.StateVersion {
	return append(fsm.KnownStateVersions(), fsm.StateVersion{
		Number:  fsm.LatestStateVersion + 1,
		Retired: []string{"session.branch"},
	})
}

// restartWithVersions opens the machine again, as a program that knows these state versions.
func restartWithVersions(r *fsmrig.Rig, rules []fsm.StateVersion) {
	r.T.Helper()
	if err := r.Machine.Close(); err != nil {
		r.T.Fatal(err)
	}
	m, err := fsm.Open(r.Store, fsm.Config{Region: "a", StateVersions: rules})
	if err != nil {
		r.T.Fatal(err)
	}
	r.Machine = m
	r.T.Cleanup(func() { _ = m.Close() })
}

// openAndSignBranch opens a session, and returns a session.branch for it, which only the current state version allows.
func openAndSignBranch(r *fsmrig.Rig, a *fsmtest.Sender, session string) (branch *pci.Envelope) {
	r.T.Helper()
	head := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData(session), "")).Head
	return a.Sign("session.branch", map[string]any{"session": session, "name": "b"}, head)
}

// raiseStateVersion applies the command that raises the state version, which must take effect.
func raiseStateVersion(r *fsmrig.Rig, to int64) {
	r.T.Helper()
	r.Apply(fsm.EncodeRaiseVersion(r.Now, to, "9.1.0"))
	if got := r.View().StateVersion(); got != to {
		r.T.Fatalf("state version %d is active, want %d", got, to)
	}
}

func TestStateVersion_IsRaised(t *testing.T) {
	const next = fsm.LatestStateVersion + 1
	r := fsmrig.New(t, fsmtest.New(1, 3))
	restartWithVersions(r, nextVersions())
	a := r.RegisterAgent("alice")
	r.SubmitExpect(pci.Success, openAndSignBranch(r, a, "before"))
	late := openAndSignBranch(r, a, "late")
	size := r.Size()
	for _, version := range []int64{0, -1, fsm.LatestStateVersion - 1, fsm.LatestStateVersion, next + 1} {
		r.Apply(fsm.EncodeRaiseVersion(r.Now, version, "9.1.0"))
		if r.Size() != size {
			t.Fatalf("a step from version %d to %d made an entry", fsm.LatestStateVersion, version)
		}
	}
	raiseStateVersion(r, next)
	r.Apply(fsm.EncodeRaiseVersion(r.Now, next, "9.1.0"))
	if r.Size() != size+1 {
		t.Fatalf("the version was raised to %d twice", next)
	}
	e, err := r.View().Entry(size)
	if err != nil || e.Kind != entry.KindVersion || e.Outcome.StateVersion != next || e.Outcome.Program != "9.1.0" {
		t.Fatalf("entry %+v, %v", e, err)
	}
	if rec := r.SubmitExpect(pci.RejectSchema, late); rec.HasEntry || !strings.Contains(rec.Reason, "not supported by state version") {
		t.Fatalf("version %d still takes a branch: %+v", next, rec)
	}
	r.SealAndCertify()
	restartWithVersions(r, nextVersions())
	r.SubmitExpect(pci.RejectSchema, openAndSignBranch(r, a, "after"))

	// Replay applies each entry under the rules of its own version.
	cfg := fsm.Config{Region: "a", StateVersions: nextVersions()}
	if err := fsm.Check(t.Context(), r.Store, cfg, fsmrig.NoProgress); err != nil {
		t.Error(err)
	}
	if _, err := fsm.Rederive(t.Context(), r.Store, store.NewMemory(), cfg, fsmrig.NoProgress); err != nil {
		t.Error(err)
	}
}

// TestStateVersion_OldProgramStopsBeforeRaise: a newer program then continues from there.
func TestStateVersion_OldProgramStopsBeforeRaise(t *testing.T) {
	const next = fsm.LatestStateVersion + 1
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	size := r.Size()
	raise := fsm.Command{Index: r.Index + 2, Term: 1, Data: fsm.EncodeRaiseVersion(r.Now, next, "9.1.0")}
	opened := fsm.Command{
		Index: r.Index + 1,
		Term:  1,
		Data:  fsm.EncodeProofs(r.Now, [][]byte{a.Sign("session.open", fsmrig.OpenData("s"), "").Canonical()}),
	}
	_, err := r.Machine.Apply([]fsm.Command{opened, raise})
	if says := "install bizra 9.1.0 or newer"; !errors.Is(err, fsm.ErrStop) || !fsm.IsVersionUnknown(err) || !strings.Contains(err.Error(), says) {
		t.Fatalf("%v, want one that says %q", err, says)
	}
	if _, err := r.Machine.Apply(nil); err == nil {
		t.Fatal("the machine goes on")
	}
	restartWithVersions(r, nextVersions())
	if r.Size() < size {
		t.Fatalf("%d entries are left of %d", r.Size(), size)
	}
	if _, err := r.Machine.Apply([]fsm.Command{opened, raise}); err != nil || r.Size() != size+2 || r.View().StateVersion() != next {
		t.Fatalf("with the newer program: %d entries of %d, %v", r.Size(), size+2, err)
	}

	// A state or a ledger of the newer version is rejected with an error that names it, also without Raft.
	if _, err := fsm.Open(r.Store, fsm.Config{Region: "a"}); !fsm.IsVersionUnknown(err) {
		t.Errorf("an old program opens the state of a newer one: %v", err)
	}
	entries, err := r.View().Ledger().Entries(0, r.Size(), 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	follower := func(rules []fsm.StateVersion) *fsm.Machine {
		m, err := fsm.Open(store.NewMemory(), fsm.Config{
			Region:        "a",
			StateVersions: rules,
			Document:      func([32]byte) ([]byte, bool) { return r.Fed.Document.Canonical(), true },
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

// TestStateVersion_IsFixedByGenesisCommand: replicas of different releases create the same first entry.
func TestStateVersion_IsFixedByGenesisCommand(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	newer, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", StateVersions: nextVersions()})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := newer.Apply([]fsm.Command{{Index: 1, Term: 1, Data: fsm.EncodeGenesis(r.Now, r.Fed.Document.Canonical())}}); err != nil {
		t.Fatal(err)
	}

	a, err := r.Machine.StateRoot()
	if err != nil {
		t.Fatal(err)
	}
	if b, err := newer.StateRoot(); err != nil || a != b {
		t.Errorf("state %x in the older program, %x in the newer one, %v", a, b, err)
	}
}

// TestStateVersion_UnknownStopsReplay checks that the error names the unknown version.
func TestStateVersion_UnknownStopsReplay(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	entries, err := r.View().Ledger().Entries(0, 1, 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	for version, says := range map[string]string{"3": "create a new region", "6": "install a newer version of bizra"} {
		forged := strings.Replace(string(entries[0]), `"state_version":5`, `"state_version":`+version, 1)
		m, err := fsm.Open(store.NewMemory(), fsm.Config{
			Region:   "a",
			Document: func([32]byte) ([]byte, bool) { return r.Fed.Document.Canonical(), true },
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := m.ApplyEntries([][]byte{[]byte(forged)}); !errors.Is(err, fsm.ErrStop) || !strings.Contains(err.Error(), says) {
			t.Errorf("state version %s: %v", version, err)
		}
	}
}

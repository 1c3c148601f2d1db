package world

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// testLedger is the ledger of a region: entries, and the checkpoint after each one, if any.
type testLedger struct {
	entries     [][]byte
	checkpoints map[int]*entry.UnsignedCheckpoint
}

// feed applies a line's entries and checkpoints up to a size, in batches of random length.
func (l *testLedger) feed(random *rand.Rand, c follow.Replica, to int) error {
	for int(c.Size()) < to {
		from := int(c.Size())
		end := min(to, from+1+random.IntN(4))
		for k := from + 1; k < end; k++ {
			if l.checkpoints[k] != nil {
				end = k
			}
		}

		list, _, err := follow.ParseEntries(l.entries[from:end], true)
		if err != nil {
			return err
		}
		if err := c.ApplyParsed(list, l.entries[from:end]); err != nil {
			return err
		}
		if s := l.checkpoints[end]; s != nil {
			if err := c.ApplyCheckpoint(s); err != nil {
				return err
			}
		}
	}
	return nil
}

func newTestLedger(t *testing.T, fed *fsmtest.Federation, who string, proofs int) *testLedger {
	t.Helper()
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a"})
	if err != nil {
		t.Fatal(err)
	}

	index, now := uint64(0), int64(1_772_452_800_000)
	apply := func(command []byte) fsm.Result {
		index++
		res, err := m.Apply([]fsm.Command{{Index: index, Term: 1, Data: command}})
		if err != nil {
			t.Fatal(err)
		}
		return res[0]
	}

	l := &testLedger{checkpoints: map[int]*entry.UnsignedCheckpoint{}}
	seal := func() {
		if s := apply(fsm.EncodeSeal()).Checkpoint; s != nil {
			l.checkpoints[int(s.Size)] = s
			if body := s.Body(); body != nil { // certify checkpoints, because later checkpoints wait for it
				apply(fsm.EncodeCertify(s.Number, append(body, '\n')))
			}
		}
	}

	apply(fsm.EncodeGenesis(now, fed.Document.Canonical()))
	seal()
	agent := fed.Agent(who, now)
	for i := range proofs {
		now += 100
		agent.NowMillis = now
		proof := agent.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprintf("s%d", i)}, "")
		if r := apply(fsm.EncodeProofs(now, [][]byte{proof.Canonical()})).Receipts[0]; !r.Accepted() {
			t.Fatalf("refused: %+v", r)
		}
		if i%5 == 2 {
			seal()
		}
	}

	v, err := m.View()
	if err != nil {
		t.Fatal(err)
	}
	if l.entries, err = v.Ledger().Entries(0, m.Size(), 1<<30); err != nil {
		t.Fatal(err)
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
	return l
}

func openMirrors(
	t *testing.T, m *memo, fed *fsmtest.Federation, dirs ...string,
) (shared []follow.MirrorReplica, plain follow.MirrorReplica) {
	t.Helper()
	cfg := fsm.Config{Region: "a", Own: fed.Document}
	for _, dir := range dirs {
		c, err := m.openMirror(&mount{disk: newDisk()}, dir, cfg)
		if err != nil {
			t.Fatal(err)
		}
		shared = append(shared, c)
	}

	plain, err := follow.OpenMirror(store.NewMemory(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	return shared, plain
}

// wantSameState checks that two replicas have the same state.
func wantSameState(t *testing.T, one, other follow.MirrorReplica) {
	t.Helper()
	var roots, logs [2][32]byte
	for i, r := range []follow.MirrorReplica{one, other} {
		v, err := r.View()
		if err != nil {
			t.Fatal(err)
		}

		size, err := v.Ledger().Size()
		if err != nil {
			t.Fatal(err)
		}

		h, err := v.Ledger().Root(size)
		if err != nil {
			t.Fatal(err)
		}

		s, err := v.CheckpointAt(v.CheckpointCount() - 1)
		if err != nil {
			t.Fatal(err)
		}

		logs[i], roots[i] = h, s.State
		if err := r.Check(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := v.Close(); err != nil {
			t.Fatal(err)
		}
	}

	if roots[0] != roots[1] || logs[0] != logs[1] {
		t.Fatalf("state %x and ledger %x, and %x and %x", roots[0], logs[0], roots[1], logs[1])
	}
}

// TestSharedMirror_AppliesBatchAtomically checks that a shared mirror, like a real one, applies all of a batch or
// nothing. The follower relies on that when it looks for the bad entry, and would otherwise blame a good one.
func TestSharedMirror_AppliesBatchAtomically(t *testing.T) {
	fed := fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Lenient)
	fed.Document = reparseDocument(t, fed.Document)
	history := newTestLedger(t, fed, "alice", 5)

	for good := range 3 {
		m := newMemo()
		shared, plain := openMirrors(t, m, fed, "computes", "reuses")

		// The batch skips the entry after its good ones.
		batch := slices.Concat(history.entries[:good], history.entries[good+1:good+2])
		list, _, err := follow.ParseEntries(batch, true)
		if err != nil {
			t.Fatal(err)
		}

		for i, replica := range append(shared, plain) {
			err := replica.ApplyParsed(list, batch)
			if err == nil || replica.Size() != 0 {
				t.Errorf("mirror %d, gap after %d entries: got size %d and %v, want 0 and an error",
					i, good, replica.Size(), err)
			}
		}

		if err := m.close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestSharedMirror_MatchesUnsharedMirror compares mirrors that share their computations with one that does not. They
// receive different batches, and some are far behind.
func TestSharedMirror_MatchesUnsharedMirror(t *testing.T) {
	fed := fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Lenient)
	fed.Document = reparseDocument(t, fed.Document)
	l := newTestLedger(t, fed, "alice", 40)
	random := newRand(t)
	m := newMemo()
	copies, plain := openMirrors(t, m, fed, "one", "two", "three", "late")
	for to := 3; to <= len(l.entries); to += 1 + random.IntN(6) {
		for _, c := range append(copies[:3:3], plain) {
			if err := l.feed(random, c, to); err != nil {
				t.Fatal(err)
			}
		}
		for _, c := range copies[:3] {
			wantSameState(t, c, plain)
		}
	}

	for _, c := range append(copies, plain) {
		if err := l.feed(random, c, len(l.entries)); err != nil {
			t.Fatal(err)
		}
	}

	wantSameState(t, copies[3], plain)
	n := int64(len(l.entries))
	if got := m.counts[memoReexecution]; got.Memoized < n || got.Real < n || got.Real+got.Memoized != 4*n {
		t.Errorf("of %d entries in 4 mirrors: %+v", n, got)
	}
	if err := m.close(); err != nil {
		t.Fatal(err)
	}
}

// TestSharedState_MatchesUnsharedReadReplica compares read replicas that share a state with one that does not. They
// receive certificates at different times. Refused input must change nothing.
func TestSharedState_MatchesUnsharedReadReplica(t *testing.T) {
	fed := fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Lenient)
	fed.Document = reparseDocument(t, fed.Document)
	l := newTestLedger(t, fed, "alice", 40)
	random := newRand(t)
	m := newMemo()
	cfg := fsm.Config{Region: "a", Own: fed.Document}
	alone, err := node.OpenReadReplicaState(store.NewMemory(), cfg)
	if err != nil {
		t.Fatal(err)
	}

	all := []node.ReadReplicaState{alone}
	for range 3 {
		s, err := m.openReadReplicaState(&mount{disk: newDisk()}, "state", cfg)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, s)
	}

	certified := 0
	for _, at := range slices.Sorted(maps.Keys(l.checkpoints)) {
		note, err := checkpoint.Sign(l.checkpoints[at].Checkpoint(), fed.LogKeys["a"]) // the caller of Certify has verified it
		if err != nil {
			t.Fatal(err)
		}

		certified++
		for i, s := range all {
			if err := s.Certify(note); err != nil { // too early
				t.Fatal(err)
			}
			to := min(len(l.entries), at+i) // each receives the certificate after a different entry
			if err := errors.Join(l.feed(random, s, at), l.feed(random, s, to), s.Certify(note), s.Certify(note)); err != nil {
				t.Fatal(err)
			}
		}

		for _, s := range all {
			if err := l.feed(random, s, min(len(l.entries), at+len(all)-1)); err != nil {
				t.Fatal(err)
			}

			v, err := s.View()
			if err != nil {
				t.Fatal(err)
			}

			size, err := v.CertifiedSize()
			if err := errors.Join(err, v.Close()); err != nil || size != int64(at) {
				t.Fatalf("certified %d, want %d: %v", size, at, err)
			}
		}

		first, ok := all[1].(*sharedState)
		for _, s := range all[2:] {
			if other, is := s.(*sharedState); !ok || !is || other.at != first.at {
				t.Fatal("read replicas that know the same do not share it")
			}
		}
	}

	want, err := alone.ProveCertified("s1")
	if err != nil {
		t.Fatal(err)
	}

	for _, s := range all[1:] {
		got, err := s.ProveCertified("s1")
		if errors.Is(err, fsm.ErrNoCheckpoint) {
			continue // the shared machine was at another snapshot in the meantime, so this read replica is like a node that has just started
		}
		if err != nil || got.Checkpoint.State != want.Checkpoint.State {
			t.Fatalf("another proof: %v", err)
		}
	}

	if got := m.counts[memoCertified]; certified < 2 || got.Memoized == 0 || got.Real+got.Memoized != 3*int64(certified) {
		t.Errorf("of %d certificates in 3 states: %+v", certified, got)
	}
	if err := m.close(); err != nil {
		t.Fatal(err)
	}
}

// TestSharedMirror_RejectsForgedHistories feeds forged entries and checkpoints to a mirror. It must refuse everything
// that a mirror without a memo refuses, whatever the other mirrors have executed. Its own entries must not reach the
// others.
func TestSharedMirror_RejectsForgedHistories(t *testing.T) {
	fed := fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Lenient)
	fed.Document = reparseDocument(t, fed.Document)
	l, fork := newTestLedger(t, fed, "alice", 20), newTestLedger(t, fed, "bob", 20)
	random, m := newRand(t), newMemo()
	copies, plain := openMirrors(t, m, fed, "honest", "shown", "forked")
	refused := 0
	for to := 1; to <= len(l.entries); to++ {
		honest, shown := copies[0], copies[1]
		if err := l.feed(random, honest, to); err != nil { // this mirror is the first to execute them
			t.Fatal(err)
		}

		from := to - 1
		for range 100 {
			entry := mutate(random, l.entries[from])
			list, good, err := follow.ParseEntries([][]byte{entry}, true)
			if err != nil || good == 0 || bytes.Equal(entry, l.entries[from]) {
				continue
			}

			tried, alone := openMirrors(t, m, fed, "tried")
			if err := errors.Join(l.feed(random, tried[0], from), l.feed(random, alone, from)); err != nil {
				t.Fatal(err)
			}

			got, want := tried[0].ApplyParsed(list, [][]byte{entry}), alone.ApplyParsed(list, [][]byte{entry})
			if (got == nil) != (want == nil) || errors.Is(got, fsm.ErrDiverged) != errors.Is(want, fsm.ErrDiverged) {
				t.Fatalf("shared %v, alone %v: entry %s", got, want, entry)
			}
			if want != nil {
				refused++
			}
		}

		if from > 0 { // an entry from the wrong position
			list, _, _ := follow.ParseEntries(l.entries[from-1:from], false)
			if err := shown.ApplyParsed(list, l.entries[from-1:from]); err == nil {
				t.Fatal("an entry was taken twice")
			}
		}

		for _, c := range []follow.MirrorReplica{shown, plain} {
			list, _, _ := follow.ParseEntries(l.entries[from:to], true)
			if err := c.ApplyParsed(list, l.entries[from:to]); err != nil {
				t.Fatal(err)
			}
		}

		if s := l.checkpoints[to]; s != nil {
			for k := range 4 {
				lie := *s
				switch k {
				case 0:
					lie.State[3] ^= 1
				case 1:
					lie.Root[30] ^= 1
				case 2:
					lie.TimeMillis++
				default:
					lie.Document++
				}

				if shown.ApplyCheckpoint(&lie) == nil || plain.ApplyCheckpoint(&lie) == nil {
					t.Fatalf("seal %+v was taken for %+v", lie, s)
				}

				refused++
			}

			for _, c := range []follow.MirrorReplica{shown, plain} {
				if err := c.ApplyCheckpoint(s); err != nil {
					t.Fatal(err)
				}
			}

			wantSameState(t, shown, plain)
		}
	}

	if refused < 40 {
		t.Fatalf("only %d forged ones were tried", refused)
	}

	// The memo also executes another ledger of that region, with a different state.
	if err := fork.feed(random, copies[2], len(fork.entries)); err != nil {
		t.Fatal(err)
	}

	alone, err := follow.OpenMirror(store.NewMemory(), fsm.Config{Region: "a", Own: fed.Document})
	if err != nil {
		t.Fatal(err)
	}
	if err := fork.feed(random, alone, len(fork.entries)); err != nil {
		t.Fatal(err)
	}

	wantSameState(t, copies[2], alone)
	wantSameState(t, copies[0], plain)
	if err := m.close(); err != nil {
		t.Fatal(err)
	}
}

package fsmrig

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/pci"
)

// Start is the time of a rig's genesis, in Unix milliseconds.
const Start = int64(1_772_452_800_000) // 2026-03-02T12:00:00Z

// Durations in milliseconds. An hour is also the length of an epoch of the market.
const (
	Minute = int64(60_000)
	Hour   = 60 * Minute
	Day    = 24 * Hour
)

// Rig drives the state machine of region a as Raft would, with a clock that only the test moves.
type Rig struct {
	T       testing.TB
	Fed     *fsmtest.Federation // the active document, with its private keys
	Store   store.Store
	Machine *fsm.Machine
	Index   uint64 // Raft index of the last command
	Now     int64  // the leader's clock, in Unix milliseconds

	faults *storetest.Faults // nil except under [RunWithStoreFaults]
}

// New returns a rig with a store in memory, to which it has applied the federation's genesis.
func New(t testing.TB, fed *fsmtest.Federation) *Rig {
	t.Helper()
	r := &Rig{T: t, Fed: fed, Store: store.NewMemory(), Now: Start, faults: faultsOf(t)}
	if r.faults != nil {
		t.Cleanup(r.queryWithFaults)
	}
	r.OpenMachine()
	r.Apply(fsm.EncodeGenesis(r.Now, fed.Document.Canonical()))
	return r
}

// OpenMachine opens a new machine on the rig's store. After the first call it simulates a restart, which empties all
// caches.
func (r *Rig) OpenMachine() {
	r.T.Helper()
	m, err := fsm.Open(r.Store, fsm.Config{Region: "a"})
	if err != nil {
		r.T.Fatal(err)
	}
	r.Machine = m
	r.T.Cleanup(func() { _ = m.Close() })
}

// SetClocks sets the leader's clock and those of the agents.
func (r *Rig) SetClocks(millis int64, agents ...*fsmtest.Sender) {
	r.Now = millis
	for _, a := range agents {
		a.NowMillis = millis
	}
}

// Apply applies one encoded command at the next index.
func (r *Rig) Apply(data []byte) fsm.Result {
	r.T.Helper()
	return r.ApplyBatch(data)[0]
}

// ApplyBatch applies encoded commands in one call of [fsm.Machine.Apply].
func (r *Rig) ApplyBatch(data ...[]byte) []fsm.Result {
	r.T.Helper()
	cmds := make([]fsm.Command, len(data))
	for i := range data {
		r.Index++
		cmds[i] = fsm.Command{Index: r.Index, Term: 1, Data: data[i]}
	}

	if r.faults != nil && r.Index <= faultyCommandsMax {
		defer r.applyWithFaults(r.cloneStore(), cmds)
	}

	results, err := r.Machine.Apply(cmds)
	if err != nil {
		r.T.Fatal(err)
	}
	return results
}

// Submit applies proofs in one command, and returns their receipts.
func (r *Rig) Submit(envs ...*pci.Envelope) []fsm.Receipt {
	r.T.Helper()
	var canonical [][]byte
	for _, e := range envs {
		canonical = append(canonical, e.Canonical())
	}
	return r.Apply(fsm.EncodeProofs(r.Now, canonical)).Receipts
}

// SealAndCertify applies a seal and its certificate, so that the limit on uncertified checkpoints never blocks the next
// one.
func (r *Rig) SealAndCertify() {
	r.T.Helper()
	if s := r.Apply(fsm.EncodeSeal()).Checkpoint; s != nil {
		r.Apply(r.Fed.Certify(s))
	}
}

// View returns a view of the current state, which is closed when the test ends.
func (r *Rig) View() *fsm.View {
	r.T.Helper()
	v, err := r.Machine.View()
	if err != nil {
		r.T.Fatal(err)
	}
	r.T.Cleanup(func() { _ = v.Close() })
	return v
}

// Size returns the number of entries in the ledger.
func (r *Rig) Size() int64 { return r.Machine.Size() }

// Records returns the store's records whose keys begin with a prefix.
func (r *Rig) Records(prefix string) []store.Write {
	r.T.Helper()
	upper := []byte(prefix)
	upper[len(upper)-1]++
	return storetest.Records(r.T, r.Store, []byte(prefix), upper)
}

// CountRecords returns the number of the store's records whose keys begin with a prefix.
func (r *Rig) CountRecords(prefix []byte) int { return len(r.Records(string(prefix))) }

// NewMirror returns an empty machine that can replay the region's ledger, and the entries of that ledger.
func (r *Rig) NewMirror() (*fsm.Machine, [][]byte) {
	r.T.Helper()
	v := r.View()
	document := func(digest [32]byte) ([]byte, bool) {
		text, err := v.Documents().Text(digest)
		return text, err == nil
	}

	mirror, err1 := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Document: document})
	entries, err2 := v.Ledger().Entries(0, r.Size(), 1<<20)
	if err := errors.Join(err1, err2); err != nil {
		r.T.Fatal(err)
	}
	r.T.Cleanup(func() { _ = mirror.Close() })
	return mirror, entries
}

// NewAtVersion4 is [New] for a ledger that release 0.1.0 began, so that the golden logs keep pinning that version.
func NewAtVersion4(t testing.TB, fed *fsmtest.Federation) *Rig {
	t.Helper()
	r := &Rig{T: t, Fed: fed, Store: store.NewMemory(), Now: Start}
	r.OpenMachine()
	payload := func(version int64) []byte {
		return append(binary.AppendVarint(nil, version), fed.Document.Canonical()...)
	}
	genesis := fsm.EncodeGenesis(r.Now, fed.Document.Canonical())
	r.Apply(bytes.Replace(genesis, payload(fsm.LatestStateVersion), payload(4), 1))
	return r
}

package fsm_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
)

// meteredStore counts the reads and writes of a store.
type meteredStore struct {
	store.Store
	reads, scanned, writes, bytes int // keys asked for, keys passed by scans, keys and bytes written
	packed                        int // reads of records that a store on disk may have packed
}

func (m *meteredStore) Get(key []byte) ([]byte, error) {
	m.reads++
	if at := store.FindSeries(fsm.Series(), key); at >= 0 && fsm.Series()[at].ValueBytes == 0 {
		m.packed++
	}
	return m.Store.Get(key)
}

func (m *meteredStore) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	return m.scan(m.Store, lower, upper, visit)
}

func (m *meteredStore) scan(r store.Reader, lower, upper []byte, visit func(key, value []byte) error) error {
	m.scanned++
	return r.Scan(lower, upper, func(key, value []byte) error { m.scanned++; return visit(key, value) })
}

func (m *meteredStore) Snapshot() (store.Snapshot, error) {
	s, err := m.Store.Snapshot()
	return &meteredSnapshot{s, m}, err
}

func (m *meteredStore) Commit(writes []store.Write) error {
	m.writes += len(writes)
	for i := range writes {
		m.bytes += len(writes[i].Key) + len(writes[i].Value)
	}
	return m.Store.Commit(writes)
}

type meteredSnapshot struct {
	store.Snapshot
	m *meteredStore
}

func (s *meteredSnapshot) Get(key []byte) ([]byte, error) {
	s.m.reads++
	return s.Snapshot.Get(key)
}

func (s *meteredSnapshot) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	return s.m.scan(s.Snapshot, lower, upper, visit)
}

// cost is the reads and writes of one operation.
type cost struct{ reads, scanned, writes, bytes int }

func (m *meteredStore) measure(of func()) cost {
	m.reads = 0
	m.packed = 0
	m.scanned = 0
	m.writes = 0
	m.bytes = 0
	of()
	return cost{m.reads, m.scanned, m.writes, m.bytes}
}

// growingLedger is a ledger with one proof for each second of log time. Each proof has its own session.
type growingLedger struct {
	*Rig
	meter  *meteredStore
	agents []*fsmtest.Sender
	opened int
}

func (g *growingLedger) openProof() *pci.Envelope {
	a := g.agents[g.opened%len(g.agents)]
	a.NowMillis = g.Now
	g.opened++
	return a.Sign("session.open", OpenData(fmt.Sprintf("s%d", g.opened)), "")
}

func (g *growingLedger) fill(until int64) {
	for g.Size() < until {
		g.Now += 1000
		g.SubmitExpect(pci.Success, g.openProof())
		if g.Size()%100 == 0 {
			g.SealAndCertify()
		}
	}
	g.SealAndCertify()
}

// measureCosts returns the costs of the frequent operations at the ledger's current size.
func (g *growingLedger) measureCosts() map[string]cost {
	proofs := func() {
		for range 16 {
			g.Now += 1000
			g.SubmitExpect(pci.Success, g.openProof())
		}
	}

	costs := map[string]cost{"proofs": g.meter.measure(proofs), "a seal and its certificate": g.meter.measure(g.SealAndCertify)}
	if err := g.Machine.Close(); err != nil {
		g.T.Fatal(err)
	}

	start := g.meter.measure(g.Rig.OpenMachine)
	start.scanned -= int(g.Size()) // its rows, which are read once for the names
	costs["to start"] = start
	costs["a receipt and a session"] = g.meter.measure(func() {
		v := g.View()
		e, err := v.Entry(g.Size() / 2)
		if err != nil || e.Envelope == nil {
			g.T.Fatalf("%+v, %v", e, err)
		}
		if _, err := v.Receipt(e.Envelope.Digest()); err != nil {
			g.T.Fatal(err)
		}
		if _, err := v.Session(fmt.Sprintf("s%d", g.opened)); err != nil {
			g.T.Fatal(err)
		}
	})

	return costs
}

// TestCost_DoesNotGrowWithLedger: with ten times as many entries and sessions, frequent operations must not read or
// write ten times as much. They may only pay for the depth of two trees, which have three more levels.
func TestCost_DoesNotGrowWithLedger(t *testing.T) {
	const small, large, levels = 600, 6000, 2.0
	g := &growingLedger{meter: &meteredStore{Store: store.NewMemory()}}
	g.Rig = &Rig{T: t, Fed: fsmtest.New(1, 1, fsmtest.OpenRegistration), Store: g.meter, Now: Start}
	g.Rig.OpenMachine()
	g.Apply(fsm.EncodeGenesis(g.Now, g.Fed.Document.Canonical()))
	for i := range 8 {
		g.agents = append(g.agents, g.Fed.Agent(fmt.Sprintf("agent-%d", i), g.Now))
	}

	g.fill(small)
	before := g.measureCosts()
	g.fill(large)
	after := g.measureCosts()
	for what, b := range before {
		a := after[what]
		t.Logf("%s: %+v with %d entries, %+v with %d", what, b, small, a, large)
		for _, n := range [][2]int{{b.reads, a.reads}, {b.scanned, a.scanned}, {b.writes, a.writes}, {b.bytes, a.bytes}} {
			if float64(n[1]) > levels*float64(n[0])+8 {
				t.Errorf("%s: %+v with %d entries, %+v with %d", what, b, small, a, large)
			}
		}
		if a.reads == 0 {
			t.Errorf("%s: nothing was read: the test does not test", what)
		}
	}
}

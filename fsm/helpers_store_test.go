package fsm_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
)

// countingStore counts reads, and fails those of one prefix.
type countingStore struct {
	store.Store
	gets, scans int
	failPrefix  string
}

var errDisk = errors.New("the disk is gone")

func (c *countingStore) Get(key []byte) ([]byte, error) {
	c.gets++
	if c.failPrefix != "" && strings.HasPrefix(string(key), c.failPrefix) {
		return nil, errDisk
	}
	return c.Store.Get(key)
}

func (c *countingStore) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	c.scans++
	if c.failPrefix != "" && strings.HasPrefix(string(lower), c.failPrefix) {
		return errDisk
	}
	return c.Store.Scan(lower, upper, visit)
}

func newCountingRig(t *testing.T, fed *fsmtest.Federation) (*fsmrig.Rig, *countingStore) {
	t.Helper()
	counting := &countingStore{Store: store.NewMemory()}
	r := &fsmrig.Rig{T: t, Fed: fed, Store: counting, Now: fsmrig.Start}
	r.OpenMachine()
	r.Apply(fsm.EncodeGenesis(r.Now, fed.Document.Canonical()))
	return r, counting
}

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

// measure returns the reads and writes that a function causes.
func (m *meteredStore) measure(of func()) cost {
	m.reads = 0
	m.packed = 0
	m.scanned = 0
	m.writes = 0
	m.bytes = 0
	of()
	return cost{m.reads, m.scanned, m.writes, m.bytes}
}

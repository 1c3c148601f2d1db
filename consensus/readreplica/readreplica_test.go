package readreplica

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/testregion"
)

// fakeState reads from a test region, and counts certificates.
type fakeState struct {
	*fsm.Machine
	certified int
	closed    bool
}

func (s *fakeState) Certify([]byte) error {
	if s.closed {
		return errors.New("the state is closed")
	}
	s.certified++
	return nil
}

func (s *fakeState) Close() error {
	s.closed = true
	return nil
}

// newCertifiedRegion returns a region in which an agent has opened a session, and the certificate of that.
func newCertifiedRegion(t *testing.T, agent string) (*fakeState, func() attest.NewCertificate) {
	t.Helper()
	r := testregion.New(t, fsmtest.New(1, 1, fsmtest.OpenRegistration), "a")
	r.Session(agent, "s")
	unsigned := r.Seal()
	cert := attest.NewCertificate{Origin: "a", Size: unsigned.Size, Note: r.Certify(unsigned)}
	return &fakeState{Machine: r.Machine}, func() attest.NewCertificate { return cert }
}

// TestReplica_IgnoresCertificateAfterClose: gossip may bring a certificate while a read replica becomes a voter and
// closes its state.
func TestReplica_IgnoresCertificateAfterClose(t *testing.T) {
	state, latestCertificate := newCertifiedRegion(t, "alice")
	r := &followedState{State: state, latestCertificate: latestCertificate}
	if err := r.recordCertificate(latestCertificate()); err != nil || state.certified != 1 {
		t.Fatalf("%d certificates were recorded, want 1: %v", state.certified, err)
	}
	if err := r.close(); err != nil {
		t.Fatal(err)
	}
	if err := r.recordCertificate(latestCertificate()); err != nil {
		t.Errorf("a certificate after the state was closed: %v, want that it is ignored", err)
	}
}

// TestReplica_RebuildsOnForkUnlessLastCopy: a certificate or a read shows that the ledger differs from the region's.
func TestReplica_RebuildsOnForkUnlessLastCopy(t *testing.T) {
	state, _ := newCertifiedRegion(t, "alice")
	_, ofAnotherLedger := newCertifiedRegion(t, "bob")
	for name, detect := range map[string]func(*Replica) error{
		"certificate": func(replica *Replica) error { return replica.RecordCertificate(ofAnotherLedger()) },
		"read":        func(replica *Replica) error { replica.Rebuild(errors.New("another root")); return nil },
	} {
		for _, lastCopy := range []bool{false, true} {
			var cause error
			var replica Replica
			replica.current.Store(&followedState{
				State:             state,
				latestCertificate: ofAnotherLedger,
				isLastCopy:        lastCopy,
				stopFollowing:     func(err error) { cause = err },
			})

			if err := detect(&replica); err != nil || errors.Is(cause, follow.ErrForked) == lastCopy {
				t.Errorf("%s, last copy %v: following ended with %v, and the call with %v; want ErrForked unless it is the last copy",
					name, lastCopy, cause, err)
			}
		}
	}
}

// TestReplica_ReportsMaximumAgeBeforeOpen: a starting node must not claim to be up to date. Otherwise, read replicas
// that start together could follow each other in a circle.
func TestReplica_ReportsMaximumAgeBeforeOpen(t *testing.T) {
	if age := new(Replica).Age(); age < 24*time.Hour {
		t.Errorf("it says that it knew all %v ago", age)
	}
}

func TestRebuildBackoff_DoublesAndResets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b rebuildBackoff
		rebuild := func(minutes int) {
			t.Helper()
			began := time.Now()
			b.wait(t.Context())
			b.recordRebuild()
			if waited := time.Since(began); waited != time.Duration(minutes)*time.Minute {
				t.Errorf("the rebuild waited %v, want %d minutes", waited, minutes)
			}
		}

		for _, minutes := range []int{0, 1, 2, 4, 8, 16, 32, 60, 60} {
			rebuild(minutes)
		}

		<-time.After(3 * time.Hour)
		rebuild(0)
		rebuild(1)
	})
}

func TestReplica_ReportsEntriesLostByRegion(t *testing.T) {
	own, certificate := newCertifiedRegion(t, "alice")
	other, _ := newCertifiedRegion(t, "bob")
	if _, err := own.ApplyCertificate(certificate().Note); err != nil {
		t.Fatal(err)
	}

	var replica Replica
	replica.cfg.Follow = follow.Config{OnAdvance: func(int64, bool) {}, Logger: slog.New(slog.DiscardHandler)}
	replica.cfg.Remove = func() error { return nil }

	for _, region := range []*fakeState{other, own} {
		replica.cfg.RegionPrefix = func(_ context.Context, size int64) (readindex.Prefix, error) {
			return fsm.Query(region, func(v *fsm.View) (readindex.Prefix, error) { return readindex.PrefixOf(v, size) })
		}

		_, err := replica.discardState(t.Context(), &followedState{State: own})
		if want := region == other; err != nil || replica.HasLostEntries() != want {
			t.Errorf("HasLostEntries() = %v (%v), want %v", replica.HasLostEntries(), err, want)
		}
	}
}

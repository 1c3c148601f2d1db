package follow

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/metricstest"
)

// enlargeDocument makes a document larger than one frame.
func enlargeDocument(d *federation.Document) {
	d.Constitution.Labels = map[string][]string{}
	for i := range constitution.LabelsMax {
		var patterns []string
		for p := range 20 {
			patterns = append(patterns, fmt.Sprintf("%0*d", constitution.PatternBytesMax, p+1))
		}
		d.Constitution.Labels[fmt.Sprintf("l%d", i)] = patterns
	}
}

// newReplicaWithDocument returns an empty replica that has this document.
func newReplicaWithDocument(t testing.TB, own *federation.Document) *fsm.Machine {
	t.Helper()
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Own: own})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Close() })
	return m
}

// Followers must reach the same state across changes of the document. They may start with any version, at any entry.
func TestFollower_ReplaysDocumentAdoptions(t *testing.T) {
	first := singleRegionFed()
	for _, own := range []int{1, 2, 3} {
		t.Run(fmt.Sprintf("given version %d", own), func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				versions := map[int]*federation.Document{1: first.Document}
				o := newOrigin(t, first, "a").grow(20)
				o.adopt(fsmtest.Stricter).grow(5).seal()
				versions[2] = o.fed.Document
				o.adopt(enlargeDocument)
				versions[3] = o.fed.Document
				if size := len(o.fed.Document.Canonical()); size <= 2*documentPartBytes {
					t.Fatalf("a document of %d bytes goes in one frame: the test does not test", size)
				}

				o.grow(5)
				n.add("v1", handlerFor(o.server()))
				r := startFollowerWith(t, newReplicaWithDocument(t, versions[own]), n)
				advanceClock(time.Second)
				wantSameLedger(t, o, r.replica)
				o.adopt(func(d *federation.Document) { d.Constitution.Rules = nil }).grow(3).seal()
				advanceClock(time.Second)
				wantSameLedger(t, o, r.replica)
				if d := r.replica.ActiveDocument(); d.Version != 4 || r.follower.Status().Diverged != "" || n.streamsOpened("v1") != 1 {
					t.Fatalf("version %d is active after %d streams: %+v", d.Version, n.streamsOpened("v1"), r.follower.Status())
				}

				_ = r.stop()
				if held := versions[own].Digest(); !bytes.Equal(r.follower.newRequest().DocumentDigest, held[:]) {
					t.Fatal("the follower does not say which document it has")
				}
			})
		})
	}
}

// A replica must refuse the offered document if its own document is never active in the ledger.
func TestFollower_RejectsUntrustedDocument(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		first := singleRegionFed()
		o := newOrigin(t, first, "a").grow(5)
		at := o.machine.Size()
		o.adopt(fsmtest.Stricter).grow(5)
		n.add("v1", handlerFor(o.server()))
		n.add("v2", nil)
		n.add("v3", nil)
		other := first.Next(func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = 0.5 })
		r := startFollowerWith(t, newReplicaWithDocument(t, other.Document), n)
		advanceClock(time.Minute)
		if s := r.follower.Status(); r.replica.Size() != at || !strings.Contains(s.Refused, documents.ErrUntrusted.Error()) || s.Diverged != "" {
			t.Fatalf("%d entries were taken, %d were right: %+v", r.replica.Size(), at, s)
		}
		_ = r.stop()
	})
}

// A follower must detect each forgery of a document and ask the next peer.
func TestFollower_RejectsForgedDocumentFrames(t *testing.T) {
	for _, c := range []struct {
		name, reason string
		tell         func(f *frame, parts int, out io.Writer) (forward, tampered bool)
	}{
		{"none is sent", reasonEntry, func(*frame, int, io.Writer) (bool, bool) { return false, true }},
		{
			"another is sent", reasonEntry,
			func(f *frame, _ int, _ io.Writer) (bool, bool) { f.Document[0] ^= 1; return true, true },
		},
		{"its first part is not sent", reasonOrder, func(f *frame, _ int, _ io.Writer) (bool, bool) {
			return f.DocumentFrom > 0, f.DocumentFrom == 0
		}},
		{"its last part is not sent", reasonOrder, func(f *frame, _ int, _ io.Writer) (bool, bool) {
			last := f.DocumentFrom+int64(len(f.Document)) == f.DocumentSize
			return !last, last
		}},
		{"a part twice", reasonOrder, func(f *frame, parts int, out io.Writer) (bool, bool) {
			_ = p2p.WriteMessage(out, FrameBytesMax, f)
			return true, parts == 1
		}},
		{"it is sent twice", reasonOrder, func(f *frame, _ int, out io.Writer) (bool, bool) {
			last := f.DocumentFrom+int64(len(f.Document)) == f.DocumentSize
			if last {
				_ = p2p.WriteMessage(out, FrameBytesMax, f)
				f.DocumentFrom, f.Document = 0, f.Document[:1]
			}
			return true, last
		}},
		{"longer than any", reasonMalformed, func(f *frame, _ int, _ io.Writer) (bool, bool) {
			f.DocumentSize = federation.DocumentBytesMax + 1
			return true, true
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				first := singleRegionFed()
				o := newOrigin(t, first, "a").grow(5)
				at := o.machine.Size()
				o.adopt(enlargeDocument).grow(5)
				tampered, parts := 0, 0
				n.add("liar", relay(handlerFor(o.server()), func(f *frame, out io.Writer) bool {
					if f.Kind != frameDocument || f.Size <= at || f.DocumentSize < 2*documentPartBytes {
						return true
					}
					parts++
					forward, lied := c.tell(f, parts, out)
					if lied {
						tampered++
					}
					return forward
				}))

				n.add("honest", nil)
				r := startFollowerWith(t, newReplicaWithDocument(t, first.Document), n)
				advanceClock(time.Second)
				if tampered == 0 {
					t.Fatal("no lie was told")
				}
				if got := metricstest.Count(t, r.follower.metrics.peersLeft.WithLabelValues(c.reason)); got != 1 || r.replica.Size() != at || r.follower.Status().Diverged != "" {
					t.Fatalf("the liar was left %v times for %q, with %d of %d entries: %+v",
						got, c.reason, r.replica.Size(), at, r.follower.Status())
				}

				n.add("honest", handlerFor(o.server()))
				advanceClock(time.Minute)
				synctest.Wait()
				wantSameLedger(t, o, r.replica)
				_ = r.stop()
			})
		})
	}
}

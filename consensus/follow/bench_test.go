package follow

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/workload"
)

// BenchmarkCatchUp commits gated transitions like a leader, but without Raft and its disk. Then a mirror in another
// region fetches and executes all of them. Both use Pebble. The mirror can keep up if followed/s is at least
// committed/s. The first batch opens the sessions.
func BenchmarkCatchUp(b *testing.B) {
	const proofs, batch, sealEvery = 16384, 64, 4096
	fed := fsmtest.New(2, 3, fsmtest.DefaultRules, fsmtest.OpenRegistration)
	agent := fed.Agent("x", logStart)
	var committing, following time.Duration
	rounds := 0
	for b.Loop() {
		rounds++
		o := newPebbleOrigin(b, fed)
		var last []fsm.Receipt
		for n := range proofs / batch {
			raw := make([][]byte, batch)
			for i := range raw {
				s := workload.OpenStep("a", fmt.Sprintf("s%d", i))
				if n > 0 {
					s = workload.CallStep(last[i].Session, n-1, last[i].Head)
				}
				raw[i] = agent.Sign(s.Action, s.Data, s.Head).Canonical()
			}

			began := time.Now()
			last = commitProofs(b, o, raw)
			if (n+1)*batch%sealEvery == 0 {
				o.seal()
			}
			committing += time.Since(began)
		}

		began := time.Now()
		catchUp(b, fed, o)
		following += time.Since(began)
	}

	total := float64(rounds * proofs)
	b.ReportMetric(total/committing.Seconds(), "committed/s")
	b.ReportMetric(total/following.Seconds(), "followed/s")
	b.ReportMetric(committing.Seconds()/following.Seconds(), "followed/committed")
}

// commitProofs decodes, verifies and applies proofs. All must be accepted.
func commitProofs(b *testing.B, o *origin, raw [][]byte) []fsm.Receipt {
	envelopes := make([]*pci.Envelope, len(raw))
	canonical := make([][]byte, len(raw))
	for i, r := range raw {
		e, err := pci.Decode(r)
		if err != nil {
			b.Fatal(err)
		}
		envelopes[i], canonical[i] = e, e.Canonical()
	}

	if err := errors.Join(pci.VerifyBatch(envelopes)...); err != nil {
		b.Fatal(err)
	}

	receipts := o.apply(fsm.EncodeProofs(o.now, canonical)).Receipts
	for _, r := range receipts {
		if !r.Accepted() {
			b.Fatal(r.Message())
		}
	}

	return receipts
}

func newPebbleOrigin(b *testing.B, fed *fsmtest.Federation) *origin {
	st, err := pebblestore.Open(b.TempDir(), pebblestore.Options{Series: fsm.Series(), Logger: discardLogger()})
	if err != nil {
		b.Fatal(err)
	}

	o := &origin{t: b, fed: fed, region: "a", st: st, feed: NewFeed(0), now: logStart}
	if o.machine, err = fsm.Open(st, fsm.Config{Region: "a"}); err != nil {
		b.Fatal(err)
	}

	b.Cleanup(func() {
		if err := errors.Join(o.machine.Close(), st.Close()); err != nil {
			b.Error(err)
		}
	})

	o.apply(fsm.EncodeGenesis(o.now, fed.Document.Canonical()))
	return o
}

// catchUp follows an origin with an empty mirror until the mirror has all entries.
func catchUp(b *testing.B, fed *fsmtest.Federation, o *origin) {
	dir := b.TempDir()
	ctx, cancel := context.WithCancel(context.Background())
	n := newMesh(ctx)
	n.add("v1", handlerFor(o.server()))
	cfg := mirrorsConfig(namedHost{id: "follower"})
	cfg.Regions, cfg.Peers, cfg.openStream = []string{"a"}, func(string) []peer.ID { return n.list() }, n.open
	cfg.Open = func(region string) (MirrorReplica, error) {
		st, err := pebblestore.Open(dir, pebblestore.Options{Series: fsm.Series(), Logger: discardLogger()})
		if err != nil {
			return nil, err
		}
		return OpenMirror(st, fsm.Config{Region: region, Document: documentLookup(fed.Document)})
	}

	cfg.Discard = func(string) error { return errors.New("not here") }
	s := NewMirrors(cfg)
	for c := s.Of("a"); ; {
		changed := c.feed.Changed()
		if unsigned := c.Status().Checkpoint; unsigned != nil && unsigned.Size == o.machine.Size() {
			break
		}
		<-changed
	}

	cancel()
	if err := s.Close(); err != nil {
		b.Error(err)
	}
	n.wg.Wait()
}

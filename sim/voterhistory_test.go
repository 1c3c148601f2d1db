package sim

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// inventVoters stops region a. With its own keys, it shows c a history with more voters, which are in no ledger. Each
// of them then follows the ledger of c four times.
func (w *testbed) inventVoters(t *testing.T, count int) (stop func()) {
	t.Helper()
	w.makeByzantine("a")
	for _, n := range w.Nodes("a") {
		check.NoError(t, n.Stop())
	}
	voter := w.Nodes("a")[0]
	first, err := w.Net.NewHost(p2p.HostKey(voter.Key))
	check.NoError(t, err)

	hosts := []host.Host{first}
	var changes []any
	var digests []byte
	for i := range count {
		key := fsmtest.Key(fmt.Sprint("invented", i))
		h, err := w.Net.NewHost(p2p.HostKey(key))
		check.NoError(t, err)
		proof := w.voterProof(action.VoterAdd, voter, key)
		none, sum := sha256.Sum256(nil), sha256.Sum256(proof)
		digest := sha256.Sum256(slices.Concat(none[:], none[:], sum[:])) // no document and no decision
		hosts, changes, digests = append(hosts, h), append(changes, map[int]any{1: [][]byte{proof}}), append(digests, digest[:]...)
	}
	public := w.Fed.LogKeys["a"].Public()
	signature := fsmtest.Sign(w.Fed.LogKeys["a"], fmt.Appendf(nil, "bizra-voters/v1 a %x\n", sha256.Sum256(digests)))
	history, err := p2p.Marshal(map[int]any{1: changes, 2: map[int]any{1: digests, 2: public[:], 3: signature[:]}})
	check.NoError(t, err)

	access := p2p.NewAccess(p2p.AccessConfig{Region: "a", Logger: w.Config.Logger})
	check.NoError(t, access.SetDocument(w.Fed.Document))
	server := p2p.Serve(first, access, p2p.ProtocolJoin, p2p.Limits{}, func(context.Context, peer.ID, *map[int]any) (*map[int]any, error) {
		return &map[int]any{2: "a", 3: "foreign", 6: history}, nil
	})
	for _, n := range w.Voters("c") {
		check.NoError(t, p2p.Call(t.Context(), first, n.ID, p2p.ProtocolJoin, map[int]any{1: "a", 4: true, 8: []byte("news"), 10: []p2p.Tag{p2p.TagOf(first.ID(), n.Running().Document().Digest())}}, &map[int]any{}))
	}
	<-time.After(5 * time.Second)

	var open atomic.Int64
	body, err := p2p.Marshal(map[int]any{1: "c", 2: 0, 4: 0})
	check.NoError(t, err)
	for _, h := range slices.Repeat(hosts, 4) {
		for _, n := range w.Voters("c") {
			go func() {
				s, err := h.NewStream(t.Context(), n.ID, p2p.ProtocolEntries)
				if err == nil && p2p.WriteMessage(s, 1<<10, map[int]any{1: 1, 2: cbor.RawMessage(body)}) == nil {
					open.Add(1)
					_, _ = io.Copy(io.Discard, s)
					open.Add(-1)
				}
			}()
		}
	}
	<-time.After(5 * time.Second)
	wantStreams := 4 * len(hosts)
	if len(hosts) > federation.VotersMax {
		wantStreams = 4 // the history is refused, so only the voter in the document counts
	}
	if got := int(open.Load()); got != wantStreams {
		t.Errorf("with %d invented voters, a holds %d streams at the voter of c, want %d", count, got, wantStreams)
	}

	return func() {
		_ = server.Close()
		for _, h := range hosts {
			_ = h.Close()
		}
	}
}

func (w *testbed) wantCertificateOfC(t *testing.T, stop func()) {
	t.Helper()
	<-time.After(15 * time.Second)
	index := w.mustSubmit(t, "c", 1)
	w.awaitAttested(t, 5*time.Minute, "c", index)
	stop()
}

// While a holds the streams, two read replicas of c start, and the voter of b restarts. Four more voters are what a
// ledger allows.
func TestVoterHistory_InventedVotersBlockNoHonestRegion(t *testing.T) {
	for _, count := range []int{4, 50} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			withTestbed(t, func(c *world.Config) { c.Voters, c.ReadReplicas = 1, 2 }, func(t *testing.T, w *testbed) {
				w.awaitAttested(t, time.Minute, "c", w.mustSubmit(t, "c", 1))
				replicas := w.Nodes("c")[1:]
				check.NoError(t, errors.Join(replicas[0].Stop(), replicas[1].Stop()))
				stop := w.inventVoters(t, count)
				check.NoError(t, world.StartStopped(replicas))
				<-time.After(10 * time.Second)
				check.NoError(t, errors.Join(w.Nodes("b")[0].Stop(), world.StartStopped(w.Nodes("b"))))
				w.wantCertificateOfC(t, stop)
			})
		})
	}
}

func TestVoterHistory_IsNotFetchedWithoutChanges(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.Regions, c.ReadReplicas = 2, 1 }, func(t *testing.T, w *testbed) {
		w.wantAllRegionsAttested(t)
		for _, n := range w.All() {
			if _, err := os.Stat(filepath.Join(n.Dir, datadir.FileVoters)); err == nil {
				t.Errorf("%s has read a history, although no voter has changed", n.Name())
			}
		}
	})
}

package attester

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/testnet"
)

// testFederation has voters with real state machines on an in-memory network. Raft commits and mirrors catch up
// instantly.
type testFederation struct {
	t       *testing.T
	net     *testnet.Net
	regions map[string]*testRegion
	// If gossipEnabled is false, all published messages are lost.
	gossipEnabled bool
}

// testRegion is a region with a fake Raft log.
type testRegion struct {
	federation *testFederation
	name       string

	mu          sync.Mutex // guards the fields below, and serializes applying
	log         [][]byte
	voters      []*voter
	leader      *voter
	checkpoints int64
	operator    *fsmtest.Sender
	agentCount  int
}

// voter is a node with a state machine, mirrors and a driver.
type voter struct {
	region   *testRegion
	node     *testnet.Node
	state    *fsm.Machine
	driver   *Driver
	registry *prometheus.Registry
	wrapKey  func(*pci.PrivateKey) pci.Signer // if set, it returns a key that is outside this process

	beforePropose func() // may be nil

	mu             sync.Mutex // guards the fields below
	mirrors        map[string]*fsm.Machine
	certifiedSizes map[string]int64 // of the latest reported certificate, by origin
	alarms         []attest.Alarm
	failure        error
}

func newFederation(t *testing.T, regions int, gossip bool) *testFederation {
	t.Helper()
	f := &testFederation{t: t, net: testnet.New(regions, 3, 0), regions: map[string]*testRegion{}, gossipEnabled: gossip}
	for _, r := range f.net.Fed.Document.Regions {
		z := &testRegion{federation: f, name: r.Name, operator: f.net.Fed.Operator(r.Name, 0)}
		z.log = [][]byte{fsm.EncodeGenesis(time.Now().UnixMilli(), f.net.Fed.Document.Canonical())}
		f.regions[r.Name] = z
		for _, n := range f.net.Nodes[r.Name] {
			m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: r.Name, Document: f.lookupDocument})
			if err != nil {
				t.Fatal(err)
			}
			z.voters = append(z.voters, &voter{
				region:         z,
				node:           n,
				state:          m,
				registry:       prometheus.NewRegistry(),
				mirrors:        map[string]*fsm.Machine{},
				certifiedSizes: map[string]int64{},
			})
		}

		z.leader = z.voters[0]
	}

	for _, a := range f.allVoters() {
		for _, b := range f.allVoters() {
			if a.region != b.region {
				f.net.Connect(a.node, b.node)
			}
		}
	}

	for _, z := range f.regions {
		z.apply()
	}

	for _, v := range f.allVoters() {
		v.start()
	}
	return f
}

func (f *testFederation) lookupDocument(digest [32]byte) ([]byte, bool) {
	return f.net.Fed.Document.Canonical(), digest == f.net.Fed.Document.Digest()
}

func (f *testFederation) allVoters() (all []*voter) {
	for _, r := range f.net.Fed.Document.Regions {
		all = append(all, f.regions[r.Name].voters...)
	}
	return all
}

func (f *testFederation) close() {
	for _, v := range f.allVoters() {
		v.stop()
		if err := v.state.Close(); err != nil {
			f.t.Error(err)
		}
		for _, c := range v.mirrors {
			if err := c.Close(); err != nil {
				f.t.Error(err)
			}
		}
	}
	f.net.Close()
}

func (v *voter) config() Config {
	fed := v.region.federation.net.Fed
	signer := attest.NewKeys(v.region.name, fed.LogKeys[v.region.name], fed.Cosign[v.region.name])
	if v.wrapKey != nil {
		signer = attest.NewKeys(v.region.name, v.wrapKey(fed.LogKeys[v.region.name]), v.wrapKey(fed.Cosign[v.region.name]))
	}

	return Config{
		Attest:   attest.Config{Region: v.region.name, Document: fed.Document, Views: v, Signer: signer},
		SlowKeys: func() bool { return v.wrapKey != nil },
		Host:     v.node.Host,
		Access:   v.node.Access,
		Leading:  func() bool { return v.region.isLeader(v) },
		Leader:   v.region.leaderID,
		Propose: func(_ context.Context, command []byte) error {
			if v.beforePropose != nil {
				v.beforePropose()
			}
			return v.region.propose(v, command)
		},
		Publish: v.publish,
		OnCertificate: func(l attest.NewCertificate) {
			v.mu.Lock()
			defer v.mu.Unlock()
			v.certifiedSizes[l.Origin] = l.Size
		},
		OnAlarm: func(a attest.Alarm) {
			v.mu.Lock()
			defer v.mu.Unlock()
			v.alarms = append(v.alarms, a)
		},
		OnFailure: func(err error) {
			v.mu.Lock()
			defer v.mu.Unlock()
			v.failure = errors.Join(v.failure, err)
		},
		Wall:    time.Now,
		Metrics: v.registry,
		Logger:  slog.New(slog.DiscardHandler),
	}
}

func (v *voter) start() {
	v.region.federation.t.Helper()
	d, err := New(v.config())
	if err != nil {
		v.region.federation.t.Fatal(err)
	}

	v.region.mu.Lock()
	defer v.region.mu.Unlock()

	v.driver = d
	if v.region.checkpoints > 0 {
		d.Agreed(v.region.checkpoints - 1)
	}
}

// stop closes the driver. The voter keeps applying Raft entries.
func (v *voter) stop() {
	v.region.mu.Lock()
	d := v.driver
	v.driver = nil
	v.region.mu.Unlock()
	if d == nil {
		return
	}
	if err := d.Close(); err != nil {
		v.region.federation.t.Error(err)
	}
}

// Own implements attest.Views.
func (v *voter) Own(fn func(*fsm.View) error) error { return withView(v.state, fn) }

// Mirror implements attest.Views.
func (v *voter) Mirror(origin string, fn func(*fsm.View) error) error {
	v.mu.Lock()
	mirror := v.mirrors[origin]
	v.mu.Unlock()
	if mirror == nil {
		return nil
	}
	return withView(mirror, fn)
}

func withView(m *fsm.Machine, fn func(*fsm.View) error) error {
	v, err := m.View()
	if err != nil {
		return err
	}
	return errors.Join(fn(v), v.Close())
}

func (v *voter) publish(topic attest.Topic, data []byte) error {
	if !v.region.federation.gossipEnabled {
		return errors.New("gossip is down")
	}

	for _, o := range v.region.federation.allVoters() {
		if o == v || topic.Region != "" && topic.Region != o.region.name {
			continue
		}
		o.region.mu.Lock()
		d := o.driver
		o.region.mu.Unlock()
		if d != nil {
			d.Received(data)
		}
	}

	return nil
}

func (z *testRegion) isLeader(v *voter) bool {
	z.mu.Lock()
	defer z.mu.Unlock()
	return z.leader == v
}

func (z *testRegion) leaderID() peer.ID {
	z.mu.Lock()
	defer z.mu.Unlock()
	if z.leader == nil {
		return ""
	}
	return z.leader.node.Host.ID()
}

func (z *testRegion) setLeader(v *voter) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.leader = v
}

// propose commits and applies a command. It fails unless by is the leader or nil.
func (z *testRegion) propose(by *voter, command []byte) error {
	z.mu.Lock()
	if by != nil && z.leader != by {
		z.mu.Unlock()
		return errors.New("not the leader")
	}
	z.log = append(z.log, command)
	z.mu.Unlock()
	z.apply()
	return nil
}

// apply applies the committed commands on every voter, and notifies their drivers.
func (z *testRegion) apply() {
	z.mu.Lock()
	defer z.mu.Unlock()

	for _, v := range z.voters {
		at, _ := v.state.AppliedIndex()
		for i := int(at); i < len(z.log); i++ {
			res, err := v.state.Apply([]fsm.Command{{Index: uint64(i + 1), Term: 1, Data: z.log[i]}})
			if err != nil {
				z.federation.t.Error(err)
				return
			}
			if res[0].Checkpoint != nil {
				z.checkpoints = res[0].Checkpoint.Number + 1
			}
			if v.driver != nil {
				v.driver.Applied(&res[0])
			}
		}
	}
}

// appendAndSeal appends an entry, seals it and updates all mirrors.
func (z *testRegion) appendAndSeal() {
	z.mu.Lock()
	now := time.Now().UnixMilli()
	z.operator.NowMillis = now
	z.agentCount++
	proof := z.operator.Register(z.name, z.federation.net.Fed.Agent(fmt.Sprint("agent-", z.agentCount), now))
	z.mu.Unlock()
	_ = z.propose(nil, fsm.EncodeProofs(now, [][]byte{proof.Canonical()}))
	_ = z.propose(nil, fsm.EncodeSeal())
	z.mu.Lock()
	for _, v := range z.voters {
		if v.driver != nil && z.checkpoints > 0 {
			v.driver.Agreed(z.checkpoints - 1)
		}
	}
	z.mu.Unlock()
	z.syncMirrors()
}

// syncMirrors brings every mirror of the region's ledger up to date.
func (z *testRegion) syncMirrors() {
	for _, v := range z.federation.allVoters() {
		if v.region == z {
			continue
		}
		if err := v.syncMirror(z); err != nil {
			z.federation.t.Error(err)
		}

		v.region.mu.Lock()
		if v.driver != nil {
			v.driver.Executed(z.name)
		}
		v.region.mu.Unlock()
	}
}

func (v *voter) syncMirror(z *testRegion) error {
	v.mu.Lock()
	defer v.mu.Unlock()

	mirror := v.mirrors[z.name]
	if mirror == nil {
		var err error
		if mirror, err = fsm.Open(store.NewMemory(), fsm.Config{Region: z.name, Document: z.federation.lookupDocument}); err != nil {
			return err
		}
		v.mirrors[z.name] = mirror
	}

	return withView(z.voters[0].state, func(source *fsm.View) error {
		return withView(mirror, func(local *fsm.View) error {
			for n := local.CheckpointCount(); n < source.CheckpointCount(); n++ {
				s, err := source.CheckpointAt(n)
				if err != nil {
					return err
				}

				entries, err := source.Ledger().Entries(mirror.Size(), s.Size, 1<<30)
				if err == nil {
					err = errors.Join(mirror.ApplyEntries(entries), mirror.ApplyCheckpoint(s))
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// waitUntil waits in virtual time until a condition is true, and returns how long that took. It fails the test after
// limit.
func (f *testFederation) waitUntil(limit time.Duration, what string, condition func() bool) time.Duration {
	f.t.Helper()
	begin := time.Now()
	for !condition() {
		if time.Since(begin) > limit {
			for _, v := range f.allVoters() {
				v.mu.Lock()
				f.t.Logf("%s-%d: failed %v, alarms %v", v.region.name, v.node.Index, v.failure, v.alarms)
				v.mu.Unlock()
				if v.driver != nil {
					f.t.Logf("  %+v", v.driver.Status())
				}
			}
			f.t.Fatalf("not within %v: %s", limit, what)
		}
		<-time.After(10 * time.Millisecond)
	}

	return time.Since(begin)
}

// isCertified reports whether all voters of a region know that the given number of its checkpoints is certified. The
// other regions' leaders, or with gossip all their voters, must know the same of the given number of entries.
func (z *testRegion) isCertified(checkpoints int64) bool {
	size := int64(0)
	for _, v := range z.voters {
		if v.driver == nil {
			continue
		}
		st := v.driver.Status()
		if st.Certified < checkpoints {
			return false
		}
		size = st.Size
	}

	for _, v := range z.federation.allVoters() {
		v.mu.Lock()
		known := v.certifiedSizes[z.name]
		v.mu.Unlock()
		if v.driver != nil && v.region != z && known < size && (z.federation.gossipEnabled || v.region.isLeader(v)) {
			return false
		}
	}

	return true
}

// runFederation runs a test with a new federation in virtual time. Goroutines that Close leaves behind make it fail.
func runFederation(t *testing.T, regions int, gossip bool, test func(t *testing.T, f *testFederation)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := newFederation(t, regions, gossip)
		defer f.close()
		testnet.Advance(300 * time.Millisecond) // until the drivers have noticed their leadership
		test(t, f)
	})
}

// exchangeCount returns the number of exchanges that the drivers requested, by outcome.
func (f *testFederation) exchangeCount(outcome string) (n float64) {
	for _, v := range f.allVoters() {
		if v.driver != nil {
			n += metricValue(f.t, v.registry, "bizra_attest_exchanges_total", outcome)
		}
	}
	return n
}

// metricValue returns the value of a counter or gauge, or the count of a histogram, with one label value.
func metricValue(t *testing.T, r *prometheus.Registry, name, label string) float64 {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}

	for _, family := range families {
		if family.GetName() != name {
			continue
		}
		for _, m := range family.GetMetric() {
			if label == "" {
				return float64(m.GetHistogram().GetSampleCount())
			}
			for _, l := range m.GetLabel() {
				if l.GetValue() == label {
					return m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
				}
			}
		}
	}

	return 0
}

// certificateMessage returns the attestation message with a certificate under the first federation document.
func certificateMessage(note []byte) []byte {
	return (&attest.Message{Kind: attest.KindCertificate, Document: 1, Payload: note}).Encode()
}

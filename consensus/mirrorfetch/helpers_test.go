package mirrorfetch

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"

	"github.com/bizra/bizra/consensus/mirrorquery"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

const testWait = 10 * time.Minute

// recoveryFixture is a federation of four regions, of which a has lost its disks.
type recoveryFixture struct {
	t      *testing.T
	net    *memnet.Network
	origin *testregion.Region // as it was; it is also the mirror in each other region
	others map[string]*mirrorHolder

	key     *pci.PrivateKey
	host    host.Host
	machine *fsm.Machine // of the recovery; nil before backUp
}

// mirrorHolder is the voter of another region, with a mirror of a.
type mirrorHolder struct {
	*testregion.Region
	server    *Server
	host      host.Host
	mirror    *fsm.Machine
	snapshots *snapshot.Dir
	operator  *fsmtest.Sender

	mu               sync.Mutex // guards the fields below
	tamper           func(ctx context.Context, req *request, res *response)
	approvalRequests int // for an approval
}

// runRecovery runs a test in virtual time, with a running server in each of the regions b, c and d.
func runRecovery(t *testing.T, test func(t *testing.T, d *recoveryFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		d := &recoveryFixture{
			t:      t,
			net:    memnet.New(memnet.Config{Latency: func(_, _ peer.ID) time.Duration { return time.Millisecond }}),
			origin: testregion.NewShortHistory(t, "a"),
			others: map[string]*mirrorHolder{},
			key:    fsmtest.Key("recovery"),
		}
		d.host = d.newHost(d.key)

		for _, name := range []string{"b", "c", "d"} {
			h := newMirrorHolder(t, name, d.origin.Machine)
			d.others[name] = h
			d.serve(h, h.Fed.Nodes[name][0])
		}
		test(t, d)
	})
}

func newMirrorHolder(t testing.TB, name string, mirror *fsm.Machine) *mirrorHolder {
	h := &mirrorHolder{Region: testregion.NewShortHistory(t, name), mirror: mirror, snapshots: snapshot.NewDir(t.TempDir())}
	h.operator = h.Fed.Operator(name, h.Now)
	read := func(region string, read func(*fsm.View) error) error {
		if region == name {
			return fsm.WithView(h.Machine, read)
		}
		return fsm.WithView(h.mirror, read)
	}
	vouchers := &mirrorquery.Service{
		Region:    name,
		Read:      read,
		CosignKey: func() (pci.Signer, error) { return h.Fed.Cosign[name], nil },
	}

	h.server = &Server{
		Region:      name,
		Document:    h.Machine.ActiveDocument,
		Read:        read,
		Snapshots:   func(string) *snapshot.Dir { return h.snapshots },
		Certificate: func(string) (int64, []byte) { return 0, nil },
		Vouch:       vouchers.Vouch,
		Voters:      func() []string { return nil },
		Wall:        func() time.Time { return time.UnixMilli(h.Now) },
		OnApprovalNeeded: func(string, federation.Key) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.approvalRequests++
		},
	}
	return h
}

func (d *recoveryFixture) newHost(key *pci.PrivateKey) host.Host {
	h, err := d.net.NewHost(p2p.HostKey(key))
	check.NoError(d.t, err)
	d.t.Cleanup(func() { _ = h.Close() })
	return h
}

// serve starts the server of h on a new host with this key. h.tamper, if set, may change its responses.
func (d *recoveryFixture) serve(h *mirrorHolder, key *pci.PrivateKey) {
	h.host = d.newHost(key)
	d.host.Peerstore().AddAddrs(h.host.ID(), h.host.Addrs(), peerstore.PermanentAddrTTL)

	handle := func(ctx context.Context, from peer.ID, req *request) (*response, error) {
		res, err := h.server.handleRequest(ctx, from, req)
		if err == nil && h.tamper != nil {
			h.tamper(ctx, req, res)
		}
		return res, err
	}
	access := p2p.NewAccess(p2p.AccessConfig{
		Region:   h.Name,
		Recovery: h.server.IsApproved,
		Logger:   slog.New(slog.DiscardHandler),
	})
	server := p2p.Serve(h.host, access, p2p.ProtocolRecover, serverLimits(), handle)
	d.t.Cleanup(func() { _ = server.Close() })
}

// approve lets a key read the mirror of an origin.
func (h *mirrorHolder) approve(key *pci.PrivateKey, origin string) {
	item := grant.Item{
		Name: "recovery", Role: grant.Recovery, Key: key.Public(), Owner: origin, ValidMillis: grant.RecoveryMillis,
	}
	h.submitAsOperator(action.AccessGrant, grant.Batch{Add: []grant.Item{item}}.Data(h.Document(), h.Name))
}

func (h *mirrorHolder) revoke(key *pci.PrivateKey) {
	h.submitAsOperator(action.AccessRevoke, grant.RevokeData(h.Document(), h.Name, grant.Ref{Name: "recovery", Key: key.Public()}))
}

func (h *mirrorHolder) submitAsOperator(name string, data map[string]any) {
	h.operator.NowMillis = h.Now
	h.operator.Follow(h.Document())
	h.Accept(h.operator.Sign(name, data, ""))
}

func (h *mirrorHolder) countApprovalRequests() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.approvalRequests
}

// copyOfOrigin returns a replica of the origin's present ledger, with its latest certificate.
func (d *recoveryFixture) copyOfOrigin() *fsm.Machine {
	view := d.origin.View()
	machine, err := fsm.Open(store.NewMemory(fsm.Series()...), fsm.Config{
		Region: "a",
		Own:    d.origin.Document(),
		Document: func(digest [32]byte) ([]byte, bool) {
			data, err := view.Documents().Text(digest)
			return data, err == nil
		},
	})
	check.NoError(d.t, err)
	d.t.Cleanup(func() { _ = machine.Close() })

	entries, err := view.Ledger().Entries(0, math.MaxInt64, math.MaxInt)
	check.NoError(d.t, err, machine.ApplyEntries(entries))

	unsigned, note, err := view.LatestCertificate()
	check.NoError(d.t, err, (&fetcher{machine: machine}).recordCertificate(unsigned.Checkpoint(), note))
	return machine
}

func (d *recoveryFixture) appendUncertified() {
	agent := d.origin.Fed.Agent("late", d.origin.Now)
	d.origin.Accept(agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "late"}, ""))
}

// backUp gives the recovery the origin's present ledger.
func (d *recoveryFixture) backUp() { d.machine = d.copyOfOrigin() }

func (d *recoveryFixture) config() Config {
	trusted := d.machine.ActiveDocument()
	credential, err := Sign(trusted, "a", d.key.Public(), d.origin.Fed.Operators["a"])
	check.NoError(d.t, err)

	return Config{
		Host:       d.host,
		Credential: credential,
		Trusted:    trusted,
		Machine:    d.machine,
		Wait:       testWait,
		OnRound:    func(Result) {},
		Progress:   func(int64, int64) {},
		Replace: func(fill func(store.Store) error) (*fsm.Machine, error) {
			st := store.NewMemory(fsm.Series()...)
			if err := fill(st); err != nil {
				return nil, err
			}

			imported, err := fsm.Open(st, fsm.Config{Region: "a", Own: trusted})
			check.NoError(d.t, err)
			d.t.Cleanup(func() { _ = imported.Close() })
			d.machine = imported
			return imported, nil
		},
	}
}

func (d *recoveryFixture) fetch(cfg Config) (_ Result, took time.Duration) {
	d.t.Helper()
	began := time.Now()
	result, err := Fetch(d.t.Context(), cfg)
	check.NoError(d.t, err)
	return result, time.Since(began)
}

// wantRecovered checks that the recovery has the origin's latest certificate, with exactly its entries.
func (d *recoveryFixture) wantRecovered(result Result) {
	d.t.Helper()
	want, _, err := d.origin.View().LatestCertificate()
	check.NoError(d.t, err)

	check.NoError(d.t, fsm.WithView(d.machine, func(v *fsm.View) error {
		got, _, err := v.LatestCertificate()
		isSame := err == nil && *got.Checkpoint() == *want.Checkpoint()
		if !isSame || result.Entries != want.Size || result.Attested != want.Size || result.Forked {
			d.t.Fatalf("the fetch ended with %+v and the certificate %+v, want that of %d entries", result, got, want.Size)
		}
		return err
	}))
}

func (r *Result) stateOf(name string) State {
	return r.Regions[slices.IndexFunc(r.Regions, func(region Region) bool { return region.Name == name })].State
}

func changeRules(d *federation.Document) { d.Constitution.Limits.MemoriesPerOwner++ }

func addressOf(fed *fsmtest.Federation, region string) string {
	key := fed.Nodes[region][0].Public()
	return fmt.Sprintf("%s/p2p/%v", memnet.Address(key[:]), p2p.PeerID(key))
}

// growAndPrune lets days pass, and prunes the origin's ledger so that it begins after the backup. The regions b and d
// get a snapshot, and c keeps a complete copy.
func (d *recoveryFixture) growAndPrune(days int) {
	d.origin.CertifyNextDay(ledger.TileWidth)
	for range days {
		d.origin.CertifyNextDay(1)
	}
	d.others["c"].mirror = d.copyOfOrigin()

	for _, name := range []string{"b", "d"} {
		_, err := d.others[name].snapshots.Update(d.t.Context(), d.origin.Machine)
		check.NoError(d.t, err)
	}
	check.NoError(d.t, d.origin.Machine.Prune(d.t.Context(), ledger.TileWidth))
}

// catchUpMirror brings a copy of the origin to a later certified checkpoint.
func (d *recoveryFixture) catchUpMirror(mirror *fsm.Machine, unsigned *entry.UnsignedCheckpoint) {
	entries, err := d.origin.View().Ledger().Entries(mirror.Size(), unsigned.Size, math.MaxInt)
	check.NoError(d.t, err, mirror.ApplyEntries(entries))
	check.NoError(d.t, (&fetcher{machine: mirror}).recordCertificate(unsigned.Checkpoint(), d.origin.Certify(unsigned)))
}

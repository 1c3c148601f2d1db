package api_test

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

// fakeBackend is a backend that really decodes and verifies proofs. It accepts all valid ones, unless a test sets
// submit. Its state is that of a real state machine: of region if that is set, and otherwise of [newRegionOfSize] with
// size and certifiedSize.
type fakeBackend struct {
	t                  testing.TB
	mu                 sync.Mutex
	batches            [][][]byte // the arguments of Submit
	submit             func(ctx context.Context, raw [][]byte) ([]api.ProofResult, error)
	viewError          func(c api.Consistency) error // makes View fail
	adopt              func(envelope, document []byte) (api.ProofResult, error)
	readyErr           error
	closedRegistration bool        // agents cannot register themselves
	revoked            atomic.Bool // all logins and tokens are revoked
	openViews          int
	region             *testregion.Region
	size               int64 // entries; 0: 42
	certifiedSize      int64 // entries that the latest certificate covers
	requestedSize      int64 // the largest size for which a certificate was requested
	ledgers            map[[2]int64]*testregion.Region
	eventSnapshot      wire.EventSnapshot
	patterns           []outcome.Pattern
	changed            chan struct{} // nil: never
	stateUnavailable   bool          // the state is being replaced
	panics             bool          // Document panics
	attachmentText     string        // of every entry; "": "why"
	justStarted        bool          // it has no certificate yet, so it cannot prove sessions
}

// update changes the backend under its lock, without waking long polls.
func (f *fakeBackend) update(how func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	how()
}

// updateAndNotify changes the backend under its lock, and closes the channel from Changed.
func (f *fakeBackend) updateAndNotify(how func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	how()
	if f.changed != nil {
		close(f.changed)
		f.changed = nil
	}
}

// expectViewsClosed checks that no view is open.
func (f *fakeBackend) expectViewsClosed(t *testing.T) {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.openViews != 0 {
		t.Errorf("%d views were left open", f.openViews)
	}
}

func (f *fakeBackend) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.changed == nil {
		f.changed = make(chan struct{})
	}
	return f.changed
}

func (f *fakeBackend) RequestCertificate(size int64) (<-chan struct{}, error) {
	next := f.Changed()

	f.mu.Lock()
	defer f.mu.Unlock()

	certified, err := fsm.Query(f.currentRegion().Machine, (*fsm.View).CertifiedSize)
	if err != nil || certified >= size {
		return nil, err
	}
	f.requestedSize = max(f.requestedSize, size)
	return next, nil
}

func (*fakeBackend) AnchorStatus(context.Context) (*anchor.Status, error) {
	return &anchor.Status{}, nil
}

func (f *fakeBackend) EventSnapshot(context.Context) (*wire.EventSnapshot, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	o := f.eventSnapshot
	o.Attested, o.Alarms = slices.Clone(o.Attested), slices.Clone(o.Alarms)
	return &o, nil
}

func (f *fakeBackend) Patterns(_ context.Context, filter wire.PatternFilter, from, limit int) ([]outcome.Pattern, error) {
	var list []outcome.Pattern
	for _, p := range f.patterns {
		if filter.Region == "" || p.Region == filter.Region {
			list = append(list, p)
		}
	}
	return list[min(from, len(list)):min(from+limit, len(list))], nil
}

func (f *fakeBackend) PatternsForChildren() []outcome.ListedPattern { return nil }

func (f *fakeBackend) Pattern(_ context.Context, digest [32]byte) (*wire.PatternRecord, error) {
	for _, p := range f.patterns {
		if p.Digest == hexOf(digest) {
			return &wire.PatternRecord{Pattern: p, Proof: json.RawMessage(`{}`)}, nil
		}
	}
	return nil, fsm.ErrNotFound
}

func (f *fakeBackend) Submit(ctx context.Context, raw [][]byte) ([]api.ProofResult, error) {
	f.mu.Lock()
	f.batches = append(f.batches, raw)
	f.mu.Unlock()
	if f.submit != nil {
		return f.submit(ctx, raw)
	}

	results := make([]api.ProofResult, len(raw))
	for i, b := range raw {
		env, err := pci.Decode(b)
		if err == nil {
			err = env.Verify()
		}
		if err != nil {
			results[i].Err = err
			continue
		}
		results[i] = resultWithReceipt(pci.Success, hexOf(env.Digest()))
	}

	return results, nil
}

func (f *fakeBackend) Adopt(_ context.Context, envelope, document []byte) (*outcome.Receipt, error) {
	o, err := f.adopt(envelope, document)
	return o.Receipt, errors.Join(o.Err, err)
}

func hexOf(b [32]byte) string { return hex.EncodeToString(b[:]) }

// resultWithReceipt returns the result of a proof that was committed as entry 7, with the given code.
func resultWithReceipt(code pci.Code, digest string) api.ProofResult {
	index := int64(7)
	return api.ProofResult{Receipt: &outcome.Receipt{
		Version: 1, Digest: digest, Code: code, Name: code.String(),
		Message: code.Explain(), Finality: outcome.FinalityCommitted, Index: &index,
		Time: testregion.GenesisMillis,
	}}
}

// currentRegion returns the region. The caller holds mu.
func (f *fakeBackend) currentRegion() *testregion.Region {
	key := [2]int64{cmp.Or(f.size, 42), f.certifiedSize}
	if f.region == nil && f.ledgers[key] == nil {
		f.ledgers[key] = newRegionOfSize(f.t, key[0], key[1])
	}
	return cmp.Or(f.region, f.ledgers[key])
}

func (f *fakeBackend) View(_ context.Context, c api.Consistency) (*fsm.View, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.stateUnavailable {
		return nil, &api.UnavailableError{Reason: "The state is being replaced"}
	}
	if f.viewError != nil {
		if err := f.viewError(c); err != nil {
			return nil, err
		}
	}

	v, err := f.currentRegion().Machine.View()
	if err == nil {
		f.openViews++
		v.OnClose(func() { f.update(func() { f.openViews-- }) })
	}
	return v, err
}

func (f *fakeBackend) Attachments(first, last, _ int64) ([]attachmentstore.Record, int64, error) {
	return []attachmentstore.Record{{Entry: first, Attachment: attachment.Attachment{Text: cmp.Or(f.attachmentText, "why")}}}, last + 1, nil
}

func (*fakeBackend) CountAttachments(_ context.Context, erasure entry.Erasure) (attachmentstore.Count, error) {
	return attachmentstore.Count{Unknown: erasure.Attachments}, nil
}

func (*fakeBackend) Snapshots() *snapshot.Dir { return snapshot.NewDir("testdata/no-snapshots") }

func (f *fakeBackend) ProveSession(id string) (*entry.SessionProof, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.justStarted {
		return nil, fsm.ErrNoCheckpoint
	}
	return f.currentRegion().Machine.ProveCertified(id)
}

func (f *fakeBackend) Document(digest [32]byte) ([]byte, error) {
	if f.panics {
		panic("a bug")
	}
	if hexOf(digest) != knownDigest {
		return nil, fsm.ErrNotFound
	}
	return []byte(`{"version":3}`), nil
}

// Witnessed returns the signature of a witness.
func (f *fakeBackend) Witnessed(body []byte) [][]byte {
	line, err := certificate.Cosign(body, "witness", fsmtest.Key("witness"), testregion.CosignSeconds)
	if err != nil {
		panic(err) // the key is in this process
	}
	return [][]byte{line}
}

func (f *fakeBackend) Status(context.Context) (*wire.Status, error) {
	return &wire.Status{
		Node:      "a-1",
		PeerID:    "peer-1",
		Region:    "a",
		Addresses: []string{},
		Voters:    []wire.VoterStatus{},
		Role:      wire.RoleVoter,
		Ready:     true,
		Raft:      wire.RaftStatus{State: "leader"},
	}, nil
}

func (f *fakeBackend) Peers(context.Context) (*wire.Peers, error) {
	return &wire.Peers{Peers: []wire.Peer{}, Regions: []wire.RegionPeers{}}, nil
}

func (f *fakeBackend) Network(bool) *wire.Network {
	return &wire.Network{
		Regions: []wire.NetworkRegion{{Region: "a", Cosigners: []string{}}},
		Nodes:   []wire.Peer{},
		Samples: []wire.Sample{},
	}
}

func (f *fakeBackend) FederationStatus(context.Context) (*wire.FederationStatus, error) {
	return &wire.FederationStatus{
		Version:   1,
		Regions:   []wire.FederationRegion{},
		Proposals: []wire.Proposal{},
	}, nil
}

func (*fakeBackend) CheckDisk(context.Context, string) (wire.DiskCheck, error) {
	return wire.DiskCheck{Done: true}, nil
}

func (f *fakeBackend) Purge(_ context.Context, region string) (wire.SetAside, error) {
	return wire.SetAside{Region: region, Stores: 1, Bytes: 4096}, nil
}

func (f *fakeBackend) AccessRequests(_ context.Context, fingerprint string) (*wire.AccessRequests, error) {
	return &wire.AccessRequests{Requests: []wire.AccessRequest{{Fingerprint: fingerprint, Role: "read-replica"}}}, nil
}

func (f *fakeBackend) Reachability(context.Context) (*wire.Reachability, error) {
	return &wire.Reachability{
		Voters: []wire.VoterReachability{
			{
				Name:   "a-2",
				PeerID: "x",
				To:     wire.ProbeResult{Address: "/ip4/192.0.2.1/tcp/1"},
				From:   wire.ProbeResult{Fault: "i/o timeout"},
			},
		},
	}, nil
}
func (f *fakeBackend) Ready(context.Context) error { return f.readyErr }

// fed has four regions with markets, and a rule against deleting the user's home directory.
var fed = fsmtest.New(4, 1, fsmtest.Market, fsmtest.Unlimited, fsmtest.Rules)

// knownProof is the proof that [newRegionOfSize] puts in entry 7, if the ledger is long enough.
var (
	knownProof = fed.Agent("alice", testregion.GenesisMillis).Sign("session.open", openSessionData("known"), "", func(d *pci.Draft) {
		d.Nonce = [32]byte{7}
		d.EnvelopeID = knownUUID
	})
	knownDigest = hexOf(knownProof.Digest())
)

const knownUUID = "6f1c2f0e-0c39-4c5c-9d0e-3b7d6c2b9a11"

func openSessionData(session string) map[string]any {
	return map[string]any{"region": "a", "session": session}
}

// newRegionOfSize returns a region with size entries. Alice has the sessions s, s.1 and "..", and license 0. There is a
// certificate for every ten entries up to covers, and one for covers.
func newRegionOfSize(t testing.TB, size, covers int64) *testregion.Region {
	r := testregion.New(t, fed, "a")
	alice, operator := fed.Agent("alice", r.Now), fed.Operator("a", r.Now)
	first := []*pci.Envelope{
		nil, operator.Register("a", alice),
		alice.Sign("session.open", openSessionData("s"), ""), alice.Sign("session.open", openSessionData("s.1"), ""),
		alice.Sign("session.open", openSessionData(".."), ""),
		payProof(operator, alice), issueLicenseProof(alice), knownProof,
	}

	for n := int64(1); n < size; {
		if n < int64(len(first)) {
			r.Accept(first[n])
		} else {
			r.Accept(alice.Sign("session.open", openSessionData(fmt.Sprint("t", n)), ""))
		}
		n++
		if n == covers || n < covers && n%10 == 0 {
			certify(r)
		}
	}

	return r
}

func payProof(operator, agent *fsmtest.Sender) *pci.Envelope {
	return operator.Sign("market.pay", map[string]any{"region": "a", "to": "owner-of-" + agent.AgentID, "amount_micro": 1_000_000_000}, "")
}

func issueLicenseProof(agent *fsmtest.Sender) *pci.Envelope {
	return agent.Sign("market.issue", map[string]any{"region": "a", "resource": "gpu", "quantity": 1, "price_micro": 5_000_000}, "")
}

// certify seals the ledger and records the certificate.
func certify(r *testregion.Region) *entry.UnsignedCheckpoint {
	unsigned := r.Seal()
	r.Apply(fsm.EncodeCertify(unsigned.Number, r.Certify(unsigned)))
	return unsigned
}

// envelope signs a proof with a fixed key.
func envelope(t testing.TB, data map[string]any) []byte {
	t.Helper()
	v, err := pci.FromGo(data)
	if err != nil {
		t.Fatal(err)
	}

	env, err := pci.Sign(pci.Draft{
		AgentType: "PAT", AgentID: "agent", Action: "session.open", Data: v, PolicyHash: knownDigest,
		IhsanScore: 0.99, SNRScore: 0.95, Timestamp: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
	}, pci.NewKeyFromSeed([32]byte{1}))
	if err != nil {
		t.Fatal(err)
	}
	return env.Canonical()
}

const (
	readerToken  = "bizra_reader"
	backupToken  = "bizra_backup"
	revokedToken = "bizra_revoked"

	approverTokenOf = "bizra_approver_of_" // and an owner
)

var revokedLogin = fsmtest.Key("login-revoked")

func loginKey(role auth.Role) *pci.PrivateKey { return fsmtest.Key("login-" + role.String()) }

var logins = map[[32]byte]string{
	loginKey(auth.Reader).Public():   readerToken,
	loginKey(auth.Operator).Public(): "bizra_operator",
	revokedLogin.Public():            revokedToken,
}

// approverLogin returns the login of the approver that signs with the key of the agent with an id.
func approverLogin(id string) *pci.PrivateKey { return fsmtest.Key("login-of-" + id) }

var approverLogins = map[[32]byte][32]byte{
	approverLogin("fay").Public():  fsmtest.Key("agent-fay").Public(),
	approverLogin("sam").Public():  fsmtest.Key("agent-sam").Public(),
	approverLogin("boss").Public(): fsmtest.Key("agent-boss").Public(),
}

func (f *fakeBackend) OpenRegistration() bool { return !f.closedRegistration }

func (f *fakeBackend) Token(secret string) (auth.Identity, error) {
	if secret == backupToken {
		return auth.Identity{Name: "backup", Role: auth.Reader}, nil
	}
	if owner, found := strings.CutPrefix(secret, approverTokenOf); found {
		return auth.Identity{Name: "bot of " + owner, Role: auth.Approver, Owner: owner}, nil
	}
	if secret == revokedToken {
		return auth.Identity{}, auth.ErrEnded
	}

	role, err := auth.ParseRole(strings.TrimPrefix(secret, "bizra_"))
	if err != nil {
		return auth.Identity{}, auth.ErrUnknown
	}
	if f.revoked.Load() {
		return auth.Identity{}, auth.ErrEnded
	}
	return auth.Identity{Name: "ada-" + role.String(), Role: role}, nil
}

func (f *fakeBackend) Login(key [32]byte) (auth.Identity, error) {
	if signs, found := approverLogins[key]; found {
		return auth.Identity{Name: "an approver", Role: auth.Approver, Key: signs}, nil
	}
	return f.Token(logins[key])
}

// newCertifiedBackend returns a backend for a region with more than two tiles of entries. The last few have no
// certificate.
func newCertifiedBackend(t testing.TB) (*fakeBackend, *testregion.Region) {
	t.Helper()
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	var step func()
	for i := range 10 { // a session has at most 64 tips
		id := fmt.Sprint("s", i)
		a, last := r.Session("alice"+id, id)
		step = func() {
			last = r.Accept(a.Sign("session.branch", map[string]any{"session": id, "name": "b"}, last.Head))
		}
		for range 60 {
			step()
		}
	}

	f := &fakeBackend{region: r, certifiedSize: certify(r).Size}
	step()
	return f, r
}

// newPopulatedBackend returns a backend with 25 sessions, holders, licenses and epochs, and 25 steps in session s01.
func newPopulatedBackend(t *testing.T) *fakeBackend {
	r := testregion.New(t, fed, "a")
	operator := fed.Operator("a", r.Now)
	for range 25 {
		r.Now += market.EpochMillis
		operator.NowMillis = r.Now
		r.Accept(payProof(operator, fed.Agent("agent0", r.Now)))
	}

	for i := range 25 {
		a, id := fed.Agent(fmt.Sprint("agent", i), r.Now), fmt.Sprintf("s%02d", i)
		r.Submit(operator.Register("a", a), payProof(operator, a), issueLicenseProof(a))
		last := r.Accept(a.Sign("session.open", openSessionData(id), ""))
		for step := 1; i == 1 && step < 25; step++ {
			last = r.Accept(a.Sign("session.branch", map[string]any{"session": id, "name": "b"}, last.Head))
		}
	}

	return &fakeBackend{region: r}
}

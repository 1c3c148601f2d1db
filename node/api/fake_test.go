package api_test

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

// fake is a backend that really decodes and verifies proofs. It accepts all valid ones, unless a test changes that. Its
// state is that of a real state machine: of region if that is set, and otherwise of the [ledgerOf] size and covers.
type fake struct {
	t         testing.TB
	mu        sync.Mutex
	batches   [][][]byte // as they came
	submit    func(ctx context.Context, raw [][]byte) ([]api.ProofResult, error)
	refuse    func(c api.Consistency) error // a view
	adopt     func(envelope, document []byte) (api.ProofResult, error)
	ready     error
	closed    bool        // registration is
	revoked   atomic.Bool // all logins and tokens are
	open      int         // views
	region    *testregion.Region
	size      int64 // entries; 0: 42
	covers    int64 // entries that the newest certificate covers
	requested int64 // the largest size for which a certificate was requested
	ledgers   map[[2]int64]*testregion.Region
	outlook   wire.EventSnapshot
	patterns  []outcome.Pattern
	changed   chan struct{} // nil: never
	gone      bool          // the state is being replaced
	panics    bool          // when it is asked for a document
	started   bool          // just now, so it cannot prove sessions
}

// change changes the backend without a signal.
func (f *fake) change(how func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	how()
}

// move changes the backend and signals the change.
func (f *fake) move(how func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	how()
	if f.changed != nil {
		close(f.changed)
		f.changed = nil
	}
}

// allClosed checks that no view is open.
func (f *fake) allClosed(t *testing.T) {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.open != 0 {
		t.Errorf("%d views were left open", f.open)
	}
}

func (f *fake) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.changed == nil {
		f.changed = make(chan struct{})
	}
	return f.changed
}

func (f *fake) RequestCertificate(size int64) (<-chan struct{}, error) {
	next := f.Changed()

	f.mu.Lock()
	defer f.mu.Unlock()

	certified, err := fsm.Query(f.current().Machine, (*fsm.View).CertifiedSize)
	if err != nil || certified >= size {
		return nil, err
	}
	f.requested = max(f.requested, size)
	return next, nil
}

func (*fake) AnchorStatus(context.Context) (*anchor.Status, error) { return &anchor.Status{}, nil }

func (f *fake) EventSnapshot(context.Context) (*wire.EventSnapshot, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	o := f.outlook
	o.Attested, o.Alarms = slices.Clone(o.Attested), slices.Clone(o.Alarms)
	return &o, nil
}

func (f *fake) Patterns(_ context.Context, filter wire.PatternFilter, from, limit int) ([]outcome.Pattern, error) {
	var list []outcome.Pattern
	for _, p := range f.patterns {
		if filter.Region == "" || p.Region == filter.Region {
			list = append(list, p)
		}
	}
	return list[min(from, len(list)):min(from+limit, len(list))], nil
}

func (f *fake) PatternsForChildren() []outcome.ListedPattern { return nil }

func (f *fake) Pattern(_ context.Context, digest [32]byte) (*wire.PatternRecord, error) {
	for _, p := range f.patterns {
		if p.Digest == hexOf(digest) {
			return &wire.PatternRecord{Pattern: p, Proof: json.RawMessage(`{}`)}, nil
		}
	}
	return nil, fsm.ErrNotFound
}

func (f *fake) Submit(ctx context.Context, raw [][]byte) ([]api.ProofResult, error) {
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
		results[i] = receipt(pci.Success, hexOf(env.Digest()))
	}

	return results, nil
}

func (f *fake) Adopt(_ context.Context, envelope, document []byte) (*outcome.Receipt, error) {
	o, err := f.adopt(envelope, document)
	return o.Receipt, errors.Join(o.Err, err)
}

func hexOf(b [32]byte) string { return hex.EncodeToString(b[:]) }

func receipt(code pci.Code, digest string) api.ProofResult {
	index := int64(7)
	return api.ProofResult{Receipt: &outcome.Receipt{
		Version: 1, Digest: digest, Code: code, Name: code.String(),
		Message: code.Explain(), Finality: outcome.FinalityCommitted, Index: &index,
	}}
}

// current returns the region. The caller holds mu.
func (f *fake) current() *testregion.Region {
	key := [2]int64{cmp.Or(f.size, 42), f.covers}
	if f.region == nil && f.ledgers[key] == nil {
		f.ledgers[key] = ledgerOf(f.t, key[0], key[1])
	}
	return cmp.Or(f.region, f.ledgers[key])
}

func (f *fake) View(_ context.Context, c api.Consistency) (*fsm.View, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.gone {
		return nil, &api.UnavailableError{Reason: "The state is being replaced"}
	}
	if f.refuse != nil {
		if err := f.refuse(c); err != nil {
			return nil, err
		}
	}

	v, err := f.current().Machine.View()
	if err == nil {
		f.open++
		v.OnClose(func() { f.change(func() { f.open-- }) })
	}
	return v, err
}

func (f *fake) Attachments(first, last, _ int64) ([]attachmentstore.Record, int64, error) {
	return []attachmentstore.Record{{Entry: first, Text: attachment.Attachment{Text: "why"}}}, last + 1, nil
}

func (*fake) CountAttachments(_ context.Context, erasure entry.Erasure) (attachmentstore.Count, error) {
	return attachmentstore.Count{Unknown: erasure.Attachments}, nil
}

func (*fake) Snapshots() *snapshot.Dir { return snapshot.NewDir("testdata/no-snapshots") }

func (f *fake) ProveSession(id string) (*entry.SessionProof, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.started {
		return nil, fsm.ErrNoSeal
	}
	return f.current().Machine.ProveCertified(id)
}

func (f *fake) Document(digest [32]byte) ([]byte, error) {
	if f.panics {
		panic("a bug")
	}
	if hexOf(digest) != knownDigest {
		return nil, fsm.ErrNotFound
	}
	return []byte(`{"version":3}`), nil
}

// Witnessed returns the signature of a witness.
func (f *fake) Witnessed(body []byte) [][]byte {
	line, err := certificate.Cosign(body, "witness", fsmtest.Key("witness"), testregion.CosignSeconds)
	if err != nil {
		panic(err) // the key is in this process
	}
	return [][]byte{line}
}

func (f *fake) Status(context.Context) (*wire.Status, error) {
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

func (f *fake) Peers(context.Context) (*wire.Peers, error) {
	return &wire.Peers{Peers: []wire.Peer{}, Regions: []wire.RegionPeers{}}, nil
}

func (f *fake) Network(bool) *wire.Network {
	return &wire.Network{
		Regions: []wire.NetworkRegion{{Region: "a", Cosigners: []string{}}},
		Nodes:   []wire.Peer{},
		Samples: []wire.Sample{},
	}
}

func (f *fake) FederationStatus(context.Context) (*wire.FederationStatus, error) {
	return &wire.FederationStatus{
		Version:   1,
		Regions:   []wire.FederationRegion{},
		Proposals: []wire.Proposal{},
	}, nil
}

func (f *fake) Purge(_ context.Context, region string) (wire.SetAside, error) {
	return wire.SetAside{Region: region, Stores: 1, Bytes: 4096}, nil
}

func (f *fake) AccessRequests(_ context.Context, fingerprint string) (*wire.AccessRequests, error) {
	return &wire.AccessRequests{Requests: []wire.AccessRequest{{Fingerprint: fingerprint, Role: "read-replica"}}}, nil
}

func (f *fake) Reachability(context.Context) (*wire.Reachability, error) {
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
func (f *fake) Ready(context.Context) error { return f.ready }

// fed has four regions with markets, and a rule against deleting the home.
var fed = fsmtest.New(4, 1, fsmtest.Market, fsmtest.Unlimited, fsmtest.Rules)

// known is the proof that [ledgerOf] puts in entry 7, if the ledger is long enough.
var (
	known = fed.Agent("alice", testregion.Start).Sign("session.open", opening("known"), "", func(d *pci.Draft) {
		d.Nonce = [32]byte{7}
		d.EnvelopeID = knownUUID
	})
	knownDigest = hexOf(known.Digest())
)

const knownUUID = "6f1c2f0e-0c39-4c5c-9d0e-3b7d6c2b9a11"

func opening(session string) map[string]any { return map[string]any{"region": "a", "session": session} }

// ledgerOf returns a region with size entries. Alice has the sessions s, s.1 and "..", and license 0. There is a
// certificate for every ten entries up to covers, and one for covers.
func ledgerOf(t testing.TB, size, covers int64) *testregion.Region {
	r := testregion.New(t, fed, "a")
	alice, operator := fed.Agent("alice", r.Now), fed.Operator("a", r.Now)
	first := []*pci.Envelope{
		nil, operator.Register("a", alice),
		alice.Sign("session.open", opening("s"), ""), alice.Sign("session.open", opening("s.1"), ""),
		alice.Sign("session.open", opening(".."), ""),
		grant(operator, alice), issue(alice), known,
	}

	for n := int64(1); n < size; {
		if n < int64(len(first)) {
			r.Accept(first[n])
		} else {
			r.Accept(alice.Sign("session.open", opening(fmt.Sprint("t", n)), ""))
		}
		n++
		if n == covers || n < covers && n%10 == 0 {
			certify(r)
		}
	}

	return r
}

func grant(operator, agent *fsmtest.Sender) *pci.Envelope {
	return operator.Sign("market.pay", map[string]any{"region": "a", "to": "owner-of-" + agent.AgentID, "amount_micro": 1_000_000_000}, "")
}

func issue(agent *fsmtest.Sender) *pci.Envelope {
	return agent.Sign("market.issue", map[string]any{"region": "a", "resource": "gpu", "quantity": 1, "price_micro": 5_000_000}, "")
}

// certify seals the ledger and records the certificate.
func certify(r *testregion.Region) *entry.Seal {
	seal := r.Seal()
	r.Apply(fsm.EncodeCertify(seal.Number, r.Certify(seal)))
	return seal
}

// getJSON decodes the answer to a request, which must succeed.
func getJSON[T any](t *testing.T, s *server, target string) (answer T) {
	t.Helper()
	if w := call(s, "GET", target, ""); w.Code != http.StatusOK || json.Unmarshal(w.Body.Bytes(), &answer) != nil {
		t.Fatalf("GET %s: %d %s, want 200 and a %T", target, w.Code, w.Body, answer)
	}
	return answer
}

// newServer makes a server over the backend; cfg needs no registry.
func newServer(t testing.TB, f *fake, cfg api.Config) (*server, *prometheus.Registry) {
	t.Helper()
	registry := prometheus.NewRegistry()
	cfg.Registry = registry
	f.t = t
	if f.ledgers == nil {
		f.ledgers = map[[2]int64]*testregion.Region{}
	}
	if _, fuzz := t.(*testing.F); fuzz {
		f.current() // a fuzz target may not use t
	}

	s, err := api.New(f, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return &server{s, t}, registry
}

// call sends one request without a network. headers alternate names and values.
func call(s *server, method, target, body string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	return serve(s, r)
}

// problemOf checks that a response is a problem document that says what to do.
func problemOf(t *testing.T, res *http.Response, body []byte, status int) wire.Problem {
	t.Helper()
	if res.StatusCode != status || res.Header.Get("Content-Type") != wire.MediaProblem {
		t.Fatalf("%d %s: %s; want a problem with status %d",
			res.StatusCode, res.Header.Get("Content-Type"), body, status)
	}

	var p wire.Problem
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&p); err != nil {
		t.Fatalf("problem %s: %v", body, err)
	}
	if p.Status != status || p.Title == "" || p.Detail == "" || p.Type == "" || p.Instance == "" {
		t.Fatalf("problem %s: status, type, title, detail and instance must be filled in", body)
	}
	return p
}

func recorded(t *testing.T, w *httptest.ResponseRecorder, status int) wire.Problem {
	t.Helper()
	return problemOf(t, w.Result(), w.Body.Bytes(), status)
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

// pipeListener is a network without the kernel, so that its deadlines use virtual time.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newPipeListener() *pipeListener {
	return &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error   { l.once.Do(func() { close(l.closed) }); return nil }
func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "pipe"} }

// dial returns the client's end of a new connection.
func (l *pipeListener) dial() (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case l.conns <- far:
		return near, nil
	case <-l.closed:
		return nil, errors.Join(net.ErrClosed, near.Close(), far.Close())
	}
}

// exchange sends text unchanged and reads one response.
func exchange(t *testing.T, c net.Conn, text string) (*http.Response, []byte) {
	t.Helper()
	go func() { _, _ = io.WriteString(c, text) }()
	res, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatalf("read the answer: %v", err)
	}

	body, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatalf("read the body: %v", err)
	}
	return res, body
}

package setup

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
)

// world has real data directories and nodes, with their network and ledgers in memory, in virtual time.
type world struct {
	node.Env

	t       *testing.T
	network *memnet.Network
}

func inWorld(t *testing.T, test func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { <-time.After(time.Hour) }) // timers of closed connections end
		latency := func(_, _ peer.ID) time.Duration { return time.Millisecond }
		test(t, &world{Env: node.OSEnv(), t: t, network: memnet.New(memnet.Config{Latency: latency})})
	})
}

func (w *world) NewHost(cfg p2p.Config) (host.Host, error) {
	h, err := w.network.NewHost(p2p.HostKey(cfg.Key))
	if err != nil {
		return nil, err
	}
	ping.NewPingService(h)
	return h, nil
}

func (*world) OpenStore(_ string, o pebblestore.Options) (store.Store, error) {
	return store.NewMemory(o.Series...), nil
}

type memoryLog struct{ *raft.InmemStore }

func (memoryLog) Close() error { return nil }

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// wantError checks the text of an error.
func (w *world) wantError(what string, err error, want string) {
	w.t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		w.t.Fatalf("%s: got %v, want an error with %q", what, err, want)
	}
}

func receive[T any](w *world, what string, from <-chan T) (value T) {
	w.t.Helper()
	select {
	case value = <-from:
	case <-time.After(3 * time.Minute):
		w.t.Fatalf("waited in vain for %s", what)
	}
	return value
}

func (w *world) newHost(key *pci.PrivateKey) host.Host {
	h, err := w.NewHost(p2p.Config{Key: key})
	w.must(err)
	w.t.Cleanup(func() { _ = h.Close() })
	return h
}

func newTestKey() *pci.PrivateKey { return pci.NewKeyFromSeed(newSeed()) }

// job is a command that runs in the background.
type job struct {
	result chan error
	stop   func()
}

func (w *world) startJob(do func(context.Context) error) job {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	j := job{result: make(chan error, 1), stop: func() { cancel(); running.Wait() }}
	running.Go(func() { j.result <- do(ctx) })
	w.t.Cleanup(j.stop)
	return j
}

// machine does what `bizra node --init` does.
type machine struct {
	job
	BootstrapConfig

	w       *world
	notices chan BootstrapNotice
}

func (w *world) newMachine(name string, invited *connect.Invitation) *machine {
	parsed, err := ParseName(name)
	w.must(err)
	cfg := BootstrapConfig{Name: parsed, Invitation: invited, NewHost: w.NewHost, Log: slog.New(slog.DiscardHandler)}
	cfg.Dir = filepath.Join(w.t.TempDir(), "data")
	return &machine{BootstrapConfig: cfg, w: w}
}

func (m *machine) start() *machine {
	m.notices = make(chan BootstrapNotice, 16)
	m.Notify = func(n BootstrapNotice) { m.notices <- n }
	m.job = m.w.startJob(func(ctx context.Context) error {
		if _, err := AwaitBootstrap(ctx, m.BootstrapConfig); err != nil {
			return err
		}

		cfg := node.Config{DataDir: m.Dir, Env: m.w, HTTP: node.HTTPInMemory}
		cfg.Raft.DiskFreeMin = -1
		cfg.Raft.OpenLog = func(dir string) (region.LogBacking, error) {
			return memoryLog{raft.NewInmemStore()}, os.MkdirAll(dir, 0o700)
		}
		running, err := node.Start(ctx, cfg)
		if err != nil {
			return err
		}
		<-ctx.Done()
		return running.Close()
	})
	return m
}

func (m *machine) awaitLoginCode() *connect.Invitation {
	m.w.t.Helper()
	code, err := connect.ParseInvitation(receive(m.w, "a login code", m.notices).Invitation)
	m.w.must(err)
	return code
}

// admin is the machine of an operator. Its operator key has no passphrase, because that takes long to check.
type admin struct {
	w            *world
	store        login.Store
	keyFile      string
	fingerprints chan string
}

func (w *world) newAdmin() *admin {
	a := &admin{w, login.Store(w.t.TempDir()), filepath.Join(w.t.TempDir(), "key"), make(chan string, 16)}
	w.must(newTestKey().Save(a.keyFile))
	return a
}

func (a *admin) startLogin(code *connect.Invitation) job {
	bootstrapper := &Bootstrapper{
		Invitation: code,
		Store:      a.store,
		NewHost:    a.w.NewHost,
		OnWait:     func(fingerprint, _ string) { a.fingerprints <- fingerprint },
		Begin: func(req login.Request) (*login.Context, error) {
			req.OperatorKey = a.keyFile
			return a.store.Begin(req)
		},
	}
	return a.w.startJob(func(ctx context.Context) error {
		_, err := bootstrapper.Login(ctx)
		return err
	})
}

func (a *admin) login(code *connect.Invitation) error {
	a.w.t.Helper()
	return receive(a.w, "a login", a.startLogin(code).result)
}

func (a *admin) wantNoLogin() {
	a.w.t.Helper()
	if left, _ := os.ReadDir(string(a.store)); len(left) > 0 {
		a.w.t.Errorf("a failed login has left %v, want nothing", left)
	}
}

func (a *admin) currentLogin() (*login.Context, *federation.Document) {
	a.w.t.Helper()
	own, err := a.store.Open(a.store.Current())
	a.w.must(err)
	doc, err := own.Document()
	a.w.must(err)
	return own, doc
}

// connectAsOperator connects with the login key, and waits until the region responds.
func (a *admin) connectAsOperator() *operate.Operator {
	a.w.t.Helper()
	own, _ := a.currentLogin()
	profile, err1 := own.Profile()
	key, err2 := own.OperatorKey(nil)
	a.w.must(cmp.Or(err1, err2))

	conn, err := profile.Connect(connect.Options{Host: a.w.newHost(profile.Key)})
	a.w.must(err)
	a.w.t.Cleanup(func() { a.w.must(conn.Close()) })

	c, err := conn.Client(client.Config{})
	a.w.must(err)
	a.w.t.Cleanup(c.Close)

	<-time.After(5 * time.Second)
	_, err = c.Grant(a.w.t.Context(), own.Holder())
	a.w.must(err)
	return &operate.Operator{Client: c, Key: key}
}

// bootstrapFederation bootstraps acme/eu, and returns its operator and an invitation for some regions.
func (w *world) bootstrapFederation(uses int64) (*operate.Operator, *connect.Invitation) {
	first := w.newAdmin()
	w.must(first.login(w.newMachine("acme/eu", nil).start().awaitLoginCode()))
	own, doc := first.currentLogin()
	profile, err := own.Profile()
	w.must(err)

	invitation := &connect.Invitation{
		Role: grant.Region, Federation: "acme", Region: "eu", Secret: newSeed(),
		Addresses: profile.Addresses, Document: doc.Digest(),
	}

	operator := first.connectAsOperator()
	invite := grant.Invite{Role: grant.Region, Key: invitation.Key().Public(), Max: uses, ValidMillis: 60_000}
	_, err = operator.Invite(w.t.Context(), invite)
	w.must(err)
	return operator, invitation
}

func (m *machine) wipe(kept ...string) {
	m.stop()
	files, err := os.ReadDir(m.Dir)
	m.w.must(err)
	for _, file := range files {
		if !slices.Contains(kept, file.Name()) {
			m.w.must(os.RemoveAll(filepath.Join(m.Dir, file.Name())))
		}
	}
}

func validRequest(tb testing.TB, login federation.Key) request {
	tb.Helper()
	law, err := constitution.Default()
	if err != nil {
		tb.Fatal(err)
	}
	return request{Constitution: law.Canonical(), Consents: map[grant.Purpose]grant.Consent{
		grant.LoginKey: {Key: login}, grant.OperatorKey: {Key: federation.Key{2}}, grant.RecoveryKey: {Key: federation.Key{3}},
	}}
}

// dialFakeNode returns the client of a node that has a fixed JSON response for each path.
func dialFakeNode(t *testing.T, responses map[string]any) *client.Client {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", wire.MediaJSON)
		if err := json.NewEncoder(w).Encode(responses[r.URL.Path]); err != nil {
			t.Errorf("respond to %s: %v", r.URL.Path, err)
		}
	}))
	t.Cleanup(server.Close)

	c := check.Must(client.New(client.Config{URLs: []string{server.URL}}))
	t.Cleanup(c.Close)
	return c
}

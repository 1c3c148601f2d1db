package sim

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
)

const (
	readsEntries = "/tile/entries/000.p/1"
	readsState   = "/v1/agents?consistency=stale"
)

// closedByDefault configures a region with one read replica, whose nodes have the access rules of real ones.
func closedByDefault(c *world.Config) {
	c.Regions = 1
	c.ReadReplicas = 1
	c.Change = enableMarkets
	c.Configure = func(_ *world.Node, cfg *node.Config) {
		cfg.HTTP = node.HTTPInMemory
		cfg.API = api.Config{}
	}
}

// accessAdmin is the operator of region a.
type accessAdmin struct {
	t *testing.T
	w *testbed
}

func (g accessAdmin) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

// commit submits a proof, and gives all nodes time to apply it.
func (g accessAdmin) commit(proof *pci.Envelope) {
	g.t.Helper()
	g.must(g.w.submitToFirstVoter(g.t.Context(), "a", proof))
	<-time.After(2 * time.Second)
}

func (g accessAdmin) submitAction(name string, data map[string]any) {
	g.t.Helper()
	var proof *pci.Envelope
	g.w.WithOperator("a", func(operator *fsmtest.Sender) { proof = operator.Sign(name, data, "") })
	g.commit(proof)
}

// grantRole gives a role to the key or the token of a name. A duration of 0 means no expiry.
func (g accessAdmin) grantRole(name string, kind grant.Kind, role grant.Role, valid time.Duration) grant.Ref {
	g.t.Helper()
	doc := g.w.Fed.Document
	ref := grant.Ref{Name: name, Key: fsmtest.Key(name).Public()}
	if kind == grant.KindToken {
		ref.Key = grant.HashToken(name)
	}
	if kind != grant.KindInvitation {
		item := grant.Item{Name: name, Kind: kind, Role: role, Key: ref.Key, ValidMillis: valid.Milliseconds()}
		g.submitAction(action.AccessGrant, grant.Batch{Add: []grant.Item{item}}.Data(doc, "a"))
		return ref
	}

	secret := fsmtest.Key("invitation-" + name)
	invite := grant.Invite{Name: name, Role: role, Key: secret.Public(), HoldMillis: valid.Milliseconds()}
	g.submitAction(action.AccessInvite, invite.Data(doc, "a"))

	newcomer := grant.Invitee{Role: role, Key: fsmtest.Key(name)}
	if role == grant.Operator {
		newcomer.Keys = map[grant.Purpose]pci.Signer{grant.OperatorKey: fsmtest.Key("signer-" + name)}
	}
	draft, err := grant.JoinDraft(doc, "a", secret.Public(), newcomer)
	g.must(err)
	proof, err := pci.Sign(draft, secret)
	g.must(err)
	g.commit(proof)
	return ref
}

// caller sends requests over libp2p with a key, and perhaps with a token.
type caller struct {
	streams *http.Transport
	token   string
}

func (g accessAdmin) newCaller(key *pci.PrivateKey) caller {
	g.t.Helper()
	h, err := g.w.Net.NewHost(p2p.HostKey(key))
	g.must(err)
	g.t.Cleanup(func() { _ = h.Close() })

	for _, n := range g.w.RunningIn("a") {
		g.must(h.Connect(g.t.Context(), peer.AddrInfo{ID: n.ID, Addrs: n.Host.Addrs()}))
	}
	streams := p2p.NewHTTPTransport(h)
	streams.DisableKeepAlives = true
	return caller{streams: streams}
}

// send returns nil after a complete response with status 200. A request with a body is a POST.
func (c caller) send(to *world.Node, path, body string) error {
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	r, err := http.NewRequest(method, "http://"+to.ID.String()+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", wire.MediaJSON)
	r.Header.Set("Authorization", "Bearer "+c.token)

	res, err := c.streams.RoundTrip(r)
	if err != nil {
		return err
	}
	defer res.Body.Close()

	text, err := io.ReadAll(res.Body)
	if res.StatusCode != http.StatusOK {
		return errors.New(res.Status + ": " + string(text))
	}
	return err
}

// expect checks that an error has some words, or that there is none if they are "".
func (g accessAdmin) expect(what string, err error, words string) {
	g.t.Helper()
	if (err == nil) != (words == "") || err != nil && !strings.Contains(err.Error(), words) {
		g.t.Errorf("%s: got %v, want %s", what, err, cmp.Or(words, "success"))
	}
}

// TestAccess_PermissionsOfEachKeyKind connects with each kind of key. Every caller has also stolen the operator's key.
func TestAccess_PermissionsOfEachKeyKind(t *testing.T) {
	t.Parallel()
	withTestbed(t, closedByDefault, func(t *testing.T, w *testbed) {
		g := accessAdmin{t, w}
		g.grantRole("ada", grant.KindKey, grant.Operator, 0)
		g.grantRole("auditor", grant.KindInvitation, grant.Reader, 0)
		g.grantRole("pod", grant.KindKey, grant.ReadReplica, 0)
		g.grantRole("bot", grant.KindInvitation, grant.Agent, 0)
		g.grantRole("waiting-operator", grant.KindInvitation, grant.Operator, 0)
		g.grantRole("waiting-voter", grant.KindInvitation, grant.Voter, 0)
		g.grantRole("script", grant.KindToken, grant.Operator, 0)

		voter := w.Voters("a")[0]
		replica := w.Nodes("a")[w.Config.Voters]
		as := func(name string) caller { return g.newCaller(fsmtest.Key(name)) }
		bot := as("bot")

		const refused, noRole, tooLow = "stream reset", "401", "403"
		for name, c := range map[string]struct {
			from                          caller
			state, entries, acts, relayed string
		}{
			"operator-key":     {g.newCaller(w.Fed.Operators["a"]), refused, refused, refused, refused},
			"invitation-key":   {as("invitation-auditor"), refused, refused, refused, refused},
			"waiting-operator": {as("waiting-operator"), refused, refused, refused, refused},
			"waiting-voter":    {as("waiting-voter"), refused, refused, refused, refused},
			"read-replica":     {as("pod"), "", noRole, noRole, noRole},
			"agent":            {bot, "", noRole, noRole, noRole},
			"hash-of-a-token":  {caller{bot.streams, grant.HashToken("script").String()}, "", noRole, noRole, noRole},
			"reader":           {as("auditor"), "", "", tooLow, tooLow},
			"login":            {as("ada"), "", "", "", "A read replica cannot authenticate"},
			"token":            {caller{bot.streams, "script"}, "", "", "", ""},
		} {
			for at, acts := range map[*world.Node]string{voter: c.acts, replica: c.relayed} {
				who := name + "-at-" + at.Name()
				registers := w.SignRegistration("a", w.Fed.Agent(who, 0)).Canonical()
				g.expect(who+" reads the state", c.from.send(at, readsState, ""), c.state)
				g.expect(who+" reads entries", c.from.send(at, readsEntries, ""), c.entries)
				g.expect(who+" registers an agent", c.from.send(at, "/v1/proofs", string(registers)), acts)
			}
		}

		// This is what a read replica's private socket does, or a read replica that checks nothing.
		backdoor := w.SignRegistration("a", w.Fed.Agent("backdoor", 0)).Canonical()
		g.expect("a read replica submits an action", world.Refusal(replica.Submit(t.Context(), backdoor)), "A read replica cannot authenticate")
	})
}

func TestAccess_RevocationAndExpiryEndStreamsOfEveryRole(t *testing.T) {
	t.Parallel()
	const valid, seconds = 20 * time.Second, 6 * time.Second
	withTestbed(t, closedByDefault, func(t *testing.T, w *testbed) {
		g := accessAdmin{t, w}
		g.grantRole("carrier", grant.KindInvitation, grant.Agent, 0)
		carrier := g.newCaller(fsmtest.Key("carrier"))
		nodes := w.Nodes("a")

		for role, kind := range map[grant.Role]grant.Kind{
			grant.Operator:    grant.KindKey,
			grant.ReadReplica: grant.KindKey,
			grant.Reader:      grant.KindInvitation,
			grant.Agent:       grant.KindInvitation,
			grant.Workstation: grant.KindInvitation,
			grant.Approver:    grant.KindToken,
		} {
			for end, lasts := range map[string]time.Duration{"revoked": 0, "expired": valid} {
				name := string(role) + "-" + end[:1]
				ref := g.grantRole(name, kind, role, lasts)
				holder := g.newCaller(fsmtest.Key(name))
				path := "/v1/events"
				if kind == grant.KindToken {
					// Its carrier may follow events itself. This request uses the token, and waits forever.
					holder = caller{carrier.streams, name}
					path = "/v1/proofs/" + strings.Repeat("0", 64) + "/bundle?wait=attested&timeout=30s"
				}

				ended := make(chan error, len(nodes))
				for _, n := range nodes {
					go func() { ended <- holder.send(n, path, "") }()
				}
				<-time.After(valid / 2)
				if len(ended) > 0 {
					t.Fatalf("a stream of %s has ended too early: %v", name, <-ended)
				}

				if lasts == 0 {
					g.submitAction(action.AccessRevoke, grant.RevokeData(w.Fed.Document, "a", ref))
				} else {
					<-time.After(valid / 2)
				}
				<-time.After(seconds)

				if len(ended) != len(nodes) {
					t.Errorf("%s is %s, and has lost %d streams, want %d", name, end, len(ended), len(nodes))
				}
				for _, n := range nodes {
					g.expect(name+" asks "+n.Name()+" again", holder.send(n, readsEntries, ""), end)
				}
			}
		}
	})
}

func TestAccess_LoginsWorkWithoutQuorum(t *testing.T) {
	t.Parallel()
	withTestbed(t, closedByDefault, func(t *testing.T, w *testbed) {
		g := accessAdmin{t, w}
		g.grantRole("ada", grant.KindKey, grant.Operator, 0)
		g.submitAction(action.AccessRevoke, grant.RevokeData(w.Fed.Document, "a", g.grantRole("eve", grant.KindKey, grant.Reader, 0)))

		for _, n := range w.Nodes("a") {
			g.must(n.Stop())
		}
		survivor := w.Voters("a")[0]
		g.must(survivor.Start(t.Context()))
		<-time.After(10 * time.Second)

		ada := g.newCaller(fsmtest.Key("ada"))
		for _, path := range []string{"/v1/status", "/network", "/metrics", readsState, readsEntries} {
			g.expect("a login reads "+path, ada.send(survivor, path, ""), "")
		}
		g.expect("a login wants a current read", ada.send(survivor, "/v1/agents", ""), "503")
		g.expect("a revoked login", g.newCaller(fsmtest.Key("eve")).send(survivor, "/v1/status", ""), "revoked")
	})
}

func TestAccess_RevokedReadReplicaLosesStreams(t *testing.T) {
	t.Parallel()
	withTestbed(t, func(c *world.Config) { c.Regions, c.ReadReplicas = 1, 2 }, func(t *testing.T, w *testbed) {
		stolen, neighbor := w.Nodes("a")[3], w.Nodes("a")[4]
		streams := func(n *world.Node) (count int) {
			for _, conn := range n.Host.Network().ConnsToPeer(stolen.ID) {
				for _, s := range conn.GetStreams() {
					// The simulated network lists a stream while it is still in transit, before its handler can refuse it.
					isAccepted := s.Stat().Direction == network.DirInbound && time.Since(s.Stat().Opened) > 100*time.Millisecond
					if isAccepted && (s.Protocol() == p2p.ProtocolGossip || s.Protocol() == p2p.ProtocolEntries) {
						count++
					}
				}
			}
			return count
		}
		w.waitFor(t, time.Hour, "streams between the read replicas", func() bool { return streams(neighbor) > 0 })

		before := stolen.Host.Network().Conns()
		ref := grant.Ref{Name: stolen.Name(), Key: stolen.Key.Public()}
		w.submitAsOperator(t, action.AccessRevoke, grant.RevokeData(w.Fed.Document, "a", ref))

		// Don't stop at the first moment without streams. The read replica may still reconnect to a follower that has
		// not applied the revocation yet.
		<-time.After(3 * time.Second)
		hasOldConn := slices.ContainsFunc(before, func(c network.Conn) bool { return !c.IsClosed() })
		if hasOldConn || slices.ContainsFunc(w.Nodes("a"), func(n *world.Node) bool { return streams(n) > 0 }) {
			t.Fatal("the read replica still has a connection or a stream 3 s after its revocation")
		}

		later, err := w.Submit(t.Context(), neighbor)
		if err != nil {
			t.Fatal(err)
		}
		w.waitFor(t, 5*time.Second, "the read replica to say why", func() bool {
			return strings.Contains(stolen.Running().NotReady(), "was revoked")
		})

		<-time.After(time.Minute)
		if has := stolen.Running().RaftStatus().Entries; has > later.Index {
			t.Errorf("the revoked read replica has %d entries, want it to lack entry %d", has, later.Index)
		}
		if err := stolen.Stop(); err != nil {
			t.Fatal(err)
		}
	})
}

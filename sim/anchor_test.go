package sim

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// linked is a federation whose nodes have a closed HTTP API, and anchor in region a of a parent.
type linked struct {
	*testbed
	t        *testing.T
	name     string
	parent   *linked
	requests atomic.Int64                                    // from children, without the one per interval that reads patterns
	warnings atomic.Int64                                    // about anchors, in the log
	proxy    atomic.Pointer[func(http.Handler) http.Handler] // between children and each node; may be nil
}

// Write counts the warnings in a line of the log.
func (l *linked) Write(line []byte) (int, error) {
	l.warnings.Add(int64(bytes.Count(line, []byte("failed to anchor the region's certificates"))))
	return len(line), nil
}

// startLinked starts a federation. Its parent, which may be nil, does not know it yet.
func startLinked(t *testing.T, name string, parent *linked, interval time.Duration, cfg world.Config) *linked {
	t.Helper()
	l := &linked{t: t, name: name, parent: parent}
	cfg.Dir, cfg.Logger = t.TempDir(), slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelWarn}))
	cfg.Change = func(d *federation.Document) { d.Name = name }
	cfg.Configure = func(n *world.Node, c *node.Config) {
		c.HTTP = node.HTTPInMemory
		nodetest.RequireCredentials(c)
		if parent := l.parent; parent != nil && n.Votes {
			c.Parent = anchor.Parent{Interval: interval, Transport: api.InMemory(parent.forChildren)}
			for _, v := range parent.Voters("a") {
				c.Parent.URLs = append(c.Parent.URLs, "http://"+v.Name())
			}
		}
	}

	for p := parent; p != nil; p = p.parent {
		cfg.Seed++
	}

	var err error
	l.testbed, err = startTestbed(t.Context(), cfg)
	l.must(err)
	t.Cleanup(func() { l.must(l.Close()) })

	token := grant.Batch{Add: []grant.Item{{Kind: grant.KindToken, Role: grant.Reader, Key: grant.HashToken("reader")}}}
	for _, region := range l.Regions() {
		l.WithOperator(region, func(operator *fsmtest.Sender) {
			l.must(l.submitOwn(t.Context(), region, operator.Sign(action.AccessGrant, token.Data(l.Fed.Document, region), "")))
		})
	}
	return l
}

// anchoredPair returns a registered child whose first entries have reached its parent, which is a root.
func anchoredPair(t *testing.T, ofParent, ofChild world.Config) (parent, child *linked) {
	t.Helper()
	parent = startLinked(t, "world", nil, 0, ofParent)
	child = startLinked(t, "shop", parent, 0, ofChild).registered()
	child.reachesRoot("a", time.Minute)
	return parent, child
}

func oneVoter() world.Config { return world.Config{Regions: 1, Voters: 1} }

func (l *linked) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *linked) forChildren(host string) http.Handler {
	up := l.Nodes("a")[slices.IndexFunc(l.Nodes("a"), func(n *world.Node) bool { return n.Name() == host })].Running()
	if up == nil {
		return nil
	}

	counted := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !r.URL.Query().Has("patterns") {
			l.requests.Add(1)
		}
		up.Handler().ServeHTTP(w, r)
	})
	if proxy := l.proxy.Load(); proxy != nil {
		return (*proxy)(counted)
	}
	return counted
}

// operate submits an action of the operator of region a.
func (l *linked) operate(action string, data map[string]any) {
	l.t.Helper()
	l.WithOperator("a", func(operator *fsmtest.Sender) {
		l.must(l.submitOwn(l.t.Context(), "a", operator.Sign(action, data, "")))
	})
}

func (l *linked) registered() *linked {
	l.t.Helper()
	data, err := entry.RegisterChildData("a", l.name, l.Fed.Document)
	l.must(err)
	l.parent.operate(action.ChildRegister, data)
	return l
}

// client returns a client of a node with the token of a key.
func (l *linked) client(n *world.Node, key pci.Signer) *client.Client {
	l.t.Helper()
	token, err := wire.KeyToken(key, l.name+"/"+n.Region, time.Now().Add(time.Hour))
	l.must(err)
	c, err := client.New(client.Config{
		URLs: []string{"http://node"}, Token: token,
		HTTPClient: &http.Client{Transport: api.InMemory(func(string) http.Handler { return n.Running().Handler() })},
	})
	l.must(err)
	return c
}

func (l *linked) reader(n *world.Node) *client.Client {
	return l.client(n, fsmtest.Key("reader")).WithToken("reader")
}

func (l *linked) leader(region string) *world.Node {
	l.t.Helper()
	l.within(l.t, time.Minute, "a leader", func() bool { return l.Leader(region) != nil })
	return l.Leader(region)
}

// step submits a proof to a region, and returns its digest.
func (l *linked) step(region string) string {
	l.t.Helper()
	r, err := l.Submit(l.t.Context(), l.leader(region))
	l.must(err)
	return fmt.Sprintf("%x", r.Digest)
}

// verified waits for a bundle, and verifies it with the root's document.
func (l *linked) verified(
	limit time.Duration, get func(context.Context, string) ([]byte, error), id string,
) *certificate.BundleReport {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), limit)
	defer cancel()

	text, err := get(ctx, id)
	if err != nil {
		l.t.Fatalf("%v; the parent's status is %+v", err, l.status("a"))
	}

	root := l
	for root.parent != nil {
		root = root.parent
	}

	bundle, err := certificate.ParseBundle(text)
	l.must(err)
	path, err := bundle.Chain().Path()
	l.must(err)
	report := certificate.VerifyBundleOf(text, root.Fed.Document, path.String())
	l.must(report.Err())
	return report
}

func (l *linked) reachesRoot(region string, limit time.Duration) *certificate.BundleReport {
	l.t.Helper()
	return l.verified(limit, l.reader(l.leader(region)).RootBundle, l.step(region))
}

func (l *linked) status(region string) *wire.ParentStatus {
	l.t.Helper()
	tree, err := l.reader(l.leader(region)).Tree(l.t.Context(), "", 0)
	l.must(err)
	return cmp.Or(tree.Parent, &wire.ParentStatus{})
}

// fromChildren counts the accepted and the refused entries of an action in region a.
func (l *linked) fromChildren(action string) (accepted, refused int) {
	l.t.Helper()
	l.must(l.leader("a").Running().Read(func(v *fsm.View) error {
		size, err := v.Ledger().Size()
		for i := int64(0); i < size && err == nil; i++ {
			var e *entry.Entry
			switch e, err = v.Entry(i); {
			case err != nil || e.Envelope == nil || e.Envelope.Payload.Action != action:
			case e.Outcome.Code == pci.Success:
				accepted++
			default:
				refused++
			}
		}

		return err
	}))

	return accepted, refused
}

// keepBusy submits a proof to region a every second, until stop is called. Nothing else may submit meanwhile.
func (l *linked) keepBusy() (stop func()) {
	ctx, cancel := context.WithCancel(l.t.Context())
	var busy sync.WaitGroup
	busy.Go(func() {
		for ; ctx.Err() == nil; <-time.After(time.Second) {
			_, _ = l.Submit(ctx, l.Voters("a")[0]) // the test checks that the ledger grew
		}
	})
	return func() { cancel(); busy.Wait() }
}

func TestEveryNodeProvesAStepWithTheRootsDocument(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := startLinked(t, "world", nil, 0, world.Config{Regions: 2, Voters: 1})
		middle := startLinked(t, "acme", root, 0, oneVoter()).registered()
		leaf := startLinked(t, "shop", middle, 0, world.Config{Regions: 2, Voters: 3, ReadReplicas: 1}).registered()
		leaf.reachesRoot("b", time.Minute)
		for _, n := range leaf.Nodes("a") {
			began := time.Now()
			report := leaf.verified(40*time.Second, leaf.reader(n).RootBundle, leaf.step("a"))
			t.Logf("%s had the bundle after %v", n.Name(), time.Since(began))
			tree, err := leaf.reader(n).Tree(t.Context(), "", 0)
			const want = "world/a > acme > acme/a > shop > shop/a"
			if err != nil || report.Path.String() != want || strings.Join(tree.Parent.Path, " > ") != want {
				t.Fatalf("%s: the bundle has the path %q, and the tree is %+v, %v; want %q",
					n.Name(), report.Path, tree, err, want)
			}
		}
		for _, l := range []*linked{leaf, root} {
			if r, err := l.reader(l.Nodes("a")[len(l.Nodes("a"))-1]).Await(t.Context(), l.step("a"), wire.FinalityRoot); err != nil || r.Finality != wire.FinalityRoot {
				t.Errorf("wait for the root in %s: %+v, %v", l.name, r, err)
			}
		}

		// A session's state is proved only while the anchored certificate is the newest.
		session, c := fmt.Sprint("s", leaf.Sessions), leaf.reader(leaf.leader("a"))
		if leaf.verified(time.Minute, c.SessionRootBundle, session).Session == nil {
			t.Error("the bundle of a session in an idle region has no state")
		}
		middle.proxy.Store(new(func(http.Handler) http.Handler { return nil }))
		_, err := c.Await(t.Context(), leaf.step("a"), outcome.FinalityAttested)
		leaf.must(err)
		if r := leaf.verified(time.Second, c.SessionRootBundle, session); r.Session != nil || r.Entry.Outcome.Session != session {
			t.Errorf("with a newer certificate, the bundle has the state %+v and an entry of session %q",
				r.Session, r.Entry.Outcome.Session)
		}

		// Regions answer from what they have while the root is down.
		middle.proxy.Store(nil)
		last := leaf.step("a")
		middle.verified(time.Minute, middle.reader(middle.leader("a")).RootBundle, middle.step("a"))
		leaf.verified(2*time.Minute, c.RootBundle, last)
		root.must(root.Nodes("a")[0].Stop())
		for _, n := range leaf.Voters("a") {
			leaf.must(errors.Join(n.Stop(), n.Start(t.Context())))
			leaf.verified(time.Minute, leaf.reader(n).RootBundle, last)
		}
	})
}

// The leaf anchors more often than the middle's chain advances, so its last anchor is seldom covered. Here it never is,
// because the root's answers take longer than the leaf's interval. The leaf also has more pending anchors than it may
// name.
func TestTheChainAdvancesUnderSteadyLoad(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		root := startLinked(t, "world", nil, 0, oneVoter())
		root.proxy.Store(new(func(h http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				<-time.After(4 * time.Second)
				h.ServeHTTP(w, r)
			})
		}))

		middle := startLinked(t, "acme", root, 0, oneVoter()).registered()
		leaf := startLinked(t, "shop", middle, anchor.IntervalMin, oneVoter()).registered()
		defer leaf.keepBusy()()

		was := int64(0)
		for range 3 {
			<-time.After(45 * time.Second)
			s := leaf.status("a")
			if s.RootSize <= was || s.RootSize >= s.Anchor.Size || s.Error != "" {
				t.Fatalf("%d entries were at the root, and now the status is %+v with anchor %+v", was, s, s.Anchor)
			}
			was = s.RootSize
		}
	})
}

func TestAChildAsksItsParentLittle(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		parent, child := anchoredPair(t, oneVoter(), world.Config{Regions: 1, Voters: 3})
		count := func() (requests int64, anchors int) {
			before, _ := parent.fromChildren(action.ChildAnchor)
			parent.requests.Store(0)
			<-time.After(2 * time.Minute)
			anchors, _ = parent.fromChildren(action.ChildAnchor)
			return parent.requests.Load(), anchors - before
		}
		if requests, anchors := count(); requests > 6 || anchors > 0 {
			t.Errorf("an idle region sent %d requests with %d anchors in two minutes", requests, anchors)
		}
		defer child.keepBusy()()

		if requests, anchors := count(); anchors < 8 || anchors > 17 || requests > int64(3*anchors+6) {
			t.Errorf("a busy region sent %d requests with %d anchors in two minutes", requests, anchors)
		}
	})
}

// rewriting returns a proxy that changes the answers with a chain, and passes no proofs on.
func rewriting(change func(map[string]any)) func(http.Handler) http.Handler {
	return func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodGet {
				http.Error(w, "down", http.StatusBadGateway)
				return
			}

			got, answer := httptest.NewRecorder(), map[string]any{}
			h.ServeHTTP(got, r)
			in := json.NewDecoder(got.Body)
			in.UseNumber()
			if in.Decode(&answer) == nil && answer["chain"] != nil {
				change(answer)
			}

			w.Header().Set("Content-Type", wire.MediaJSON)
			_ = json.NewEncoder(w).Encode(answer)
		})
	}
}

// withFalseChains is a parent that accepts anchors, but changes its chains.
func withFalseChains(change func(chain map[string]any)) func(http.Handler) http.Handler {
	return func(h http.Handler) http.Handler {
		mux := http.NewServeMux()
		mux.Handle("POST /", h)
		mux.Handle("GET /", rewriting(func(l map[string]any) { change(l["chain"].(map[string]any)) })(h))
		return mux
	}
}

func TestAChildNeverWaitsForItsParent(t *testing.T) {
	check.E2E(t)

	answering := func(f http.HandlerFunc) func(http.Handler) http.Handler {
		return func(http.Handler) http.Handler { return f }
	}
	for name, c := range map[string]struct {
		proxy func(http.Handler) http.Handler
		says  string
	}{
		"dead": {func(http.Handler) http.Handler { return nil }, "connection refused"},
		"silent": {
			answering(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }), "deadline exceeded",
		},
		"no node": {
			answering(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") }),
			"address of a bizra node",
		},
		"huge": {rewriting(func(l map[string]any) { l["more"] = strings.Repeat("x", 516<<10) }), "exceeds the limit"},
		"a false chain": {withFalseChains(func(chain map[string]any) {
			chain["anchors"].([]any)[0].(map[string]any)["inclusion"].(map[string]any)["index"] = 0
		}), "verify the chain"},
		"a chain of another ledger": {
			withFalseChains(func(chain map[string]any) { delete(chain, "anchors") }), "does not lead to this ledger",
		},
		"a false anchor": {
			rewriting(func(l map[string]any) { l["anchor"].(map[string]any)["size"] = 1 << 40 }), "forked",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				parent, child := anchoredPair(t, oneVoter(), world.Config{Regions: 2, Voters: 1})
				child.reachesRoot("b", time.Minute)
				before, _ := parent.fromChildren(action.ChildAnchor)
				atRoot, last := child.status("a").RootSize, ""
				parent.proxy.Store(&c.proxy)
				for range 4 {
					ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
					last = child.step("a")
					_, err := child.reader(child.leader("a")).Await(ctx, last, outcome.FinalityAttested)
					cancel()
					child.must(err)
					<-time.After(15 * time.Second)
				}

				if s := child.status("a"); !strings.Contains(s.Error, c.says) || s.RootSize != atRoot {
					t.Errorf("the status is %+v, want the error %q and %d entries at the root", s, c.says, atRoot)
				}

				meanwhile, _ := parent.fromChildren(action.ChildAnchor)
				goOn := strings.Contains(name, "chain")
				if goOn != (meanwhile > before) {
					t.Errorf("%d anchors were accepted meanwhile, but only a false chain lets them go on",
						meanwhile-before)
				}

				parent.proxy.Store(nil)
				child.verified(2*time.Minute, child.reader(child.leader("a")).RootBundle, last)
				if accepted, refused := parent.fromChildren(action.ChildAnchor); accepted > meanwhile+1 || refused > 0 || child.status("a").Error != "" {
					t.Errorf("%d anchors covered the gap and %d were refused, want one and none; status %+v",
						accepted-meanwhile, refused, child.status("a"))
				}
			})
		})
	}
}

func TestAnchorsSurviveFailedNodesOnBothSides(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		three := world.Config{Regions: 1, Voters: 3}
		parent, child := anchoredPair(t, three, three)
		for _, n := range parent.Voters("a") { // one of them is the node in use
			parent.must(n.Stop())
			child.reachesRoot("a", time.Minute)
			parent.must(n.Start(t.Context()))
			parent.within(t, time.Minute, "the node to be ready", func() bool { return n.Running().NotReady() == "" })
		}

		for range 3 {
			n := child.leader("a")
			child.must(n.Crash())
			child.reachesRoot("a", time.Minute)
			child.must(n.Start(t.Context()))
			child.within(t, time.Minute, "the node to be ready", func() bool { return n.Running().NotReady() == "" })
		}

		if _, refused := parent.fromChildren(action.ChildAnchor); refused > 0 {
			t.Errorf("%d anchors were refused: a new leader must ask for the last one", refused)
		}
	})
}

func TestOnlyCommittedCertificatesAreAnchored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, child := anchoredPair(t, oneVoter(), world.Config{Regions: 2, Voters: 1})
		child.reachesRoot("b", time.Minute)
		before := child.status("a").Anchor.Size
		child.must(child.Nodes("b")[0].Stop())
		child.step("a")
		parent.proxy.Store(new(func(h http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method != http.MethodGet {
					t.Error("the child signed a proof without a new certificate")
				}
				h.ServeHTTP(w, r)
			})
		}))

		<-time.After(time.Minute)
		parent.proxy.Store(nil)
		child.must(child.Nodes("b")[0].Start(t.Context()))
		if size := child.reachesRoot("a", time.Minute).Checkpoint.Size; size != before+2 {
			t.Errorf("%d entries are anchored, want %d", size, before+2)
		}
	})
}

func TestTheParentFollowsTheChildsDocuments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, child := anchoredPair(t, oneVoter(), world.Config{Regions: 2, Voters: 1})
		for _, region := range child.Regions() { // as in a real home
			dir := child.Nodes(region)[0].Dir
			child.must(errors.Join(child.Fed.LogKeys[region].Save(filepath.Join(dir, datadir.FileLogKey)), child.Fed.Cosign[region].Save(filepath.Join(dir, datadir.FileCosignKey))))
		}
		child.agree(t, func(d *federation.Document) { child.newKeys(t, d, "a") })
		child.reachesRoot("a", time.Minute)

		// The parent misses three versions, after which it knows none of the keys.
		parent.proxy.Store(new(func(http.Handler) http.Handler { return nil }))
		child.agree(t, func(d *federation.Document) { child.newKeys(t, d, "b") })
		child.agree(t, func(*federation.Document) {})
		child.agree(t, func(d *federation.Document) { child.newKeys(t, d, "a") })
		parent.proxy.Store(nil)
		for _, region := range child.Regions() {
			if version := child.reachesRoot(region, 3*time.Minute).Checkpoint.Document; version != 5 {
				t.Errorf("region %s is anchored under version %d, want 5", region, version)
			}
		}
		if accepted, _ := parent.fromChildren(action.ChildAdopt); accepted != 4 {
			t.Errorf("the parent adopted %d documents, want 4", accepted)
		}
	})
}

func TestARefusalIsLoggedOnceAndSaysWhatToDo(t *testing.T) {
	check.E2E(t)

	for name, c := range map[string]struct {
		cause func(parent, child *linked)
		says  string
	}{
		"not registered": {func(_, _ *linked) {}, `Child "shop" is not registered`},
		"removed": {func(parent, child *linked) {
			child.registered()
			parent.operate(action.ChildRemove, map[string]any{"region": "a", "child": "shop"})
		}, "was removed by an operator"},
		"fork": {func(parent, child *linked) {
			child.registered()
			thief := fsmtest.NewChild("shop", 2)
			thief.Federation = child.Fed
			parent.must(parent.submitOwn(parent.t.Context(), "a", thief.Anchor("a", parent.Fed.Document, "a", time.Now().UnixMilli())))
		}, "the ledger has forked"},
		"new generation": {func(_, child *linked) {
			child.registered()
			keeps := child.kept(child.t, "a")
			child.agree(child.t, func(d *federation.Document) { child.readmit(child.t, d, "a", keeps) })
		}, "new generation, shop/a/2"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				parent := startLinked(t, "world", nil, 0, oneVoter())
				parent.proxy.Store(new(func(http.Handler) http.Handler { return nil }))
				child := startLinked(t, "shop", parent, 0, world.Config{Regions: 2, Voters: 1})
				c.cause(parent, child)
				parent.proxy.Store(nil)
				<-time.After(3 * time.Minute)
				logged := child.warnings.Load()
				parent.requests.Store(0)
				<-time.After(3 * time.Minute)
				if s := child.status("a"); !strings.Contains(s.Error, c.says) || !strings.Contains(s.Error, "`bizra federation child add`") {
					t.Errorf("the error is %q, want %q and what to do", s.Error, c.says)
				}
				if more, requests := child.warnings.Load()-logged, parent.requests.Load(); logged == 0 || more > 0 || requests == 0 || requests > 24 {
					t.Errorf("%d warnings at first, and then %d warnings and %d requests of two regions in three minutes",
						logged, more, requests)
				}
			})
		})
	}
}

func TestAChildReadsOnlyItsOwnAnchors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, child := anchoredPair(t, oneVoter(), world.Config{Regions: 2, Voters: 1})
		child.reachesRoot("b", time.Minute)
		private := parent.step("a")
		<-time.After(5 * time.Second)
		n := parent.Nodes("a")[0]
		own, q := parent.client(n, child.Fed.Cosign["a"]), client.LinkQuery{Child: "shop", Region: "a"}
		got, err := own.Link(t.Context(), q)
		if err != nil || got.Chain == nil {
			t.Fatalf("its own link: %+v, %v", got, err)
		}

		receipt, err := parent.reader(n).Receipt(t.Context(), private)
		parent.must(err)
		for what, q := range map[string]client.LinkQuery{
			"another entry": {Pending: []int64{*receipt.Index}}, "what it has": {Have: got.Anchor.Size},
			"another region's anchor": {Pending: []int64{child.status("b").Anchor.Index}},
		} {
			q.Child, q.Region = "shop", "a"
			if q.Have == 0 && q.Pending[0] <= got.Anchor.Index {
				t.Fatalf("%s is older than the anchor, so it tests nothing", what)
			}
			if l, err := own.Link(t.Context(), q); err != nil || l.Chain != nil {
				t.Errorf("asking for %s: %+v, %v", what, l, err)
			}
		}

		refused := func(what string, status int) func(any, error) {
			return func(_ any, err error) {
				if p, ok := errors.AsType[*wire.Problem](err); !ok || p.Status != status {
					t.Errorf("%s: %v, want status %d", what, err, status)
				}
			}
		}

		refused("another region's key", 403)(parent.client(n, child.Fed.Cosign["b"]).Link(t.Context(), q))
		refused("a reader's token", 401)(parent.reader(n).Link(t.Context(), q))
		refused("no valid token", 401)(own.WithToken("x").Link(t.Context(), q))
		refused("the list of children", 403)(own.Tree(t.Context(), "", 0))
		refused("a bundle", 403)(own.Bundle(t.Context(), private, false))
		refused("a history", 403)(own.History(t.Context(), "s1", 0, 0))
		q.Pending = make([]int64, wire.PendingAnchorsMax)
		_, err = own.Link(t.Context(), q)
		parent.must(err)
		q.Pending = append(q.Pending, 0)
		refused("too many anchors", 400)(own.Link(t.Context(), q))
	})
}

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

// linkedFederation is a federation whose nodes have a closed HTTP API, and anchor in region a of a parent.
type linkedFederation struct {
	*testbed
	t        *testing.T
	name     string
	parent   *linkedFederation
	requests atomic.Int64                                    // from children, without the one per interval that reads patterns
	warnings atomic.Int64                                    // about anchors, in the log
	proxy    atomic.Pointer[func(http.Handler) http.Handler] // between children and each node; may be nil
}

// Write counts the warnings in a line of the log.
func (l *linkedFederation) Write(line []byte) (int, error) {
	l.warnings.Add(int64(bytes.Count(line, []byte("failed to anchor the region's certificates"))))
	return len(line), nil
}

// startLinked starts a federation. Its parent, which may be nil, does not know it yet.
func startLinked(t *testing.T, name string, parent *linkedFederation, interval time.Duration, cfg world.Config) *linkedFederation {
	t.Helper()
	l := &linkedFederation{t: t, name: name, parent: parent}
	cfg.Dir, cfg.Logger = t.TempDir(), slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelWarn}))
	cfg.Change = func(d *federation.Document) { d.Name = name }
	cfg.Configure = func(n *world.Node, c *node.Config) {
		c.HTTP = node.HTTPInMemory
		nodetest.RequireCredentials(c)
		if parent := l.parent; parent != nil && n.Votes {
			c.Parent = anchor.Parent{Interval: interval, Transport: api.InMemory(parent.handlerForChildren)}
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
			l.must(l.submitToFirstVoter(t.Context(), region, operator.Sign(action.AccessGrant, token.Data(l.Fed.Document, region), "")))
		})
	}
	return l
}

// startAnchoredPair returns a registered child whose first entries have reached its parent, which is a root.
func startAnchoredPair(t *testing.T, ofParent, ofChild world.Config) (parent, child *linkedFederation) {
	t.Helper()
	parent = startLinked(t, "world", nil, 0, ofParent)
	child = startLinked(t, "shop", parent, 0, ofChild).registerWithParent()
	child.wantProofReachesRoot("a", time.Minute)
	return parent, child
}

func oneVoter() world.Config { return world.Config{Regions: 1, Voters: 1} }

func (l *linkedFederation) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *linkedFederation) handlerForChildren(host string) http.Handler {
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

// submitAsOperator submits an action of the operator of region a.
func (l *linkedFederation) submitAsOperator(action string, data map[string]any) {
	l.t.Helper()
	l.WithOperator("a", func(operator *fsmtest.Sender) {
		l.must(l.submitToFirstVoter(l.t.Context(), "a", operator.Sign(action, data, "")))
	})
}

func (l *linkedFederation) registerWithParent() *linkedFederation {
	l.t.Helper()
	data, err := entry.RegisterChildData("a", l.name, l.Fed.Document)
	l.must(err)
	l.parent.submitAsOperator(action.ChildRegister, data)
	return l
}

// newClient returns a client of a node with the token of a key.
func (l *linkedFederation) newClient(n *world.Node, key pci.Signer) *client.Client {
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

func (l *linkedFederation) newReaderClient(n *world.Node) *client.Client {
	return l.newClient(n, fsmtest.Key("reader")).WithToken("reader")
}

func (l *linkedFederation) leader(region string) *world.Node {
	l.t.Helper()
	l.waitFor(l.t, time.Minute, "a leader", func() bool { return l.Leader(region) != nil })
	return l.Leader(region)
}

// submitProof submits a proof to a region, and returns its digest.
func (l *linkedFederation) submitProof(region string) string {
	l.t.Helper()
	r, err := l.Submit(l.t.Context(), l.leader(region))
	l.must(err)
	return fmt.Sprintf("%x", r.Digest)
}

// awaitVerifiedBundle waits for a bundle, and verifies it with the root's document.
func (l *linkedFederation) awaitVerifiedBundle(
	limit time.Duration, get func(context.Context, string) ([]byte, error), id string,
) *certificate.BundleReport {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), limit)
	defer cancel()

	text, err := get(ctx, id)
	if err != nil {
		l.t.Fatalf("%v; the parent's status is %+v", err, l.parentStatus("a"))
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

func (l *linkedFederation) wantProofReachesRoot(region string, limit time.Duration) *certificate.BundleReport {
	l.t.Helper()
	return l.awaitVerifiedBundle(limit, l.newReaderClient(l.leader(region)).RootBundle, l.submitProof(region))
}

func (l *linkedFederation) parentStatus(region string) *wire.ParentStatus {
	l.t.Helper()
	tree, err := l.newReaderClient(l.leader(region)).Tree(l.t.Context(), "", 0)
	l.must(err)
	return cmp.Or(tree.Parent, &wire.ParentStatus{})
}

// countEntries counts the accepted and the refused entries of an action in region a.
func (l *linkedFederation) countEntries(action string) (accepted, refused int) {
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
func (l *linkedFederation) keepBusy() (stop func()) {
	ctx, cancel := context.WithCancel(l.t.Context())
	var busy sync.WaitGroup
	busy.Go(func() {
		for ; ctx.Err() == nil; <-time.After(time.Second) {
			_, _ = l.Submit(ctx, l.Voters("a")[0]) // the test checks that the ledger grew
		}
	})
	return func() { cancel(); busy.Wait() }
}

func TestAnchor_EveryNodeServesRootBundles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := startLinked(t, "world", nil, 0, world.Config{Regions: 2, Voters: 1})
		middle := startLinked(t, "acme", root, 0, oneVoter()).registerWithParent()
		leaf := startLinked(t, "shop", middle, 0, world.Config{Regions: 2, Voters: 3, ReadReplicas: 1}).registerWithParent()
		leaf.wantProofReachesRoot("b", time.Minute)
		for _, n := range leaf.Nodes("a") {
			began := time.Now()
			report := leaf.awaitVerifiedBundle(40*time.Second, leaf.newReaderClient(n).RootBundle, leaf.submitProof("a"))
			t.Logf("%s had the bundle after %v", n.Name(), time.Since(began))
			tree, err := leaf.newReaderClient(n).Tree(t.Context(), "", 0)
			const want = "world/a > acme > acme/a > shop > shop/a"
			if err != nil || report.Path.String() != want || strings.Join(tree.Parent.Path, " > ") != want {
				t.Fatalf("%s: the bundle has the path %q, and the tree is %+v, %v; want %q",
					n.Name(), report.Path, tree, err, want)
			}
		}
		for _, l := range []*linkedFederation{leaf, root} {
			if r, err := l.newReaderClient(l.Nodes("a")[len(l.Nodes("a"))-1]).Await(t.Context(), l.submitProof("a"), wire.FinalityRoot); err != nil || r.Finality != wire.FinalityRoot {
				t.Errorf("wait for the root in %s: %+v, %v", l.name, r, err)
			}
		}

		// A session's state is proved only while the anchored certificate is the newest.
		session, c := fmt.Sprint("s", leaf.Sessions), leaf.newReaderClient(leaf.leader("a"))
		if leaf.awaitVerifiedBundle(time.Minute, c.SessionRootBundle, session).Session == nil {
			t.Error("the bundle of a session in an idle region has no state")
		}
		middle.proxy.Store(new(func(http.Handler) http.Handler { return nil }))
		_, err := c.Await(t.Context(), leaf.submitProof("a"), outcome.FinalityAttested)
		leaf.must(err)
		if r := leaf.awaitVerifiedBundle(time.Second, c.SessionRootBundle, session); r.Session != nil || r.Entry.Outcome.Session != session {
			t.Errorf("with a newer certificate, the bundle has the state %+v and an entry of session %q",
				r.Session, r.Entry.Outcome.Session)
		}

		// Regions answer from what they have while the root is down.
		middle.proxy.Store(nil)
		last := leaf.submitProof("a")
		middle.awaitVerifiedBundle(time.Minute, middle.newReaderClient(middle.leader("a")).RootBundle, middle.submitProof("a"))
		leaf.awaitVerifiedBundle(2*time.Minute, c.RootBundle, last)
		root.must(root.Nodes("a")[0].Stop())
		for _, n := range leaf.Voters("a") {
			leaf.must(errors.Join(n.Stop(), n.Start(t.Context())))
			leaf.awaitVerifiedBundle(time.Minute, leaf.newReaderClient(n).RootBundle, last)
		}
	})
}

// The leaf anchors more often than the middle's chain advances, so its last anchor is seldom covered. Here it never is,
// because the root's answers take longer than the leaf's interval. The leaf also has more pending anchors than it may
// name.
func TestAnchor_ChainAdvancesUnderSteadyLoad(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		root := startLinked(t, "world", nil, 0, oneVoter())
		root.proxy.Store(new(func(h http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				<-time.After(4 * time.Second)
				h.ServeHTTP(w, r)
			})
		}))

		middle := startLinked(t, "acme", root, 0, oneVoter()).registerWithParent()
		leaf := startLinked(t, "shop", middle, anchor.IntervalMin, oneVoter()).registerWithParent()
		defer leaf.keepBusy()()

		was := int64(0)
		for range 3 {
			<-time.After(45 * time.Second)
			s := leaf.parentStatus("a")
			if s.RootSize <= was || s.RootSize >= s.Anchor.Size || s.Error != "" {
				t.Fatalf("%d entries were at the root, and now the status is %+v with anchor %+v", was, s, s.Anchor)
			}
			was = s.RootSize
		}
	})
}

func TestAnchor_BoundsRequestsToParent(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		parent, child := startAnchoredPair(t, oneVoter(), world.Config{Regions: 1, Voters: 3})
		count := func() (requests int64, anchors int) {
			before, _ := parent.countEntries(action.ChildAnchor)
			parent.requests.Store(0)
			<-time.After(2 * time.Minute)
			anchors, _ = parent.countEntries(action.ChildAnchor)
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

// withRewrittenLinks returns a proxy that changes the answers with a chain, and passes no proofs on.
func withRewrittenLinks(change func(map[string]any)) func(http.Handler) http.Handler {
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
		mux.Handle("GET /", withRewrittenLinks(func(l map[string]any) { change(l["chain"].(map[string]any)) })(h))
		return mux
	}
}

func TestAnchor_FaultyParentDoesNotBlockChild(t *testing.T) {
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
		"huge": {withRewrittenLinks(func(l map[string]any) { l["more"] = strings.Repeat("x", 516<<10) }), "exceeds the limit"},
		"a false chain": {withFalseChains(func(chain map[string]any) {
			chain["anchors"].([]any)[0].(map[string]any)["inclusion"].(map[string]any)["index"] = 0
		}), "verify the chain"},
		"a chain of another ledger": {
			withFalseChains(func(chain map[string]any) { delete(chain, "anchors") }), "does not lead to this ledger",
		},
		"a false anchor": {
			withRewrittenLinks(func(l map[string]any) { l["anchor"].(map[string]any)["size"] = 1 << 40 }), "forked",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				parent, child := startAnchoredPair(t, oneVoter(), world.Config{Regions: 2, Voters: 1})
				child.wantProofReachesRoot("b", time.Minute)
				before, _ := parent.countEntries(action.ChildAnchor)
				atRoot, last := child.parentStatus("a").RootSize, ""
				parent.proxy.Store(&c.proxy)
				for range 4 {
					ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
					last = child.submitProof("a")
					_, err := child.newReaderClient(child.leader("a")).Await(ctx, last, outcome.FinalityAttested)
					cancel()
					child.must(err)
					<-time.After(15 * time.Second)
				}

				if s := child.parentStatus("a"); !strings.Contains(s.Error, c.says) || s.RootSize != atRoot {
					t.Errorf("the status is %+v, want the error %q and %d entries at the root", s, c.says, atRoot)
				}

				meanwhile, _ := parent.countEntries(action.ChildAnchor)
				goOn := strings.Contains(name, "chain")
				if goOn != (meanwhile > before) {
					t.Errorf("%d anchors were accepted meanwhile, but only a false chain lets them go on",
						meanwhile-before)
				}

				parent.proxy.Store(nil)
				child.awaitVerifiedBundle(2*time.Minute, child.newReaderClient(child.leader("a")).RootBundle, last)
				if accepted, refused := parent.countEntries(action.ChildAnchor); accepted > meanwhile+1 || refused > 0 || child.parentStatus("a").Error != "" {
					t.Errorf("%d anchors covered the gap and %d were refused, want one and none; status %+v",
						accepted-meanwhile, refused, child.parentStatus("a"))
				}
			})
		})
	}
}

func TestAnchor_SurvivesNodeFailuresOnBothSides(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		three := world.Config{Regions: 1, Voters: 3}
		parent, child := startAnchoredPair(t, three, three)
		for _, n := range parent.Voters("a") { // one of them is the node in use
			parent.must(n.Stop())
			child.wantProofReachesRoot("a", time.Minute)
			parent.must(n.Start(t.Context()))
			parent.waitFor(t, time.Minute, "the node to be ready", func() bool { return n.Running().NotReady() == "" })
		}

		for range 3 {
			n := child.leader("a")
			child.must(n.Crash())
			child.wantProofReachesRoot("a", time.Minute)
			child.must(n.Start(t.Context()))
			child.waitFor(t, time.Minute, "the node to be ready", func() bool { return n.Running().NotReady() == "" })
		}

		if _, refused := parent.countEntries(action.ChildAnchor); refused > 0 {
			t.Errorf("%d anchors were refused: a new leader must ask for the last one", refused)
		}
	})
}

func TestAnchor_SubmitsOnlyCommittedCertificates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, child := startAnchoredPair(t, oneVoter(), world.Config{Regions: 2, Voters: 1})
		child.wantProofReachesRoot("b", time.Minute)
		before := child.parentStatus("a").Anchor.Size
		child.must(child.Nodes("b")[0].Stop())
		child.submitProof("a")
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
		if size := child.wantProofReachesRoot("a", time.Minute).Checkpoint.Size; size != before+2 {
			t.Errorf("%d entries are anchored, want %d", size, before+2)
		}
	})
}

func TestAnchor_ParentFollowsChildDocuments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, child := startAnchoredPair(t, oneVoter(), world.Config{Regions: 2, Voters: 1})
		for _, region := range child.Regions() { // as in a real home
			dir := child.Nodes(region)[0].Dir
			child.must(errors.Join(child.Fed.LogKeys[region].Save(filepath.Join(dir, datadir.FileLogKey)), child.Fed.Cosign[region].Save(filepath.Join(dir, datadir.FileCosignKey))))
		}
		child.adoptDocument(t, func(d *federation.Document) { child.setNewKeys(t, d, "a") })
		child.wantProofReachesRoot("a", time.Minute)

		// The parent misses three versions, after which it knows none of the keys.
		parent.proxy.Store(new(func(http.Handler) http.Handler { return nil }))
		child.adoptDocument(t, func(d *federation.Document) { child.setNewKeys(t, d, "b") })
		child.adoptDocument(t, func(*federation.Document) {})
		child.adoptDocument(t, func(d *federation.Document) { child.setNewKeys(t, d, "a") })
		parent.proxy.Store(nil)
		for _, region := range child.Regions() {
			if version := child.wantProofReachesRoot(region, 3*time.Minute).Checkpoint.Document; version != 5 {
				t.Errorf("region %s is anchored under version %d, want 5", region, version)
			}
		}
		if accepted, _ := parent.countEntries(action.ChildAdopt); accepted != 4 {
			t.Errorf("the parent adopted %d documents, want 4", accepted)
		}
	})
}

func TestAnchor_LogsRejectionOnceWithAdvice(t *testing.T) {
	check.E2E(t)

	for name, c := range map[string]struct {
		cause func(parent, child *linkedFederation)
		says  string
	}{
		"not registered": {func(_, _ *linkedFederation) {}, `Child "shop" is not registered`},
		"removed": {func(parent, child *linkedFederation) {
			child.registerWithParent()
			parent.submitAsOperator(action.ChildRemove, map[string]any{"region": "a", "child": "shop"})
		}, "was removed by an operator"},
		"fork": {func(parent, child *linkedFederation) {
			child.registerWithParent()
			thief := fsmtest.NewChild("shop", 2)
			thief.Federation = child.Fed
			parent.must(parent.submitToFirstVoter(parent.t.Context(), "a", thief.Anchor("a", parent.Fed.Document, "a", time.Now().UnixMilli())))
		}, "the ledger has forked"},
		"new generation": {func(_, child *linkedFederation) {
			child.registerWithParent()
			keeps := child.ledgerPrefixOf(child.t, "a")
			child.adoptDocument(child.t, func(d *federation.Document) { child.setReadmission(child.t, d, "a", keeps) })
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
				if s := child.parentStatus("a"); !strings.Contains(s.Error, c.says) || !strings.Contains(s.Error, "`bizra federation child add`") {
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

func TestAnchor_ChildReadsOnlyOwnAnchors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, child := startAnchoredPair(t, oneVoter(), world.Config{Regions: 2, Voters: 1})
		child.wantProofReachesRoot("b", time.Minute)
		private := parent.submitProof("a")
		<-time.After(5 * time.Second)
		n := parent.Nodes("a")[0]
		own, q := parent.newClient(n, child.Fed.Cosign["a"]), client.LinkQuery{Child: "shop", Region: "a"}
		got, err := own.Link(t.Context(), q)
		if err != nil || got.Chain == nil {
			t.Fatalf("its own link: %+v, %v", got, err)
		}

		receipt, err := parent.newReaderClient(n).Receipt(t.Context(), private)
		parent.must(err)
		for what, q := range map[string]client.LinkQuery{
			"another entry": {Pending: []int64{*receipt.Index}}, "what it has": {Have: got.Anchor.Size},
			"another region's anchor": {Pending: []int64{child.parentStatus("b").Anchor.Index}},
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

		refused("another region's key", 403)(parent.newClient(n, child.Fed.Cosign["b"]).Link(t.Context(), q))
		refused("a reader's token", 401)(parent.newReaderClient(n).Link(t.Context(), q))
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

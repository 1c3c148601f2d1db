package sim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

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

		// A session's state is proved only while the anchored certificate is the latest.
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

		// Regions respond from what they have while the root is down.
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
// because the root's responses take longer than the leaf's interval. The leaf also has more pending anchors than it may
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

// withRewrittenLinks returns a proxy that changes the responses with a chain, and passes no proofs on.
func withRewrittenLinks(change func(map[string]any)) func(http.Handler) http.Handler {
	return func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodGet {
				http.Error(w, "down", http.StatusBadGateway)
				return
			}

			got, response := httptest.NewRecorder(), map[string]any{}
			h.ServeHTTP(got, r)
			in := json.NewDecoder(got.Body)
			in.UseNumber()
			if in.Decode(&response) == nil && response["chain"] != nil {
				change(response)
			}

			w.Header().Set("Content-Type", wire.MediaJSON)
			_ = json.NewEncoder(w).Encode(response)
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

	respondWith := func(f http.HandlerFunc) func(http.Handler) http.Handler {
		return func(http.Handler) http.Handler { return f }
	}
	for name, c := range map[string]struct {
		proxy func(http.Handler) http.Handler
		says  string
	}{
		"dead": {func(http.Handler) http.Handler { return nil }, "connection refused"},
		"silent": {
			respondWith(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }), "deadline exceeded",
		},
		"no node": {
			respondWith(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") }),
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
		for _, region := range child.Regions() { // as in a real data directory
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
				if s := child.parentStatus("a"); !strings.Contains(s.Error, c.says) || !strings.Contains(s.Error, "`bizra federation child add") {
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

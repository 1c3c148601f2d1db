package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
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

// wantProofReachesRoot submits a proof to a region, and waits for a bundle that verifies with the root's document.
func (l *linkedFederation) wantProofReachesRoot(region string, limit time.Duration) *certificate.BundleReport {
	l.t.Helper()
	return l.awaitVerifiedBundle(limit, l.newReaderClient(l.leader(region)).RootBundle, l.submitProof(region))
}

// parentStatus returns what a region's leader reports about its anchors in the parent.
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

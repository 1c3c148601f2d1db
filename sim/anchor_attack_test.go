package sim

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// A root can make up levels above itself. That must not stop the anchors between two honest federations below it.
func TestAnchor_ContinuesWhenChainIsTooDeep(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		l := startLinked(t, "world", nil, 0, oneVoter())
		for level := range certificate.LevelsMax {
			l = startLinked(t, fmt.Sprint("level", level+2), l, 2*anchor.IntervalMin, oneVoter()).registerWithParent()
		}
		<-time.After(10 * time.Second)
		l.parent.wantProofReachesRoot("a", time.Minute)
		<-time.After(10 * time.Second)
		l.wantAnchorWithoutChain()
	})
}

func TestAnchor_ContinuesWhenChainIsTooLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := startLinked(t, "world", nil, 0, oneVoter())
		root.proxy.Store(new(func(h http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				got := httptest.NewRecorder()
				h.ServeHTTP(got, r)
				w.Header().Set("Content-Type", got.Header().Get("Content-Type"))
				w.WriteHeader(got.Code)
				_, _ = fmt.Fprint(w, strings.Replace(got.Body.String(), `"documents":[]`, `"documents":[{"document":{"x":"`+strings.Repeat("<", 100<<10)+`"}}]`, 1))
			})
		}))

		middle := startLinked(t, "acme", root, 0, oneVoter()).registerWithParent()
		leaf := startLinked(t, "shop", middle, 0, oneVoter()).registerWithParent()
		<-time.After(time.Minute)
		if s := middle.parentStatus("a"); s.RootSize == 0 {
			t.Fatalf("the middle has no chain: %+v", s)
		}
		leaf.wantAnchorWithoutChain()
	})
}

// wantAnchorWithoutChain checks that a new entry is anchored, and that none has reached the root.
func (l *linkedFederation) wantAnchorWithoutChain() {
	l.t.Helper()
	before := l.parentStatus("a").Anchor.Size
	l.submitProof("a")
	<-time.After(20 * time.Second)
	if s := l.parentStatus("a"); s.Anchor.Size <= before || s.RootSize != 0 {
		l.t.Errorf("%d entries were anchored, and now the status is %+v with anchor %+v", before, s, s.Anchor)
	}
}

// Two federations that are each other's parent have no root. They stop anchoring and say why, until one is the root.
func TestAnchor_StopsInCycle(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		first, second := startAnchoredPair(t, oneVoter(), world.Config{Regions: 1, Voters: 3})
		atRoot := second.parentStatus("a").RootSize
		first.must(first.Nodes("a")[0].Stop())
		first.parent = second
		first.must(first.registerWithParent().Nodes("a")[0].Start(t.Context()))
		<-time.After(2 * time.Minute)

		for l, want := range map[*linkedFederation]int64{first: 0, second: atRoot} {
			before, _ := l.countEntries(action.ChildAnchor)
			<-time.After(2 * time.Minute)
			if after, refused := l.countEntries(action.ChildAnchor); after != before || refused > 0 {
				t.Errorf("%s accepted %d more anchors and refused %d, want none", l.name, after-before, refused)
			}
			if s := l.parentStatus("a"); s.RootSize != want || !strings.Contains(s.Error, "its own ancestor") {
				t.Errorf("%s has the status %+v, want the cycle and %d entries at the root", l.name, s, want)
			}
		}

		first.must(first.Nodes("a")[0].Stop())
		first.parent = nil
		first.must(first.Nodes("a")[0].Start(t.Context()))
		second.wantProofReachesRoot("a", 3*time.Minute)
	})
}

// A parent chooses the origin line in the child's token. It names the child's own.
func TestAnchor_ChildTokenGivesParentNoAccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, child := startAnchoredPair(t, oneVoter(), oneVoter())
		private, own := child.submitProof("a"), child.Nodes("a")[0].Running().Handler()
		var token atomic.Value
		parent.proxy.Store(new(func(http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/v1/policy" {
					own.ServeHTTP(w, r)
					return
				}
				token.Store(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
				http.Redirect(w, r, "http://elsewhere/", http.StatusTemporaryRedirect) // handlerForChildren would panic for this host
			})
		}))

		<-time.After(time.Minute)
		stolen := token.Load().(string)
		_, err := wire.CheckKeyToken(stolen, "shop/a", time.Now())
		child.must(err)
		for _, path := range []string{
			"/v1/entries", "/v1/proofs/" + private + "/bundle", "/v1/proofs/" + private + "/attachments",
			"/v1/sessions/s1/history",
			"/v1/memories/" + private, "/v1/federation", "/v1/tree", "/v1/patterns", "/tile/entries/000",
		} {
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://node"+path, http.NoBody)
			child.must(err)
			r.Header.Set("Authorization", "Bearer "+stolen)
			res, err := api.InMemory(func(string) http.Handler { return own }).RoundTrip(r)
			child.must(err)
			child.must(res.Body.Close())
			if res.StatusCode != http.StatusForbidden {
				t.Errorf("%s: status %d", path, res.StatusCode)
			}
		}
	})
}

// withFalseReceipts is a parent that accepts anchors, and replaces the value of one field of each receipt.
func withFalseReceipts(replica, value string) func(http.Handler) http.Handler {
	return func(h http.Handler) http.Handler {
		mux := http.NewServeMux()
		mux.Handle("GET /", h)
		mux.HandleFunc("POST /", func(w http.ResponseWriter, r *http.Request) {
			got := httptest.NewRecorder()
			h.ServeHTTP(got, r)
			w.Header().Set("Content-Type", wire.MediaJSON)
			_, _ = fmt.Fprint(w, regexp.MustCompile(`"`+replica+`":[^,]+`).ReplaceAllString(got.Body.String(), `"`+replica+`":`+value))
		})
		return mux
	}
}

// The child repeats the index of a pending anchor in later requests, also to the parent's honest nodes.
func TestAnchor_RecoversFromForgedReceipt(t *testing.T) {
	for name, index := range map[string]func(size int64) int64{
		"an index that no node accepts": func(int64) int64 { return 1e17 },
		"the index of a later entry":    func(size int64) int64 { return size + 1 },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				parent, child := startAnchoredPair(t, oneVoter(), oneVoter())
				before := child.parentStatus("a").Anchor
				parent.proxy.Store(new(withFalseReceipts("index", fmt.Sprint(index(before.Index+1)))))
				last := child.submitProof("a")
				child.waitFor(t, time.Minute, "the false receipt", func() bool {
					return child.parentStatus("a").Anchor.Index == index(before.Index+1)
				})
				parent.proxy.Store(nil)
				parent.submitProof("a")
				child.awaitVerifiedBundle(5*time.Minute, child.newReaderClient(child.leader("a")).RootBundle, last)
			})
		})
	}
}

// The status of each node repeats parts of the parent's responses. A container's health check reads it.
func TestAnchor_ParentCannotBreakChildStatus(t *testing.T) {
	for name, c := range map[string]struct {
		proxy func(http.Handler) http.Handler
		says  string
	}{
		"a time after the year 9999": {proxy: withFalseReceipts("time", `"9999-12-31T23:59:59-01:00"`)},
		"a text that is not UTF-8": {says: "redirect", proxy: func(http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Location", "/\xff")
				w.WriteHeader(http.StatusMultipleChoices)
			})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				parent, child := startAnchoredPair(t, oneVoter(), world.Config{Regions: 1, Voters: 1, ReadReplicas: 1})
				parent.proxy.Store(&c.proxy)
				child.submitProof("a")
				<-time.After(20 * time.Second)
				for _, n := range child.Nodes("a") {
					s, err1 := child.newReaderClient(n).Status(t.Context())
					tree, err2 := child.newReaderClient(n).Tree(t.Context(), "", 0)
					child.must(errors.Join(err1, err2))
					if s.Parent == nil || s.Parent.RootSize == 0 || !strings.Contains(s.Parent.Error, c.says) {
						t.Errorf("%s has the parent %+v in its status and %+v in its tree, want entries at the root and the error %q",
							n.Name(), s.Parent, tree.Parent, c.says)
					}
				}
			})
		})
	}
}

// The parent takes versions only in order, so one document that is too large would end all anchors.
func TestAnchor_ChildRejectsDocumentTooLargeForParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, child := startAnchoredPair(t, oneVoter(), oneVoter())
		next := child.Fed.Next(func(d *federation.Document) {
			d.Constitution.Labels = map[string][]string{}
			for label := range 4 {
				for pattern := range 64 {
					name := fmt.Sprint("label", label)
					d.Constitution.Labels[name] = append(d.Constitution.Labels[name], fmt.Sprintf("%0200d", pattern))
				}
			}
		})

		var proof *pci.Envelope
		child.WithOperator("a", func(operator *fsmtest.Sender) {
			proof = operator.Sign(action.FederationAdopt, next.Adopts(), "")
		})
		got, err := child.leader("a").Running().Adopt(t.Context(), proof.Canonical(), next.Document.Canonical())
		if err != nil || got.Reject == nil || !strings.Contains(got.Reject.Detail, "would stop all regions from anchoring") {
			t.Errorf("a document of %d bytes gives %+v (%v), want a refusal", len(next.Document.Canonical()), got, err)
		}
		child.wantProofReachesRoot("a", time.Minute)
	})
}

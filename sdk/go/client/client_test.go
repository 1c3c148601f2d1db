package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

const statusJSON = `{"node":"a-1","a field of a later version":1}`

func statusResponse() *http.Response { return newResponse(200, wire.MediaJSON, statusJSON) }

func TestClient_Retries(t *testing.T) {
	type responses = []func() (*http.Response, error)
	give := func(r func() *http.Response) func() (*http.Response, error) {
		return func() (*http.Response, error) { return r(), nil }
	}
	refused := func() (*http.Response, error) { return nil, errRefused }
	status := func(code int, headers ...string) func() (*http.Response, error) {
		return give(func() *http.Response { return problemResponse(code, headers...) })
	}
	cut := give(func() *http.Response {
		r := statusResponse()
		r.Body = io.NopCloser(io.MultiReader(strings.NewReader("{"), errReader{io.ErrUnexpectedEOF}))
		return r
	})

	cases := map[string]struct {
		responses responses
		attempts  int
		least     time.Duration // waited
		most      time.Duration
		err       string
	}{
		"at once": {responses{give(statusResponse)}, 1, 0, 0, ""},
		"refused twice": {
			responses{refused, refused, give(statusResponse)},
			3,
			150 * time.Millisecond,
			300 * time.Millisecond,
			"",
		},
		"cut off": {responses{cut, give(statusResponse)}, 2, 50 * time.Millisecond, 100 * time.Millisecond, ""},
		"no leader": {
			responses{status(503, "Retry-After", "2"), give(statusResponse)},
			2,
			2 * time.Second,
			2 * time.Second,
			"",
		},
		"overloaded": {
			responses{status(429, "Retry-After", "1"), status(429), give(statusResponse)},
			3,
			1100 * time.Millisecond,
			1200 * time.Millisecond,
			"",
		},
		"a proxy's 502": {
			responses{give(func() *http.Response { return newResponse(502, "text/html", "<p>bad") }), give(statusResponse)},
			2,
			50 * time.Millisecond,
			100 * time.Millisecond,
			"",
		},
		"asked to wait long": {responses{status(503, "Retry-After", "3600")}, 1, 0, 0, "no decision"},
		"never": {
			responses{refused},
			4,
			350 * time.Millisecond,
			700 * time.Millisecond,
			"connection refused",
		},
		"a decision":           {responses{status(404)}, 1, 0, 0, "d (HTTP 404)"},
		"an error of the node": {responses{status(500)}, 1, 0, 0, "HTTP 500"},
		"not a node": {
			responses{give(func() *http.Response { return newResponse(200, "text/html", "<html>") })},
			1,
			0,
			0,
			"is this the address of a bizra node?",
		},
		"a redirect": {
			responses{give(func() *http.Response { return newResponse(301, "text/html", "", "Location", "https://x/") })},
			1,
			0,
			0,
			"redirect to https://x/",
		},
		"an endless response": {
			responses{give(func() *http.Response { r := statusResponse(); r.Body = io.NopCloser(endlessReader{}); return r })},
			4,
			0,
			time.Second,
			"exceeds the limit",
		},
	}

	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &fakeTransport{reply: func(n int, _ *http.Request, _ string) (*http.Response, error) {
					return c.responses[min(n, len(c.responses)-1)]()
				}}
				cl := newClient(t, s, client.Config{RetriesMax: 3})
				st, err := cl.Status(t.Context())
				if c.err == "" {
					check.NoError(t, err)
					check.Equal(t, st.Node, "a-1")
				}
				if c.err != "" {
					checkErrorContains(t, err, c.err)
				}

				took := time.Since(s.began)
				check.Equal(t, len(s.requests), c.attempts)
				if took < c.least {
					t.Errorf("the request took %v, want at least %v", took, c.least)
				}
				if took > c.most {
					t.Errorf("the request took %v, want at most %v", took, c.most)
				}
			})
		})
	}
}

type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

type endlessReader struct{}

func (endlessReader) Read(b []byte) (int, error) { return len(b), nil }

func TestClient_FailsOverToNextNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		down := map[string]bool{"one": true, "two": true}
		s := &fakeTransport{}
		s.reply = func(_ int, r *http.Request, _ string) (*http.Response, error) {
			if down[r.URL.Host] {
				return nil, errRefused
			}
			return statusResponse(), nil
		}

		c := newClient(t, s, client.Config{URLs: []string{"http://one/", "http://two", "http://three"}})
		for range 2 {
			if _, err := c.Status(t.Context()); err != nil {
				t.Fatal(err)
			}
		}

		var hosts []string
		for _, x := range s.requests {
			hosts = append(hosts, x.host)
		}

		check.Equal(t, hosts, []string{"one", "two", "three", "three"})
		if took := time.Since(s.began); took != 0 {
			t.Errorf("the failover took %v, want no delay while other nodes are left", took)
		}

		down["three"], down["one"] = true, false
		if _, err := c.Status(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestClient_AsksEachReadReplicaOnceForAttachments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeTransport{}
		s.reply = func(int, *http.Request, string) (*http.Response, error) {
			return newResponse(503, wire.MediaProblem, fmt.Sprintf(`{"type":%q,"status":503}`, wire.TypeNoAttachments)), nil
		}

		c := newClient(t, s, client.Config{URLs: []string{"http://one", "http://two"}})
		_, err := c.EntryAttachments(t.Context(), 0, "")
		refusal, responded := errors.AsType[*wire.Problem](err)
		if !responded {
			t.Fatalf("got %v, want the nodes' problem", err)
		}
		check.Equal(t, refusal.Type, wire.TypeNoAttachments)
		check.Equal(t, len(s.requests), 2)
	})
}

func TestClient_Timeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeTransport{reply: func(_ int, r *http.Request, _ string) (*http.Response, error) {
			<-r.Context().Done()
			return nil, r.Context().Err()
		}}
		c := newClient(t, s, client.Config{AttemptTimeout: 2 * time.Second, RetriesMax: 1})
		_, err := c.Status(t.Context())
		check.ErrorIs(t, err, context.DeadlineExceeded)
		check.Equal(t, len(s.requests), 2)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		// There is no retry once the caller's context is done.
		_, err = c.Status(ctx)
		check.ErrorIs(t, err, context.DeadlineExceeded)
		check.Equal(t, len(s.requests), 3)
	})
}

func TestClient_RequestPaths(t *testing.T) {
	s := &fakeTransport{reply: func(int, *http.Request, string) (*http.Response, error) {
		return newResponse(200, wire.MediaJSON, "{}"), nil
	}}
	c := newClient(t, s, client.Config{Stale: true, URLs: []string{"http://h/base/"}})
	ctx := t.Context()
	for want, do := range map[string]func() error{
		"/base/v1/proofs/ab?consistency=stale": func() error {
			_, err := c.Receipt(ctx, "ab")
			return err
		},
		"/base/v1/proofs/ab/inclusion?consistency=stale": func() error {
			_, err := c.Inclusion(ctx, "ab")
			return err
		},
		"/base/v1/sessions/%2E%2E?consistency=stale": func() error {
			_, err := c.Session(ctx, "..")
			return err
		},
		"/base/v1/sessions/a%2Fb%3F?consistency=stale": func() error {
			_, err := c.Session(ctx, "a/b?")
			return err
		},
		"/base/v1/sessions?after=x+y&consistency=stale&limit=3": func() error {
			_, err := c.Sessions(ctx, "x y", 3)
			return err
		},
		"/base/v1/sessions/s/history?consistency=stale&from=7&limit=2": func() error {
			_, err := c.History(ctx, "s", 7, 2)
			return err
		},
		"/base/v1/agents/a:b%2Fc?consistency=stale": func() error {
			_, err := c.Agent(ctx, "a:b/c")
			return err
		},
		"/base/v1/agents?consistency=stale": func() error {
			_, err := c.Agents(ctx, "", 0)
			return err
		},
		"/base/v1/market?consistency=stale": func() error {
			_, err := c.Market(ctx)
			return err
		},
		"/base/v1/market/holders/a%2Fb?consistency=stale": func() error {
			_, err := c.Holder(ctx, "a/b")
			return err
		},
		"/base/v1/market/holders?after=x&consistency=stale&limit=2": func() error {
			_, err := c.Holders(ctx, "x", 2)
			return err
		},
		"/base/v1/market/licenses/7?consistency=stale": func() error {
			_, err := c.License(ctx, 7)
			return err
		},
		"/base/v1/market/licenses?consistency=stale&from=7&limit=2": func() error {
			_, err := c.Licenses(ctx, 7, 2)
			return err
		},
		"/base/v1/market/epochs?before=9&consistency=stale": func() error {
			_, err := c.Epochs(ctx, 9, 0)
			return err
		},
		"/base/v1/policy?consistency=stale": func() error {
			_, err := c.Policy(ctx)
			return err
		},
		"/base/v1/federation?consistency=stale": func() error {
			_, err := c.Federation(ctx)
			return err
		},
		"/base/v1/certificates?after=7&consistency=stale&limit=2": func() error {
			_, err := c.Certificates(ctx, 7, 2)
			return err
		},
		"/base/v1/proofs/ab/bundle?consistency=stale": func() error {
			_, err := c.Bundle(ctx, "ab", false)
			return err
		},
		"/base/v1/documents/ab": func() error {
			_, err := c.DocumentText(ctx, "ab")
			return err
		},
		"/base/v1/patterns?agent=x&from=3&limit=5&name=n&region=b": func() error {
			_, err := c.Patterns(ctx, wire.PatternFilter{Region: "b", Agent: "x", Name: "n"}, 3, 5)
			return err
		},
		"/base/v1/patterns/ab": func() error { _, err := c.Pattern(ctx, "ab"); return err },
		"/base/checkpoint":     func() error { _, err := c.Checkpoint(ctx); return err },
		"/base/tile/entries/001.p/17": func() error {
			_, err := c.Tile(ctx, tlog.Tile{H: 8, L: -1, N: 1, W: 17}, "t")
			return err
		},
		"/base/v1/peers": func() error { _, err := c.Peers(ctx); return err },
	} {
		s.requests = nil
		if err := do(); err != nil {
			t.Error(err)
		}
		if len(s.requests) != 1 {
			t.Fatalf("got the requests %v, want only %s", s.requests, want)
		}
		check.Equal(t, s.requests[0].path, want)
	}
}

func TestNew_RejectsInvalidConfig(t *testing.T) {
	for name, c := range map[string]struct {
		cfg  client.Config
		says string
	}{
		"no URL":      {client.Config{}, "URLs is empty"},
		"no scheme":   {client.Config{URLs: []string{"127.0.0.1:8420"}}, "127.0.0.1:8420"},
		"a multiaddr": {client.Config{URLs: []string{"/ip4/127.0.0.1/tcp/1"}}, "must be http"},
		"a query":     {client.Config{URLs: []string{"http://x/?a=b"}}, "no user info, query"},
		"a user":      {client.Config{URLs: []string{"http://u:p@x"}}, "no user info"},
		"a password":  {client.Config{URLs: []string{"http://u:p@x"}}, "u:xxxxx@x"},
		"backward":    {client.Config{URLs: []string{"http://x"}, BackoffMin: time.Hour}, "BackoffMin"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := client.New(c.cfg)
			checkErrorContains(t, err, c.says)
		})
	}
}

func TestClient_ErrorUsesNameInsteadOfURL(t *testing.T) {
	unreachable := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return nil, net.ErrClosed
	}}
	c, err := client.New(client.Config{
		URLs: []string{"http://eu"}, Name: "region eu", HTTPClient: &http.Client{Transport: unreachable}, RetriesMax: -1,
	})
	check.NoError(t, err)
	defer c.Close()

	_, err = c.Status(t.Context())
	checkErrorContains(t, err, "at region eu")
	if strings.Contains(err.Error(), "http://") {
		t.Errorf("the error is %v, want no URL in it", err)
	}
}

// errorOf returns the error of a call with two results.
func errorOf[T any](_ T, err error) error { return err }

func TestClient_RejectsInvalidArgumentsWithoutRequest(t *testing.T) {
	ctx, node := t.Context(), &fakeTransport{reply: func(int, *http.Request, string) (*http.Response, error) { return nil, errRefused }}
	c := newClient(t, node, client.Config{RetriesMax: -1})
	key := check.Must(pci.GenerateKey())
	sender := client.Sender{Key: key, Mask: strings.Clone}
	note := client.Note{Scope: "person", Text: "a fact"}
	withApproval := func(input any, s client.Sender) error {
		_, _, err := c.WithApproval(ctx, client.Action{Tool: "pay", Input: map[string]any{"to": input}}, s)
		return err
	}

	for want, err := range map[string]error{
		"Sender.Mask is required":       errorOf(c.Remember(ctx, note, client.Sender{Key: key})),
		"scope":                         errorOf(c.Remember(ctx, client.Note{Scope: "world", Text: "a fact"}, sender)),
		"a report must be 1 to":         errorOf(c.Report(ctx, "chat", "", sender)),
		"Until is required":             errorOf(c.Approve(ctx, client.Grant{Call: "c"}, sender)),
		"approve call: ":                errorOf(c.Approve(ctx, client.Grant{Call: "\xff", Rule: "r"}, sender)),
		"revoke approval: ":             errorOf(c.EndApproval(ctx, "ada", "\xff", sender)),
		"an ID and a key are required":  errorOf(c.OpenSession(ctx, "", sender)),
		`for "pay": a key is required`:  withApproval("bob", client.Sender{}),
		"enable attachments":            withApproval("bob", client.Sender{Key: key, Attachments: client.AttachmentsNone}),
		"unsupported type: chan string": withApproval(make(chan string), sender),
	} {
		t.Run(want, func(t *testing.T) {
			checkErrorContains(t, err, want)
		})
	}
	if len(node.requests) > 0 {
		t.Errorf("the client sent %v, want nothing", node.requests)
	}
}

func TestClient_ReportsUnreachableNode(t *testing.T) {
	ctx, node := t.Context(), &fakeTransport{reply: func(int, *http.Request, string) (*http.Response, error) { return nil, errRefused }}
	c := newClient(t, node, client.Config{RetriesMax: -1})
	sender := client.Sender{Key: check.Must(pci.GenerateKey()), AgentID: "ada", Mask: strings.Clone}

	for name, err := range map[string]error{
		"Remember":    errorOf(c.Remember(ctx, client.Note{Scope: "person", Text: "a fact"}, sender)),
		"Forget":      c.Forget(ctx, "id", sender),
		"Report":      errorOf(c.Report(ctx, "chat", "text", sender)),
		"EndApproval": errorOf(c.EndApproval(ctx, "ada", "call", sender)),
	} {
		if !errors.Is(err, errRefused) {
			t.Errorf("%s returned %v, want the network's error", name, err)
		}
	}
}

func TestClient_RejectsMisleadingResponses(t *testing.T) {
	ctx, node := t.Context(), &fakeTransport{reply: func(int, *http.Request, string) (*http.Response, error) {
		return newResponse(http.StatusOK, wire.MediaJSON, `{"call":"another","next":"again"}`), nil
	}}
	c := newClient(t, node, client.Config{RetriesMax: -1})

	for want, err := range map[string]error{
		"pagination did not end": errorOf(c.Grants(ctx)),
		"a different call":       errorOf(c.Request(ctx, "ada", "call", nil)),
		"decode response":        errorOf(c.Attachments(ctx, "1", "")),
	} {
		t.Run(want, func(t *testing.T) {
			checkErrorContains(t, err, want)
		})
	}
}

func TestPolicy_ProvesKeysUntilConstitutionIsShown(t *testing.T) {
	keys := []pci.Signer{check.Must(pci.GenerateKey()), check.Must(pci.GenerateKey())}
	node := &fakeTransport{reply: func(n int, r *http.Request, _ string) (*http.Response, error) {
		policy := `{"federation":"acme","region":"a"}`
		if n == len(keys) && r.Header.Get("Authorization") != "" { // the region knows only the last key
			policy = `{"federation":"acme","region":"a","constitution":{}}`
		}
		return newResponse(http.StatusOK, wire.MediaJSON, policy), nil
	}}

	c := newClient(t, node, client.Config{Keys: func() []pci.Signer { return keys }})
	if policy := check.Must(c.Policy(t.Context())); string(policy.Constitution) != "{}" {
		t.Errorf("got the constitution %q after %d requests", policy.Constitution, len(node.requests))
	}
}

func TestComplete_ReadsEachConstitutionOnce(t *testing.T) {
	active, fullReads := "", 0
	node := &fakeTransport{reply: func(_ int, r *http.Request, _ string) (*http.Response, error) {
		policy := fmt.Sprintf(`{"region":"a","policy_hash":%q,"document_digest":%q`, strings.Repeat("0", 64), active)
		if r.Header.Get(wire.HeaderPrefer) != wire.PreferMinimal {
			policy += `,"constitution":{}`
			fullReads++
		}
		return newResponse(http.StatusOK, wire.MediaJSON, policy+"}"), nil
	}}
	c := newClient(t, node, client.Config{})
	sender := client.Sender{Key: check.Must(pci.GenerateKey()), AgentID: "alice"}

	for _, digit := range []string{"1", "1", "2", "2", "2"} {
		active = strings.Repeat(digit, 64)
		data := check.Must(pci.FromGo(map[string]any{"session": "s"}))
		open := &client.Payload{Action: "session.open", Data: data}
		proof := check.Must(c.Complete(t.Context(), open, sender))
		if got := proof.Envelope.Payload.StateHash; got != active {
			t.Errorf("the proof names document %s, want %s", got, active)
		}
	}
	if fullReads != 2 {
		t.Errorf("the constitutions of two documents were read %d times", fullReads)
	}
}

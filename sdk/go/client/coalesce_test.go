package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

const roundTrip = 10 * time.Millisecond

// decideByName responds to one proof as its text says. The digest in a receipt is that text.
func decideByName(proof string) (status int, media, body string) {
	proof = strings.TrimSpace(proof)
	switch proof {
	case "", "malformed", "refused attachments":
		return 400, wire.MediaProblem, fmt.Sprintf(`{"status":400,"detail":%q}`, proof)
	case "throttled":
		return 429, wire.MediaProblem, `{"status":429}`
	case "over quota":
		return 429, wire.MediaJSON, receiptJSON(proof, pci.RejectRateLimited)
	case "garbled":
		return 200, wire.MediaJSON, "?"
	case "two results":
		return 200, wire.MediaJSON, receiptJSON("a", pci.Success) + "\n" + receiptJSON("b", pci.Success)
	}

	return 200, wire.MediaJSON, receiptJSON(proof, pci.Success)
}

// replyByName is a node that responds after roundTrip. Some proofs make it fail a whole request.
func replyByName(_ int, r *http.Request, body string) (*http.Response, error) {
	err := periodic.Sleep(r.Context(), roundTrip)
	switch {
	case err != nil:
		return nil, err
	case strings.Contains(body, "reset"):
		return nil, errRefused
	case strings.Contains(body, "firewall"):
		return problemResponse(403), nil
	case strings.Contains(body, "unavailable"):
		return problemResponse(503, "Retry-After", "7"), nil
	case len(body) > wire.ProofBytesMax:
		return problemResponse(413), nil
	}

	if r.Header.Get("Content-Type") == wire.MediaJSON {
		status, media, text := decideByName(body)
		text = strings.Replace(text, `{"status"`, `{"instance":"urn:bizra:request:id","status"`, 1)
		return newResponse(status, media, text, "Retry-After", "7"), nil
	}

	var lines strings.Builder
	for i, proof := range slices.Collect(strings.Lines(body)) {
		_, _, text := decideByName(proof)
		fmt.Fprintf(&lines, "[%d,7,%s]\n", i, text)
	}
	return newResponse(200, wire.MediaNDJSON, lines.String(),
		wire.HeaderRequestID, "id", wire.HeaderPreferenceApplied, wire.PreferIndependent), nil
}

// concurrentCallers submits proofs concurrently. Its client has a standard transport, so the calls may share requests.
type concurrentCallers struct {
	sync.WaitGroup
	t      *testing.T
	node   *fakeTransport
	client *client.Client
}

func newConcurrentCallers(t *testing.T) *concurrentCallers {
	node := &fakeTransport{began: time.Now(), reply: replyByName}
	transport := &http.Transport{}
	transport.RegisterProtocol("http", node)

	cfg := client.Config{URLs: []string{"http://one"}, HTTPClient: &http.Client{Transport: transport}, RetriesMax: 2}
	return &concurrentCallers{t: t, node: node, client: check.Must(client.New(cfg))}
}

func (c *concurrentCallers) mustAccept(ctx context.Context, proof string) {
	receipt, err := c.client.Submit(ctx, []byte(proof))
	if err != nil {
		c.t.Errorf("the good proof %.20q got %v, want its receipt", proof, err)
	} else if receipt.Digest != strings.TrimSpace(proof) {
		c.t.Errorf("the good proof %.20q got the receipt of %.20q", proof, receipt.Digest)
	}
}

// startCalls begins a call for each good proof, in order. The first call of a client goes alone.
func (c *concurrentCallers) startCalls(ctx context.Context, proofs ...string) {
	for _, proof := range proofs {
		c.Go(func() { c.mustAccept(ctx, proof) })
		synctest.Wait()
	}
}

// describeOutcome describes everything that a caller sees of a call.
func (c *concurrentCallers) describeOutcome(proof string) string {
	began := time.Now()
	receipt, err := c.client.Submit(c.t.Context(), []byte(proof))
	refusal, _ := errors.AsType[*wire.Problem](err)
	return fmt.Sprintf("%+v, %v, %#v after %v", receipt, err, refusal, time.Since(began).Truncate(time.Second))
}

func TestSharedRequest_BadProofAffectsNoOtherCall(t *testing.T) {
	sender := client.Sender{Key: pci.NewKeyFromSeed([32]byte{9})}
	payload := &client.Payload{Action: "session.open", Data: mustParse(t, `{"session":"s","reason":"why"}`)}
	getsOtherDigest := string(check.Must(client.Complete(payload, sender, client.Context{})).Submission())

	for _, proof := range []string{
		"malformed", "refused attachments", "throttled", "over quota", "garbled", "two results", "reset", "firewall",
		"unavailable", "", " ", "two\nlines", "end\n", strings.Repeat("x", wire.ProofBytesMax+1), getsOtherDigest,
	} {
		synctest.Test(t, func(t *testing.T) {
			alone := newConcurrentCallers(t).describeOutcome(proof)
			if proof == getsOtherDigest && !strings.Contains(alone, client.ErrOtherProof.Error()) {
				t.Errorf("the receipt of another proof was accepted: %s", alone)
			}

			c := newConcurrentCallers(t)
			c.startCalls(t.Context(), "first", "before")
			c.Go(func() {
				if got := c.describeOutcome(proof); got != alone {
					t.Errorf("%.20q among others: %s\nalone: %s", proof, got, alone)
				}
			})
			synctest.Wait()
			c.startCalls(t.Context(), "after")
			c.Wait()

			if !slices.ContainsFunc(c.node.requests, func(r recordedRequest) bool { return strings.HasSuffix(r.body, "\nafter\n") }) {
				t.Errorf("%.20q: no request was shared", proof)
			}
		})
	}
}

func TestSharedRequest_CancellationAffectsNoOtherCall(t *testing.T) {
	for timeout, wantBody := range map[time.Duration]string{
		0:                "b\nc\n",
		time.Microsecond: "b\nc\n",
		roundTrip / 2:    "a\nb\nc\n",
	} {
		for _, want := range []error{context.Canceled, context.DeadlineExceeded} {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeoutCause(t.Context(), timeout, want)
				defer cancel()

				c := newConcurrentCallers(t)
				c.startCalls(t.Context(), "first")
				c.Go(func() {
					proof := []byte("a")
					_, err := c.client.Submit(ctx, proof)
					proof[0] = '\n' // the buffer is the caller's again

					if !errors.Is(err, want) {
						t.Errorf("got %v, want %v", err, want)
					}
					check.Equal(t, time.Since(c.node.began), timeout)
				})
				synctest.Wait()
				c.startCalls(t.Context(), "b", "c")
				c.Wait()

				if last := c.node.requests[len(c.node.requests)-1].body; last != wantBody {
					t.Errorf("a caller left after %v: the last request is %q, want %q", timeout, last, wantBody)
				}
			})
		}
	}
}

func TestSharedRequest_EndsWithLastCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newConcurrentCallers(t)
		ended := make(chan error, 3)
		c.node.reply = func(_ int, r *http.Request, _ string) (*http.Response, error) {
			<-r.Context().Done()
			ended <- r.Context().Err()
			return nil, r.Context().Err()
		}

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		for range 3 {
			c.Go(func() { c.client.Submit(ctx, []byte("a")) })
		}
		c.Wait()
		synctest.Wait()

		if len(ended) != 2 {
			t.Errorf("%d requests have ended, want the lone and the shared one", len(ended))
		}
	})
}

func TestSharedRequest_BatchesConcurrentCallsOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers, rounds = 16, 20
		c := newConcurrentCallers(t)
		for caller := range callers {
			c.Go(func() {
				for round := range rounds {
					c.mustAccept(t.Context(), fmt.Sprint(caller, round))
				}
			})
		}
		c.Wait()
		if len(c.node.requests) > 4*rounds {
			t.Errorf("%d requests for %d proofs", len(c.node.requests), callers*rounds)
		}

		began := time.Now()
		c.mustAccept(t.Context(), "lone")
		if took := time.Since(began); took != roundTrip {
			t.Errorf("a lone call after a crowd took %v, want %v", took, roundTrip)
		}
	})
}

func TestSharedRequest_BoundsDelayBehindSlowRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newConcurrentCallers(t)
		c.node.reply = func(n int, r *http.Request, body string) (*http.Response, error) {
			if body == "slow" {
				<-time.After(10 * time.Second)
			}
			return replyByName(n, r, body)
		}
		c.mustAccept(t.Context(), "slow")
		c.startCalls(t.Context(), "slow")

		began := time.Now()
		c.mustAccept(t.Context(), "quick")
		if waited := time.Since(began) - roundTrip; waited > 20*time.Millisecond {
			t.Errorf("a call waited %v for others, want at most 20ms", waited)
		}
		c.Wait()
	})
}

func TestSharedRequest_Limits(t *testing.T) {
	for _, test := range []struct{ proofs, bytes, wantRequests int }{
		{64, 1, 1}, {65, 1, 2}, {63, 1023, 1}, {63, 1024, 2}, {2, 16 << 10, 1}, {2, 16<<10 + 1, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newConcurrentCallers(t)
			c.startCalls(t.Context(), "first")
			c.startCalls(t.Context(), slices.Repeat([]string{strings.Repeat("x", test.bytes)}, test.proofs)...)
			c.Wait()

			if got := len(c.node.requests) - 1; got != test.wantRequests {
				t.Errorf("%+v: got %d requests", test, got)
			}
		})
	}
}

func TestSharedRequest_HonorsRetryAfter(t *testing.T) {
	for status, wantRetries := range map[int]int{429: 2, 503: 4} {
		synctest.Test(t, func(t *testing.T) {
			c := newConcurrentCallers(t)
			c.node.reply = func(n int, r *http.Request, body string) (*http.Response, error) {
				if n == 1 {
					return problemResponse(status, "Retry-After", "7"), nil
				}
				return replyByName(n, r, body)
			}
			c.startCalls(t.Context(), "first", "a", "b", "c", "d")
			c.Wait()

			retries := c.node.requests[2:]
			if len(retries) != wantRetries {
				t.Fatalf("after status %d came %v, want %d requests", status, retries, wantRetries)
			}
			if retries[0].at < 7*time.Second {
				t.Errorf("after status %d the first retry came at %v, want at least 7s", status, retries[0].at)
			}
		})
	}
}

func TestSharedRequest_SkippedForTraceTokenOrCustomTransport(t *testing.T) {
	type traceKey struct{}

	for _, carrier := range []string{"transport", "httptrace", "token"} {
		synctest.Test(t, func(t *testing.T) {
			c := newConcurrentCallers(t)
			c.node.reply = func(n int, r *http.Request, body string) (*http.Response, error) {
				if r.Context().Value(traceKey{}) != body {
					t.Errorf("%s: the request %q does not belong to one caller", carrier, body)
				}
				return replyByName(n, r, body)
			}

			if carrier == "transport" {
				c.client = newClient(t, c.node, client.Config{})
			}
			for caller := range 4 {
				name := strconv.Itoa(caller)
				ctx := context.WithValue(t.Context(), traceKey{}, name)
				own := &concurrentCallers{t: t, client: c.client}
				switch carrier {
				case "httptrace":
					ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{})
				case "token":
					own.client = c.client.WithToken(name)
				}
				c.Go(func() { own.mustAccept(ctx, name) })
			}
			c.Wait()
		})
	}
}

// replyIndependently is a node that answers each line of a shared request when it is decided. A slow one takes a minute.
func replyIndependently(n int, r *http.Request, body string) (*http.Response, error) {
	if !slices.Contains(r.Header.Values(wire.HeaderPrefer), wire.PreferIndependent) {
		return replyByName(n, r, body)
	}

	lines, to := io.Pipe()
	go func() {
		var deciding sync.WaitGroup
		for i, proof := range strings.Fields(body) {
			deciding.Go(func() {
				if proof == "slow" {
					_ = periodic.Sleep(r.Context(), time.Minute)
				}
				_, _, text := decideByName(proof)
				fmt.Fprintf(to, "[%d,0,%s]\n", i, text)
			})
		}
		deciding.Wait()
		_ = to.Close()
	}()

	response := newResponse(200, wire.MediaNDJSON, "", wire.HeaderPreferenceApplied, wire.PreferIndependent)
	response.Body = lines
	return response, nil
}

func TestSharedRequest_SlowProofDelaysNoOtherCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newConcurrentCallers(t)
		c.node.reply = replyIndependently
		ctx, cancel := context.WithCancel(t.Context())
		defer c.Wait()
		defer cancel()

		c.startCalls(t.Context(), "first")
		c.Go(func() { _, _ = c.client.Submit(ctx, []byte("slow")) })
		synctest.Wait()

		began := time.Now()
		results, err := c.client.SubmitAll(t.Context(), [][]byte{[]byte("quick")})
		check.NoError(t, err)
		check.Equal(t, results[0].Receipt.Digest, "quick")

		// Its own request would have taken a round trip.
		if took := time.Since(began); took >= roundTrip {
			t.Errorf("the quick proof took %v, want its line of the shared request at once", took)
		}
	})
}

func TestSharedRequest_StopsForNodeThatDecidesLinesTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newConcurrentCallers(t)
		var shared atomic.Int32
		c.node.reply = func(n int, r *http.Request, body string) (*http.Response, error) {
			response, err := replyByName(n, r, body)
			if r.Header.Get("Content-Type") == wire.MediaNDJSON {
				shared.Add(1)
				response.Header.Del(wire.HeaderPreferenceApplied)
			}
			return response, err
		}

		for range 3 {
			c.startCalls(t.Context(), "a", "b", "c")
			c.Wait()
		}
		check.Equal(t, shared.Load(), int32(1))
	})
}

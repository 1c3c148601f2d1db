package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

// finalityOf reads the finality of a receipt.
func finalityOf(t *testing.T, body []byte) string {
	t.Helper()
	var r outcome.Receipt
	if err := json.Unmarshal(body, &r); err != nil {
		t.Fatalf("%s: %v", body, err)
	}
	return r.Finality
}

// TestWait_ForFinality: the response comes when a certificate covers the entry, or at the timeout.
func TestWait_ForFinality(t *testing.T) {
	const proof = "/v1/proofs/"
	for name, c := range map[string]struct {
		target   string
		at       time.Duration // when the certificate comes; negative: never
		covers   int64
		finality string // "": 404
		status   int
		within   time.Duration
	}{
		"attested already": {proof + knownDigest + "?wait=attested", 0, 8, "attested", 200, 0},
		"covered by the newest": {
			proof + knownDigest + "?wait=attested", 10 * time.Second, 8, "attested", 200, 10 * time.Second,
		},
		"by name": {
			proof + knownUUID + "?wait=attested&timeout=20s", 10 * time.Second, 8, "attested", 200, 10 * time.Second,
		},
		"one entry short": {
			proof + knownDigest + "?wait=attested&timeout=20s", 10 * time.Second, 7, "committed", 200, 20 * time.Second,
		},
		"no certificate": {proof + knownDigest + "?wait=attested", -1, 0, "committed", 200, wire.WaitMax},
		"the longest wait": {
			proof + knownDigest + "?wait=attested&timeout=30s", -1, 0, "committed", 200, 30 * time.Second,
		},
		"no time":            {proof + knownDigest + "?wait=attested&timeout=0s", -1, 0, "committed", 200, 0},
		"committed is there": {proof + knownDigest + "?wait=committed", -1, 0, "committed", 200, 0},
		"not waited for":     {proof + knownDigest, 10 * time.Second, 8, "committed", 200, 0},
		"unknown": {
			proof + strings.Repeat("cd", 32) + "?wait=committed&timeout=3s", -1, 0, "", 404, 3 * time.Second,
		},
		"stale": {
			proof + knownDigest + "?wait=attested&consistency=stale", 5 * time.Second, 42, "attested", 200,
			5 * time.Second,
		},
		"bundle": {
			proof + knownDigest + "/bundle?wait=attested", 10 * time.Second, 8, "", 200, 10 * time.Second,
		},
		"bundle, in vain": {
			proof + knownDigest + "/bundle?wait=attested&timeout=5s", 10 * time.Second, 8, "", 409, 5 * time.Second,
		},
		"bundle, not waited for": {proof + knownDigest + "/bundle", -1, 0, "", 409, 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := &fakeBackend{}
			serveInSynctest(t, f, api.Config{Open: true}, func(t *testing.T, l *pipeListener, _ *api.Server) {
				if c.at == 0 {
					f.certifiedSize = c.covers
				}
				if c.at > 0 {
					time.AfterFunc(c.at/2, func() { f.updateAndNotify(func() {}) }) // something else
					time.AfterFunc(c.at, func() { f.updateAndNotify(func() { f.certifiedSize = c.covers }) })
				}

				res, body, took := timedGet(t, l, c.target)
				if res.StatusCode != c.status || took < c.within || took > c.within+time.Second {
					t.Fatalf("%d %s after %v, want %d after %v", res.StatusCode, body, took, c.status, c.within)
				}
				if c.finality != "" && finalityOf(t, body) != c.finality {
					t.Errorf("%s, want %s", body, c.finality)
				}

				synctest.Wait() // the handler may still be running when its response arrives
				f.expectViewsClosed(t)
				if c.at > 0 {
					<-time.After(c.at) // the timers run out in the bubble
				}
			})
		})
	}
}

// TestWait_UntilCommitted: a request can wait for a proof that does not exist yet.
func TestWait_UntilCommitted(t *testing.T) {
	f := &fakeBackend{size: 7}
	serveInSynctest(t, f, api.Config{}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		time.AfterFunc(4*time.Second, func() { f.updateAndNotify(func() { f.size = 8 }) })
		res, body, took := timedGet(t, l, "/v1/proofs/"+knownDigest+"?wait=committed")
		if res.StatusCode != 200 || finalityOf(t, body) != "committed" || took < 4*time.Second || took > 5*time.Second {
			t.Errorf("%d %s after %v", res.StatusCode, body, took)
		}
	})
}

func TestWait_RejectsInvalidParameters(t *testing.T) {
	s, _ := newServer(t, &fakeBackend{}, api.Config{})
	for _, q := range []string{
		"wait=", "wait=refused", "wait=Attested", "timeout=1s", "wait=attested&timeout=", "wait=attested&timeout=5",
		"wait=attested&timeout=-1s", "wait=attested&timeout=30.001s", "wait=attested&timeout=1s&timeout=1s",
		"wait=attested&consistency=x", "wait=attested&for=1",
	} {
		expectRecordedProblem(t, doRequest(s, "GET", "/v1/proofs/"+knownDigest+"?"+q, ""), 400)
	}
}

// TestWait_LimitsConcurrentWaits: requests beyond the limit are refused. Waiting requests take no slots of others.
func TestWait_LimitsConcurrentWaits(t *testing.T) {
	f := &fakeBackend{}
	serveInSynctest(t, f, api.Config{WaitsMax: 2, RequestsMax: 1}, func(t *testing.T, l *pipeListener, s *api.Server) {
		responses := make(chan int, 3)
		wait := func() {
			res, _, _ := timedGet(t, l, "/v1/proofs/"+knownDigest+"?wait=attested")
			responses <- res.StatusCode
		}
		go wait()
		synctest.Wait()
		go wait()
		synctest.Wait()
		res, body, _ := timedGet(t, l, "/v1/proofs/"+knownDigest+"?wait=attested")
		if p := expectProblem(t, res, body, 429); res.Header.Get("Retry-After") == "" || !strings.Contains(p.Detail, "2 waits") {
			t.Errorf("wait over the limit: got %+v, want Retry-After and the limit of 2 waits", p)
		}

		res, body, _ = timedGet(t, l, "/metrics")
		for _, want := range []string{
			`bizra_http_waiting{what="waits"} 2`, `bizra_http_rejected_total{limit="waits"} 1`,
		} {
			if res.StatusCode != 200 || !strings.Contains(string(body), want) {
				t.Errorf("no %s", want)
			}
		}

		if res, body, _ := timedGet(t, l, "/v1/policy"); res.StatusCode != 200 {
			t.Errorf("another request: %d %s", res.StatusCode, body)
		}

		f.updateAndNotify(func() { f.certifiedSize = 8 })
		if a, b := <-responses, <-responses; a != 200 || b != 200 {
			t.Errorf("waits within the limit: got %d, %d, want 200 for both", a, b)
		}

		go wait()
		if a := <-responses; a != 200 {
			t.Errorf("a place that is free again: %d", a)
		}
	})
}

// TestWait_CertificateWakesAll: when a certificate comes, all requests that wait for it complete. Others are served
// meanwhile.
func TestWait_CertificateWakesAll(t *testing.T) {
	const waits = 200
	f := &fakeBackend{}
	serveInSynctest(t, f, api.Config{RequestsMax: waits}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		responses := make(chan string, waits)
		for range waits {
			go func() {
				_, body, _ := timedGet(t, l, "/v1/proofs/"+knownDigest+"?wait=attested")
				responses <- finalityOf(t, body)
			}()
		}

		synctest.Wait()
		for range 5 {
			f.updateAndNotify(func() {})
			<-time.After(time.Second)
			if res, body, _ := timedGet(t, l, "/v1/policy"); res.StatusCode != 200 {
				t.Errorf("GET /v1/policy while others wait: got %d %s, want 200", res.StatusCode, body)
			}
		}

		f.updateAndNotify(func() { f.certifiedSize = 8 })
		for range waits {
			if a := <-responses; a != outcome.FinalityAttested {
				t.Errorf("finality after waiting: got %s, want attested", a)
			}
		}
	})
}

// TestWait_EndsOnDisconnect: a client that disconnects frees its slot.
func TestWait_EndsOnDisconnect(t *testing.T) {
	f := &fakeBackend{}
	serveInSynctest(t, f, api.Config{WaitsMax: 1}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		c := mustDial(t, l)
		if _, err := io.WriteString(c, "GET /v1/proofs/"+knownDigest+"?wait=attested HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
			t.Fatal(err)
		}

		synctest.Wait()
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}

		synctest.Wait()
		if res, body, took := timedGet(t, l, "/v1/proofs/"+knownDigest+"?wait=attested&timeout=1s"); res.StatusCode != 200 || took > 2*time.Second {
			t.Errorf("%d %s after %v", res.StatusCode, body, took)
		}
	})
}

// TestWait_FailsInSingleRegionFederation: a region's own certificate attests nothing. Waiting fails while the region is
// alone, and goes on once another has joined.
func TestWait_FailsInSingleRegionFederation(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1), "a")
	_, rec := r.Session("alice", "s")
	unsigned := r.Seal()
	r.Apply(fsm.EncodeCertify(unsigned.Number, r.Certify(unsigned)))
	next := r.Fed.Next(func(d *federation.Document) {
		d.Regions = append(d.Regions, fsmtest.New(2, 1).Document.Regions[1])
		d.Regions[1].Generation = d.Version
	})
	adoption := r.Fed.Operator("a", r.Now).Sign(action.FederationAdopt, next.Adopts(), "", func(d *pci.Draft) {
		d.Nonce = [32]byte{1}
	})
	target := "/v1/proofs/" + hexOf(rec.Digest) + "?wait=attested&timeout=5s"
	serveInSynctest(t, &fakeBackend{region: r}, api.Config{}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		if res, body, _ := timedGet(t, l, target); res.StatusCode != http.StatusConflict {
			t.Errorf("alone: %d %s, want 409", res.StatusCode, body)
		}
		r.Apply(fsm.EncodeAdopt(r.Now, adoption.Canonical(), next.Document.Canonical()))
		if res, body, took := timedGet(t, l, target); res.StatusCode != http.StatusOK || finalityOf(t, body) != outcome.FinalityCommitted || took < 5*time.Second {
			t.Errorf("before the new region has signed: %d %s after %v, want a committed receipt after 5s",
				res.StatusCode, body, took)
		}
	})
}

func TestWait_RequestsCertificateAndRespondsImmediately(t *testing.T) {
	const certifiedAfter = 3 * time.Millisecond

	proof := string(knownProof.Canonical())
	get := func(target string) string { return "GET " + target + " HTTP/1.1\r\nHost: x\r\n\r\n" }
	post := func(media string) string {
		return fmt.Sprintf("POST /v1/proofs?wait=attested HTTP/1.1\r\nHost: x\r\nContent-Type: %s\r\n"+
			"Content-Length: %d\r\n\r\n%s", media, len(proof), proof)
	}

	for name, c := range map[string]struct {
		request, want string
		requested     int64
		took          time.Duration
		covers        int64
	}{
		"receipt":    {get("/v1/proofs/" + knownDigest + "?wait=attested"), `"attested"`, 8, certifiedAfter, 8},
		"bundle":     {get("/v1/proofs/" + knownDigest + "/bundle?wait=attested"), `"certificate"`, 8, certifiedAfter, 8},
		"submission": {post(wire.MediaJSON), `"attested"`, 8, certifiedAfter, 8},
		"batch":      {post(wire.MediaNDJSON), `"attested"`, 8, certifiedAfter, 8},

		"submission in vain": {post(wire.MediaJSON), `"committed"`, 8, 5 * time.Second, 7},
		"unknown proof": {
			get("/v1/proofs/" + strings.Repeat("cd", 32) + "?wait=attested&timeout=1s"), "404", 0, time.Second, 8,
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := &fakeBackend{}
			serveInSynctest(t, f, api.Config{Open: true}, func(t *testing.T, l *pipeListener, _ *api.Server) {
				time.AfterFunc(certifiedAfter, func() { f.updateAndNotify(func() { f.certifiedSize = c.covers }) })

				began := time.Now()
				_, body := roundTripRaw(t, mustDial(t, l), c.request)
				if took := time.Since(began); took != c.took || !strings.Contains(string(body), c.want) {
					t.Errorf("got %s after %v, want %s after %v", body, took, c.want, c.took)
				}

				f.update(func() {
					if f.requestedSize != c.requested {
						t.Errorf("a certificate was requested for %d entries, want %d", f.requestedSize, c.requested)
					}
				})
			})
		})
	}
}

// The receipt comes from the leader. A read replica may have a certificate for another ledger, for example after a
// readmission has dropped entries.
func TestSubmit_IsAttestedOnlyIfCertifiedLedgerHasProof(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*outcome.Receipt)
		want   string
	}{
		"the same entry":              {func(*outcome.Receipt) {}, `"attested"`},
		"another proof at that index": {func(r *outcome.Receipt) { r.Digest = strings.Repeat("cd", 32) }, `"committed"`},
		"the proof at another index":  {func(r *outcome.Receipt) { *r.Index = 6 }, `"committed"`},
		"the proof, committed again":  {func(r *outcome.Receipt) { r.Time += 1000 }, `"committed"`},
	} {
		for _, request := range []struct {
			query, media string
			isRetry      bool
		}{
			{"?wait=attested", wire.MediaJSON, false},
			{"?wait=attested", wire.MediaNDJSON, false},
			{"", wire.MediaJSON, true},
			{"", wire.MediaNDJSON, true},
		} {
			f := &fakeBackend{certifiedSize: 8, submit: func(context.Context, [][]byte) ([]api.ProofResult, error) {
				result := resultWithReceipt(pci.Success, knownDigest)
				result.Receipt.Repeated = request.isRetry
				c.change(result.Receipt)
				return []api.ProofResult{result}, nil
			}}

			serveInSynctest(t, f, api.Config{Open: true}, func(t *testing.T, l *pipeListener, _ *api.Server) {
				proof := knownProof.Canonical()
				_, body := roundTripRaw(t, mustDial(t, l), fmt.Sprintf("POST /v1/proofs%s HTTP/1.1\r\nHost: x\r\n"+
					"Content-Type: %s\r\nContent-Length: %d\r\n\r\n%s", request.query, request.media, len(proof), proof))
				if !strings.Contains(string(body), c.want) {
					t.Errorf("%s, %+v: got %s, want %s", name, request, body, c.want)
				}
			})
		}
	}
}

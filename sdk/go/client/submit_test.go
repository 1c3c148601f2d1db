package client_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestSubmit(t *testing.T) {
	cases := map[string]struct {
		response *http.Response
		code     pci.Code
		status   int // of the problem; 0: a receipt
	}{
		"accepted": {newResponse(200, wire.MediaJSON, receiptJSON("d", pci.Success)), pci.Success, 0},
		"refused": {
			newResponse(409, wire.MediaJSON, receiptJSON("d", pci.RejectStateMismatch)), pci.RejectStateMismatch, 0,
		},
		"limited": {
			newResponse(429, wire.MediaJSON, receiptJSON("d", pci.RejectRateLimited), "Retry-After", "1"),
			pci.RejectRateLimited, 0,
		},
		"refused, no receipt": {
			newResponse(400, wire.MediaProblem, `{"status":400,"title":"t","code":1,"name":"REJECT_SCHEMA","detail":"d"}`),
			pci.RejectSchema, 400,
		},
		"a body from elsewhere": {newResponse(413, "text/html", "<h1>too large"), pci.RejectInternalError, 413},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			s := &fakeTransport{reply: func(int, *http.Request, string) (*http.Response, error) { return c.response, nil }}
			r, err := newClient(t, s, client.Config{}).Submit(t.Context(), []byte("{}"))
			if len(s.requests) != 1 {
				t.Errorf("%d attempts: a decision is not asked for again", len(s.requests))
			}
			if c.status == 0 {
				check.NoError(t, err)
				check.Equal(t, r.Code, c.code)
				check.Equal(t, pci.CodeOf(r.Err()), c.code)
				return
			}

			p, ok := errors.AsType[*wire.Problem](err)
			if !ok {
				t.Fatalf("Submit = %v, want a problem", err)
			}
			check.Equal(t, p.Status, c.status)
			check.Equal(t, pci.CodeOf(err), c.code)
		})
	}
}

// TestSubmitAll_BatchesInOrderAndRetriesUndecided checks that batches have 512 lines, that order is kept, and that only
// undecided lines are sent again.
func TestSubmitAll_BatchesInOrderAndRetriesUndecided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sent := map[string]int{}
		s := &fakeTransport{}
		s.reply = func(n int, r *http.Request, body string) (*http.Response, error) {
			if r.Header.Get("Content-Type") != wire.MediaNDJSON {
				t.Errorf("Content-Type %q", r.Header.Get("Content-Type"))
			}
			if n == 1 {
				return nil, errRefused
			}

			var out strings.Builder
			for line := range strings.Lines(body) {
				line = strings.TrimSuffix(line, "\n")
				sent[line]++
				if strings.HasSuffix(line, `7}`) && sent[line] == 1 {
					out.WriteString(`{"type":"about:blank","title":"t","status":503}` + "\n")
					continue
				}
				out.WriteString(receiptJSON(line, pci.Success) + "\n")
			}

			return newResponse(200, wire.MediaNDJSON, out.String()), nil
		}

		var envelopes [][]byte
		const count = 1200
		for i := range count {
			e := fmt.Sprintf(`{"n":%d}`, i)
			if i%2 == 0 {
				e = fmt.Sprintf("{\r\n  \"n\": %d\n}\n", i)
			}
			envelopes = append(envelopes, []byte(e))
		}

		envelopes[100] = []byte("not\nJSON")
		outs, err := newClient(t, s, client.Config{}).SubmitAll(t.Context(), envelopes)
		check.NoError(t, err)
		if got := len(outs); got != count {
			t.Fatalf("got %d results, want %d", got, count)
		}

		for i, o := range outs {
			if i == 100 {
				if pci.CodeOf(o.Err()) != pci.RejectSchema {
					t.Errorf("what is no JSON: %v", o.Err())
				}
				continue
			}

			line := fmt.Sprintf(`{"n":%d}`, i)
			if o.Receipt == nil {
				t.Fatalf("outcome %d is %+v, want a receipt", i, o)
			}
			if o.Receipt.Digest != line {
				t.Fatalf("outcome %d is for %s, want %s", i, o.Receipt.Digest, line)
			}

			want := 1
			if strings.HasSuffix(line, `7}`) {
				want = 2
			}
			if sent[line] != want {
				t.Fatalf("%s was sent %d times, want %d", line, sent[line], want)
			}
		}

		if len(s.requests) != 3+1+3 {
			t.Errorf("%d requests, want 3 batches, one of them twice, and the undecided lines of each", len(s.requests))
		}
	})
}

func TestSubmitAll_RejectsMalformedResponses(t *testing.T) {
	for name, c := range map[string]struct {
		response *http.Response
		says     string
	}{
		"too few lines": {newResponse(200, wire.MediaNDJSON, receiptJSON("d", 0)+"\n"), "1 lines for 2"},
		"too many lines": {
			newResponse(200, wire.MediaNDJSON, strings.Repeat(receiptJSON("d", 0)+"\n", 3)), "3 lines for 2",
		},
		"no receipts": {newResponse(200, wire.MediaNDJSON, "{}\n{}\n"), "neither a receipt nor a problem"},
		"one object":  {newResponse(200, wire.MediaJSON, "{}"), "is this the address of a bizra node?"},
		"all refused": {problemResponse(413), "HTTP 413"},
	} {
		t.Run(name, func(t *testing.T) {
			s := &fakeTransport{reply: func(int, *http.Request, string) (*http.Response, error) { return c.response, nil }}
			_, err := newClient(t, s, client.Config{}).SubmitAll(t.Context(), [][]byte{[]byte("{}"), []byte("{}")})
			checkErrorContains(t, err, c.says)
		})
	}
}

// TestClient_RejectsReceiptForOtherProof: the client must refuse a receipt for another proof, from a node or a proxy.
func TestClient_RejectsReceiptForOtherProof(t *testing.T) {
	env, err := client.Complete(&client.Payload{Action: "session.open", Data: mustParse(t, `{"session":"s"}`)},
		client.Sender{Key: pci.NewKeyFromSeed([32]byte{9})}, client.Context{
			PolicyHash: policyHash,
			Region:     "a",
			StateHash:  headHash,
		})
	if err != nil {
		t.Fatal(err)
	}

	own, other := fmt.Sprintf("%x", env.Digest()), strings.Repeat("0f", 32)
	for _, c := range []struct {
		digest string
		code   pci.Code
		fine   bool
	}{
		{own, pci.Success, true},
		{own, pci.RejectFateViolation, true},
		{"", pci.RejectSignature, true},
		{other, pci.Success, false},
		{other, pci.RejectFateViolation, false},
		{"", pci.Success, false},
	} {
		s := &fakeTransport{reply: func(_ int, r *http.Request, _ string) (*http.Response, error) {
			if r.Header.Get("Content-Type") == wire.MediaNDJSON {
				return newResponse(200, wire.MediaNDJSON, receiptJSON(c.digest, c.code)+"\n"), nil
			}
			return newResponse(200, wire.MediaJSON, receiptJSON(c.digest, c.code)), nil
		}}

		cl := newClient(t, s, client.Config{RetriesMax: -1})
		_, one := cl.Submit(t.Context(), env.Canonical())
		_, all := cl.SubmitAll(t.Context(), [][]byte{env.Canonical()})
		_, adopted := cl.Adopt(t.Context(), []byte("{}"), env.Canonical())
		_, read := cl.Receipt(t.Context(), own)
		for what, err := range map[string]error{"submit": one, "submit all": all, "adopt": adopted, "read": read} {
			want := client.ErrOtherProof
			if c.fine {
				want = nil
			}
			if !errors.Is(err, want) {
				t.Errorf("%s with a receipt for %.8q and %v: got %v, want %v", what, c.digest, c.code, err, want)
			}
		}

		if c.fine {
			continue
		}
		if _, err := cl.Await(t.Context(), own, outcome.FinalityCommitted); !errors.Is(err, client.ErrOtherProof) {
			t.Errorf("await, response has %.8q: %v", c.digest, err)
		}
	}
}

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

// badInputFixture is a region with an agent, for tests of bad requests.
type badInputFixture struct {
	r      *Region
	target *Node
	agent  *workload.Agent
	record *workload.Record
	head   string // tip of the session "s"
	good   []byte // a proof that was accepted
}

func newBadInputFixture(t *testing.T) *badInputFixture {
	t.Helper()
	b := &badInputFixture{r: bootstrapRegion(t), record: &workload.Record{}}
	b.target = b.r.Others(b.r.Leader())[0] // a node that forwards requests to the leader
	b.agent = b.r.Agent("agent", b.record, b.target)
	acked := mustAck(t, b.agent, workload.OpenStep(b.r.Name, "s"))
	b.head, b.good = acked.Receipt.Head, acked.Envelope.Canonical()
	return b
}

// draft returns a step that would be accepted. A test case then makes it invalid.
func (b *badInputFixture) draft(t *testing.T) pci.Draft {
	t.Helper()
	data, err := pci.FromGo(workload.TransitionStep("s", "active", "", "").Data)
	if err != nil {
		t.Fatal(err)
	}
	return pci.Draft{
		AgentType: pci.AgentPAT, AgentID: b.agent.Signer.AgentID, Action: "session.transition", Data: data,
		PolicyHash: b.agent.Known.PolicyHash, StateHash: b.head, IhsanScore: 0.99, SNRScore: 0.95,
	}
}

func (b *badInputFixture) signModified(t *testing.T, spoil func(*pci.Draft)) []byte {
	t.Helper()
	d := b.draft(t)
	spoil(&d)
	env, err := pci.Sign(d, b.agent.Signer.Key)
	if err != nil {
		t.Fatal(err)
	}
	return env.Canonical()
}

func mustValue(t *testing.T, v any) pci.Value {
	t.Helper()
	value, err := pci.FromGo(v)
	if err != nil {
		t.Fatal(err)
	}
	return value
}

// badProof is a proof that must be refused.
type badProof struct {
	name   string
	body   []byte
	status int
	code   pci.Code
	entry  bool // the refusal is a ledger entry
}

func (b *badInputFixture) badProofs(t *testing.T) []badProof {
	env, err := pci.Decode(b.signModified(t, func(*pci.Draft) {}))
	if err != nil {
		t.Fatal(err)
	}

	text := string(env.Canonical())
	replaced := func(old, with string) []byte {
		out := strings.Replace(text, old, with, 1)
		if out == text {
			t.Fatalf("the envelope has no %q", old)
		}
		return []byte(out)
	}

	other, err := pci.Sign(b.draft(t), newKey(t))
	if err != nil {
		t.Fatal(err)
	}

	schema := func(name string, body []byte) badProof {
		return badProof{name, body, http.StatusBadRequest, pci.RejectSchema, false}
	}
	spoiled := func(name string, status int, code pci.Code, entry bool, spoil func(*pci.Draft)) badProof {
		return badProof{name, b.signModified(t, spoil), status, code, entry}
	}
	with := func(name string, v any) func(*pci.Draft) {
		return func(d *pci.Draft) {
			data := workload.TransitionStep("s", "active", "", "").Data
			data[name] = v
			d.Data = mustValue(t, data)
		}
	}

	return []badProof{
		schema("nothing", nil),
		schema("white space", []byte(" \r\n\t ")),
		schema("no JSON", []byte("hello")),
		schema("half an object", []byte(text[:len(text)/2])),
		schema("two objects", []byte(text+text)),
		schema("a list", []byte("["+text+"]")),
		schema("null", []byte("null")),
		schema("a duplicate field", replaced(`{"envelope_id"`, `{"version":"1.0.0","envelope_id"`)),
		schema("an unknown field", replaced(`{"envelope_id"`, `{"extra":1,"envelope_id"`)),
		schema("a missing field", replaced(`,"version":"1.0.0"`, ``)),
		schema("another version", replaced(`"version":"1.0.0"`, `"version":"2.0.0"`)),
		schema("invalid UTF-8", replaced(`"to":"active"`, "\"to\":\"\xff\xfe\"")),
		schema("a lone surrogate", replaced(`"to":"active"`, `"to":"\ud800"`)),
		schema("a control character", replaced(`"to":"active"`, "\"to\":\"a\x01\"")),
		schema("a number beyond all bounds", replaced(`"to":"active"`, `"to":"active","x":1e999999`)),
		schema("depth without end", []byte(strings.Repeat(`{"a":`, 10_000))),
		schema("a score that is text", replaced(`"snr_score":0.95`, `"snr_score":"0.95"`)),
		schema("a nonce that is too short", replaced(`"nonce":"`, `"nonce":"zz`)),
		{"a signature of null", withSignature(t, text, nil), 400, pci.RejectSignature, false},
		schema("a signature that is text", withSignature(t, text, "ed25519")),
		{
			"a signature that is no hexadecimal text", replaced(`"value":"`, `"value":"zz`), 400, pci.RejectSignature,
			false,
		},
		{
			"a signature by another key",
			bytes.Replace(other.Canonical(), []byte(hexOf(other.Sender.PublicKey)), []byte(hexOf(env.Sender.PublicKey)), 1),
			400, pci.RejectSignature, false,
		},
		{"a changed word", replaced(`"to":"active"`, `"to":"terminated"`), 400, pci.RejectSignature, false},
		spoiled("an unknown agent", 403, pci.RejectRoleViolation, false, func(d *pci.Draft) { d.AgentID = "nobody" }),
		{"an agent under another's key", other.Canonical(), 403, pci.RejectRoleViolation, false},
		spoiled("an unknown action", 400, pci.RejectSchema, false, func(d *pci.Draft) { d.Action = "session.delete" }),
		spoiled("data of no use", 400, pci.RejectSchema, false, func(d *pci.Draft) {
			d.Data = mustValue(t, map[string]any{"session": 7})
		}),
		spoiled("a stale timestamp", 400, pci.RejectTimestampStale, false, func(d *pci.Draft) {
			d.Timestamp = time.Now().Add(-10 * time.Minute)
		}),
		spoiled("a timestamp to come", 400, pci.RejectTimestampFuture, false, func(d *pci.Draft) {
			d.Timestamp = time.Now().Add(10 * time.Minute)
		}),
		spoiled("a spent nonce", 409, pci.RejectNonceReplay, false, func(d *pci.Draft) { d.Nonce = b.nonce(t) }),
		spoiled("a low ihsan score", 422, pci.RejectIhsanBelowMin, true, func(d *pci.Draft) { d.IhsanScore = 0.5 }),
		spoiled("a low snr score", 422, pci.RejectSNRBelowMin, true, func(d *pci.Draft) { d.SNRScore = 0.1 }),
		spoiled("another policy", 422, pci.RejectPolicyMismatch, true, func(d *pci.Draft) {
			d.PolicyHash = strings.Repeat("0", 64)
		}),
		spoiled("an operator's action", 403, pci.RejectRoleViolation, true, func(d *pci.Draft) {
			d.Action, d.StateHash = "agent.revoke", ""
			d.Data = mustValue(t, map[string]any{"region": b.r.Name, "agent_id": "agent"})
		}),
		spoiled("a head that is no tip", 409, pci.RejectStateMismatch, false, func(d *pci.Draft) {
			d.StateHash = strings.Repeat("a", 64)
		}),
		spoiled("a step that cannot be", 422, pci.RejectInvariantFailed, true, func(d *pci.Draft) {
			d.Data = mustValue(t, workload.TransitionStep("s", "committed", "", "").Data)
		}),
		spoiled("a step that poses as a call", 422, pci.RejectFateViolation, true, func(d *pci.Draft) {
			d.Data = mustValue(t, map[string]any{"session": "s", "to": "active", "tool": "Bash"})
		}),
		spoiled("a step that a rule denies", 422, pci.RejectFateViolation, true, func(d *pci.Draft) {
			data := workload.TransitionStep("s", "computing", "", "").Data
			data["effects"] = []any{map[string]any{"does": "delete", "what": "files", "where": "home", "whole": true}}
			d.Data = mustValue(t, data)
		}),
		spoiled("a larger budget", 422, pci.RejectBudgetExceeded, true, with("tier", "mega")),
	}
}

// withSignature replaces the signature.
func withSignature(t *testing.T, envelope string, signature any) []byte {
	t.Helper()
	dec := json.NewDecoder(strings.NewReader(envelope))
	dec.UseNumber()
	var m map[string]any
	if err := dec.Decode(&m); err != nil {
		t.Fatal(err)
	}

	m["signature"] = signature
	out, err := json.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func hexOf(key [32]byte) string { return fmt.Sprintf("%x", key) }

// nonce returns a nonce that is already used in an entry.
func (b *badInputFixture) nonce(t *testing.T) [32]byte {
	t.Helper()
	env, err := pci.Decode(b.good)
	if err != nil {
		t.Fatal(err)
	}
	return env.Nonce
}

func (b *badInputFixture) size(t *testing.T) int64 {
	t.Helper()
	awaitEqual(t, b.r.Voters) // a new leader may not have applied the last entry yet
	s, err := b.target.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s.Ledger.Size
}

func TestCommands_RejectBadInput(t *testing.T) {
	t.Parallel()
	b := newBadInputFixture(t)
	t.Run("proofs", func(t *testing.T) { checkProofsRefused(t, b) })
	t.Run("lines", func(t *testing.T) { checkLinesRefused(t, b) })
	t.Run("requests", func(t *testing.T) { checkRequestsRefused(t, b) })
	t.Run("bytes", func(t *testing.T) { checkBytesRefused(t, b) })
	t.Run("afterward", func(t *testing.T) {
		// The session and the nodes still work, so the bad requests had no effect.
		for _, v := range b.r.Voters {
			select {
			case <-v.Process().Exited():
				t.Errorf("%s has ended", v.Name)
			default:
			}
			if strings.Contains(v.Log(), "panic") {
				t.Errorf("%s has panicked", v.Name)
			}
		}

		mustAck(t, b.agent, workload.TransitionStep("s", "active", b.head, ""))
		checkDisks(t, b.r, b.r.Voters, b.record.Acked())
	})
}

// responseFields contains the fields that receipts and problems have in common.
type responseFields struct {
	Code   *pci.Code `json:"code"`
	Name   string    `json:"name"`
	Status int       `json:"status"`
	Detail string    `json:"detail"`
	Index  *int64    `json:"index"`
}

// post submits a body with plain HTTP. Like a client, it repeats the request while the node says that the region has no
// leader.
func post(t *testing.T, n *Node, media string, body []byte) (status int, answer []byte) {
	t.Helper()
	Await(t, "wait until "+n.Name+" can take proofs", func(context.Context) error {
		res, err := http.Post(n.Ready.HTTP+"/v1/proofs", media, bytes.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()

		if answer, err = io.ReadAll(res.Body); err != nil {
			t.Fatal(err)
		}
		if status = res.StatusCode; status == http.StatusServiceUnavailable {
			return fmt.Errorf("%s: %s", res.Status, answer)
		}
		return nil
	})

	return status, answer
}

func checkProofsRefused(t *testing.T, b *badInputFixture) {
	codes := map[pci.Code]bool{}
	for _, c := range b.badProofs(t) {
		t.Run(c.name, func(t *testing.T) {
			before := b.size(t)
			status, body := post(t, b.target, wire.MediaJSON, c.body)
			var a responseFields
			if err := json.Unmarshal(body, &a); err != nil {
				t.Fatalf("the answer is not JSON (%v): %s", err, body)
			}
			if status != c.status || a.Code == nil || *a.Code != c.code {
				t.Fatalf("answered %d %s, want %d %v", status, body, c.status, c.code)
			}

			codes[c.code] = true
			if grew := b.size(t) - before; grew != 0 != c.entry || (a.Index != nil) != c.entry {
				t.Errorf("the ledger grew by %d: %s", grew, body)
			}
		})
	}

	if len(codes) < 10 {
		t.Errorf("only %d different codes were provoked", len(codes))
	}
}

func checkLinesRefused(t *testing.T, b *badInputFixture) {
	good := func(id string) string {
		env, err := b.agent.Sign(workload.OpenStep(b.r.Name, id))
		if err != nil {
			t.Fatal(err)
		}
		return string(env.Canonical())
	}

	body := strings.Join([]string{good("line-1"), "", "{}", good("line-4"), `{"a":` + strings.Repeat("1", pci.EnvelopeBytesMax) + "}", good("line-6")}, "\n")
	status, answer := post(t, b.target, wire.MediaNDJSON, []byte(body))
	var codes []pci.Code
	lines := bufio.NewScanner(bytes.NewReader(answer))
	for lines.Scan() {
		var a responseFields
		if err := json.Unmarshal(lines.Bytes(), &a); err != nil || a.Code == nil {
			t.Fatalf("line %q: %v", lines.Text(), err)
		}
		codes = append(codes, *a.Code)
	}

	want := fmt.Sprint([]pci.Code{
		pci.Success, pci.RejectSchema, pci.RejectSchema, pci.Success, pci.RejectSchema, pci.Success,
	})
	if status != http.StatusOK || fmt.Sprint(codes) != want {
		t.Errorf("answered %d with %v, want %v", status, codes, want)
	}
}

func checkRequestsRefused(t *testing.T, b *badInputFixture) {
	many := strings.Repeat("{}\n", wire.BatchLinesMax+1)
	cases := map[string]struct {
		method, path, media, body string
		header                    [2]string
		status                    int
	}{
		"a body that is too long": {
			"POST", "/v1/proofs", wire.MediaJSON, strings.Repeat(" ", wire.ProofBytesMax+1), [2]string{}, 413,
		},
		"a batch that is too long": {
			"POST", "/v1/proofs", wire.MediaNDJSON, strings.Repeat(" ", wire.BatchBytesMax+1), [2]string{}, 413,
		},
		"too many lines":     {"POST", "/v1/proofs", wire.MediaNDJSON, many, [2]string{}, 413},
		"another media type": {"POST", "/v1/proofs", "text/plain", "{}", [2]string{}, 415},
		"another charset": {
			"POST", "/v1/proofs", "application/json; charset=utf-16", "{}", [2]string{}, 415,
		},
		"a compressed body": {
			"POST", "/v1/proofs", wire.MediaJSON, "\x1f\x8b", [2]string{"Content-Encoding", "gzip"}, 415,
		},
		"another method":             {"DELETE", "/v1/proofs", "", "", [2]string{}, 405},
		"an unknown path":            {"GET", "/v2/proofs", "", "", [2]string{}, 404},
		"a path that climbs":         {"GET", "/v1/sessions/..%2f..%2fetc%2fpasswd", "", "", [2]string{}, 404},
		"an invalid digest":          {"GET", "/v1/proofs/xyz", "", "", [2]string{}, 400},
		"an unknown digest":          {"GET", "/v1/proofs/" + strings.Repeat("0", 64), "", "", [2]string{}, 404},
		"an unknown session":         {"GET", "/v1/sessions/nowhere", "", "", [2]string{}, 404},
		"an id without end":          {"GET", "/v1/sessions/" + strings.Repeat("s", 5000), "", "", [2]string{}, 400},
		"an unknown parameter":       {"GET", "/v1/sessions?color=red", "", "", [2]string{}, 400},
		"a parameter twice":          {"GET", "/v1/sessions?limit=1&limit=2", "", "", [2]string{}, 400},
		"a limit beyond the limit":   {"GET", "/v1/sessions?limit=1000000", "", "", [2]string{}, 400},
		"a negative number":          {"GET", "/v1/sessions/s/history?from=-1", "", "", [2]string{}, 400},
		"a consistency that is none": {"GET", "/v1/policy?consistency=eventual", "", "", [2]string{}, 400},
		"headers without end": {
			"GET", "/v1/policy", "", "", [2]string{"X-Long", strings.Repeat("x", 21<<10)}, 431,
		},
	}

	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			req, err := http.NewRequestWithContext(t.Context(), c.method, b.target.Ready.HTTP+c.path, strings.NewReader(c.body))
			if err != nil {
				t.Fatal(err)
			}
			if c.media != "" {
				req.Header.Set("Content-Type", c.media)
			}
			if c.header[0] != "" {
				req.Header.Set(c.header[0], c.header[1])
			}

			res, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()

			body, err := io.ReadAll(res.Body)
			if err != nil && c.status != 431 { // if the headers are too long, the node does not read the rest
				t.Fatal(err)
			}
			if res.StatusCode != c.status {
				t.Fatalf("answered %d %s, want %d", res.StatusCode, body, c.status)
			}

			var a responseFields
			if c.status != 431 && (json.Unmarshal(body, &a) != nil || a.Status != c.status || a.Detail == "") {
				t.Errorf("the answer is no problem document that says what is wrong: %s", body)
			}
		})
	}
}

// checkBytesRefused sends invalid data to the HTTP port and to the libp2p port.
func checkBytesRefused(t *testing.T, b *badInputFixture) {
	u, err := url.Parse(b.target.Ready.HTTP)
	if err != nil {
		t.Fatal(err)
	}

	parts := strings.Split(b.target.Ready.Address, "/") // /ip4/A/tcp/PORT/p2p/ID
	for _, address := range []string{u.Host, net.JoinHostPort(parts[2], parts[4])} {
		for name, sent := range map[string]string{
			"zeros":                      strings.Repeat("\x00", 64<<10),
			"a TLS hello":                "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
			"a request line without end": "GET /" + strings.Repeat("a", 1<<20),
			"a length that lies":         "POST /v1/proofs HTTP/1.1\r\nHost: x\r\nContent-Length: -5\r\n\r\n",
			"two lengths":                "POST /v1/proofs HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\n{}",
			"a newline":                  "\n",
		} {
			c, err := net.Dial("tcp", address)
			if err != nil {
				t.Fatalf("%s at %s: %v", name, address, err)
			}

			_ = c.SetDeadline(time.Now().Add(Patience))
			_, _ = io.WriteString(c, sent) // the node may close the connection before everything is sent
			if tcp, ok := c.(*net.TCPConn); ok {
				_ = tcp.CloseWrite()
			}

			answer, err := io.ReadAll(c)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s at %s: the connection is neither answered nor closed", name, address)
			}
			if bytes.Contains(answer, []byte("200 OK")) {
				t.Errorf("%s at %s: answered %q", name, address, answer)
			}
			_ = c.Close()
		}
	}
}

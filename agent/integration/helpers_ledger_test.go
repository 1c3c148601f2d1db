package integration_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
)

// recordedProof is a proof in the ledger.
type recordedProof struct {
	code, action, to, session string
	digest                    string
	data                      map[string]any
	entry                     *entry.Entry
}

func (p *recordedProof) meta(name string) any {
	meta, _ := p.data["meta"].(map[string]any)
	return meta[name]
}

// readLedger reads every proof of a region with its data, one session after the other. The submitter keeps the order
// only within a session, so on a slow machine the entries of two sessions alternate.
func readLedger(t testing.TB, n *nodetest.Node) []recordedProof {
	t.Helper()
	proofs, _ := readLedgerFrom(t, n, 0)
	first := map[string]int{}
	for i, p := range slices.Backward(proofs) {
		first[p.session] = i
	}
	slices.SortStableFunc(proofs, func(a, b recordedProof) int { return first[a.session] - first[b.session] })
	return proofs
}

// readLedgerFrom returns the proofs from an entry on, and the number of entries. With first beyond the end, such as
// 1<<40, it returns only that number.
func readLedgerFrom(t testing.TB, n *nodetest.Node, first int64) (all []recordedProof, size int64) {
	t.Helper()
	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	s, err := c.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for size = s.Ledger.Size; first < size; {
		tile := tlog.Tile{H: torchwood.TileHeight, L: -1, N: first / torchwood.TileWidth}
		tile.W = int(min(torchwood.TileWidth, size-tile.N*torchwood.TileWidth))
		text, err := c.Tile(t.Context(), tile, "")
		if err != nil {
			t.Fatal(err)
		}

		for at := tile.N * torchwood.TileWidth; len(text) > 1; at++ {
			length := int(text[0])<<8 | int(text[1])
			if at == first {
				all = append(all, proofsOf(t, text[2:2+length])...)
				first++
			}
			text = text[2+length:]
		}
	}

	return all, size
}

// proofsOf returns the proof in an entry, if it has one. It leaves out those that only register an agent.
func proofsOf(t testing.TB, text []byte) []recordedProof {
	t.Helper()
	e, err := entry.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	if e.Envelope == nil || e.Envelope.Payload.Action == "agent.register" || strings.Contains(e.Outcome.Session, "-agent-") {
		return nil
	}

	p := recordedProof{
		entry:   e,
		code:    e.Outcome.Code.String(),
		action:  e.Envelope.Payload.Action,
		session: e.Outcome.Session,
		digest:  fmt.Sprintf("%x", e.Envelope.Digest()),
	}
	if err := json.Unmarshal(e.Envelope.Payload.Data.AppendCanonical(nil), &p.data); err != nil {
		t.Fatal(err)
	}

	p.to, _ = p.data["to"].(string)
	if p.session == "" {
		p.session, _ = p.data["session"].(string)
	}
	return []recordedProof{p}
}

// dataOf returns the data of a proof as JSON.
func dataOf(t testing.TB, p recordedProof) string {
	t.Helper()
	text, err := json.Marshal(p.data)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// tokensIn returns the tokens that the accepted proofs report as spent.
func tokensIn(proofs []recordedProof) (tokens int) {
	for _, p := range proofs {
		if spent, has := p.data["spent"].(map[string]any); has && p.code == "SUCCESS" {
			tokens += int(spent["tokens"].(float64))
		}
	}
	return tokens
}

// summarize returns one word for each proof: its target state, then "=" and the call's result if it has one, then "!"
// and the reject code if it was denied. An example is "computing=done computing!FATE_VIOLATION terminated".
func summarize(proofs []recordedProof) string {
	var parts []string
	for _, p := range proofs {
		what := p.to
		if result := p.meta("result"); result != nil && !strings.HasPrefix(p.to, "suspended") {
			what += fmt.Sprint("=", result)
		}
		if p.code != "SUCCESS" {
			what += "!" + strings.TrimPrefix(p.code, "REJECT_")
		}
		parts = append(parts, what)
	}

	return strings.Join(parts, " ")
}

// summarizeSessions returns the summary of each session from an entry on, with the IDs of the calls. It leaves out
// refusals that the outbox resolves by signing a new envelope.
func summarizeSessions(t *testing.T, n *nodetest.Node, first int64) (all []string) {
	t.Helper()
	proofs, _ := readLedgerFrom(t, n, first)
	sessions := map[string][]recordedProof{}
	for _, p := range proofs {
		if meta, _ := p.data["meta"].(map[string]any); meta["call"] != nil {
			p.to += fmt.Sprint("#", meta["call"])
		}
		if strings.HasPrefix(p.session, "hook-") && p.code != pci.RejectPolicyMismatch.String() && p.code != pci.RejectStateMismatch.String() {
			sessions[p.session] = append(sessions[p.session], p)
		}
	}

	// A session ID contains a keyed digest, so sorting by ID would give each home another order.
	order := func(session string) string {
		_, turn, _ := strings.Cut(session, ".")
		return fmt.Sprint(sessions[session][0].meta("cli_session"), ".", turn, " ", session)
	}
	byName := func(a, b string) int { return strings.Compare(order(a), order(b)) }

	for _, session := range slices.SortedFunc(maps.Keys(sessions), byName) {
		checkPrevious(t, sessions[session])
		all = append(all, summarize(sessions[session]))
	}
	return all
}

// checkPrevious checks that each accepted step of a session reports the result of the call before it, and no other.
func checkPrevious(t *testing.T, steps []recordedProof) {
	t.Helper()
	var want any
	for _, step := range steps {
		if step.code != "SUCCESS" {
			continue
		}
		if got := step.data["previous"]; got != want && !strings.Contains(step.session, "-ahead-") {
			t.Errorf("in %q, %s reports the previous result %v, want %v", summarize(steps), step.to, got, want)
		}

		want = nil
		if step.data["to"] == outbox.StateComputing && step.meta("result") != "returned" {
			want = step.meta("result")
		}
	}
}

// wantSessions checks the result of [summarizeSessions]. after names the situation in the failure message.
func wantSessions(t *testing.T, n *nodetest.Node, first int64, want []string, after string) {
	t.Helper()
	if got := summarizeSessions(t, n, first); !slices.Equal(got, want) {
		t.Errorf("%s: the ledger has\n%q, want\n%q", after, got, want)
	}
}

// wantSameAsLog compares the log with the proofs. differs is the only difference, if there is one.
func wantSameAsLog(t *testing.T, h *governtest.Home, proofs []recordedProof, want int, differs string) {
	t.Helper()
	same, differ, err := record.New(h.Home).CompareLog(func(yield func(record.Entry, error) bool) {
		for _, p := range slices.Backward(proofs) {
			data, err := pci.Parse([]byte(dataOf(t, p)), pci.Limits{})
			if !yield(record.Entry{At: time.Now(), Data: data}, err) {
				return
			}
		}
	})
	if err != nil || same != want || len(differ) != min(len(differs), 1) || differs != "" && differ[0].What != differs {
		t.Errorf("%d records agree with their proofs and %v differ (%v), want %d and %q",
			same, differ, err, want, differs)
	}
}

// checkBundles verifies the bundles of proofs with only the federation document.
func checkBundles(t *testing.T, doc *federation.Document, url string, proofs ...recordedProof) {
	t.Helper()
	trust, err := verify.NewTrust(doc.Canonical(), "")
	if err != nil {
		t.Fatal(err)
	}

	c, err := client.New(client.Config{URLs: []string{url}})
	if err != nil {
		t.Fatal(err)
	}

	for _, p := range proofs {
		text, err := c.Bundle(t.Context(), p.digest, true)
		if err != nil {
			t.Fatal(err)
		}
		v, err := trust.Verify(text)
		if err != nil || v.Entry.Outcome.Code.String() != p.code {
			t.Errorf("the bundle of %s: %+v, %v", p.digest, v, err)
		}
	}
}

// checkDigest checks that only the owner can open a digest.
func checkDigest(t *testing.T, h *governtest.Home, p recordedProof, text string) {
	t.Helper()
	input, ok := p.data["input"].(map[string]any)
	if !ok {
		t.Fatalf("no input in %v", p.data)
	}

	ref, digest := input["ref"].(string), input["digest"].(string)
	if o, err := h.OpenDigest(ref, digest, []byte(text)); err != nil || o.Digest != digest {
		t.Errorf("the digest does not open: %v", err)
	}
	if _, err := h.OpenDigest(ref, digest, []byte(`{"command":"another"}`)); !errors.Is(err, settings.ErrDigest) {
		t.Errorf("another text: %v, want %v", err, settings.ErrDigest)
	}
	if _, err := h.OpenDigest("xx", digest, nil); err == nil {
		t.Error("an invalid reference was taken")
	}
	if _, err := governtest.NewHome(t).OpenDigest(ref, digest, []byte(text)); !errors.Is(err, settings.ErrDigest) {
		t.Errorf("with another home's secret: %v, want %v", err, settings.ErrDigest)
	}
}

package pci

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"strings"
	"testing"
	"time"
)

// typicalDraft returns the draft of an envelope of about 1 KiB, the size of a session.transition.
func typicalDraft(tb testing.TB) Draft {
	tb.Helper()
	data, err := FromGo(map[string]any{
		"session": "0190b5a2-7c4e-7d1b-9a57-3f2f6c1f0a11", "to": "computing", "type": "standard",
		"operation": "summarize_report", "operation_type": "summarize", "intent": "summarize the report",
		"input": map[string]any{"path": "reports/2026-03.md", "pages": 14},
		"meta":  map[string]any{"description": "monthly summary für alle"},
		"task":  "summarize", "observation": 0.97,
		"use": map[string]any{"tokens": 812, "time_ms": 1450},
	})
	if err != nil {
		tb.Fatal(err)
	}

	return Draft{
		EnvelopeID: "0fe85c04-0000-4000-8000-ac5cda9b9ff0",
		Timestamp:  time.Date(2026, 3, 2, 12, 0, 0, 123456000, time.UTC),
		Nonce:      [32]byte{1, 2, 3},
		AgentType:  AgentPAT, AgentID: "agent-0", Action: "session.transition", Data: data,
		PolicyHash: strings.Repeat("ab", 32), StateHash: strings.Repeat("cd", 32),
		IhsanScore: 0.97, SNRScore: 0.9, Urgency: UrgencyRealTime,
	}
}

func mustSign(tb testing.TB, d Draft, key *PrivateKey) *Envelope {
	tb.Helper()
	e, err := Sign(d, key)
	if err != nil {
		tb.Fatal(err)
	}
	return e
}

// nonCanonicalWire encodes an envelope as other JSON encoders would: indented, with unsorted fields.
func nonCanonicalWire(tb testing.TB, e *Envelope) []byte {
	tb.Helper()
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(e.Canonical(), &fields); err != nil {
		tb.Fatal(err)
	}

	var out bytes.Buffer
	out.WriteString("{ ")
	for _, name := range []string{
		"version", "envelope_id", "timestamp", "nonce", "sender", "payload", "metadata", "signature",
	} {
		if name != "version" {
			out.WriteString(", ")
		}
		out.WriteString(`"` + name + `": `)
		if err := json.Indent(&out, fields[name], "", " "); err != nil {
			tb.Fatal(err)
		}
	}

	out.WriteString(" }\n")
	return out.Bytes()
}

// smallCanonicalEnvelope returns a signed envelope in canonical form whose data is {"note":"n"}, for tests to edit.
func smallCanonicalEnvelope(t testing.TB) string {
	t.Helper()
	d := typicalDraft(t)
	d.Data, _ = FromGo(map[string]any{"note": "n"})
	return string(mustSign(t, d, NewKeyFromSeed([32]byte{1})).Canonical())
}

// replaceOnce replaces from with to in s. It fails the test unless from occurs exactly once.
func replaceOnce(t *testing.T, s, from, to string) string {
	t.Helper()
	if strings.Count(s, from) != 1 {
		t.Fatalf("%q occurs %d times", from, strings.Count(s, from))
	}
	return strings.Replace(s, from, to, 1)
}

func mustParse(t *testing.T, text string) Value {
	t.Helper()
	v, err := Parse([]byte(text), Limits{})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func fromHex(t testing.TB, s string) (b [32]byte) {
	t.Helper()
	if n, err := hex.Decode(b[:], []byte(s)); err != nil || n != len(b) {
		t.Fatalf("%s: %d bytes, %v", s, n, err)
	}
	return b
}

// defaultThresholds returns the thresholds of the default constitution, with a policy hash.
func defaultThresholds(policyHash string) Thresholds {
	return Thresholds{IhsanMin: 0.95, SNRMin: 0.85, TimestampWindow: 120 * time.Second, PolicyHash: policyHash}
}

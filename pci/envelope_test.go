package pci

import (
	"bytes"
	"strconv"
	"strings"
	"testing"
)

func TestDecode_PopulatesFields(t *testing.T) {
	d := typicalDraft(t)
	key := NewKeyFromSeed([32]byte{1})
	e, err := Decode(nonCanonicalWire(t, mustSign(t, d, key)))
	if err != nil {
		t.Fatal(err)
	}
	if e.Version != Version || e.EnvelopeID != d.EnvelopeID || e.Nonce != d.Nonce || e.Timestamp != "2026-03-02T12:00:00.123456Z" ||
		e.TimestampMicros() != d.Timestamp.UnixMicro() {
		t.Errorf("envelope %+v", e)
	}
	if e.Sender != (Sender{AgentPAT, "agent-0", key.Public()}) {
		t.Errorf("sender %+v", e.Sender)
	}
	if e.Payload != (Payload{d.Action, d.Data, d.PolicyHash, d.StateHash}) {
		t.Errorf("payload %+v", e.Payload)
	}
	if e.Metadata != (Metadata{0.97, 0.9, UrgencyRealTime}) {
		t.Errorf("metadata %+v", e.Metadata)
	}

	text, err := e.MarshalJSON()
	if err != nil || string(text) != string(e.Canonical()) {
		t.Errorf("JSON %s, %v", text, err)
	}
}

func TestDecode_MissingOrMalformedSignature(t *testing.T) {
	wire := smallCanonicalEnvelope(t)
	from := strings.Index(wire, `,"signature":`)
	to := strings.Index(wire, `,"timestamp":`)
	digits := strings.Index(wire, `"value":"`) + len(`"value":"`)
	upper := wire[from:digits] + "AA" + wire[digits+2:to]
	for _, c := range []struct {
		name, signature string
		want            Code
	}{
		{"null", `,"signature":null`, RejectSignature},
		{"missing", ``, RejectSignature},
		{"a string", `,"signature":"00"`, RejectSchema},
		{"an array", `,"signature":[]`, RejectSchema},
		{"an empty object", `,"signature":{}`, RejectSchema},
		{"in upper case", upper, RejectSignature},
		{"false", `,"signature":false`, RejectSchema},
		{"as it was", wire[from:to], Success},
	} {
		text := wire[:from] + c.signature + wire[to:]
		for name, decode := range map[string]func([]byte) (*Envelope, error){
			"Decode":          Decode,
			"DecodeCanonical": DecodeCanonical,
		} {
			if _, err := decode([]byte(text)); CodeOf(err) != c.want {
				t.Errorf("%s, %s: %v, want %v", name, c.name, err, c.want)
			}
		}

		if c.want == RejectSchema {
			continue
		}

		e, err := Inspect([]byte(text))
		if err != nil {
			t.Errorf("%s: inspecting: %v", c.name, err)
			continue
		}

		whole, err := Decode([]byte(wire))
		if err != nil {
			t.Fatal(err)
		}
		if e.Digest() != whole.Digest() {
			t.Errorf("%s: the digest depends on the signature", c.name)
		}
		if c.want == RejectSignature && (e.Signature != nil || CodeOf(e.Verify()) != RejectSignature) {
			t.Errorf("%s: signature %v, verified as %v", c.name, e.Signature, e.Verify())
		}
	}

	// A schema fault takes precedence over a missing signature, wherever it is.
	faulty := replaceOnce(t, wire[:from]+wire[to:], `"version":"1.0.0"`, `"version":"2"`)
	if _, err := Decode([]byte(faulty)); CodeOf(err) != RejectSchema {
		t.Errorf("unsigned and of another version: %v", err)
	}
}

func TestDecode_EnforcesSizeLimit(t *testing.T) {
	wire := smallCanonicalEnvelope(t)
	fill := func(size int) []byte {
		return []byte(replaceOnce(t, wire, `"note":"n"`, `"note":"n`+strings.Repeat("x", size-len(wire))+`"`))
	}
	for name, decode := range map[string]func([]byte) (*Envelope, error){
		"Decode":          Decode,
		"DecodeCanonical": DecodeCanonical,
	} {
		if _, err := decode(fill(EnvelopeBytesMax)); err != nil {
			t.Errorf("%s at the limit: %v", name, err)
		}
		if _, err := decode(fill(EnvelopeBytesMax + 1)); CodeOf(err) != RejectSchema {
			t.Errorf("%s above the limit: %v", name, err)
		}
	}

	short := replaceOnce(t, wire, `"note":"n"`, `"note":"`+strings.Repeat("é", EnvelopeBytesMax/6)+`"`)
	if _, err := Decode([]byte(short)); CodeOf(err) != RejectSchema {
		t.Errorf("%d bytes, more in canonical form: %v", len(short), err)
	}
}

func TestDecode_FieldsDoNotAliasInput(t *testing.T) {
	want := mustSign(t, typicalDraft(t), NewKeyFromSeed([32]byte{1}))
	cut := func(text []byte) (*Envelope, error) {
		e, _ := CutEnvelope(text)
		return e, nil
	}

	for name, decode := range map[string]func([]byte) (*Envelope, error){
		"Decode": Decode, "DecodeCanonical": DecodeCanonical, "DecodeShared": DecodeShared, "CutEnvelope": cut,
	} {
		buffer := bytes.Clone(want.Canonical())
		got, err := decode(buffer)
		if err != nil {
			t.Fatal(err)
		}
		clear(buffer)

		if got.Payload != want.Payload || got.Sender != want.Sender || got.Digest() != want.Digest() {
			t.Errorf("%s: the fields changed with the buffer", name)
		}
		if name != "DecodeShared" && !bytes.Equal(got.Canonical(), want.Canonical()) {
			t.Errorf("%s: the canonical form changed with the buffer", name)
		}
	}
}

func TestDecodeCanonical_RejectsNonCanonicalInput(t *testing.T) {
	wire := smallCanonicalEnvelope(t)
	if _, err := DecodeCanonical([]byte(wire)); err != nil {
		t.Fatal(err)
	}

	for name, other := range map[string]string{
		"a space at the end":  wire + " ",
		"a space inside":      replaceOnce(t, wire, `"nonce":`, `"nonce": `),
		"an escape":           replaceOnce(t, wire, `"agent-0"`, `"\u0061gent-0"`),
		"an escaped slash":    replaceOnce(t, wire, `"agent-0"`, `"agent\/0"`),
		"a raw letter":        replaceOnce(t, wire, `"agent-0"`, `"é"`),
		"upper-case hex":      replaceOnce(t, wire, `"agent-0"`, `"\u00E9"`),
		"fields out of order": replaceOnce(t, replaceOnce(t, wire, `,"version":"1.0.0"`, ``), `{"envelope_id"`, `{"version":"1.0.0","envelope_id"`),
	} {
		if _, err := DecodeCanonical([]byte(other)); CodeOf(err) != RejectSchema {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := Decode([]byte(other)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestDecodeCanonical_CopiesInput(t *testing.T) {
	wire := []byte(smallCanonicalEnvelope(t))
	e, err := DecodeCanonical(wire)
	if err != nil {
		t.Fatal(err)
	}

	clear(wire)
	if err := e.Verify(); err != nil || e.Payload.Action != "session.transition" {
		t.Errorf("the envelope changed with its input: %v", err)
	}
	if again, err := DecodeCanonical(e.Canonical()); err != nil || again.Digest() != e.Digest() {
		t.Errorf("the canonical form changed with the input: %v", err)
	}
}

func TestCutEnvelope_EnforcesLimits(t *testing.T) {
	text := string(mustSign(t, typicalDraft(t), NewKeyFromSeed([32]byte{1})).Canonical())
	const old = `"computing"` // three levels deep

	for above := range 2 {
		depth := DepthMax - 3 + above
		length := EnvelopeBytesMax - len(text) + len("computing") + above

		for limit, value := range map[string]string{
			"depth":  strings.Repeat("[", depth) + strings.Repeat("]", depth),
			"length": strconv.Quote(strings.Repeat("a", length)),
		} {
			e, rest := CutEnvelope([]byte(strings.Replace(text, old, value, 1) + ",rest"))
			if found := e != nil && string(rest) == ",rest"; found != (above == 0) {
				t.Errorf("%d above the limit on %s: found an envelope: %v", above, limit, found)
			}
		}
	}
}

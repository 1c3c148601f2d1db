package certificate_test

import (
	"bytes"
	"encoding/base64"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"filippo.io/torchwood"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

func TestCosign_RoundTrip(t *testing.T) {
	fed := fsmtest.New(4, 1)
	c := newCheckpoint(fed, "a", 7)
	line := cosignCheckpoint(t, fed, c, "b")
	at, err := certificate.CheckCosignature(c.Body(), line, fed.Document, "b")
	if err != nil || at != nowSeconds {
		t.Fatalf("made at %d: %v", at, err)
	}
	if !strings.HasPrefix(string(line), "— test/b ") || !bytes.HasSuffix(line, []byte("\n")) {
		t.Errorf("the line is %q", line)
	}

	again := must[[]byte](t)(certificate.Cosign(c.Body(), "b", fed.Cosign["b"], nowSeconds+60))
	if at, err := certificate.CheckCosignature(c.Body(), again, fed.Document, "b"); err != nil || at != nowSeconds+60 || bytes.Equal(line, again) {
		t.Errorf("cosigned again a minute later: at %d: %v", at, err)
	}
}

func TestCosign_RejectsInvalidArguments(t *testing.T) {
	fed := fsmtest.New(4, 1)
	c := newCheckpoint(fed, "a", 7)
	for name, tt := range map[string]struct {
		body   []byte
		region string
		at     int64
	}{
		"the origin's own":   {c.Body(), "a", nowSeconds},
		"no checkpoint":      {[]byte("hello\n"), "b", nowSeconds},
		"a note":             {signCheckpoint(t, fed, c), "b", nowSeconds},
		"at no time":         {c.Body(), "b", 0},
		"before 1970":        {c.Body(), "b", -1},
		"a time too late":    {c.Body(), "b", 1<<40 + 1},
		"a name with spaces": {c.Body(), "b c", nowSeconds},
	} {
		if line, err := certificate.Cosign(tt.body, tt.region, fed.Cosign["b"], tt.at); err == nil {
			t.Errorf("%s: cosigned as %q", name, line)
		}
	}

	for _, at := range []int64{1, 1 << 40} {
		line := must[[]byte](t)(certificate.Cosign(c.Body(), "b", fed.Cosign["b"], at))
		if got, err := certificate.CheckCosignature(c.Body(), line, fed.Document, "b"); err != nil || got != at {
			t.Errorf("at %d: read %d: %v", at, got, err)
		}
	}
}

func TestCheckCosignature_RejectsInvalidLines(t *testing.T) {
	fed := fsmtest.New(4, 1)
	c, other := newCheckpoint(fed, "a", 7), newCheckpoint(fed, "a", 8)
	line := cosignCheckpoint(t, fed, c, "b")
	foreign := fsmtest.New(4, 1, func(d *federation.Document) { d.Name = "other" })

	// Sign with b's cosign key and name, but with the signature type of a log key (0x01).
	asLog := newCheckpoint(fed, "b", 7)
	logLine := must[[]byte](t)(checkpoint.Sign(asLog, fed.Cosign["b"]))
	logLine = logLine[len(asLog.Body())+1:]
	for name, tt := range map[string]struct {
		body, line []byte
		doc        *federation.Document
		region     string
		want       error
	}{
		"of another body":     {other.Body(), line, fed.Document, "b", certificate.ErrCosignature},
		"as another region's": {c.Body(), line, fed.Document, "c", certificate.ErrCosignature},
		"as the origin's":     {c.Body(), line, fed.Document, "a", certificate.ErrCosignature},
		"as a stranger's":     {c.Body(), line, fed.Document, "z", certificate.ErrCosignature},
		"by another key": {
			c.Body(), must[[]byte](t)(certificate.Cosign(c.Body(), "b", fed.Cosign["c"], nowSeconds)), fed.Document,
			"b", certificate.ErrCosignature,
		},
		"by the log key": {
			c.Body(), must[[]byte](t)(certificate.Cosign(c.Body(), "b", fed.LogKeys["b"], nowSeconds)), fed.Document,
			"b", certificate.ErrCosignature,
		},
		"in the form of a log key": {c.Body(), logLine, fed.Document, "b", certificate.ErrCosignature},
		"no line":                  {c.Body(), nil, fed.Document, "b", certificate.ErrCosignature},
		"no newline":               {c.Body(), bytes.TrimSpace(line), fed.Document, "b", certificate.ErrCosignature},
		"twice": {
			c.Body(), append(bytes.Clone(line), line...), fed.Document, "b", certificate.ErrCosignature,
		},
		"with another's line": {
			c.Body(), append(bytes.Clone(line), cosignCheckpoint(t, fed, c, "c")...), fed.Document, "b",
			certificate.ErrCosignature,
		},
		"too long": {
			c.Body(), append(bytes.Repeat([]byte("x"), certificate.LineBytesMax), '\n'), fed.Document, "b",
			certificate.ErrCosignature,
		},
		"under the next document":    {c.Body(), line, withNextVersion(fed.Document), "b", certificate.ErrOtherDocument},
		"under another federation's": {c.Body(), line, foreign.Document, "b", certificate.ErrOtherDocument},
		"of no checkpoint":           {[]byte("hello\n"), line, fed.Document, "b", certificate.ErrCosignature},
		"of a body with an extension": {
			append(c.Body(), "more\n"...), line, fed.Document, "b", certificate.ErrCosignature,
		},
	} {
		if _, err := certificate.CheckCosignature(tt.body, tt.line, tt.doc, tt.region); !errors.Is(err, tt.want) {
			t.Errorf("%s: error %v, want %v", name, err, tt.want)
		}
	}

	// A change of any byte must invalidate the line.
	for i := range line {
		corrupted := bytes.Clone(line)
		corrupted[i] ^= 1
		if _, err := certificate.CheckCosignature(c.Body(), corrupted, fed.Document, "b"); err == nil {
			t.Errorf("byte %d of the line changed: %q", i, corrupted)
		}
	}
}

// TestCheckCosignature_RejectsInvalidTime checks that an invalid time in a signed line is refused.
func TestCheckCosignature_RejectsInvalidTime(t *testing.T) {
	fed := fsmtest.New(4, 1)
	c := newCheckpoint(fed, "a", 7)
	v := must[*torchwood.CosignatureVerifier](t)(certificate.CosignVerifier("test/b", fed.Cosign["b"].Public()))
	for _, at := range []uint64{0, 1<<40 + 1, math.MaxInt64} {
		line := referenceCosignLine(v, fed.Cosign["b"], c.Body(), at)
		if !v.Verify(c.Body(), decodeLine(t, line)[4:]) {
			t.Fatalf("time %d: the line was to be a good signature", at)
		}
		if _, err := certificate.CheckCosignature(c.Body(), line, fed.Document, "b"); !errors.Is(err, certificate.ErrCosignature) {
			t.Errorf("time %d: error %v", at, err)
		}
	}
}

func FuzzCosignature(f *testing.F) {
	fed := fsmtest.New(4, 1)
	c := newCheckpoint(fed, "a", 7)
	line := cosignCheckpoint(f, fed, c, "b")
	f.Add(c.Body(), line)
	f.Add(c.Body(), cosignCheckpoint(f, fed, c, "c"))
	f.Fuzz(func(t *testing.T, body, text []byte) {
		if _, err := certificate.CheckCosignature(body, text, fed.Document, "b"); err == nil && (!bytes.Equal(body, c.Body()) || !bytes.Equal(text, line)) {
			t.Fatalf("accepted %q under %q, which nobody signed", text, body)
		}
	})
}

func decodeLine(t testing.TB, line []byte) []byte {
	t.Helper()
	return must[[]byte](t)(base64.StdEncoding.DecodeString(strings.Fields(string(line))[2]))
}

// A note's text ends at its last empty line, so further lines could change what the signature covers.
func TestCheckCosignature_RejectsExtendedBody(t *testing.T) {
	fed := fsmtest.New(2, 1)
	body := newCheckpoint(fed, "a", 1).Body()
	verifier := must[*torchwood.CosignatureVerifier](t)(certificate.CosignVerifier(fed.Document.OriginLine("b"), fed.Cosign["b"].Public()))
	line := referenceCosignLine(verifier, fed.Cosign["b"], slices.Concat(body, []byte("\nmore\n")), nowSeconds)

	_, err := certificate.CheckCosignature(body, slices.Concat([]byte("more\n\n"), line), fed.Document, "b")
	if !errors.Is(err, certificate.ErrCosignature) || !strings.Contains(err.Error(), "must be a single line") {
		t.Errorf("check a cosignature of three lines: got %v, want it refused for its lines", err)
	}
}

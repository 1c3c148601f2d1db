package certificate_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
)

func newRefusal(fed *fsmtest.Federation) *certificate.SignedRefusal {
	c := newCheckpoint(fed, "a", 7)
	return &certificate.SignedRefusal{
		Region: "b", OriginLine: c.OriginLine, Document: 1, Size: 7, BodyDigest: certificate.BodyDigest(c.Body()),
		Code: certificate.RefusedDiverged, Detail: "entry 3: recorded accepted, replayed STATE_MISMATCH",
	}
}

func TestOpenRefusal(t *testing.T) {
	fed := fsmtest.New(4, 1)
	data := must[[]byte](t)(newRefusal(fed).Sign(fed.Cosign["b"]))
	got, err := certificate.OpenRefusal(data, fed.Document)
	if err != nil || *got != *newRefusal(fed) {
		t.Fatalf("read %+v: %v", got, err)
	}

	for i := range data {
		changed := bytes.Clone(data)
		changed[i] ^= 1
		if _, err := certificate.OpenRefusal(changed, fed.Document); err == nil {
			t.Errorf("byte %d changed, and it opens", i)
		}
	}

	for name, text := range map[string][]byte{
		"nothing":             nil,
		"a byte more":         append(bytes.Clone(data), 0),
		"a byte less":         data[:len(data)-1],
		"the signature alone": data[:65],
		"too long":            append(bytes.Clone(data), make([]byte, certificate.RefusalBytesMax)...),
		"by another key":      must[[]byte](t)(newRefusal(fed).Sign(fed.Cosign["c"])),
		"by the log key":      must[[]byte](t)(newRefusal(fed).Sign(fed.LogKeys["b"])),
		"by a stranger":       must[[]byte](t)(func() *certificate.SignedRefusal { r := newRefusal(fed); r.Region = "z"; return r }().Sign(fed.Cosign["b"])),
		"a longer integer":    bytes.Replace(data, []byte{0x01, 0x07, 0x58, 0x20}, []byte{0x18, 0x01, 0x07, 0x58, 0x20}, 1),
	} {
		if bytes.Equal(text, data) {
			t.Fatalf("%s: the case changes nothing", name)
		}
		if _, err := certificate.OpenRefusal(text, fed.Document); !errors.Is(err, certificate.ErrRefusal) {
			t.Errorf("%s: error %v", name, err)
		}
	}

	if _, err := certificate.OpenRefusal(data, withNextVersion(fed.Document)); !errors.Is(err, certificate.ErrOtherDocument) {
		t.Errorf("under the next document: %v", err)
	}
}

func TestSignedRefusal_ValidatesFields(t *testing.T) {
	fed := fsmtest.New(4, 1)
	long := strings.Repeat("n", 63)
	for _, tt := range []struct {
		name   string
		change func(*certificate.SignedRefusal)
		ok     bool
	}{
		{"of a later generation", func(r *certificate.SignedRefusal) { r.OriginLine = "test/a/2" }, true},
		{
			"a longest detail",
			func(r *certificate.SignedRefusal) { r.Detail = strings.Repeat("x", certificate.DetailBytesMax) }, true,
		},
		{
			"a detail too long",
			func(r *certificate.SignedRefusal) { r.Detail = strings.Repeat("x", certificate.DetailBytesMax+1) }, false,
		},
		{"a detail of two lines", func(r *certificate.SignedRefusal) { r.Detail = "a\nb" }, false},
		{"a detail that is not text", func(r *certificate.SignedRefusal) { r.Detail = "\xff" }, false},
		{"no detail", func(r *certificate.SignedRefusal) { r.Detail = "" }, true},
		{"longest names", func(r *certificate.SignedRefusal) {
			r.Region, r.OriginLine, r.Detail = long, long+"/"+long[1:], strings.Repeat("x", certificate.DetailBytesMax)
			r.Code = strings.Repeat("c", 32)
		}, true},
		{"a code too long", func(r *certificate.SignedRefusal) { r.Code = strings.Repeat("c", 33) }, false},
		{"no code", func(r *certificate.SignedRefusal) { r.Code = "" }, false},
		{"its own", func(r *certificate.SignedRefusal) { r.Region = "a" }, false},
		{"no origin", func(r *certificate.SignedRefusal) { r.OriginLine = "a" }, false},
		{"no entries", func(r *certificate.SignedRefusal) { r.Size = 0 }, false},
		{"no document", func(r *certificate.SignedRefusal) { r.Document = 0 }, false},
	} {
		r := newRefusal(fed)
		tt.change(r)
		data, err := r.Sign(fed.Cosign["b"])
		if (err == nil) != tt.ok || len(data) > certificate.RefusalBytesMax {
			t.Errorf("%s: %d bytes: %v", tt.name, len(data), err)
		}
	}
}

func FuzzRefusal(f *testing.F) {
	fed := fsmtest.New(4, 1)
	data := must[[]byte](f)(newRefusal(fed).Sign(fed.Cosign["b"]))
	f.Add(data)
	f.Add(data[:66])
	f.Fuzz(func(t *testing.T, text []byte) {
		if _, err := certificate.OpenRefusal(text, fed.Document); err == nil && !bytes.Equal(text, data) {
			t.Fatalf("accepted %x, which nobody signed", text)
		}
	})
}

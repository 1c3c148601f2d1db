package api_test

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

// Package wire has its own constant for this limit, because it must not import the other package.
func TestDocumentLimit(t *testing.T) {
	if wire.DocumentBytesMax != federation.DocumentBytesMax {
		t.Errorf("the client takes documents of %d bytes, the federation of %d",
			wire.DocumentBytesMax, federation.DocumentBytesMax)
	}
}

func TestSubmitAdoption(t *testing.T) {
	var envelope, document string
	outcome := resultWithReceipt(pci.Success, knownDigest)
	s, _ := newServer(t, &fakeBackend{adopt: func(e, d []byte) (api.ProofResult, error) {
		envelope, document = string(e), string(d)
		return outcome, nil
	}}, api.Config{})

	// Both arrive in canonical form, whatever the body's spacing.
	w := doRequest(s, "POST", "/v1/federation/adoptions", `{ "proof": {"b": 1.50, "a": [ ]}, "document": {"z":"\u00e9","y":{ }} }`)
	if w.Code != 200 || envelope != `{"a":[],"b":1.50}` || document != `{"y":{},"z":"\u00e9"}` {
		t.Fatalf("%d %s: %s and %s", w.Code, w.Body, envelope, document)
	}
	if w := doRequest(s, "POST", "/v1/federation/adoptions", `{"proof":{},"document":{}}`, "Content-Type", wire.MediaNDJSON); w.Code != http.StatusUnsupportedMediaType {
		t.Errorf("lines: %d", w.Code)
	}

	large := strings.Repeat("x", wire.DocumentBytesMax-len(`{"d":""}`))
	for name, c := range map[string]struct {
		body string
		want int
	}{
		"the largest document": {`{"proof":{},"document":{"d":"` + large + `"}}`, 200},
		"one byte more":        {`{"proof":{},"document":{"d":"` + large + `x"}}`, 400},
		"far more":             {`{"proof":{},"document":{"d":"` + large + large + `"}}`, 413},
		"nothing":              {``, 400},
		"no JSON":              {`{"proof":`, 400},
		"an array":             {`[]`, 400},
		"without the document": {`{"proof":{}}`, 400},
		"without the proof":    {`{"document":{}}`, 400},
		"a valid document":     {`{"proof":{},"document":1}`, 400},
		"another field":        {`{"proof":{},"document":{},"force":true}`, 400},
		"a field twice":        {`{"proof":{},"document":{},"document":{}}`, 400},
	} {
		if w := doRequest(s, "POST", "/v1/federation/adoptions", c.body); w.Code != c.want {
			t.Errorf("%s: %d %.200s, want %d", name, w.Code, w.Body, c.want)
		}
	}

	for want, o := range map[int]api.ProofResult{
		403: resultWithReceipt(pci.RejectRoleViolation, knownDigest), 400: {Err: pci.Rejectf(pci.RejectSchema, "x")}, 500: {},
	} {
		outcome = o
		if w := doRequest(s, "POST", "/v1/federation/adoptions", `{"proof":{},"document":{}}`); w.Code != want {
			t.Errorf("%+v: %d, want %d", o, w.Code, want)
		}
	}
}

// FuzzAdopt checks that the backend gets two canonical objects or nothing, whatever the body is.
func FuzzAdopt(f *testing.F) {
	for _, seed := range []string{
		``, `{}`, `{"proof":{},"document":{}}`, `{"document":{"a":[1,2.0,"\ud800"]},"proof":{}}`,
		`{"proof":{"proof":{}},"document":{"document":null}} `,
	} {
		f.Add([]byte(seed))
	}

	var got [][]byte
	s, _ := newServer(f, &fakeBackend{adopt: func(e, d []byte) (api.ProofResult, error) {
		got = [][]byte{e, d}
		return resultWithReceipt(pci.Success, knownDigest), nil
	}}, api.Config{})
	f.Fuzz(func(t *testing.T, body []byte) {
		got = nil
		w := doRequest(s, "POST", "/v1/federation/adoptions", string(body))
		if (w.Code == 200) != (got != nil) || got == nil && w.Code != 400 && w.Code != 413 {
			t.Fatalf("%d, and the backend got %q", w.Code, got)
		}

		for _, b := range got {
			v, err := pci.Parse(b, pci.Limits{BytesMax: wire.AdoptionBytesMax})
			if err != nil || v.Kind() != pci.ObjectKind || !bytes.Equal(v.AppendCanonical(nil), b) || !json.Valid(b) {
				t.Fatalf("the backend got %q: %v", b, err)
			}
		}
	})
}
